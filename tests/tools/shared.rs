//! The clusters that tests share if they inject no fault, change no setting and count nothing.
//!
//! Each such test has a bucket of its own, which is that of a Redis database. It saves the seconds in which nodes found a cluster.

use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU32, Ordering};

use super::cluster::Cluster;

impl Cluster {
    /// A shared cluster of three nodes, each of which is a replica of every key.
    pub fn shared() -> Self {
        static CLUSTER: OnceLock<Cluster> = OnceLock::new();
        CLUSTER.get_or_init(|| start(&[1, 2, 1])).with_own_bucket()
    }

    /// A shared cluster of four nodes, of which one forwards each key.
    pub fn shared_of_four() -> Self {
        static CLUSTER: OnceLock<Cluster> = OnceLock::new();
        CLUSTER.get_or_init(|| start(&[2, 1, 1, 1])).with_own_bucket()
    }

    /// A handle that reaches the nodes, but can neither stop them nor cut their links.
    fn with_own_bucket(&self) -> Self {
        static BUCKETS: AtomicU32 = AtomicU32::new(1);
        Cluster {
            bucket: format!("db{}", BUCKETS.fetch_add(1, Ordering::Relaxed)),
            addrs: self.addrs.clone(),
            shards: self.shards.clone(),
            ..Cluster::without_nodes(tempfile::tempdir().unwrap())
        }
    }
}

fn start(shards: &[u16]) -> Cluster {
    // A static is never dropped, so the directories of processes that have ended are removed here.
    let all = Path::new(env!("CARGO_TARGET_TMPDIR")).join("shared-clusters");
    let own = all.join(std::process::id().to_string());
    std::fs::create_dir_all(&own).unwrap();
    for process in std::fs::read_dir(&all).unwrap().map(Result::unwrap) {
        if !Path::new("/proc").join(process.file_name()).exists() {
            // Another test binary may be removing it too.
            let _ = std::fs::remove_dir_all(process.path());
        }
    }
    Cluster::start_in(shards, tempfile::tempdir_in(own).unwrap(), None)
}
