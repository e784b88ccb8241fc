//! TTLs are sent only to nodes that support them.

use std::time::Duration;

use super::super::*;
use super::node::{Node, node, serving, welcome};
use super::{block_on, connect, key, put_reply};
use ringdove_protocol::wire::{
    Greeting, Outcome, PROTOCOL_OPERATIONS, PROTOCOL_TTLS,
    legacy::{ttl_of, writer_of},
};

const AN_HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_ttl_travels_with_the_name() {
    let (addr, script) = serving(|node| {
        let request = node.request();
        let Message::Put(put) = &request.message else { panic!("a put") };
        assert_eq!((writer_of(put), ttl_of(put)), ("till-3", Some(3_600_000)));
        node.reply(&request, put_reply(Outcome::Ok));
    });
    let client = connect(&[&addr]).expect("connected");
    block_on(async {
        client.put(&key("ann"), "tea").ttl(AN_HOUR).await.expect("written");
        let none = client.put(&key("ann"), "tea").ttl(Duration::ZERO).await.expect_err("no time");
        assert!(none.to_string().contains("at least 1 millisecond"), "{none}");
    });
    script.join().expect("the script ran");
}

#[test]
fn a_node_of_an_earlier_release_gets_the_ttl_in_the_name() {
    let (addr, script) = node(|listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        node.greet(&Greeting::Welcome(Welcome { protocol: PROTOCOL_TTLS, ..welcome(true) }));
        let (header, body) = node.raw().expect("a request");
        assert!(body.windows(15).any(|text| text == b"till-3\0+3600000"), "{body:?}");
        node.reply(
            &ringdove_protocol::wire::decode(header, body).expect("a put"),
            put_reply(Outcome::Ok),
        );
    });
    let client = connect(&[&addr]).expect("let in");
    block_on(client.put(&key("ann"), "tea").ttl(AN_HOUR).send()).expect("written");
    script.join().expect("the script ran");
}

#[test]
fn a_node_that_would_keep_the_value_for_ever_is_not_sent_it() {
    let (addr, script) = node(|listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        let protocol = PROTOCOL_TTLS - 1;
        node.greet(&Greeting::Welcome(Welcome { protocol, ..welcome(true) }));
        node.closed();
    });
    let client = connect(&[&addr]).expect("connected");
    let refused = block_on(client.put(&key("ann"), "tea").ttl(AN_HOUR).send());
    let error = refused.expect_err("the node has an earlier release");
    assert!(matches!(&error, ClientError::Invalid(why) if why.contains("n7")), "{error}");
    drop(client);
    script.join().expect("the script ran");
}

#[test]
fn a_node_without_operations_is_not_sent_a_renewal() {
    let (addr, script) = node(|listener| {
        let mut node = Node::accept(&listener);
        node.hello();
        let protocol = PROTOCOL_OPERATIONS - 1;
        node.greet(&Greeting::Welcome(Welcome { protocol, ..welcome(true) }));
        node.closed();
    });
    let client = connect(&[&addr]).expect("connected");
    let error = block_on(client.expire(&key("ann"), AN_HOUR).send()).expect_err("an old node");
    let expected =
        "node n7 has an earlier release, which cannot renew a TTL; upgrade all nodes first";
    assert!(matches!(&error, ClientError::Invalid(why) if why == expected), "{error}");
    drop(client);
    script.join().expect("the script ran");
}
