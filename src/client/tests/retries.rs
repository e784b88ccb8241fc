//! Requests that are retried for a time, and updates.

use super::*;
use ringdove_protocol::wire::Write;

fn refusal(code: FailureCode) -> Response {
    Response::Failure(FailureReason::other(code, "not now"))
}

fn next_put(node: &mut Node) -> (Frame<Request>, Put) {
    let request = node.request();
    let Request::Put(Write { put, .. }) = request.message.clone() else {
        panic!("a put, not {request:?}")
    };
    (request, put)
}

#[test]
fn an_update_calls_its_function_once_and_repeats_one_write() {
    let (addr, script) = serving(|node| {
        let request = node.request();
        node.reply(&request, refusal(FailureCode::Overloaded));
        let request = node.request();
        node.reply(&request, found(&request));
        let replies =
            [refusal(FailureCode::Overloaded), put_reply(Outcome::Unknown), put_reply(Outcome::Ok)];
        let puts = replies.map(|reply| {
            let (request, put) = next_put(node);
            node.reply(&request, reply);
            put
        });
        assert_eq!(puts[0].value.as_deref(), Some(&b"tea, milk"[..]));
        assert_eq!(puts[0].basis, Basis::Context(Bytes::from_static(b"context")));
        assert_eq!(puts[1], puts[0]);
        assert_eq!(puts[2], Put { again: true, ..puts[0].clone() });
    });
    let client = connect(&[&addr]).expect("connected");
    let add_milk = |read: &GetResponse| {
        Ok(Update::put([read.bytes().expect("one value"), &b", milk"[..]].concat()))
    };
    let update = client.update(&key("tea"), add_milk).retry_for(TEST_TIMEOUT);
    assert!(block_on(update.send()).expect("written").is_some());
    script.join().expect("the script ran");
}

#[test]
fn a_refusal_does_not_hide_that_an_earlier_attempt_may_have_been_applied() {
    let (addr, script) = serving(|node| {
        for reply in [put_reply(Outcome::Unknown), refusal(FailureCode::TooManySiblings)] {
            let (request, _) = next_put(node);
            node.reply(&request, reply);
        }
    });
    let client = connect(&[&addr]).expect("connected");
    let write = client.put(&key("k"), "v").blind().operation(7).retry_for(TEST_TIMEOUT);
    assert_eq!(unknown_of(block_on(write.into_future()).expect_err("unknown")).operation, 7);
    script.join().expect("the script ran");
}

#[test]
fn an_overwrite_with_an_unknown_outcome_is_not_repeated_and_retries_end_with_their_time() {
    let (addr, script) = serving(|node| {
        let (request, _) = next_put(node);
        node.reply(&request, put_reply(Outcome::Unknown));
        while let Some(request) = node.next() {
            assert!(matches!(request.message, Request::Get(_)), "{request:?}");
            node.reply(&request, refusal(FailureCode::Overloaded));
        }
    });
    let client = connect(&[&addr]).expect("connected");
    let write = client.put(&key("k"), "v").retry_for(TEST_TIMEOUT);
    assert!(!unknown_of(block_on(write.into_future()).expect_err("unknown")).repeatable);
    let read = client.get(&key("k")).retry_for(Duration::from_millis(100));
    let error = block_on(read.into_future()).expect_err("it stays overloaded");
    assert!(matches!(error, RequestError::Refused(why) if why.code() == FailureCode::Overloaded));
    drop(client);
    script.join().expect("the script ran");
}
