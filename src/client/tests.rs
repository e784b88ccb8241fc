//! The client against a scripted node, over a real loopback socket: the frames that it sends, and
//! every way in which a node can fail it.

mod cluster;
mod errors;
mod failover;
mod heartbeats;
mod node;
mod refusals;
mod retries;
mod slow_endpoints;
mod slow_replicas;
mod stable;
mod ttl;

use std::net::TcpListener;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_lite::future;
use ringdove_io::rt::block_on;
use ringdove_protocol::causality::{Actor, Dot, DotSet, Meta, Value};
use ringdove_protocol::key::VALUE_BYTES_MAX;
use ringdove_protocol::ring::{Epoch, MemberNumber, Slot, Token};
use ringdove_protocol::wire::{
    self, Decline, Explanation, FailureCode, Frame, GetReply, Greeting, HEADER_BYTES, Outcome,
    PeerMessage, PutReply, Read, Refusal, Refused, ReplicaInfo, SiblingList, Source, Write,
};

use super::*;
use node::{Node, node, serving, unused_endpoint, welcome};

/// How long a script waits for an event that must come, before the test fails.
const TEST_TIMEOUT: Duration = Duration::from_secs(60);

fn connect(endpoints: &[&str]) -> Result<Client, RequestError> {
    // Long enough that a script on a slow machine does not count as a silent node.
    let connect_timeout = TEST_TIMEOUT;
    let options =
        ClientOptions { name: "till-3".to_owned(), connect_timeout, ..ClientOptions::default() };
    connect_as(endpoints, options)
}

fn connect_as(endpoints: &[&str], options: ClientOptions) -> Result<Client, RequestError> {
    Ok(open_as(endpoints, options)?.with_error_type())
}

/// A script does not expect to be asked for the members or the ring.
fn open_as(endpoints: &[&str], options: ClientOptions) -> Result<Client, RequestError> {
    let opening = Client::open_within(options.connect_timeout, endpoints, options, None);
    block_on(opening).map(|client| client.endpoints_only())
}

fn key(name: &str) -> Key {
    Key::new("cart", name.as_bytes()).expect("a key")
}

fn dot() -> Dot {
    Dot::new(Actor::new(7, 0x1234_5678_9abc), 1)
}

/// A reply to a read whose value is the key that was read.
fn found(request: &Frame<Request>) -> Response {
    let Request::Get(Read { get, .. }) = &request.message else { panic!("a get, not {request:?}") };
    let value = Value { meta: Meta::default(), bytes: Bytes::copy_from_slice(get.key.key()) };
    Response::GetReply(GetReply {
        values: vec![(dot(), value)],
        omitted: 0,
        context: Bytes::from_static(b"context"),
        answered: 2,
        needed: 2,
        source: Source::Owners,
    })
}

fn put_reply(outcome: Outcome) -> Response {
    Response::PutReply(PutReply {
        outcome,
        dot: Some(dot()),
        context: Bytes::from_static(b"context"),
        owners: 1,
        fallbacks: 0,
        needed: 2,
        siblings: 1,
    })
}

fn shown(got: GetResponse) -> Bytes {
    got.values[0].1.bytes.clone()
}

fn unknown_of(error: RequestError) -> Unknown {
    assert!(error.may_have_applied());
    match error {
        RequestError::Unknown(unknown) => *unknown,
        other => panic!("the outcome is unknown, not {other:?}"),
    }
}

