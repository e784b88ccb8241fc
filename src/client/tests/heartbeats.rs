//! Heartbeats: a node that falls silent while the client is idle gets no further write.

use std::sync::mpsc::channel;

use super::node::wait_until;
use super::*;
use ringdove_protocol::wire::HEARTBEAT_ID;

/// A client with the default options, which sends a heartbeat after a second.
fn watching(endpoints: &[&str]) -> Client {
    connect_as(endpoints, ClientOptions::default()).expect("connected")
}

/// Answers a heartbeat as a node does.
fn answer_heartbeat(node: &mut Node, heartbeat: &Frame<Request>) {
    assert_eq!(heartbeat.request, HEARTBEAT_ID, "{heartbeat:?}");
    node.reply(
        heartbeat,
        Response::Failure(FailureReason::other(FailureCode::Refused, "the key is empty")),
    );
}

/// The next request other than a heartbeat.
fn next_request(node: &mut Node) -> Option<Frame<Request>> {
    loop {
        match node.next()? {
            heartbeat if heartbeat.request == HEARTBEAT_ID => answer_heartbeat(node, &heartbeat),
            request => return Some(request),
        }
    }
}

#[test]
fn a_node_that_falls_silent_while_the_client_is_idle_gets_no_write() {
    // The write is made while the heartbeat is in flight, or after it has timed out.
    for waits in [false, true] {
        let (asked, told) = channel();
        let (first, script) = serving(move |node| {
            assert_eq!(node.request().request, HEARTBEAT_ID);
            asked.send(()).expect("the test waits");
            assert!(node.raw().is_none(), "a request after an unanswered heartbeat");
        });
        let (second, other) = serving(|node| {
            let request = next_request(node).expect("the write");
            node.reply(&request, put_reply(Outcome::Ok));
        });
        let client = watching(&[&first, &second]);
        told.recv_timeout(TEST_TIMEOUT).expect("a heartbeat");
        wait_until("the node is given up", || !waits || client.node().is_none());
        let put = client.put(&key("ann"), "tea").timeout(TEST_TIMEOUT);
        block_on(put.send()).expect("written elsewhere");
        script.join().expect("the script ran");
        other.join().expect("the script ran");
    }
}

#[test]
fn a_write_that_waits_for_a_heartbeat_is_sent_once_that_is_answered() {
    let ((asked, told), (held, may_answer)) = (channel(), channel());
    let (first, script) = serving(move |node| {
        let heartbeat = node.request();
        asked.send(()).expect("the test waits");
        may_answer.recv_timeout(TEST_TIMEOUT).expect("a write is held back");
        answer_heartbeat(node, &heartbeat);
        let request = next_request(node).expect("the write");
        node.reply(&request, put_reply(Outcome::Ok));
    });
    // The heartbeat may take three seconds.
    let options = ClientOptions { connect_timeout: Duration::from_secs(9), ..Default::default() };
    let client = connect_as(&[&first, &unused_endpoint()], options).expect("connected");
    told.recv_timeout(TEST_TIMEOUT).expect("a heartbeat");
    block_on(async {
        let mut sending = pin!(client.put(&key("ann"), "tea").start());
        assert!(future::poll_once(sending.as_mut()).await.is_none(), "it is held back");
        held.send(()).expect("the script waits");
        sending.await.expect("sent").await.expect("written at the same node");
    });
    script.join().expect("the script ran");
}

#[test]
fn a_read_is_hedged_although_its_node_answers_heartbeats() {
    let (first, script) = serving(|node| {
        next_request(node).expect("the read, which is never answered");
        assert!(next_request(node).is_none(), "a second request");
    });
    let (second, other) = serving(|node| {
        let request = next_request(node).expect("the hedged read");
        node.reply(&request, found(&request));
    });
    let client = watching(&[&first, &second]);
    block_on(client.get(&key("ann")).send()).expect("answered elsewhere");
    script.join().expect("the script ran");
    other.join().expect("the script ran");
}
