//! Which requests are sent to another node when one breaks its connection, refuses them or falls
//! silent.

use ringdove_protocol::wire::Write;
use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_lite::future;

use super::node::{Node, node, serving};
use super::*;

#[test]
fn a_write_under_a_broken_connection_is_unknown() {
    for basis in [Basis::Blind, Basis::Overwrite] {
        let (addr, script) = serving(|node| drop(node.request()));
        let client = connect(&[&addr]).expect("connected");
        let put = client.put(&key("ann"), "tea").basis(basis.clone()).operation(99);
        let error = block_on(put.send()).expect_err("the outcome is unknown");
        assert_eq!(
            error.retryable(),
            basis == Basis::Blind,
            "an overwrite may replace later writes"
        );
        let text = error.to_string();
        assert!(text.contains("may have happened"), "{text}");
        let unknown = unknown_of(error);
        assert_eq!((unknown.operation, unknown.reply), (99, None));
        script.join().expect("the script ran");
    }
}

#[test]
fn a_read_under_a_broken_connection_is_asked_elsewhere() {
    let (first, script) = serving(|node| drop(node.request()));
    let (second, other) = serving(|node| {
        let request = node.request();
        node.reply(&request, found(&request));
    });
    let client = connect(&[&first, &second]).expect("connected");
    let got = block_on(client.get(&key("ann")).send()).expect("answered elsewhere");
    assert_eq!(got.bytes(), Some(&Bytes::from_static(b"ann")));
    assert!(!got.is_conflict() && !got.is_missing());
    script.join().expect("the script ran");
    other.join().expect("the script ran");
}

#[test]
fn what_a_node_that_is_not_ready_refuses_is_asked_elsewhere() {
    let not_ready = |node: &mut Node| {
        let request = node.request();
        let failure = FailureReason::other(FailureCode::NotReady, "still founding");
        node.reply(&request, Response::Failure(failure));
    };
    let (first, script) = serving(not_ready);
    let (second, other) = serving(|node| {
        for _ in 0..2 {
            let request = node.request();
            node.reply(&request, put_reply(Outcome::Ok));
        }
    });
    let client = connect(&[&first, &second]).expect("connected");
    block_on(client.put(&key("ann"), "tea").send())
        .expect("refused without effect, done elsewhere");
    block_on(client.put(&key("ann"), "tea").send()).expect("it stays there");
    script.join().expect("the script ran");
    other.join().expect("the script ran");

    let (only, script) = serving(move |node| {
        not_ready(node);
        not_ready(node);
        let request = node.request();
        let Request::Put(Write { put, .. }) = &request.message else { panic!("a put") };
        assert!(put.timeout_ms < 60_000, "less time is left than at first");
        node.reply(&request, put_reply(Outcome::Ok));
        not_ready(node);
    });
    let client = connect(&[&only]).expect("connected");
    block_on(client.put(&key("ann"), "tea").timeout(TEST_TIMEOUT).send())
        .expect("ready in the end");
    let put = client.put(&key("ann"), "tea").timeout(Duration::from_millis(1));
    let error = block_on(put.send()).expect_err("there is no time to wait");
    assert!(error.to_string().contains("still founding"), "{error}");
    assert!(error.retryable() && !error.may_have_applied());
    script.join().expect("the script ran");
}

#[test]
fn a_write_that_a_node_has_no_room_for_goes_elsewhere() {
    for code in [FailureCode::DiskFull, FailureCode::ReadOnly] {
        let full = move |node: &mut Node| {
            let request = node.request();
            node.reply(&request, Response::Failure(FailureReason::other(code, "no room")));
        };
        let (first, script) = serving(full);
        let (second, other) = serving(|node| {
            let request = node.request();
            node.reply(&request, put_reply(Outcome::Ok));
        });
        let client = connect(&[&first, &second]).expect("connected");
        block_on(client.put(&key("ann"), "tea").send()).expect("done elsewhere");
        script.join().expect("the script ran");
        other.join().expect("the script ran");

        let (only, script) = serving(full);
        let client = connect(&[&only]).expect("connected");
        let error = block_on(client.put(&key("ann"), "tea").send()).expect_err("it stays full");
        assert!(error.to_string().contains("no room"), "{error}");
        script.join().expect("the script ran");
    }
}

#[test]
fn a_write_after_a_broken_connection_goes_elsewhere() {
    let (first, script) = serving(|_| ());
    let (second, other) = serving(|node| {
        let request = node.request();
        node.reply(&request, put_reply(Outcome::Ok));
    });
    let client = connect(&[&first, &second]).expect("connected");
    script.join().expect("the script ran");
    block_on(async {
        // The client learns that the connection has ended when its reader task does.
        let deadline = Instant::now() + TEST_TIMEOUT;
        while client.node().is_some() && Instant::now() < deadline {
            future::yield_now().await;
        }
        client.put(&key("ann"), "tea").await.expect("nothing was in flight");
    });
    other.join().expect("the script ran");
}