#[test]
fn what_is_asked_for_is_what_is_sent() {
    let (addr, script) = node(|listener| {
        let mut node = Node::accept(&listener);
        let hello = node.hello();
        assert_eq!(hello.purpose, Purpose::Client { name: "till-3".to_owned() });
        node.greet(&Greeting::Welcome(welcome(true)));
        let request = node.request();
        assert_eq!(request.token, Token::of(&key("ann")));
        assert_eq!(request.slot, request.token.slot());
        let Request::Put(Write { put, .. }) = &request.message else { panic!("a put") };
        let expected = Put {
            key: key("ann"),
            value: Some(Bytes::from_static(b"tea")),
            basis: Basis::Context(Bytes::from_static(b"seen")),
            level: Level::All,
            strict: true,
            operation: 99,
            again: false,
            writer: "till-3".to_owned(),
            timeout_ms: 1500,
            forwarded: false,
        };
        assert_eq!(put, &expected);
        node.reply(&request, put_reply(Outcome::Ok));

        let first = node.request();
        let Request::Put(Write { put: delete, .. }) = &first.message else { panic!("a delete") };
        assert_eq!((&delete.value, &delete.basis), (&None, &Basis::Overwrite));
        node.reply(&first, put_reply(Outcome::Ok));
        let second = node.request();
        let Request::Put(Write { put: again, .. }) = &second.message else { panic!("a delete") };
        assert_ne!(delete.operation, again.operation, "every write has its own operation ID");
        assert_eq!(again.basis, Basis::Blind);
        node.reply(&second, put_reply(Outcome::Ok));
        let third = node.request();
        let Request::Put(Write { put: retry, .. }) = &third.message else { panic!("a put") };
        assert_eq!((retry.operation, retry.again), (7, true));
        node.reply(&third, put_reply(Outcome::Ok));

        let question = node.request();
        assert_eq!(question.message, Request::Question(Question::Members));
        let answer = Answer::Siblings(SiblingList::default());
        node.reply(&question, Response::Answer(answer));
    });
    let client = connect(&[&addr]).expect("connected");
    assert_eq!(client.node(), Some(welcome(true)));
    block_on(async {
        let put = client.put(&key("ann"), "tea").context("seen").level(Level::All).strict();
        let done = put.operation(99).timeout(Duration::from_millis(1500)).await.expect("done");
        assert_eq!((done.operation, done.outcome, done.dot), (99, Outcome::Ok, Some(dot())));
        assert_eq!((done.owners, done.fallbacks, done.needed, done.siblings), (1, 0, 2, 1));
        client.delete(&key("ann")).await.expect("done");
        client.delete(&key("ann")).blind().await.expect("done");
        client.put(&key("ann"), "tea").retry(7).await.expect("done");
        let answer = client.ask(Question::Members).await.expect("answered");
        assert_eq!(answer, Answer::Siblings(SiblingList::default()));
    });
    script.join().expect("the script ran");
}

#[test]
fn answers_find_their_requests_in_any_order() {
    let (addr, script) = serving(|node| {
        let mut requests: Vec<Frame<Request>> = (0..100).map(|_| node.request()).collect();
        requests.reverse();
        for request in requests {
            // A duplicate answer, or one to an unknown request, has no effect.
            node.reply(&Frame { request: 1 << 40, ..request.clone() }, found(&request));
            node.reply(&request, found(&request));
            node.reply(
                &request,
                Response::Failure(FailureReason::other(FailureCode::Refused, "twice")),
            );
        }
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let mut pending = Vec::new();
        for number in 0..100 {
            let get = client.get(&key(&number.to_string()));
            pending.push((number, get.start().await.expect("sent")));
        }
        for (number, pending) in pending {
            let reply = pending.await.expect("answered");
            assert_eq!(shown(reply), number.to_string());
        }
    });
    script.join().expect("the script ran");
}

#[test]
fn the_next_request_waits_while_256_are_in_flight() {
    let (go, gone) = std::sync::mpsc::channel();
    let (addr, script) = serving(move |node| {
        let requests: Vec<Frame<Request>> = (0..256).map(|_| node.request()).collect();
        gone.recv_timeout(TEST_TIMEOUT).expect("told to go on");
        node.reply(&requests[0], found(&requests[0]));
        let last = node.request();
        node.reply(&last, found(&last));
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let get = || client.get(&key("ann"));
        let mut pending = Vec::new();
        for _ in 0..256 {
            pending.push(get().start().await.expect("sent"));
        }
        let mut last = pin!(get().start());
        assert!(future::poll_once(last.as_mut()).await.is_none(), "there is no room");
        go.send(()).expect("the script waits");
        let answered = pending.swap_remove(0).await.expect("answered");
        assert_eq!(shown(answered), "ann");
        let last = last.await.expect("there is room now");
        assert_eq!(shown(last.await.expect("answered")), "ann");
    });
    script.join().expect("the script ran");
}

#[test]
fn a_write_that_has_long_waited_behind_large_ones_is_refused_instead_of_sent_late() {
    const TIMEOUT: Duration = Duration::from_secs(4);
    let (go, gone) = std::sync::mpsc::channel();
    let (addr, script) = serving(move |node| {
        let requests = [node.request(), node.request()];
        gone.recv_timeout(TEST_TIMEOUT).expect("told to go on");
        node.reply(&requests[0], put_reply(Outcome::Ok));
        let next = node.request();
        assert!(matches!(&next.message, Request::Get(_)), "the late write was sent");
        node.reply(&next, found(&next));
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let large = || client.put(&key("ann"), vec![0; VALUE_BYTES_MAX]).blind();
        let first = large().start().await.expect("sent");
        let _second = large().start().await.expect("sent");
        let small = client.put(&key("ann"), "late").blind().timeout(TIMEOUT);
        let mut late = pin!(small.start());
        assert!(future::poll_once(late.as_mut()).await.is_none(), "there is no room");
        rt::sleep(TIMEOUT / 3).await;
        go.send(()).expect("the script waits");
        first.await.expect("answered");
        let refusal = late.await.expect_err("it is not sent").to_string();
        assert!(refusal.contains("overloaded"), "{refusal}");
        let read = client.get(&key("ann")).await;
        assert_eq!(shown(read.expect("answered")), "ann");
    });
    script.join().expect("the script ran");
}

