//! Opens a node's shards, and gives up its node ID if durable data is missing or the directory is a
//! copy.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::Instant;

use rand::rand_core::UnwrapErr;
use rand::rngs::SysRng;
use ringdove_control::{ControlState, Predecessor, RollCall};
use ringdove_core::storage::{
    DirectoryError, IndexOptions, LogEnd, Options, RealDisk, RestoreFile, Store, StoreError,
};

use super::full_stop;
use super::peers::Peers;
use super::salvage::{REPLICA_WAIT, SalvageDecision, await_replicas, salvage_shard};
use crate::server::actor_gc::fence_retired_actors;
use crate::server::data::config::{NodeConfig, StartError};
use crate::server::data::data_directory::{DataDirectory, LastState};
use crate::server::data::syncer::SyncMode;
use crate::server::drivers::driver::poll;
use crate::server::memory::{MemoryPart, NodeMemory};
use crate::server::metrics::counters::Counters;
use crate::server::metrics::descriptors::{log_files, raise_limit};
use crate::server::queues::inbox::{Inbox, Mailbox, inbox};

/// A driver and its shard, before its thread runs.
pub(super) struct PreparedDriver {
    pub(super) poll: mio::Poll,
    pub(super) inbox: Inbox,
    pub(super) mailbox: Mailbox,
    pub(super) counters: Arc<Counters>,
    pub(super) store: Store,
    pub(super) position: Arc<AtomicU64>,
}

/// A node between locking its directory and serving.
pub(super) struct Startup<'a> {
    pub(super) config: &'a NodeConfig,
    pub(super) memory: &'a NodeMemory,
    pub(super) directory: &'a mut DataDirectory,
    pub(super) state: &'a mut ControlState,
    pub(super) peers: Peers<'a>,
}

