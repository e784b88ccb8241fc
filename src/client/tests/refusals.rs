//! Requests that a node refuses for lack of replicas.

use std::thread::JoinHandle;

use ringdove_protocol::ring::ClusterId;

use super::node::wait_until;
use super::*;

/// The refusal in the words of one node.
fn too_few(words: &str) -> Response {
    Response::Failure(FailureReason::other(FailureCode::LevelNotMet, words))
}

/// A node that accepts one connection, and answers all its requests. Joining it checks their
/// number.
fn answering(
    name: &'static str,
    requests: usize,
    answer: impl Fn(&Frame<Request>) -> Response + Send + 'static,
) -> (String, JoinHandle<()>) {
    node(move |listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        node.greet(&Greeting::Welcome(Welcome { name: name.to_owned(), ..welcome(true) }));
        let mut answered = 0;
        while let Some(request) = node.next() {
            node.reply(&request, answer(&request));
            answered += 1;
        }
        assert_eq!(answered, requests, "requests at {name}");
    })
}

fn node_name(client: &Client) -> String {
    client.node().expect("connected").name
}

fn finish<const N: usize>(client: Client, scripts: [JoinHandle<()>; N]) {
    drop(client);
    scripts.into_iter().for_each(|script| script.join().expect("the script ran"));
}

#[test]
fn the_client_moves_to_the_node_that_serves_what_its_own_refused() {
    let (first, cut_off) = answering("ann", 1, |_| too_few("ann is cut off"));
    let (second, serves) = answering("bob", 3, |_| put_reply(Outcome::Ok));
    let client = connect(&[&first, &unused_endpoint(), &second]).expect("connected");
    for _ in 0..3 {
        block_on(client.put(&key("k"), "tea").send()).expect("written at bob");
        assert_eq!(node_name(&client), "bob");
    }
    finish(client, [cut_off, serves]);
}

#[test]
fn concurrent_requests_that_are_refused_share_one_new_connection() {
    const READS: usize = 200;
    let (first, cut_off) = serving(|node| {
        let requests = Vec::from_iter((0..READS).map(|_| node.request()));
        requests.iter().for_each(|request| node.reply(request, too_few("cut off")));
        assert!(node.raw().is_none(), "a further request");
    });
    let (second, serves) = answering("bob", READS, found);
    let client = connect(&[&first, &second]).expect("connected");
    let reads = (0..READS).map(|number| {
        let (client, name) = (client.clone(), format!("k{number}"));
        ringdove_io::rt::spawn(async move {
            let got = client.get(&key(&name)).timeout(TEST_TIMEOUT).await.expect("read at bob");
            assert_eq!(got.bytes(), Some(&Bytes::from(name)));
        })
    });
    Vec::from_iter(reads).into_iter().for_each(block_on);
    finish(client, [cut_off, serves]);
}

#[test]
fn what_all_nodes_refuse_is_asked_once_at_each_and_the_client_stays() {
    // Few, so that even a busy machine is done before the spare connections are closed.
    const WRITES: usize = 3;
    let [(first, ann), (second, bob), (third, cyd)] =
        ["ann", "bob", "cyd"].map(|name| answering(name, WRITES, move |_| too_few(name)));
    let client = connect(&[&first, &second, &unused_endpoint(), &third]).expect("connected");
    for _ in 0..WRITES {
        let error = block_on(client.put(&key("k"), "tea").send()).expect_err("all refuse");
        assert!(
            matches!(&error, RequestError::Refused(why) if why.to_string() == "ann"),
            "{error:?}"
        );
        assert_eq!(node_name(&client), "ann");
    }
    finish(client, [ann, bob, cyd]);
}

#[test]
fn a_retried_write_that_gets_no_answer_is_unknown() {
    let (first, cut_off) = answering("ann", 1, |_| too_few("cut off"));
    let (second, breaks) = serving(|node| drop(node.request()));
    let client = connect(&[&first, &second]).expect("connected");
    unknown_of(block_on(client.put(&key("k"), "tea").send()).expect_err("it may have happened"));
    assert_eq!(node_name(&client), "ann");
    finish(client, [cut_off, breaks]);
}

#[test]
fn a_refused_request_is_not_sent_to_another_cluster() {
    let (first, cut_off) = answering("ann", 1, |_| too_few("cut off"));
    let (second, foreign) = node(|listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        node.greet(&Greeting::Welcome(Welcome { cluster: Some(ClusterId(2)), ..welcome(true) }));
        node.closed();
    });
    let client = connect(&[&first, &second]).expect("connected");
    let error = block_on(client.put(&key("k"), "tea").send()).expect_err("the refusal stands");
    assert!(matches!(error, RequestError::Refused(_)), "{error:?}");
    finish(client, [cut_off, foreign]);
}

#[test]
fn a_started_request_is_not_retried_but_later_ones_go_to_another_node() {
    let (first, cut_off) = answering("ann", 1, |_| too_few("cut off"));
    let (second, serves) = answering("bob", 1, found);
    let client = connect(&[&first, &second]).expect("connected");
    let read = || block_on(async { client.get(&key("k")).start().await?.await });
    read().expect_err("refused");
    wait_until("the client moves on", || node_name(&client) == "bob");
    read().expect("read at bob");
    finish(client, [cut_off, serves]);
}
