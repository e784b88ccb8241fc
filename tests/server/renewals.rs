//! Changing a TTL with the Rust client, on real nodes.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::{Duration, SystemTime};

use ringdove::client::{Client, FailureCode, Level, RenewRequest, RenewResponse, RequestError};
use ringdove::rt;

use crate::{Cluster, eventually, get, key, values};

const HOUR: Duration = Duration::from_secs(3600);
const DEADLINE: u64 = 4_000_000_000_000;

fn at(ms: u64) -> SystemTime {
    SystemTime::UNIX_EPOCH + Duration::from_millis(ms)
}

fn send(request: RenewRequest<'_>) -> RenewResponse {
    rt::block_on(request.send()).unwrap()
}

fn write(client: &Client, name: &str, value: &'static str) {
    rt::block_on(client.put(&key(name), value).level(Level::All).send()).unwrap();
}

fn deadlines(client: &Client, name: &str) -> Vec<Option<u64>> {
    let got = get(client, name, Level::All).unwrap();
    got.values.iter().map(|(_, value)| value.meta.expires_at()).collect()
}

/// With five nodes, the first is a replica of some of these keys and forwards the others.
#[test]
fn results_are_the_same_through_replicas_and_other_nodes() {
    let cluster = Cluster::start(&[1; 5]);
    let client = cluster.client(0);
    for name in (0..12).map(|number| format!("session:{number}")) {
        let key = key(&name);
        assert_eq!(send(client.expire(&key, HOUR)), RenewResponse::NotFound);
        write(&client, &name, "ann");
        assert!(send(client.expire_at(&key, at(DEADLINE)).if_no_ttl()).is_renewed());
        for unmet in [
            client.expire(&key, HOUR).if_no_ttl(),
            client.expire(&key, HOUR).if_later(),
            client.expire_at(&key, at(DEADLINE)).if_earlier(),
        ] {
            assert_eq!(send(unmet), RenewResponse::ConditionNotMet);
        }
        assert_eq!(deadlines(&client, &name), [Some(DEADLINE)]);

        let before = SystemTime::now() - Duration::from_millis(1);
        let shorter = client.expire(&key, HOUR).if_has_ttl().if_earlier();
        let renewed = send(shorter.level(Level::All).read_level(Level::All).strict());
        assert!(matches!(renewed, RenewResponse::Renewed { replicas: 3, needed: 3, .. }));
        let deadline = at(deadlines(&client, &name)[0].unwrap());
        assert!((before + HOUR..=SystemTime::now() + HOUR).contains(&deadline));

        assert!(send(client.persist(&key)).is_renewed());
        assert_eq!(send(client.persist(&key).if_has_ttl()), RenewResponse::ConditionNotMet);
        let old = get(&client, &name, Level::All).unwrap().context;
        write(&client, &name, "bob");
        assert_eq!(send(client.expire(&key, HOUR).context(old)), RenewResponse::NotFound);
        assert_eq!(deadlines(&client, &name), [None]);
        assert!(send(client.expire_at(&key, at(1))).is_renewed());
        assert_eq!(deadlines(&client, &name), []);
    }
    let key = key("session");
    for invalid in [
        client.expire(&key, Duration::from_micros(999)),
        client.persist(&key).read_level(Level::Count(0)),
    ] {
        assert!(matches!(rt::block_on(invalid.send()), Err(RequestError::Invalid(_))));
    }
}

/// Runs a command while each client keeps renewing a key, and until each has renewed it once more.
fn beside_renewals(clients: &[Client], name: &str, command: impl FnOnce()) {
    let (done, began) = (&AtomicBool::new(false), &AtomicUsize::new(0));
    std::thread::scope(|scope| {
        for client in clients {
            scope.spawn(move || {
                for round in 0..10_000 {
                    let is_last = done.load(Ordering::SeqCst);
                    let result = send(client.expire(&key(name), HOUR));
                    assert_ne!(result, RenewResponse::ConditionNotMet);
                    began.fetch_add(usize::from(round == 0), Ordering::SeqCst);
                    if is_last {
                        return;
                    }
                }
            });
        }
        let all_began = || began.load(Ordering::SeqCst) == clients.len();
        eventually("all clients renew", || all_began().then_some(()).ok_or_else(String::new));
        command();
        done.store(true, Ordering::SeqCst);
    });
}

#[test]
fn a_renewal_undoes_no_put_and_no_delete() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let clients = [0, 1, 2].map(|node| cluster.client(node));
    for round in 0..10 {
        let (name, client) = (format!("session:{round}"), &clients[round % 3]);
        write(client, &name, "ann");
        beside_renewals(&clients, &name, || write(client, &name, "bob"));
        assert_eq!(values(&get(&clients[1], &name, Level::All).unwrap()), ["bob"]);
        beside_renewals(&clients, &name, || {
            rt::block_on(client.delete(&key(&name)).send()).unwrap();
        });
        assert_eq!(values(&get(&clients[2], &name, Level::All).unwrap()), [""; 0]);
    }
}

#[test]
fn a_renewal_on_the_small_side_of_a_split_undoes_nothing() {
    let cluster = Cluster::start(&[1, 1, 1]);
    let (most, alone) = (cluster.client(0), cluster.client(2));
    let names = ["deleted", "replaced", "kept"];
    names.iter().for_each(|name| write(&most, name, "ann"));
    cluster.links.split(&[&cluster.addrs[..2], &cluster.addrs[2..]]);
    cluster.wait_for_up(2, 1);
    rt::block_on(most.delete(&key("deleted")).send()).unwrap();
    rt::block_on(most.put(&key("replaced"), "bob").send()).unwrap();
    for key in names.map(key) {
        let request = alone.expire_at(&key, at(DEADLINE));
        let error = rt::block_on(request.clone().send()).unwrap_err();
        assert!(
            matches!(error, RequestError::Refused(why) if why.code() == FailureCode::LevelNotMet)
        );
        assert!(send(request.level(Level::One).read_level(Level::One)).is_renewed());
    }
    cluster.links.heal();
    cluster.wait_until_whole();
    assert_eq!(
        names.map(|name| deadlines(&most, name)),
        [vec![], vec![None], vec![Some(DEADLINE)]]
    );
    assert_eq!(values(&get(&alone, "replaced", Level::All).unwrap()), ["bob"]);
}