#[test]
fn a_read_is_not_asked_for_ever() {
    let (addr, script) = node(|listener| {
        for _ in 0..2 {
            drop(Node::open(&listener, true).request());
        }
    });
    let client = connect(&[&addr]).expect("connected");
    let error = block_on(client.get(&key("ann")).send()).expect_err("it breaks every time");
    assert!(matches!(error, RequestError::Broken(_)), "{error:?}");
    assert!(error.retryable() && !error.may_have_applied());
    script.join().expect("the script ran");
    let error = block_on(client.get(&key("ann")).send()).expect_err("no node listens any more");
    assert!(matches!(error, RequestError::Unreachable { .. }), "{error:?}");
}

#[test]
fn a_node_that_serves_is_preferred_and_one_that_waits_is_better_than_none() {
    let (idle, script) = node(|listener| Node::open(&listener, false).closed());
    let (serves, other) = node(|listener| Node::open(&listener, true).closed());
    let client = connect(&[&idle, &serves]).expect("connected");
    assert!(client.node().expect("connected").serving);
    // The connection closes when the client's last clone is dropped.
    let clone = client.clone();
    drop(client);
    assert!(clone.node().is_some());
    drop(clone);
    script.join().expect("the script ran");
    other.join().expect("the script ran");

    let (idle, script) = node(|listener| Node::open(&listener, false).closed());
    let client = connect(&[&idle]).expect("connected");
    assert!(!client.node().expect("connected").serving);
    drop(client);
    script.join().expect("the script ran");
}

#[test]
fn after_a_late_answer_the_next_request_opens_another_connection() {
    let (addr, script) = node(|listener| {
        let mut silent = Node::open(&listener, true);
        let late = [silent.request(), silent.request()];
        assert_ne!(late[0].request, late[1].request);
        let mut other = Node::open(&listener, true);
        let next = other.request();
        other.reply(&next, found(&next));
        silent.closed();
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let soon = Duration::from_millis(1);
        let get = client.get(&key("late")).timeout(soon);
        let put = client.put(&key("late"), "tea").blind().timeout(soon);
        let (get, put) = (get.start().await.expect("sent"), put.start().await.expect("sent"));
        let error = get.await.expect_err("no answer");
        assert!(matches!(error, RequestError::Timeout { .. }), "{error:?}");
        let unknown = unknown_of(put.await.expect_err("no answer"));
        assert!(unknown.repeatable && unknown.reply.is_none());
        let got = client.get(&key("next")).await.expect("answered");
        assert_eq!(got.bytes(), Some(&Bytes::from_static(b"next")));
    });
    script.join().expect("the script ran");
}

#[test]
fn a_silent_node_gets_no_further_requests_and_no_write_is_sent_twice() {
    let (first, script) = serving(|node| {
        let Request::Put(Write { put, .. }) = node.request().message else { panic!("a put") };
        assert_eq!(put.operation, 1);
        // This node never answers.
        assert!(node.raw().is_none(), "a second request");
    });
    let (second, other) = serving(|node| {
        for operation in 2..5 {
            let request = node.request();
            let Request::Put(Write { put, .. }) = &request.message else { panic!("a put") };
            assert_eq!(put.operation, operation);
            node.reply(&request, put_reply(Outcome::Ok));
        }
    });
    let client = connect(&[&first, &second]).expect("connected");
    block_on(async {
        let put = client.put(&key("ann"), "tea").operation(1).timeout(Duration::from_millis(1));
        unknown_of(put.await.expect_err("no answer"));
        for operation in 2..5 {
            client.put(&key("ann"), "tea").operation(operation).await.expect("answered elsewhere");
        }
    });
    script.join().expect("the script ran");
    other.join().expect("the script ran");
}

#[test]
fn a_read_in_flight_at_a_silent_node_is_asked_elsewhere_too() {
    for first_answers in [false, true] {
        let (asked, told) = std::sync::mpsc::channel();
        let (first, script) = serving(move |node| {
            let request = node.request();
            told.recv_timeout(TEST_TIMEOUT).expect("asked elsewhere");
            if first_answers {
                node.reply(&request, found(&request));
            }
        });
        let (second, other) = serving(move |node| {
            let request = node.request();
            if !first_answers {
                node.reply(&request, found(&request));
            }
            asked.send(()).expect("the other script waits");
            if first_answers {
                assert!(node.raw().is_none(), "a second request");
            }
        });
        let client = connect(&[&first, &second]).expect("connected");
        // The second node gets half of this time, while other tests may keep the runtime busy.
        let get = client.get(&key("ann")).timeout(Duration::from_secs(30));
        let got = block_on(get.send()).expect("answered in time");
        assert_eq!(got.bytes(), Some(&Bytes::from_static(b"ann")));
        drop(client);
        script.join().expect("the script ran");
        other.join().expect("the script ran");
    }
}
