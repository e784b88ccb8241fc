//! What a node says about its commands and its keys, and errors that random commands rarely meet.

use super::RealRedis;
use crate::Cluster;
use crate::redis::{Redis, Reply};

#[test]
#[ignore = "needs redis-server"]
fn each_command_has_the_flags_and_the_keys_that_it_has_in_redis() {
    let cluster = Cluster::start(&[1]);
    let real = RealRedis::start();
    let [mut ours, mut theirs] = [cluster.addrs[0], real.addr].map(Redis::to);
    let mut compared = 0;
    for info in ours.ask("COMMAND").items() {
        let name = info.items()[0].text();
        let expected = theirs.ask(&format!("COMMAND INFO {name}"));
        let [Reply::Array(expected)] = expected.items() else { continue };
        let mut flags = expected[2].items().to_vec();
        // Since Redis 7.2 a script may call a blocking command, which then does not block.
        if flags.iter().any(|it| it.text() == "blocking") {
            flags.retain(|it| it.text() != "noscript");
        }
        assert_eq!(info.items()[2].items(), flags, "{name}");
        assert_eq!(info.items()[3..6], expected[3..6], "{name}");
        compared += 1;
        // Redis 7.0 lacks an option of the ranks, and looks subcommands up by themselves.
        if name.ends_with("rank") || !expected[9].items().is_empty() {
            continue;
        }
        assert_eq!(info.items()[1], expected[1], "{name}");
        for arguments in ["a", "a 0", "a 2 b", "a 2 b c"] {
            let command = format!("COMMAND GETKEYS {name} {arguments}");
            assert_eq!(ours.ask(&command), theirs.ask(&command), "{command}");
        }
    }
    assert!(compared > 100, "{compared}");
}

#[test]
#[ignore = "needs redis-server"]
fn rare_errors_are_those_of_redis() {
    let cluster = Cluster::start(&[1]);
    let real = RealRedis::start();
    let [mut ours, mut theirs] = [cluster.addrs[0], real.addr].map(Redis::to);
    let mut compare = |commands: &[&str]| {
        assert_eq!(ours.pipeline(commands), theirs.pipeline(commands), "{commands:?}");
    };
    for inside in ["WATCH", "WATCH k", "MULTI", "MULTI a", "DISCARD a", "RESET a", "EXEC a"] {
        compare(&["MULTI", "INCR k", inside, "EXEC", "GET k"]);
    }
    for command in [
        "HINCRBYFLOAT h a +inf",
        "INCRBYFLOAT k -inf",
        "SRANDMEMBER s -9223372036854775808",
        "HRANDFIELD h 4611686018427387903 WITHVALUES",
        "HRANDFIELD h 4611686018427387904 WITHVALUES",
        "ZRANDMEMBER z -4611686018427387904 WITHSCORES",
        "SELECT 2147483648",
        "COMMAND LIST a",
        "COMMAND LIST FILTERBY PATTERN HGETA*",
        "COMMAND HELP a",
        "CLIENT HELP a",
        "CONFIG HELP a",
    ] {
        compare(&[command]);
    }
}

#[test]
fn the_help_that_an_error_advises_exists() {
    let cluster = Cluster::start(&[1]);
    let mut redis = Redis::to(cluster.addrs[0]);
    for name in ["CLIENT", "CLUSTER", "COMMAND", "CONFIG", "SENTINEL"] {
        assert!(redis.ask(&format!("{name} a")).text().ends_with(&format!("Try {name} HELP.")));
        assert!(redis.ask(&format!("{name} HELP")).items()[0].text().starts_with(name));
    }
}

#[test]
fn info_counts_the_keys_of_each_database_or_says_that_it_estimates() {
    let cluster = Cluster::start(&[2]);
    let mut redis = Redis::to(cluster.addrs[0]);
    assert_eq!(redis.ask("INFO keyspace").text(), "# Keyspace\r\n");
    redis.pipeline(&["SET a 1 EX 600", "RD.SET a 1 BUCKET db012", "SELECT 12", "SADD s a b"]);
    assert!(redis.ask("INFO").text().ends_with("# Keyspace\r\ndb0:keys=1\r\ndb12:keys=1\r\n"));
    redis.pipeline(&Vec::from_iter((1..3_000).map(|key| format!("SET {key} 1"))));
    assert_eq!(redis.ask("INFO keyspace").text(), "# Keyspace\r\ndb0:keys=1\r\ndb12:keys=3000\r\n");
    let info = redis.ask("INFO").text();
    let estimate = info.split_once("db12:keys=").unwrap().1.strip_suffix(",estimated=1\r\n");
    assert!(estimate.unwrap().parse::<u32>().unwrap().abs_diff(3_000) < 10, "{info}");
    // The keys of a serial bucket are not spread over the ring, and must not count for the others.
    redis.ask("SELECT 256");
    redis.ask(&format!("MSET{}", String::from_iter((0..3_000).map(|key| format!(" {key} 1")))));
    let info = redis.ask("INFO").text();
    let estimate = info.split_once("db12:keys=").unwrap().1.split_once(',').unwrap().0;
    assert!(estimate.parse::<u32>().unwrap().abs_diff(3_000) < 450, "{info}");
}