#[test]
fn a_client_without_backpressure_sends_more_than_256() {
    let (addr, script) = serving(|node| {
        let requests: Vec<Frame<Request>> = (0..300).map(|_| node.request()).collect();
        requests.iter().for_each(|request| node.reply(request, found(request)));
    });
    let client = connect(&[&addr]).expect("connected").without_backpressure();
    let start = |_| block_on(client.get(&key("ann")).start()).expect("sent");
    for pending in Vec::from_iter((0..300).map(start)) {
        assert_eq!(shown(block_on(pending).expect("answered")), "ann");
    }
    script.join().expect("the script ran");
}

#[test]
fn a_refused_handshake_is_reported_with_the_nodes_message() {
    let refuse = |listener: TcpListener| {
        let mut node = Node::accept(&listener);
        node.hello();
        let refused = Refused::new(Refusal::TooMany, "four thousand clients are connected");
        node.greet(&Greeting::Refused(refused));
    };
    let (first, script) = node(refuse);
    let unused = unused_endpoint();
    let error = connect(&[&first, &unused, "no port here"]).expect_err("no node accepts it");
    let RequestError::Unreachable { tried } = &error else { panic!("{error:?}") };
    let endpoints: Vec<&str> = tried.iter().map(|tried| tried.endpoint.as_str()).collect();
    assert_eq!(endpoints, [&first, &unused, "no port here"]);
    assert!(tried[0].why.contains("four thousand"), "{}", tried[0].why);
    assert!(tried[2].why.contains("HOST:PORT"), "{}", tried[2].why);
    assert!(error.to_string().contains("nothing was sent"));
    script.join().expect("the script ran");

    let (first, script) = node(refuse);
    let (second, other) = serving(|_| ());
    connect(&[&first, &second]).expect("the second lets it in");
    script.join().expect("the script ran");
    other.join().expect("the script ran");
}

#[test]
fn a_handshake_without_a_common_protocol_fails() {
    let answers = [
        Greeting::Welcome(Welcome { protocol: 99, ..welcome(true) }),
        Greeting::Hello(Hello::new(Purpose::Client { name: "n7".to_owned() })),
    ];
    for (answer, words) in answers.into_iter().zip(["protocol 99", "with a hello"]) {
        let (addr, script) = node(move |listener| {
            let mut node = Node::accept(&listener);
            node.hello();
            node.greet(&answer);
        });
        let error = connect(&[&addr]).expect_err("no protocol in common");
        assert!(error.to_string().contains(words), "{error}");
        script.join().expect("the script ran");
    }
}

#[test]
fn a_protocol_violation_ends_the_connection() {
    // A flipped bit, an impossible length, a kind that is not a reply, another protocol altogether.
    let mut flipped = Vec::new();
    let slot = Slot::new(0).expect("a slot");
    let message = Response::Failure(FailureReason::other(FailureCode::Refused, "no"));
    let frame = Frame { slot, epoch: Epoch(0), request: 1, token: Token(0), message };
    wire::encode(&frame, &mut flipped).expect("it fits");
    flipped[HEADER_BYTES + 3] ^= 1;
    let mut out_of_place = Vec::new();
    let frame = frame.map(|_| PeerMessage::Declined(Decline::NotMine));
    wire::encode(&frame, &mut out_of_place).expect("it fits");
    let answers = [
        (flipped, "checksum"),
        (vec![0xff; HEADER_BYTES], "at most"),
        (out_of_place, "Declined"),
        (b"HTTP/1.1 400 Bad Request\r\nServer: other\r\n\r\n".to_vec(), "not this protocol"),
    ];
    for (answer, words) in answers {
        let bytes = answer.clone();
        let (addr, script) = node(move |listener| {
            for _ in 0..3 {
                let mut node = Node::open(&listener, true);
                node.request();
                node.bytes(&bytes);
                node.closed();
            }
        });
        let client = connect(&[&addr]).expect("connected");
        let error = block_on(client.get(&key("ann")).send()).expect_err("no answer");
        assert!(matches!(error, RequestError::Protocol(_)), "{error:?}");
        assert!(error.to_string().contains(words), "{error}");
        let put = client.put(&key("ann"), "tea").send();
        let unknown = unknown_of(block_on(put).expect_err("no answer"));
        assert!(unknown.why.contains(words), "{}", unknown.why);
        script.join().expect("the script ran");
    }
}

