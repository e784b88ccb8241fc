//! The contexts that writes return.

use ringdove::rt::block_on;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::Level;

use super::{Cluster, get, key, put, values};

#[test]
fn a_chain_of_writes_keeps_a_small_context_and_spares_a_sibling() {
    let cluster = Cluster::start(&[1]);
    let client = cluster.client(0);
    let own = key("k");
    let mut others = (0..1_000_000).map(|number| key(&format!("n{number}")));
    let neighbour = others.find(|it| Token::of(it).slot() == Token::of(&own).slot()).unwrap();
    let mut context = block_on(client.put(&own, "own").send()).unwrap().context;
    for (spare_bytes, expected) in [(0, &["own"][..]), (24, &["own", "sibling"])] {
        for _ in 0..100 {
            block_on(client.put(&neighbour, "v").send()).unwrap();
            context = block_on(client.put(&own, "own").context(context).send()).unwrap().context;
        }
        let read = get(&client, "k", Level::One).unwrap();
        assert_eq!(values(&read), expected);
        assert!(context.len() <= read.context.len() + spare_bytes, "{} bytes", context.len());
        put(&client, "k", "sibling", Level::One);
    }
}
