//! Many large values for one node at once: more than its lanes can buffer.

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::{Answer, Level, Question, Status};

use super::{Cluster, eventually, key};

/// The number of values. Each has nearly the maximum size, and its own slot.
const VALUES: usize = 16;
const VALUE_BYTES: usize = 7 << 20;

/// How many disks hold a key's value.
fn copies(client: &Client, name: &str) -> Result<usize, String> {
    let question =
        Question::Explain { bucket: "default".to_owned(), key: name.as_bytes().to_vec() };
    match rt::block_on(client.ask(question)).map_err(|error| error.to_string())? {
        Answer::Explain(told) => {
            Ok(told.replicas.iter().filter(|replica| replica.values.len() == 1).count())
        }
        other => Err(format!("{other:?}")),
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn a_returning_node_copies_many_large_values_without_breaking_its_lanes() {
    let mut cluster = Cluster::start(&[1, 1, 1]);
    cluster.nodes[2].take().unwrap().kill();
    (0..2).for_each(|node| cluster.wait_for_up(node, 2));
    let client = cluster.client(0);
    let names: Vec<String> = (0..VALUES).map(|number| format!("large-{number}")).collect();
    for name in &names {
        let value = name.repeat(VALUE_BYTES / name.len());
        let put = client.put(&key(name), value).level(Level::Quorum);
        rt::block_on(put.send()).unwrap();
    }
    let lost = |cluster: &Cluster| {
        let nodes = cluster.nodes[..2].iter().flatten();
        nodes.map(|node| node.metrics().lanes_lost).collect::<Vec<_>>()
    };
    let before = lost(&cluster);

    cluster.start_node(2);
    let catches_up = |status: &Status| {
        status.sentences.iter().any(|told| told.starts_with("n2 is catching up on writes"))
    };
    cluster.wait_for(0, catches_up);
    eventually("all values are on all disks", || {
        let missing = names.iter().find(|name| copies(&client, name) != Ok(3));
        missing.map_or(Ok(()), |name| Err(format!("{name}: {:?} copies", copies(&client, name))))
    });
    assert_eq!(lost(&cluster), before, "lanes broke");
    cluster.wait_for(0, |status| !catches_up(status));
}
