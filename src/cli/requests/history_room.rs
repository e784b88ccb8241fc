//! Finds the members whose disks may be too small for a new history.
//!
//! The members do not know the size of a bucket, so the estimate is for all of their data.

use std::time::Duration;

use ringdove_io::rt;
use ringdove_io::security::Credentials;
use ringdove_protocol::wire::{Answer, Question};

use crate::cli::args::Common;
use crate::cli::connection::{Client, Dialler};

/// How long a member may take to answer. The command may run where only its endpoints can be reached.
const MEMBER_TIMEOUT: Duration = Duration::from_secs(1);
/// About the most that the reserve of a node takes for its segments.
const SEGMENT_RESERVE_MAX: u64 = 1 << 30;

/// A member that has no room for a version of all its values.
#[derive(Debug)]
pub(in crate::cli) struct SmallDisk {
    pub(in crate::cli) name: String,
    /// The bytes of its values that have no version.
    pub(in crate::cli) data: u64,
    pub(in crate::cli) free: u64,
}

/// The first such member. The search ends at a member that does not answer.
pub(in crate::cli) async fn small_disk(
    client: &Client,
    common: &Common,
    credentials: Option<Credentials>,
) -> Option<SmallDisk> {
    if let Some(own) = check(client).await {
        return Some(own);
    }
    let Ok(Answer::Members(members)) = client.ask(Question::Members).await else { return None };
    for member in members.into_iter().filter(|it| !it.me && it.state.starts_with('U')) {
        let ask = async {
            let other = Dialler::of(common).open(&[member.addr], credentials.clone()).await.ok()?;
            Some(check(&other.endpoints_only()).await)
        };
        let found = rt::timeout(MEMBER_TIMEOUT * common.timeout_factor, ask).await.ok()??;
        if found.is_some() {
            return found;
        }
    }
    None
}

async fn check(client: &Client) -> Option<SmallDisk> {
    let status = client.status().await.ok()?;
    let versions = client.history_bytes().await.ok()??;
    // Each version stands for a value that needs no further one.
    let data = status.node_log.live.saturating_sub(2 * versions);
    // The versions must fit above the reserve and the headroom, which both grow with them.
    let needed = data + data / 10 + (data / 4 * 3).min(SEGMENT_RESERVE_MAX);
    let free = status.node_log.free;
    // A file system that does not know its size reports 0.
    (free > 0 && free < needed).then_some(SmallDisk { name: status.node, data, free })
}
