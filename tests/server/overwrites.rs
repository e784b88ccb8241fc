//! Writes without a context, through members that were just down, also replace the values that
//! those members missed.

use ringdove::client::Client;
use ringdove::rt;
use ringdove_protocol::wire::Level;

use super::{Cluster, get, key, values};

const KEYS: usize = 40;

fn overwrite(client: &Client, name: &str, value: &str) {
    let key = key(name);
    rt::block_on(client.put(&key, value.to_owned()).send()).unwrap();
}

#[test]
fn a_delete_through_a_member_that_came_back_deletes_what_it_missed() {
    let mut cluster = Cluster::start(&[1, 2, 1]);
    overwrite(&cluster.client(0), "cart", "one");
    cluster.nodes[0].take().unwrap().stop();
    overwrite(&cluster.client(1), "cart", "two");
    cluster.start_node(0);
    cluster.wait_until_whole();
    let client = cluster.client(0);
    let delete = client.delete(&key("cart")).level(Level::All);
    rt::block_on(delete.until_stable(super::TIMEOUT).send()).unwrap();
    for node in 0..3 {
        let got = get(&cluster.client(node), "cart", Level::All).unwrap();
        assert_eq!(values(&got), [""; 0], "node {node}");
    }
}

#[test]
fn a_rolling_restart_leaves_one_writer_no_conflict() {
    let mut cluster = Cluster::start(&[1, 1, 2]);
    let mut written = 0;
    let mut write_all = |client: &Client| {
        written += 1;
        (0..KEYS).for_each(|at| overwrite(client, &format!("k{at}"), &format!("v{written}")));
    };
    write_all(&cluster.client(0));
    for node in 0..3 {
        cluster.nodes[node].take().unwrap().stop();
        write_all(&cluster.client((node + 1) % 3));
        cluster.start_node(node);
        cluster.wait_until_whole();
        write_all(&cluster.client(node));
    }
    let client = cluster.client(1);
    for at in 0..KEYS {
        let got = get(&client, &format!("k{at}"), Level::All).unwrap();
        assert_eq!(values(&got), [format!("v{written}")], "k{at}");
    }
}
