//! Which messages a token may publish and get.

use std::io::{BufRead, BufReader};

use super::streams::{exchange, rest, revoke};
use super::*;

fn logged_in(at: SocketAddr, secret: &ClusterSecret, token: &Token, db: u8) -> BufReader<Tls> {
    let mut redis = BufReader::new(tls(at, secret));
    exchange(&mut redis, &format!("AUTH {}\r\nSELECT {db}\r\nPING\r\n", *token.to_text()), "+PONG");
    redis
}

/// The messages up to `m-end`. The test begins each of its messages with `m-`.
fn messages(redis: &mut BufReader<Tls>) -> Vec<String> {
    let lines = redis.lines().map(Result::unwrap).take_while(|line| line != "m-end");
    lines.filter(|line| line.starts_with("m-")).collect()
}

#[test]
fn a_token_neither_publishes_nor_gets_messages_beyond_its_buckets() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1, 2], &secret);
    let open = |node: usize, role, buckets, db| {
        logged_in(cluster.addrs[node], &secret, &token(&secret, role, buckets), db)
    };
    exchange(&mut open(0, Role::Read, "*", 1), "PUBLISH news m-no\r\n", "-NOPERM");
    exchange(&mut open(0, Role::Write, "db1", 2), "PUBLISH news m-no\r\n", "-NOPERM");
    exchange(&mut open(0, Role::Write, "db1", 2), "SUBSCRIBE news\r\n", "-NOPERM");
    exchange(&mut open(0, Role::Read, "db1", 0), "SUBSCRIBE +switch-master\r\n", ":1");

    let mut subscribers = [("db1", 1), ("*", 1), ("*", 2), ("db1", 2)].map(|(buckets, db)| {
        let mut redis = open(1, Role::Read, buckets, db);
        exchange(&mut redis, "PSUBSCRIBE *\r\n", ":1");
        redis
    });
    // The publishers share the one shard of their node, so their messages stay in order.
    exchange(&mut open(0, Role::Write, "db1", 1), "PUBLISH news m-limited\r\n", ":0");
    exchange(&mut open(0, Role::Write, "*", 2), "PUBLISH news m-db2\r\n", ":0");
    exchange(&mut open(0, Role::Write, "*", 1), "PUBLISH news m-end\r\n", ":0");
    let [limited, same_bucket, other_bucket, outside] = &mut subscribers;
    assert_eq!(messages(limited), ["m-limited"]);
    assert_eq!(messages(same_bucket), ["m-limited", "m-db2"]);
    assert_eq!(messages(other_bucket), ["m-db2"]);
    outside.get_mut().write_all(b"PING m-end\r\n").unwrap();
    assert_eq!(messages(outside), [""; 0]);
    exchange(&mut open(1, Role::Write, "db1", 1), "PUBLISH news m-counted\r\n", ":2");
}

#[test]
fn a_subscriber_that_loses_its_token_is_disconnected() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[2], &secret);
    let [revoked, valid] = [(); 2].map(|()| token(&secret, Role::Write, "*"));
    let open = |token| logged_in(cluster.addrs[0], &secret, token, 0);
    let (mut first, mut second) = (open(&revoked), open(&valid));
    exchange(&mut first, "SUBSCRIBE news\r\n", ":1");
    exchange(&mut second, "HELLO 3\r\nSUBSCRIBE news\r\nAUTH wrong\r\n", "-WRONGPASS");
    revoke(&cluster.client(0), &revoked);
    assert_eq!(rest(first), "");
    exchange(&mut open(&valid), "PUBLISH news x\r\n", ":0");
    assert_eq!(rest(second), "");
}

#[test]
fn the_monitoring_commands_tell_a_token_nothing_of_other_buckets() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[2], &secret);
    let open = |role, buckets, db| {
        logged_in(cluster.addrs[0], &secret, &token(&secret, role, buckets), db)
    };
    let mut other = open(Role::Write, "*", 2);
    let members = String::from_iter((0..9_000).map(|it| format!(" {it}")));
    exchange(&mut other, &format!("CLIENT SETNAME m-name\r\nSADD m-key{members}\r\n"), ":9000");
    exchange(&mut other, "SUBSCRIBE m-channel\r\n", ":1");
    let seen_by = |mut redis: BufReader<Tls>| {
        let commands = "CLIENT LIST\r\nSLOWLOG GET\r\nPUBSUB CHANNELS\r\nINFO all\r\nQUIT\r\n";
        redis.get_mut().write_all(commands.as_bytes()).unwrap();
        let replies = rest(redis);
        ["m-name", "m-key", "m-channel", "cmdstat_sadd", "keyspace_hits"]
            .map(|it| replies.contains(it))
    };
    assert_eq!(seen_by(open(Role::Admin, "db1", 1)), [false; 5]);
    exchange(&mut open(Role::Admin, "db1", 1), "CLIENT KILL TYPE pubsub\r\n", ":0");
    exchange(&mut open(Role::Admin, "db1", 1), "SLOWLOG RESET\r\n", "+OK");
    exchange(&mut open(Role::Write, "*", 1), "CLIENT KILL TYPE pubsub\r\n", "-NOPERM");
    exchange(&mut open(Role::Write, "*", 1), "SLOWLOG RESET\r\n", "-NOPERM");
    exchange(&mut open(Role::Read, "default", 0), "DBSIZE\r\n", ":0");
    exchange(&mut open(Role::Read, "db1", 0), "SELECT 1\r\nDBSIZE\r\n", ":0");
    exchange(&mut open(Role::Read, "db1", 2), "MEMORY USAGE m-key\r\n", "-NOPERM");
    assert_eq!(seen_by(open(Role::Read, "*", 1)), [true; 5]);
}

