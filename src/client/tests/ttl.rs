//! How a TTL is sent.

use std::time::Duration;

use super::super::*;
use super::node::serving;
use super::{block_on, connect, key, put_reply};
use ringdove_protocol::wire::{Outcome, Ttl};

const AN_HOUR: Duration = Duration::from_secs(3600);

#[test]
fn a_ttl_travels_beside_the_name() {
    let (addr, script) = serving(|node| {
        let request = node.request();
        let Request::Put(write) = &request.message else { panic!("a put") };
        assert_eq!((&*write.put.writer, write.ttl), ("till-3", Some(Ttl::of_ms(3_600_000))));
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
