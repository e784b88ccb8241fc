//! Errors keep the fields of their reasons.

use super::*;
use ringdove_protocol::wire::{RequiredRole, Response};

fn open(endpoints: &[&str]) -> Result<Client, RequestError> {
    let options = ClientOptions { connect_timeout: TEST_TIMEOUT, ..ClientOptions::default() };
    open_as(endpoints, options)
}

#[test]
fn a_refusal_keeps_its_fields() {
    let (needed, granted) = (RequiredRole::Write, RequiredRole::Read);
    let reason = FailureReason::Forbidden(Denial::MissingRole { needed, granted, token: 7 });
    let sent = reason.clone();
    let (addr, script) = serving(move |node| {
        for _ in 0..2 {
            let frame = node.request().map(|_| Response::Failure(sent.clone()));
            let mut bytes = Vec::new();
            wire::encode(&frame, &mut bytes).expect("it fits");
            node.bytes(&bytes);
        }
    });
    let client = open(&[&addr]).expect("connected");
    let expected = RequestError::Refused(reason);
    block_on(async {
        let put = client.put(&key("ann"), "tea");
        assert_eq!(put.clone().await, Err(expected.clone()));
        let pending = put.start().await.expect("sent");
        assert_eq!(pending.await, Err(expected.clone()));
    });
    script.join().expect("the script ran");
}

#[test]
fn rejected_credentials_are_told_from_an_unreachable_node() {
    let (addr, script) = node(|listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        node.greet(&Greeting::Refused(Refused::new(Refusal::Other, "a token is needed")));
    });
    let error = open(&[&addr, &unused_endpoint()]).expect_err("no node accepts it");
    let RequestError::Unreachable { tried } = &error else { panic!("{error:?}") };
    assert_eq!(tried.iter().map(|it| it.access_denied).collect::<Vec<_>>(), [true, false]);
    assert!(error.is_locked_out() && !error.retryable());
    assert!(error.problem().contains("(no access: it refused: a token is needed)"), "{error}");
    script.join().expect("the script ran");
}

#[test]
fn an_invalid_request_names_its_reason() {
    let (addr, script) = node(|listener| Node::open(&listener, true).closed());
    let client = open(&[&addr]).expect("connected");
    let bytes = VALUE_BYTES_MAX + 1;
    let put = |value: Vec<u8>| client.put(&key("ann"), value);
    for (result, why) in [
        (open(&[]).map(drop), InvalidRequest::NoEndpoints),
        (block_on(put(vec![0; bytes]).send()).map(drop), InvalidRequest::ValueTooLarge { bytes }),
        (block_on(put(vec![]).level(Level::Count(0)).send()).map(drop), InvalidRequest::LevelZero),
    ] {
        let expected = RequestError::Invalid(why);
        assert_eq!(result.as_ref(), Err(&expected));
    }
    drop(client);
    script.join().expect("the script ran");
}

#[test]
fn an_unknown_outcome_blames_missing_confirmations_only_if_some_are_missing() {
    for (owners, why) in
        [(1, "1 of 2 required replicas confirmed"), (2, "was not completed in time")]
    {
        let (addr, script) = serving(move |node| {
            let Response::PutReply(reply) = put_reply(Outcome::Unknown) else { unreachable!() };
            let request = node.request();
            node.reply(&request, Response::PutReply(PutReply { owners, ..reply }));
        });
        let client = open(&[&addr]).expect("connected");
        let error = block_on(client.put(&key("ann"), "tea").send()).expect_err("unknown");
        assert!(error.problem().contains(why), "{error}");
        drop(client);
        script.join().expect("the script ran");
    }
}