#[test]
fn a_command_that_names_its_bucket_needs_the_rights_to_that_one() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let open = |role, db| logged_in(cluster.addrs[0], &secret, &token(&secret, role, "db1"), db);
    let commands =
        ["RD.SET k v", "RD.GET k", "RD.WATCH k", "RD.DEL k", "RD.LEASE INSPECT k", "RD.SIBLINGS"];
    for command in commands {
        exchange(&mut open(Role::Write, 1), &format!("{command} BUCKET db2\r\n"), "-NOPERM");
        let mut outside = open(Role::Write, 2);
        outside
            .get_mut()
            .write_all(format!("{command} BUCKET db1\r\nQUIT\r\n").as_bytes())
            .unwrap();
        let replies = rest(outside);
        assert!(replies.starts_with('*'), "{command}: {replies}");
    }
    exchange(&mut open(Role::Read, 1), "RD.SET k v BUCKET db1\r\n", "-NOPERM");
    exchange(&mut open(Role::Write, 1), "MULTI\r\nRD.SET k v BUCKET db2\r\nEXEC\r\n", "-NOPERM");
}

#[test]
fn a_token_turns_on_and_gets_the_events_of_only_its_buckets() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let open = |role, buckets, db| {
        logged_in(cluster.addrs[0], &secret, &token(&secret, role, buckets), db)
    };
    let turn_on = "CONFIG SET notify-keyspace-events E$\r\n";
    exchange(&mut open(Role::Read, "*", 1), turn_on, "-NOPERM");
    exchange(&mut open(Role::Write, "db1", 2), turn_on, "-NOPERM");
    exchange(&mut open(Role::Write, "db1", 1), turn_on, "+OK");
    let [mut limited, mut unlimited] = ["db1", "*"].map(|buckets| {
        let mut redis = open(Role::Read, buckets, 1);
        exchange(&mut redis, "PSUBSCRIBE *\r\n", ":1");
        redis
    });
    let mut writer = open(Role::Write, "*", 2);
    exchange(&mut writer, "SET m-off 1\r\n", "+OK");
    exchange(&mut writer, turn_on, "+OK");
    exchange(&mut writer, "SET m-db2 1\r\n", "+OK");
    exchange(&mut open(Role::Write, "db1", 1), "SET m-end 1\r\n", "+OK");
    assert_eq!(messages(&mut limited), [""; 0]);
    assert_eq!(messages(&mut unlimited), ["m-db2"]);
}

#[test]
fn the_notification_channels_of_a_bucket_need_the_rights_to_it() {
    let secret = ClusterSecret::random();
    let cluster = safe(&[1], &secret);
    let open =
        |buckets| logged_in(cluster.addrs[0], &secret, &token(&secret, Role::Write, buckets), 0);
    let [mut service, mut spy, mut limited, mut unlimited] =
        ["*", "default", "default", "*"].map(open);
    exchange(&mut service, "SUBSCRIBE __keyspace@1__:ann\r\n", ":1");
    exchange(&mut spy, "PSUBSCRIBE *\r\n", ":1");
    exchange(&mut limited, "PUBSUB CHANNELS\r\n", "*0");
    exchange(&mut limited, "PUBSUB NUMSUB __keyspace@1__:ann\r\n", ":0");
    for channel in ["__keyspace@1__:ann", "__keyevent@bucket-carts__:del"] {
        exchange(&mut limited, &format!("PUBLISH {channel} m-forged\r\n"), "-NOPERM");
    }
    exchange(&mut unlimited, "PUBLISH __keyspace@1__:ann m-end\r\n", ":1");
    assert_eq!(messages(&mut service), [""; 0]);
}