#[test]
fn a_reply_of_the_wrong_kind_is_an_error() {
    let (addr, script) = serving(|node| {
        let request = node.request();
        node.reply(&request, put_reply(Outcome::Ok));
        let request = node.request();
        node.reply(&request, Response::Answer(Answer::Siblings(SiblingList::default())));
    });
    let client = connect(&[&addr]).expect("connected");
    let error = block_on(client.get(&key("ann")).send()).expect_err("a put's reply");
    assert!(matches!(&error, RequestError::Protocol(why) if why.contains("PutReply")), "{error:?}");
    let error = block_on(client.put(&key("ann"), "tea").send()).expect_err("an answer");
    assert!(unknown_of(error).why.contains("Answer"));
    script.join().expect("the script ran");
}

#[test]
fn the_outcome_that_a_node_reports_is_passed_on() {
    let codes = [
        (FailureCode::LevelNotMet, true),
        (FailureCode::BadContext, false),
        (FailureCode::TooManySiblings, false),
        (FailureCode::Overloaded, true),
    ];
    let (addr, script) = serving(move |node| {
        let request = node.request();
        node.reply(&request, put_reply(Outcome::Unknown));
        for (code, _) in codes {
            let request = node.request();
            node.reply(&request, Response::Failure(FailureReason::other(code, "in these words")));
        }
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let error = client.put(&key("ann"), "tea").operation(99).await.expect_err("unknown");
        let unknown = unknown_of(error);
        let reply = unknown.reply.expect("the node said how many replicas have it");
        assert_eq!((reply.outcome, reply.owners, reply.needed), (Outcome::Unknown, 1, 2));
        assert_eq!((unknown.operation, reply.operation), (99, 99));
        for (code, retryable) in codes {
            let error = client.put(&key("ann"), "tea").await.expect_err("refused");
            assert_eq!(error, RequestError::Refused(FailureReason::other(code, "in these words")));
            assert_eq!((error.retryable(), error.may_have_applied()), (retryable, false));
            let text = error.to_string();
            assert!(text.starts_with("in these words; the request had no effect; "), "{text}");
        }
    });
    script.join().expect("the script ran");
}

#[test]
fn an_invalid_request_is_not_sent() {
    let (addr, script) = node(|listener| Node::open(&listener, true).closed());
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        let large = vec![0; VALUE_BYTES_MAX + 1];
        let refused = [
            client.put(&key("ann"), large).await.expect_err("too large"),
            client.put(&key("ann"), "tea").level(Level::Count(0)).await.expect_err("no level"),
            client.get(&key("ann")).level(Level::Count(0)).await.map(drop).expect_err("no level"),
            client.put(&key("ann"), "").context(vec![0; 10 << 20]).await.expect_err("too large"),
        ];
        for error in refused {
            assert!(matches!(error, RequestError::Invalid(_)), "{error:?}");
            assert!(error.to_string().contains("nothing was sent"));
        }
    });
    drop(client);
    script.join().expect("the script ran");
    assert!(matches!(connect(&[]), Err(RequestError::Invalid(_))));
    let options = ClientOptions { name: "x".repeat(300), ..ClientOptions::default() };
    let error = block_on(Client::open(&[addr], options, None)).expect_err("the name is too long");
    assert!(matches!(error, RequestError::Invalid(_)), "{error:?}");
}

#[test]
fn a_request_in_flight_takes_little_memory() {
    let (addr, script) = node(|listener| Node::open(&listener, true).closed());
    let client = connect(&[&addr]).expect("connected");
    let size = size_of_val(&client.get(&key("ann")).send());
    assert!(size < 4096, "a get's future has {size} bytes");
    drop(client);
    script.join().expect("the script ran");
}

#[test]
fn the_largest_values_go_through_both_ways() {
    let (addr, script) = serving(|node| {
        for _ in 0..4 {
            let request = node.request();
            let Request::Put(Write { put: Put { value: Some(value), .. }, .. }) = &request.message
            else {
                panic!("a put")
            };
            let value = Value { meta: Meta::default(), bytes: value.clone() };
            let reply = GetReply {
                values: vec![(dot(), value)],
                omitted: 0,
                context: Bytes::new(),
                answered: 1,
                needed: 1,
                source: Source::Owners,
            };
            node.reply(&request, Response::GetReply(reply));
        }
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        // More than may be in flight, so that requests wait for room too.
        let value = |fill: u8| Bytes::from(vec![fill; VALUE_BYTES_MAX]);
        let mut pending = Vec::new();
        for fill in 0..4 {
            let put = client.put(&key("ann"), value(fill)).timeout(TEST_TIMEOUT);
            let echo = |response, _| match response {
                Response::GetReply(reply) => Ok(reply.into()),
                other => panic!("{other:?}"),
            };
            pending.push((
                fill,
                client.start(Request::Put(put.into_write()), echo).await.expect("sent"),
            ));
        }
        for (fill, pending) in pending {
            assert!(shown(pending.await.expect("echoed")) == value(fill));
        }
    });
    script.join().expect("the script ran");
}
