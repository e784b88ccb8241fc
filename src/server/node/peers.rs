//! Queries to the other members while a node starts, before its control machine runs.
//!
//! Not here: the content of the queries, and what the answers mean (`control`).

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use ringdove_control::{ControlConfig, ControlState, Predecessor, RollCall};
use ringdove_io::rt;

use crate::server::auth::secrets::NodeSecrets;
use crate::server::cluster::datagrams::Datagrams;
use crate::server::network::listen::canonical;

/// How often the names of the seeds are resolved.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(5);
/// How long the lookups of all seeds may take together.
const LOOKUP_TIME: Duration = Duration::from_secs(2);

/// What a starting node needs to reach the other members.
pub(super) struct Peers<'a> {
    pub(super) datagrams: &'a mut Datagrams,
    pub(super) secrets: &'a NodeSecrets,
    pub(super) config: &'a ControlConfig,
    /// The address on which the node listens.
    pub(super) listens: SocketAddr,
}

impl Peers<'_> {
    /// Repeats a roll call until `verdict` returns a result. `verdict` is also given the time since
    /// the first query. Returns `None` at once if the node belongs to no cluster. Blocks.
    pub(super) fn ask<T>(
        &mut self,
        state: &ControlState,
        sought: Option<Predecessor>,
        mut verdict: impl FnMut(&RollCall, Duration) -> Option<T>,
    ) -> Option<T> {
        let me = self.config.advertise;
        let mut roll_call =
            RollCall::new(state, me, sought, Duration::ZERO, &mut UnwrapErr(SysRng))?;
        rt::block_on(async {
            let mut seeds = self.seeds().await;
            let began = Instant::now();
            let (mut next_round, mut next_lookup) = (Duration::ZERO, LOOKUP_INTERVAL);
            loop {
                let now = began.elapsed();
                if let Some(verdict) = verdict(&roll_call, now) {
                    return Some(verdict);
                }
                if now >= next_lookup {
                    (seeds, next_lookup) = (self.seeds().await, now + LOOKUP_INTERVAL);
                }
                if now >= next_round {
                    next_round = now + RollCall::INTERVAL;
                    let questions = roll_call.questions(&seeds);
                    // There is no time to find out first whether UDP passes.
                    self.datagrams.seek(questions.iter().map(|(to, _)| *to).collect());
                    for (to, question) in questions {
                        self.datagrams.send(to, question);
                    }
                }
                // A receive error only means that nothing listens where an earlier query went.
                if let Ok(Ok(packet)) =
                    rt::timeout(next_round - now, self.datagrams.receive()).await
                    && let Some(bytes) = self.datagrams.open(packet, &self.secrets.auth_failures)
                {
                    roll_call.receive(began.elapsed(), &bytes);
                }
            }
        })
    }

    /// The addresses of the seeds that resolve in time. Members may have moved to these addresses.
    async fn seeds(&self) -> BTreeSet<SocketAddr> {
        let mut addrs = BTreeSet::new();
        let look_up = async {
            for seed in &self.config.seeds {
                addrs
                    .extend(rt::resolve(seed).await.unwrap_or_default().into_iter().map(canonical));
            }
        };
        if rt::timeout(LOOKUP_TIME, look_up).await.is_err() {
            log::info!(
                "not all seeds were resolved within {LOOKUP_TIME:?}; asking the known addresses"
            );
        }
        addrs
    }
}