impl Startup<'_> {
    /// Opens the shards, and brings the control state in line with what they hold. Returns them
    /// with the restore-detection file that the node uses from now on.
    pub(super) fn run(
        mut self,
        mut restore_file: Option<RestoreFile>,
    ) -> Result<(Vec<PreparedDriver>, Option<RestoreFile>), StartError> {
        if self.directory.needs_newer_format(self.state) {
            full_stop::check(self.config, self.state, &mut self.peers)?;
            // Opening a shard already writes what older releases would misread.
            self.directory.raise_format(self.state).map_err(|why| self.directory.failed(why))?;
        }
        let mut prepared = self.open_shards()?;
        if self.state.is_freshly_detached() {
            for PreparedDriver { store, .. } in &prepared {
                self.state.fit_detached(store.retired(), highest_member(store));
            }
            self.state.name_detached(self.peers.config)?;
            fence_retired_actors(self.state, prepared.iter_mut().map(|one| &mut one.store))?;
        }
        let advertise = self.peers.config.advertise;
        let is_back = self.config.restored && self.state.has_left();
        let predecessor = self.handle_lost_data(restore_file.as_ref(), &mut prepared)?;
        // A copy at another address may run on the same machine as its original, so the two must
        // not share a restore-detection file.
        if predecessor.is_some_and(|predecessor| predecessor.addr != advertise)
            && self.state.ring.is_none()
        {
            restore_file =
                self.directory.detach_from_original(restore_file, self.config.pages.as_deref())?;
        }
        // The operator has said not to wait for the original to be gone. A node that has left has
        // no original among the members.
        if self.config.rejoin || is_back {
            self.state.set_predecessor(None);
        }
        self.directory.set_address(advertise);
        self.directory.set_synced(prepared.iter().map(|one| one.store.synced()));
        Ok((prepared, restore_file))
    }

    /// Opens the shards, and salvages the damaged ones if that is allowed.
    fn open_shards(&mut self) -> Result<Vec<PreparedDriver>, StartError> {
        let (config, last_actor_nonce) = (self.config, self.directory.last_actor_nonce());
        let index = IndexOptions {
            is_on_disk: true,
            // An ordinary start does not read the old segments, and would miss their damage.
            is_rebuilt: config.salvage,
            memory: self.memory.per_shard(MemoryPart::KeyCache),
            ..IndexOptions::IN_MEMORY
        };
        let options = Options { segment_bytes: config.segment_bytes, last_actor_nonce, index };
        let mut decided = config.salvage.then_some(SalvageDecision::ByOperator);
        let mut prepared = Vec::new();
        for (shard, opened) in (0..).zip(open_all(self.directory, options, config)) {
            // A log that just ends early opens without an error. It is salvaged all the same if an
            // operator has asked, so that the loss is reported like any other.
            let synced = self.directory.synced(shard);
            if config.salvage && opened.as_ref().is_ok_and(|one| one.store.end().batch < synced) {
                drop(opened);
                salvage_shard(self.directory, shard, options, SalvageDecision::ByOperator)?;
                prepared.push(open_shard(self.directory, shard, options, config)?);
                continue;
            }
            let Err(StartError::Store { why: StoreError::Damaged { file, offset, why }, .. }) =
                opened
            else {
                prepared.push(opened?);
                continue;
            };
            let damaged = |why| StoreError::Damaged { file: file.clone(), offset, why };
            log::warn!("shard {shard}: {}", damaged(why.clone()));
            // Salvaging loses writes. Without an operator's decision, that is allowed only if other
            // replicas can supply them.
            if decided.is_none() {
                let timeout =
                    self.config.replica_wait.unwrap_or(REPLICA_WAIT * self.config.timeout_factor);
                await_replicas(&mut self.peers, self.state, timeout).map_err(|reason| {
                    StartError::Store { shard, why: damaged(format!("{why}; {reason}")) }
                })?;
            }
            salvage_shard(
                self.directory,
                shard,
                options,
                *decided.get_or_insert(SalvageDecision::ByNode),
            )?;
            prepared.push(open_shard(self.directory, shard, options, config)?);
        }
        Ok(prepared)
    }

    /// Detects whether durable data is missing, because the directory is a copy or a log was
    /// damaged, and lets the node continue safely with the data that it has. Returns the
    /// predecessor if the directory is a copy of a member.
    fn handle_lost_data(
        &mut self,
        restore_file: Option<&RestoreFile>,
        prepared: &mut [PreparedDriver],
    ) -> Result<Option<Predecessor>, StartError> {
        let salvaged = self.directory.is_salvaged();
        let restored = self.config.restored || self.directory.is_restored();
        let went_back =
            restored || self.directory.is_missing_synced_data(restore_file, &log_ends(prepared))?;
        // A salvaged log is shorter than the restore-detection file says, but the directory is
        // still the original.
        let is_copy = restored || went_back && !salvaged;
        // Ask the cluster only where the answer matters: nothing has marked the directory as a
        // copy, or the operator wants to keep its ID.
        let original_runs = (!is_copy || self.config.keep_id) && self.original_runs();
        let lacks_data = went_back || original_runs;
        let (directory, state) = (&*self.directory, &mut *self.state);
        // A node that began to catch up under its current ID has already given up the ID before it.
        let anew =
            |one: &PreparedDriver| one.store.recovering() && !directory.was_used_by(state.id);
        if !lacks_data && !salvaged && !state.forgot && !prepared.iter().any(anew) {
            return Ok(None);
        }
        // This comes first, because a new node ID alone would not tell the shards that they must
        // catch up.
        begin_recovering(prepared)?;
        // A copy from before the node joined knows no ring, but the node may have joined since.
        let member = state.ring.is_some() || lacks_data && state.bound.is_some();
        // A node that never was a member has no votes to lose. `keep_id` is ignored while the
        // original runs, because two processes must never share a node ID, and by a node that has
        // left, because no ring takes its ID back.
        if !member || self.config.keep_id && !original_runs && !state.has_left() {
            if std::mem::take(&mut state.forgot) {
                save(directory, state)?;
            }
            return Ok(None);
        }
        let mut last = directory.last_state(restore_file)?;
        // A damaged log leaves the control state intact. But if other members remember more than
        // this node (`forgot`), no local file has the newest state.
        last.is_newest = (last.is_newest || !lacks_data) && !state.forgot;
        let advertise = self.peers.config.advertise;
        last.alone = self.config.seeds.iter().all(|seed| *seed == advertise.to_string());
        let copied =
            state.as_predecessor(directory.last_address()).filter(|_| is_copy || original_runs);
        let copied =
            copied.map(|it| Predecessor { found_from: original_runs.then_some(advertise), ..it });
        // A copy that has not joined yet is still a copy of the same member.
        let predecessor = state.predecessor().cloned().or(copied);
        give_up_id(state, prepared, last, is_copy || original_runs);
        state.set_predecessor(predecessor.clone());
        save(directory, state)?;
        Ok(predecessor)
    }

    /// Whether another process runs under this member's ID, which shows that this directory is an
    /// unmarked copy.
    fn original_runs(&mut self) -> bool {
        let Peers { config, listens, .. } = self.peers;
        let is_reachable = self.state.has_others() || !config.seeds.is_empty();
        let original = self.state.as_predecessor(self.directory.last_address());
        let Some(original) = original.filter(|_| self.state.ring.is_some() && is_reachable) else {
            return false;
        };
        if original.addr == config.advertise && config.advertise == listens {
            // This process holds the address at which the original would listen.
            return false;
        }
        self.peers.ask(self.state, Some(original), RollCall::original_runs).unwrap_or(false)
    }
}

