//! What the differential test cannot show of lists: blocked clients, large lists, and expiry.

use std::collections::BTreeSet;
use std::net::Shutdown;

use super::serial::{ok, race};
use super::transactions::{in_database, texts};
use super::{Redis, Reply};
use crate::{Cluster, TIMEOUT, eventually};

/// Waits until the node with the most requests that wait for a change has that many.
fn wait_for_blocked(cluster: &Cluster, count: u64) {
    let watchers = |addr: &std::net::SocketAddr| {
        let metrics = crate::http::Http::to(*addr).ask("GET /metrics", &[], b"").text();
        metrics.lines().find_map(|it| it.strip_prefix("ringdove_watchers ")?.parse::<u64>().ok())
    };
    eventually("the clients are blocked", || {
        let most = cluster.addrs.iter().filter_map(watchers).max();
        if most == Some(count) { Ok(()) } else { Err(format!("{most:?}")) }
    });
}

fn block(redis: &mut Redis, command: &str) {
    redis.send(&Vec::from_iter(command.split(' ').map(str::as_bytes)));
}

#[test]
fn each_job_goes_to_one_blocked_worker() {
    // One of the nodes is no replica of the bucket.
    let cluster = Cluster::start(&[1, 2, 1, 1]);
    let taken = race(&cluster, |client, mut redis| {
        redis.ask("SELECT 256");
        if client == 0 {
            (0..42).for_each(|job| {
                _ = redis.ask(&format!("LPUSH {} {job}", ["high", "low"][job % 2]))
            });
            return Vec::new();
        }
        Vec::from_iter((0..6).map(|_| texts(&redis.ask("BRPOP high low 0")).remove(1)))
    });
    assert_eq!(BTreeSet::from_iter(taken.concat()).len(), 42);
    assert_eq!(in_database(cluster.addrs[0], 256).ask("EXISTS high low"), Reply::Number(0));
}

#[test]
fn a_client_that_has_gone_takes_no_element_and_the_next_in_line_gets_it() {
    let cluster = Cluster::start(&[1]);
    let [mut gone, mut first, mut second, mut pusher] =
        [(); 4].map(|()| in_database(cluster.addrs[0], 256));
    for (count, redis) in (1..).zip([&mut gone, &mut first, &mut second]) {
        block(redis, "BLMOVE jobs running LEFT RIGHT 0");
        wait_for_blocked(&cluster, count);
    }
    drop(gone);
    wait_for_blocked(&cluster, 2);
    pusher.ask("RPUSH jobs a");
    assert_eq!(first.reply(), Reply::bulk("a"));
    pusher.ask("RPUSH jobs b c");
    assert_eq!(second.reply(), Reply::bulk("b"));
    assert_eq!(texts(&pusher.ask("LRANGE jobs 0 -1")), ["c"]);

    block(&mut first, "BZPOPMAX due 0");
    wait_for_blocked(&cluster, 1);
    pusher.ask("ZADD due 1 early 2 late");
    assert_eq!(texts(&first.reply()), ["due", "late", "2"]);
}

