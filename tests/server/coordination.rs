//! Conditions and leases through the Rust client.

use std::time::Duration;

use ringdove::client::{LeaseLoss, LeaseRenewal, Level, RequestError};
use ringdove::rt;

use crate::{Cluster, TIMEOUT, eventually, key};

const HOUR: Duration = Duration::from_secs(3600);

/// With four nodes, one of them forwards.
#[test]
fn no_update_by_version_is_lost_in_a_race() {
    let (cluster, key) = (Cluster::start(&[1; 4]), key("total"));
    let add_five = async |client: ringdove::client::Client| {
        let mut added = 0;
        for _ in 0..500 {
            let read = client.get(&key).serial().timeout(TIMEOUT).await.unwrap();
            let total = read.bytes().map_or(0, |it| it.len());
            let write = client.put(&key, vec![b'x'; total + 1]).if_version(read.version.unwrap());
            added += usize::from(write.timeout(TIMEOUT).await.unwrap().is_applied());
            if added == 5 {
                break;
            }
        }
    };
    std::thread::scope(|scope| {
        for client in (0..4).map(|node| cluster.client(node)) {
            scope.spawn(|| rt::block_on(add_five(client)));
        }
    });
    let client = cluster.client(0);
    let read = rt::block_on(client.get(&key).serial().send()).unwrap();
    assert_eq!(read.bytes().unwrap().len(), 20);
}

#[test]
fn each_condition_decides_whether_a_write_is_applied() -> Result<(), RequestError> {
    let (cluster, key) = (Cluster::start(&[1; 3]), key("name"));
    let client = cluster.client(0);
    rt::block_on(async {
        assert!(!client.put(&key, "ann").if_present().await?.is_applied());
        let first = client.put(&key, "ann").if_absent().await?;
        assert!(first.is_applied());
        assert!(!client.put(&key, "bob").if_absent().await?.is_applied());
        // A plain read tells the same version as the write.
        assert_eq!(client.get(&key).level(Level::All).await?.version(), first.version());
        assert!(!client.put(&key, "bob").if_value("eve").await?.is_applied());
        assert!(client.put(&key, "bob").if_value("ann").await?.is_applied());
        assert!(!client.delete(&key).if_version(first.version().unwrap()).await?.is_applied());
        assert!(client.delete(&key).if_value("bob").await?.is_applied());
        assert!(client.get(&key).serial().await?.is_missing());
        for _ in 0..2 {
            assert!(client.put(&key, "eve").if_absent().operation(7).await?.is_applied());
        }
        assert!(client.put(&key, "ann").if_absent().operation(7).await.is_err());
        Ok(())
    })
}

#[test]
fn a_lease_has_one_holder_and_its_fencing_numbers_grow() -> Result<(), RequestError> {
    let (cluster, key) = (Cluster::start(&[1; 3]), key("leader"));
    let (ann, bob) = (cluster.client(0).lease(&key), cluster.client(1).lease(&key));
    rt::block_on(async {
        let guard = ann.acquire(HOUR).holder("ann").hold().await?.acquired().unwrap();
        let first = guard.fence();
        assert!(bob.acquire(HOUR).await?.acquired().is_none());
        assert_eq!(
            bob.inspect().await?.map(|it| (it.fence, it.holder)),
            Some((first, "ann".into()))
        );
        assert!(!bob.release(first + 1).await?);
        assert!(guard.release().await?);

        let second = bob.acquire(Duration::from_millis(300)).await?.acquired().unwrap().fence;
        let third = ann.acquire(HOUR).wait(TIMEOUT).await?.acquired().unwrap().fence;
        assert!(first < second && second < third, "{first} {second} {third}");
        assert!(!matches!(bob.renew(second, HOUR).await?, LeaseRenewal::Renewed(_)));
        assert!(matches!(bob.renew(third, HOUR).await?, LeaseRenewal::Renewed(_)));
        Ok(())
    })
}

#[test]
fn a_guard_notices_that_its_lease_is_gone() -> Result<(), RequestError> {
    let (cluster, key) = (Cluster::start(&[1; 3]), key("leader"));
    let lease = cluster.client(0).lease(&key);
    rt::block_on(async {
        let guard = lease.acquire(Duration::from_secs(12)).hold().await?.acquired().unwrap();
        lease.release(guard.fence()).await?;
        let loss = guard.lost().await;
        assert!(matches!(loss, LeaseLoss::Ended { .. }), "{loss:?}");
        assert!(!guard.is_valid());
        Ok(())
    })
}

#[test]
fn a_guard_renews_with_one_node_dead_and_is_lost_with_two() {
    let (mut cluster, key) = (Cluster::start(&[1; 3]), key("leader"));
    cluster.wait_until_whole();
    let lease = cluster.client(0).lease(&key);
    let guard = rt::block_on(lease.acquire(Duration::from_secs(12)).hold());
    let guard = guard.unwrap().acquired().unwrap();
    cluster.nodes[2].take().unwrap().stop();
    let first = guard.valid_until();
    eventually("a renewal", || (guard.valid_until() > first).then_some(()).ok_or_else(String::new));

    cluster.nodes[1].take().unwrap().stop();
    let loss = rt::block_on(guard.lost());
    assert!(matches!(loss, LeaseLoss::NotRenewed { .. }), "{loss:?}");
    assert!(rt::block_on(lease.acquire(HOUR).send()).is_err(), "granted without a majority");
}