/// The highest member number among the actors that a log knows.
fn highest_member(store: &Store) -> u16 {
    let in_clocks =
        store.slots().flat_map(|slot| store.clock(slot).by_actor().map(|(actor, _)| actor));
    let actors = in_clocks.chain(store.retired().actors().iter().copied());
    actors.map(|actor| actor.member()).max().unwrap_or(0)
}

/// Opens all shards in parallel, because each one replays a part of its log, or all of it.
fn open_all(
    directory: &DataDirectory,
    options: Options,
    config: &NodeConfig,
) -> Vec<Result<PreparedDriver, StartError>> {
    std::thread::scope(|scope| {
        let opening: Vec<_> = (0..directory.shards)
            .map(|shard| scope.spawn(move || open_shard(directory, shard, options, config)))
            .collect();
        let opened = opening.into_iter().map(|thread| match thread.join() {
            Ok(prepared) => prepared,
            Err(panic) => std::panic::resume_unwind(panic),
        });
        opened.collect()
    })
}

fn open_shard(
    directory: &DataDirectory,
    shard: u16,
    options: Options,
    config: &NodeConfig,
) -> Result<PreparedDriver, StartError> {
    let started = Instant::now();
    let dir = directory.shard(shard);
    let files = log_files(raise_limit(), directory.shards);
    // A crash may have interrupted a salvage between its renames.
    RealDisk::finish_replacing(&dir)?;
    // A copy that was made while its node ran may have a torn tail, and a `node.note` from a later
    // time. A salvage does not excuse that, because it must report every loss.
    let may_be_torn = config.restored && !config.salvage;
    let synced = if may_be_torn { Default::default() } else { directory.synced(shard) };
    let opened = Store::open_synced_to(open_disk(&dir, config.sync, files)?, options, synced);
    let (store, opened) = opened.map_err(|why| StartError::Store { shard, why })?;
    if let (end, synced) = (store.end().batch.0, directory.synced(shard).0)
        && end < synced
    {
        log::warn!("shard {shard}: batches {} to {synced} of the log are missing", end + 1);
    }
    log::info!(
        "shard {shard}: {} keys, {} batches read in {:?}, {} bytes of a torn tail cut",
        store.key_count(),
        opened.batches,
        started.elapsed(),
        opened.torn_bytes
    );
    let (poll, waker) = poll()?;
    let counters = Arc::new(Counters::default());
    let (mailbox, inbox) = inbox(waker, Arc::clone(&counters));
    let position = Arc::new(AtomicU64::new(store.synced().0));
    Ok(PreparedDriver { poll, inbox, mailbox, counters, store, position })
}

/// Opens a shard's directory for a node with this fsync mode, which may keep `files` of its files
/// open.
fn open_disk(dir: &Path, sync: SyncMode, files: usize) -> Result<RealDisk, DirectoryError> {
    let disk = RealDisk::open(dir)?.keeping_open(files).deferring_reads();
    Ok(if sync == SyncMode::Always { disk } else { disk.reserving() })
}

/// The end of each shard's log.
pub(super) fn log_ends(prepared: &[PreparedDriver]) -> Vec<LogEnd> {
    prepared.iter().map(|one| one.store.end()).collect()
}

/// Handles the loss of durable data, which may include this node's Paxos votes. The node continues
/// under a new ID, and replaces the old member with the data that it has.
fn give_up_id(
    state: &mut ControlState,
    prepared: &[PreparedDriver],
    last: LastState,
    is_copy: bool,
) {
    let old = state.id;
    let (file, random) = (last.state.as_ref(), &mut UnwrapErr(SysRng));
    if is_copy {
        state.succeed(file, last.is_newest, random);
    } else {
        state.succeed_in_place(file, last.is_newest, random);
    }
    let retired = prepared.iter().map(|one| one.store.retired().count()).max();
    state.data_know(retired.unwrap_or(0));
    state.go_on_alone(last.alone);
    log::warn!(
        "synced data is missing here, so node ID {old} is retired; this node continues as {} with the \
         data it has",
        state.id
    );
}

fn save(directory: &DataDirectory, state: &ControlState) -> Result<(), StartError> {
    directory.save_control(state).map_err(|why| directory.failed(why))
}

/// Records in each log that durable data is missing. This must happen before the restore-detection
/// file is reset and says that the directory is complete.
fn begin_recovering(prepared: &mut [PreparedDriver]) -> Result<(), StartError> {
    for (shard, one) in (0..).zip(prepared) {
        one.store.begin_recovering().map_err(|why| StartError::Store { shard, why })?;
    }
    Ok(())
}
