//! Retired actor IDs are garbage-collected from clocks and causal contexts.

use std::fs;

use ringdove::rt;
use ringdove_protocol::wire::{Answer, Level, Question};

use super::{Cluster, eventually, get, key, values};

impl Cluster {
    /// Simulates a power loss on all nodes: they lose their memory and their restore-detection
    /// files.
    fn reboot(&mut self) {
        for node in &mut self.nodes {
            node.take().unwrap().kill();
        }
        for entry in fs::read_dir(self.directory.path()).unwrap() {
            let path = entry.unwrap().path();
            if path.is_file() {
                fs::remove_file(path).unwrap();
            }
        }
        (0..self.nodes.len()).for_each(|node| self.start_node(node));
        self.wait_until_whole();
    }

    /// The clocks of a key's slot, by replica.
    fn clocks(&self, name: &str) -> Vec<String> {
        let question =
            Question::Explain { bucket: key(name).bucket().to_owned(), key: name.into() };
        match rt::block_on(self.client(0).ask(question)).unwrap() {
            Answer::Explain(explained) => {
                explained.replicas.into_iter().map(|replica| replica.clock).collect()
            }
            other => panic!("{other:?}"),
        }
    }
}

/// Overwrites a value through a node.
fn overwrite(cluster: &Cluster, node: usize, value: &str) {
    let client = cluster.client(node);
    let put = client.put(&key("k"), value.to_owned()).level(Level::All);
    rt::block_on(put.send()).unwrap();
}

#[test]
fn a_document_merges_by_origins_whose_actor_ids_are_retired() {
    let mut cluster = Cluster::start(&[2, 1, 2, 1]);
    let key = ringdove::key::Key::text("json:carts", "ann").unwrap();
    let put = |cluster: &Cluster, text: &'static str, context| {
        rt::block_on(cluster.client(0).put(&key, text).context(context).level(Level::All).send())
            .unwrap()
            .context
    };
    let read = |cluster: &Cluster, node| {
        rt::block_on(cluster.client(node).get(&key).level(Level::All).send()).unwrap()
    };
    let old = put(&cluster, r#"["tea","jam","pen"]"#, read(&cluster, 0).context);
    cluster.reboot();
    let new = eventually("the context no longer names the writer", || {
        let stored = rt::block_on(
            cluster
                .client(0)
                .ask(Question::Explain { bucket: key.bucket().to_owned(), key: b"ann".into() }),
        );
        let Ok(Answer::Explain(told)) = stored else { panic!("{stored:?}") };
        let mut clocks = told.replicas.iter().filter(|it| it.owner).map(|it| &it.clock);
        if clocks.all(|it| it.contains("closed=") && !it.contains('~')) {
            Ok(read(&cluster, 0).context)
        } else {
            Err(format!("{told:?}"))
        }
    });
    put(&cluster, r#"["tea","pen"]"#, new);
    put(&cluster, r#"["jam","pen","milk"]"#, old);
    // One of the nodes is no replica, and gets the contexts from another.
    (0..4).for_each(|node| assert_eq!(values(&read(&cluster, node)), [r#"["pen","milk"]"#]));
}

#[test]
fn retired_actor_ids_leave_all_clocks_and_their_values_stay() {
    let mut cluster = Cluster::start(&[2, 1, 2]);
    for run in 0..3 {
        if run > 0 {
            cluster.reboot();
        }
        for node in 0..3 {
            overwrite(&cluster, node, &format!("{run} of n{node}"));
        }
    }
    // Three nodes, each started three times: two retired actor IDs each.
    eventually("the retired actor IDs are folded into one number", || {
        let clocks = cluster.clocks("k");
        let folded = |clock: &String| clock.contains("closed=6") && clock.matches('~').count() == 3;
        if clocks.len() == 3 && clocks.iter().all(folded) { Ok(()) } else { Err(clocks.join(" ")) }
    });
    assert_eq!(values(&get(&cluster.client(1), "k", Level::All).unwrap()), ["2 of n2"]);
    overwrite(&cluster, 2, "after");
    assert_eq!(values(&get(&cluster.client(0), "k", Level::All).unwrap()), ["after"]);
}
