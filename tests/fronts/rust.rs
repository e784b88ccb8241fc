//! The Rust client.

use ringdove::client::{Client, Level};
use ringdove::rt;

use crate::tools::cluster::Cluster;

type Outcome = Result<(), Box<dyn std::error::Error>>;

/// The values of a key, sorted.
async fn values(client: &Client, key: &ringdove::key::Key, level: Level) -> Vec<bytes::Bytes> {
    let got = client.get(key).level(level).await.expect("it is read");
    let mut values = Vec::from_iter(got.values.iter().map(|(_, value)| value.bytes.clone()));
    values.sort();
    values
}

#[test]
fn a_write_replaces_only_what_its_context_has_seen() -> Outcome {
    let cluster = Cluster::shared_of_four();
    let (phone, laptop, cart) = (cluster.client(0), cluster.client(1), cluster.key("cart"));
    rt::block_on(async {
        let seen = phone.put(&cart, "tea").await?.context;
        phone.put(&cart, "tea, milk").context(seen.clone()).await?;
        laptop.put(&cart, "tea, honey").context(seen).await?;
        assert_eq!(values(&phone, &cart, Level::Quorum).await, ["tea, honey", "tea, milk"]);

        let both = laptop.get(&cart).await?.context;
        laptop.put(&cart, "tea, milk, honey").context(both).await?;
        assert_eq!(values(&phone, &cart, Level::Quorum).await, ["tea, milk, honey"]);
        Ok(())
    })
}

#[test]
fn pipelined_requests_get_their_own_responses() -> Outcome {
    let cluster = Cluster::shared_of_four();
    let client = cluster.usual_client(0);
    let names = Vec::from_iter((0..200).map(|number| format!("k{number}")));
    rt::block_on(async {
        let (mut writes, mut reads) = (Vec::new(), Vec::new());
        for name in &names {
            writes.push(client.put_text(&cluster.key(name), name).start().await?);
        }
        for write in writes {
            write.await?;
        }
        for name in &names {
            reads.push(client.get(&cluster.key(name)).start().await?);
        }
        for (name, read) in names.iter().zip(reads) {
            assert_eq!(read.await?.bytes().expect("a value"), name);
        }
        Ok(())
    })
}

#[test]
fn both_sides_of_a_split_take_available_writes_and_keep_both() -> Outcome {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (alone, majority) = (cluster.client(0), cluster.client(1));
    let cart = ringdove::key::Key::text("carts", "ann")?;
    cluster.links.split(&[&cluster.addrs[..1], &cluster.addrs[1..]]);
    cluster.wait_for_up(0, 1);
    cluster.wait_for_up(1, 2);
    rt::block_on(async {
        assert!(alone.put(&cart, "refused").await.is_err_and(|it| !it.may_have_applied()));
        assert!(alone.put(&cart, "tea").available().await?.is_short());
        assert!(!majority.put(&cart, "milk").await?.is_short());
        Outcome::Ok(())
    })?;
    cluster.links.heal();
    (0..3).for_each(|node| cluster.wait_until_caught_up(node));
    assert_eq!(rt::block_on(values(&alone, &cart, Level::All)), ["milk", "tea"]);
    Ok(())
}
