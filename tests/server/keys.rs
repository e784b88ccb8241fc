//! Key listing: with each page from another node, while some replicas lack keys, and with one node
//! down.

use ringdove::client::Client;
use ringdove::rt;
use ringdove::wire::{Answer, KeyPage, Level, Question};

use super::{Cluster, eventually, key, put};

/// All keys that begin with `prefix`, the pages from each client in turn.
fn list(clients: &[&Client], prefix: &str, limit: u32) -> Vec<String> {
    let (mut keys, mut after) = (Vec::new(), String::new());
    for client in clients.iter().cycle() {
        let (bucket, prefix) = (Some("default".to_owned()), prefix.as_bytes().to_vec());
        let question = Question::Keys { bucket, prefix, after, limit };
        // Just after a split, or on a busy machine, members may not answer in time. The page then
        // says so, and is asked for again.
        let KeyPage { keys: more, next, .. } = eventually("a page has a quorum", || {
            let answer = rt::block_on(client.ask(question.clone()));
            let Ok(Answer::Keys(page)) = answer else { panic!("no page") };
            if page.missing.is_empty() { Ok(page) } else { Err(format!("{:?}", page.missing)) }
        });
        assert!(more.len() <= limit as usize);
        keys.extend(more.into_iter().map(|line| String::from_utf8(line.key).unwrap()));
        if next.is_empty() {
            break;
        }
        after = next;
    }
    keys
}

#[test]
fn any_node_continues_a_list_and_a_key_of_one_replica_is_on_it() {
    let mut cluster = Cluster::start(&[1, 2, 4]);
    let (a, b, c) = (cluster.client(0), cluster.client(1), cluster.client(2));
    for number in 0..200 {
        put(&a, &format!("k{number:03}"), "v", Level::Quorum);
    }
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    put(&a, "only here", "v", Level::One);
    rt::block_on(b.delete(&key("k007")).send()).unwrap();
    cluster.links.heal();
    cluster.wait_until_whole();

    let mut expected: Vec<String> = (0..200).map(|number| format!("k{number:03}")).collect();
    expected.remove(7);
    expected.push("only here".to_owned());
    for (clients, limit) in [(&[&a, &b, &c][..], 17), (&[&c, &b], 1_000), (&[&a], 60)] {
        // A page is answered without a slow member, and so far only one member is sure to have the
        // last key.
        eventually("the key of one replica is listed", || {
            let mut found = list(clients, "", limit);
            found.sort();
            assert_eq!(found[..199], expected[..199]);
            if found == expected { Ok(()) } else { Err(format!("{} keys", found.len())) }
        });
    }
    assert_eq!(list(&[&b, &c], "k00", 3).len(), 9);
    cluster.nodes[2].take().unwrap().kill();
    assert_eq!(list(&[&a, &b], "", 50).len(), 200, "two of three replicas are a quorum");
}
