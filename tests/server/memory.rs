//! The memory limit for keys: a node that reaches it reports that, and so do the other nodes.

use ringdove::client::ClientError;
use ringdove::rt;
use ringdove::server::{Node, NodeConfig};
use ringdove::wire::{Answer, Level, Question};

use super::{Cluster, eventually, key, put};

#[test]
fn every_node_names_the_one_that_takes_no_new_keys() {
    let mut cluster = Cluster::start(&[1, 1]);
    cluster.nodes[1].take().unwrap().kill();
    let config = NodeConfig { key_memory: Some(8_000), ..cluster.config(1) };
    cluster.nodes[1] = Some(eventually("it starts again", || {
        Node::start(config.clone()).map_err(|error| error.to_string())
    }));
    cluster.wait_until_whole();
    let (first, second) = (cluster.client(0), cluster.client(1));
    for number in 0..150 {
        put(&first, &format!("k{number}"), "v", Level::One);
    }
    for (node, limit) in [(0, "all memory"), (1, "MiB of memory")] {
        cluster.wait_for(node, |status| {
            let named = |line: &String| {
                line.contains("n1 takes no new keys")
                    && line.contains(limit)
                    && line.contains("`key-memory`")
            };
            status.health == "degraded" && status.sentences.iter().any(named)
        });
    }
    let Ok(Answer::Doctor(found)) = rt::block_on(first.ask(Question::Doctor)) else {
        panic!("no answer")
    };
    assert!(
        found.iter().any(|one| one.code == "key-memory-full" && one.members == ["n1"]),
        "{found:?}"
    );
    let refused = rt::block_on(second.put(&key("another"), "v").level(Level::One).send());
    let Err(ClientError::Refused(failure)) = refused else { panic!("{refused:?}") };
    assert!(failure.lacks_key_memory() && failure.next().contains("`key-memory`"), "{failure:?}");
}
