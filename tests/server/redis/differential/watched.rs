//! A client reads a watched key while another adds something to it and removes that again. Its
//! transaction must run exactly if it does in a real Redis.

use ringdove_protocol::testing::histories;

use super::super::transactions::in_database;
use super::super::{Redis, Reply};
use super::RealRedis;
use crate::Cluster;

/// A key, a write to it, the write that undoes that, and the reads that can tell the difference.
struct Scene {
    state: &'static [&'static str],
    write: &'static str,
    undo: &'static str,
    reads: &'static [&'static str],
}

const SCENES: [Scene; 7] = [
    Scene {
        state: &[],
        write: "SET k v",
        undo: "DEL k",
        reads: &[
            "GET k",
            "MGET other k",
            "EXISTS k",
            "TYPE k",
            "STRLEN k",
            "TTL k",
            "KEYS k",
            "GETEX k",
        ],
    },
    Scene { state: &[], write: "INCR k", undo: "DEL k", reads: &["GET k", "DBSIZE"] },
    Scene {
        state: &["HSET k a 1"],
        write: "HSET k b 2",
        undo: "HDEL k b",
        reads: &["HGET k b", "HLEN k", "HEXISTS k b", "HMGET k a b", "HSTRLEN k b"],
    },
    Scene {
        state: &["SADD k a"],
        write: "SADD k b",
        undo: "SREM k b",
        reads: &["SISMEMBER k b", "SCARD k", "SINTER other k", "SDIFF other k"],
    },
    Scene {
        state: &[],
        write: "SADD k b",
        undo: "SREM k b",
        reads: &["SMEMBERS k", "SINTER k other"],
    },
    Scene {
        state: &["ZADD k 9 later"],
        write: "ZADD k 1 job",
        undo: "ZREM k job",
        reads: &[
            "ZRANGE k 0 0",
            "ZSCORE k job",
            "ZRANK k later",
            #[cfg(feature = "lua")]
            "EVAL return(redis.call('ZCARD',KEYS[1])) 1 k",
        ],
    },
    Scene {
        state: &["RPUSH k later"],
        write: "RPUSH k job",
        undo: "RPOP k",
        reads: &["LINDEX k -1", "LLEN k", "LRANGE k 0 -1"],
    },
];

/// The steps, in orders in which the read comes before, between and after the two writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Step {
    Write,
    Undo,
    Read,
}

const ORDERS: [&[Step]; 4] = [
    &[Step::Read],
    &[Step::Read, Step::Write],
    &[Step::Write, Step::Read, Step::Undo],
    &[Step::Write, Step::Undo, Step::Read],
];

/// Two connections to one database.
struct Clients {
    watcher: Redis,
    writer: Redis,
}

/// What the watcher has read, what is true in the end, and whether its transaction has run.
#[derive(Debug, PartialEq)]
struct Outcome {
    read: Reply,
    truth: Reply,
    has_run: bool,
}

impl Clients {
    fn play(&mut self, scene: &Scene, read: &str, order: &[Step]) -> Outcome {
        self.writer.pipeline(&[&["DEL k", "SADD other b"], scene.state].concat());
        assert_eq!(self.watcher.ask("WATCH k"), Reply::Simple("OK".to_owned()));
        let mut seen = Reply::Null;
        for step in order {
            match step {
                Step::Write => _ = self.writer.ask(scene.write),
                Step::Undo => _ = self.writer.ask(scene.undo),
                Step::Read => seen = self.watcher.ask(read),
            }
        }
        let ended = self.watcher.pipeline(&["MULTI", "EXISTS k", "EXEC"]).remove(2);
        assert!(matches!(ended, Reply::Array(_) | Reply::Null), "{ended:?}");
        Outcome { read: seen, truth: self.writer.ask(read), has_run: ended != Reply::Null }
    }
}

#[test]
#[ignore = "needs redis-server"]
fn a_transaction_runs_only_if_what_was_read_since_watch_is_still_true() {
    let (cluster, real) = (Cluster::start(&[1, 2, 1, 1]), RealRedis::start());
    let mut real = Clients { watcher: Redis::to(real.addr), writer: Redis::to(real.addr) };
    for (at, database) in [1, 256, 512].into_iter().enumerate() {
        let mut clients = Clients {
            watcher: in_database(cluster.addrs[at], database),
            writer: in_database(cluster.addrs[at + 1], database),
        };
        let scenes = SCENES.iter().filter(|it| database > 1 || !it.write.starts_with("RPUSH"));
        for (scene, read) in scenes.flat_map(|it| it.reads.iter().map(move |read| (it, read))) {
            for order in if histories::all() { &ORDERS[..] } else { &ORDERS[2..] } {
                let (ours, theirs) =
                    (clients.play(scene, read, order), real.play(scene, read, order));
                let case = format!("{read} in {database}, {order:?}: {ours:?}");
                assert_eq!((&ours.read, &ours.truth), (&theirs.read, &theirs.truth), "{case}");
                assert!(!ours.has_run || ours.read == ours.truth, "{case}");
                assert_eq!(ours.has_run, theirs.has_run, "{case}");
            }
            assert!(clients.play(scene, read, ORDERS[0]).has_run, "{read} in {database}");
        }
    }
}
