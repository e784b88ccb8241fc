//! Writes that wait for all replicas. Not here: how a replica decides its answer (the scripts of
//! `shard`).

use super::*;
use ringdove_protocol::wire::Read;

#[test]
fn a_stable_write_is_one_that_every_replica_has_seen() {
    let (addr, script) = serving(|node| {
        for refused in [2, 0] {
            let request = node.request();
            assert!(matches!(&request.message, Request::Put(write) if write.put.value.is_none()));
            node.reply(&request, put_reply(Outcome::Ok));
            for looks in 0..=refused {
                let request = node.request();
                let Request::Get(Read { get, .. }) = &request.message else { panic!("a get") };
                assert_eq!((get.level, &get.floor), (Level::All, &Bytes::from_static(b"context")));
                if looks < refused {
                    let failure = FailureReason::other(FailureCode::NotYet, "one has not");
                    node.reply(&request, Response::Failure(failure));
                } else {
                    node.reply(&request, found(&request));
                }
            }
        }
        // The client does not wait for a write whose outcome is unknown.
        let request = node.request();
        node.reply(&request, put_reply(Outcome::Unknown));
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        for _ in 0..2 {
            let done = client.delete(&key("ann")).until_stable(TEST_TIMEOUT).await.expect("stable");
            assert_eq!(done.outcome, Outcome::Ok);
        }
        let error =
            client.put(&key("ann"), "tea").until_stable(TEST_TIMEOUT).await.expect_err("lost");
        assert!(matches!(error, RequestError::Unknown(_)), "{error:?}");
    });
    script.join().expect("the script ran");
}

#[test]
fn an_overwrite_is_not_stable_beside_a_value_that_it_did_not_replace() {
    let (addr, script) = serving(|node| {
        // The other value's writer had seen the write, or had not.
        for seen in [DotSet::of(dot()), DotSet::EMPTY] {
            let request = node.request();
            node.reply(&request, put_reply(Outcome::Ok));
            let request = node.request();
            let Response::GetReply(mut reply) = found(&request) else { panic!("a get's answer") };
            let meta = Meta { context: seen.clone(), ..Meta::default() };
            let other = Dot::new(dot().actor, dot().counter + 1);
            reply.values.push((other, Value { meta, bytes: Bytes::from_static(b"milk") }));
            node.reply(&request, Response::GetReply(reply));
        }
        let request = node.request();
        assert!(matches!(&request.message, Request::Question(Question::Explain { .. })));
        let failure = FailureReason::other(FailureCode::Overloaded, "busy");
        node.reply(&request, Response::Failure(failure));
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let put = || client.put(&key("ann"), "tea").until_stable(TEST_TIMEOUT);
        put().await.expect("the other value came later");
        let error = put().await.expect_err("the other value may be older");
        let RequestError::NotStable(unstable) = &error else { panic!("{error:?}") };
        assert!(unstable.why.contains("did not replace"), "{error}");
    });
    script.join().expect("the script ran");
}

#[test]
fn replicas_that_lack_a_write_are_named_and_the_write_is_done() {
    let shown = |number: u16, clock: &str| ReplicaInfo {
        member: MemberNumber(number),
        name: format!("n{number}"),
        owner: true,
        clock: clock.to_owned(),
        residual: String::new(),
        values: Vec::new(),
        replaced: Vec::new(),
        hints: Vec::new(),
    };
    let explanation = Explanation {
        conflicts: None,
        bucket: "cart".to_owned(),
        key: "ann".to_owned(),
        token: String::new(),
        slot: 0,
        owners: vec![MemberNumber(7), MemberNumber(8), MemberNumber(9)],
        replicas: vec![shown(7, &DotSet::of(dot()).to_string()), shown(8, "{}")],
        missing: vec!["n9".to_owned()],
        names: (7..=9).map(|number| (MemberNumber(number), format!("n{number}"))).collect(),
    };
    let (addr, script) = serving(move |node| {
        let request = node.request();
        node.reply(&request, put_reply(Outcome::Ok));
        loop {
            let request = node.request();
            if let Request::Question(_) = &request.message {
                let answer = Answer::Explain(explanation.clone());
                return node.reply(&request, Response::Answer(answer));
            }
            let failure = FailureReason::other(FailureCode::LevelNotMet, "n9 is away");
            node.reply(&request, Response::Failure(failure));
        }
    });
    let client = connect(&[&addr]).expect("connected");
    let request = client.put(&key("ann"), "tea").until_stable(Duration::from_millis(1));
    let error = block_on(request.send()).expect_err("n9 is away");
    assert!(error.may_have_applied() && !error.retryable());
    let text = error.to_string();
    assert!(text.contains("the write is done") && text.contains("n8 and n9"), "{text}");
    let RequestError::NotStable(unstable) = error else { panic!("{error:?}") };
    assert_eq!(unstable.lacking, ["n8", "n9"]);
    assert_eq!((unstable.done.outcome, unstable.done.dot), (Outcome::Ok, Some(dot())));
    script.join().expect("the script ran");
}