#[test]
fn the_wait_of_a_client_that_has_gone_ends_at_every_node() {
    // One node is the bucket's preferred replica, two are other replicas, and one is none.
    let cluster = Cluster::start(&[1, 2, 1, 1]);
    for addr in &cluster.addrs {
        let mut gone = in_database(*addr, 256);
        block(&mut gone, "BLPOP jobs 0");
        wait_for_blocked(&cluster, 1);
        // A wait that nothing ends is answered after a minute, so the client must give up earlier.
        gone.0.get_ref().set_read_timeout(Some(TIMEOUT / 2)).unwrap();
        gone.0.get_ref().shutdown(Shutdown::Write).unwrap();
        assert_eq!(gone.reply(), Reply::Null);
        wait_for_blocked(&cluster, 0);
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn a_long_pipeline_behind_a_blocked_pop_runs_only_if_its_client_stays() {
    let cluster = Cluster::start(&[1]);
    let mut other = in_database(cluster.addrs[0], 256);
    // Far more than the buffers of both sockets hold.
    let writes = 4_000;
    let value = vec![b'x'; 8_000];
    let blocked = || {
        let mut redis = in_database(cluster.addrs[0], 256);
        redis.0.get_ref().set_write_timeout(Some(TIMEOUT)).unwrap();
        block(&mut redis, "BLPOP jobs 0");
        (0..writes).for_each(|_| redis.send(&[b"SET", b"behind", &value]));
        wait_for_blocked(&cluster, 1);
        redis
    };
    drop(blocked());
    wait_for_blocked(&cluster, 0);
    other.ask("RPUSH jobs a");
    assert_eq!(other.ask("EXISTS behind"), Reply::Number(0));
    assert_eq!(other.ask("LPOP jobs"), Reply::bulk("a"));

    let mut stays = blocked();
    other.ask("RPUSH jobs b");
    assert_eq!(texts(&stays.reply()), ["jobs", "b"]);
    (0..writes).for_each(|_| assert_eq!(stays.reply(), ok()));
}

#[test]
fn the_commands_behind_a_blocked_pop_do_not_run_once_their_client_has_gone() {
    let cluster = Cluster::start(&[1]);
    let mut other = in_database(cluster.addrs[0], 256);
    other.ask("RPUSH ready a b");
    let pipelines: [&[&str]; 4] = [
        &["BLPOP ready 0"],
        &["LPOP ready"],
        &["LPOP ready", "LPOP ready"],
        &["MULTI", "LPOP ready", "EXEC"],
    ];
    for behind in pipelines {
        let mut gone = in_database(cluster.addrs[0], 256);
        block(&mut gone, "BLPOP empty 0");
        behind.iter().for_each(|command| block(&mut gone, command));
        wait_for_blocked(&cluster, 1);
        drop(gone);
        eventually("the node has closed the connection", || {
            let clients = other.ask("INFO clients").text();
            if clients.contains("connected_clients:1\r") { Ok(()) } else { Err(clients) }
        });
        assert_eq!(texts(&other.ask("LRANGE ready 0 -1")), ["a", "b"], "{behind:?}");
    }
}

#[test]
#[ignore = "of the largest sizes"]
fn a_list_that_is_too_large_for_one_turn_is_read_and_deleted_whole() {
    let cluster = Cluster::start(&[1]);
    let mut redis = in_database(cluster.addrs[0], 256);
    for batch in 0..4 {
        let elements = String::from_iter((0..5_000).map(|it| format!(" {}", batch * 5_000 + it)));
        assert_eq!(
            redis.ask(&format!("RPUSH large{elements}")),
            Reply::Number(5_000 * (batch + 1))
        );
    }
    let all = texts(&redis.ask("LRANGE large 0 -1"));
    assert!(all.into_iter().eq((0..20_000).map(|it| it.to_string())));
    assert_eq!(texts(&redis.ask("RPOP large 2")), ["19999", "19998"]);
    let replies = redis.pipeline(&["DEL large", "LLEN large", "TYPE large"]);
    assert_eq!(replies, [Reply::Number(1), Reply::Number(0), Reply::Simple("none".to_owned())]);
    let length =
        eventually("the old elements are deleted", || match redis.ask("RPUSH large new") {
            Reply::Error(why) if why.starts_with("NOREPLICAS") => Err(why),
            length => Ok(length),
        });
    assert_eq!(length, Reply::Number(1));
    assert_eq!(texts(&redis.ask("LRANGE large 0 -1")), ["new"]);
    assert_eq!(redis.ask("TTL large"), Reply::Number(-1));
}

#[test]
fn keys_of_a_serial_bucket_expire_and_leave_nothing() {
    let cluster = Cluster::start(&[1, 1, 1]);
    for database in [256, 512] {
        let mut redis = in_database(cluster.addrs[0], database);
        let expiring = [
            "MULTI",
            "RPUSH list a b",
            "PEXPIRE list 200",
            "SET text a PX 200",
            "SET kept a",
            "EXEC",
        ];
        assert_eq!(redis.pipeline(&expiring)[5].items()[2], ok());
    }
    // No request names the keys, so the sweep must delete them.
    cluster.wait_for(0, |status| status.keys == 2);
    assert_eq!(texts(&in_database(cluster.addrs[1], 512).ask("KEYS *")), ["kept"]);
}

/// Blocks six clients, one after the other, and pushes one job at a time. Returns the job of each.
fn jobs_of_blocked_clients(cluster: &Cluster) -> Vec<String> {
    let (served, on_served) = std::sync::mpsc::channel();
    let mut clients = Vec::new();
    for addr in cluster.addrs.iter().cycle().take(6) {
        let mut redis = in_database(*addr, 256);
        let served = served.clone();
        clients.push(std::thread::spawn(move || {
            let job = texts(&redis.ask("BLPOP jobs 0")).remove(1);
            served.send(()).unwrap();
            job
        }));
        wait_for_blocked(cluster, clients.len() as u64);
    }
    let mut producer = in_database(cluster.addrs[0], 256);
    for job in 0..clients.len() {
        producer.ask(&format!("RPUSH jobs {job}"));
        on_served.recv_timeout(TIMEOUT).expect("a blocked client gets the job");
    }
    clients.into_iter().map(|it| it.join().unwrap()).collect()
}

#[test]
fn the_blocked_clients_of_all_nodes_are_served_in_order() {
    let cluster = Cluster::start(&[1, 1, 1]);
    assert_eq!(jobs_of_blocked_clients(&cluster), ["0", "1", "2", "3", "4", "5"]);
}
