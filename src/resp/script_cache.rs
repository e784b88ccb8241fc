//! A node's interpreter, and the scripts that its clients can name by their digests.
//!
//! The nodes send each other the scripts that they accept, because the connections of one program may end
//! at different nodes. Only the node that a client talks to needs a script: requests carry the source.
//!
//! Invariant: every cached script has compiled at some node, and the cache is bounded. No script is taken
//! from a node that has missed a flush. Not here: the way to the other nodes (`server`).

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use foldhash::HashMap;
use ringdove_protocol::wire::{
    SCRIPT_BYTES_MAX, ScriptBudget, ScriptFailure, ScriptShare, SharedScripts,
};

use super::interpreter::Interpreter;
use super::reply::Reply;

/// The most scripts in the cache. A further one replaces the least recently used.
const SCRIPTS_MAX: usize = 1_024;
/// The most bytes of scripts in one message to another node.
const SHARED_BYTES_MAX: usize = 4 << 20;

/// The scripts of one node.
#[derive(Debug)]
pub struct Scripts {
    pub(super) interpreter: Box<dyn Interpreter>,
    cache: Mutex<Cache>,
    /// Whether [`Cache::unsent`] has any. It is asked after every command, so it needs no lock.
    has_unsent: AtomicBool,
    /// The time that compiling takes on the threads of the clients.
    share: Mutex<ScriptShare>,
}

#[derive(Debug, Default)]
struct Cache {
    /// Each source by its digest, with the number of its last use.
    sources: HashMap<String, (Bytes, u64)>,
    uses: u64,
    /// See [`SharedScripts::generation`].
    generation: u64,
    /// The scripts that `EVAL` has added, until they are sent to the other nodes.
    unsent: Vec<Bytes>,
}

impl Cache {
    fn insert(&mut self, digest: String, source: &[u8]) {
        if self.sources.len() >= SCRIPTS_MAX
            && let Some(oldest) = self.sources.values().map(|(_, used)| *used).min()
        {
            self.sources.retain(|_, (_, used)| *used != oldest);
        }
        self.uses += 1;
        self.sources.insert(digest, (Bytes::copy_from_slice(source), self.uses));
    }

    /// The last of these sources that fit into a message.
    fn message(&self, mut sources: Vec<Bytes>) -> SharedScripts {
        let mut bytes = 0;
        let fitting = sources.iter().rev().take_while(|source| {
            bytes += source.len();
            bytes <= SHARED_BYTES_MAX
        });
        let sources = sources.split_off(sources.len() - fitting.count());
        SharedScripts { generation: self.generation, sources }
    }
}

impl Scripts {
    /// An empty cache.
    pub fn new(interpreter: impl Interpreter + 'static) -> Self {
        Scripts {
            interpreter: Box::new(interpreter),
            cache: Mutex::default(),
            has_unsent: AtomicBool::new(false),
            share: Mutex::default(),
        }
    }

    fn cache(&self) -> MutexGuard<'_, Cache> {
        self.cache.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The source with this digest, in either case.
    pub(super) fn get(&self, digest: &[u8]) -> Option<Bytes> {
        let digest = std::str::from_utf8(digest).ok().filter(|it| it.len() == 40)?;
        let Cache { sources, uses, .. } = &mut *self.cache();
        let (source, used) = sources.get_mut(&digest.to_ascii_lowercase())?;
        *uses += 1;
        *used = *uses;
        Some(source.clone())
    }

    /// Adds a script if it compiles, and returns its digest.
    pub(super) fn load(&self, source: &[u8], now_ms: u64) -> Result<String, Reply> {
        self.add(source, now_ms).map(|(digest, _)| digest)
    }

    /// Like [`Scripts::load`], and leaves a new script for [`Scripts::take_unsent`].
    pub(super) fn load_and_share(&self, source: &[u8], now_ms: u64) -> Result<String, Reply> {
        let (digest, is_new) = self.add(source, now_ms)?;
        if is_new {
            let mut cache = self.cache();
            cache.unsent.push(Bytes::copy_from_slice(source));
            self.has_unsent.store(true, Ordering::Relaxed);
        }
        Ok(digest)
    }

    /// Returns the digest, and whether the script is new.
    fn add(&self, source: &[u8], now_ms: u64) -> Result<(String, bool), Reply> {
        if source.len() > SCRIPT_BYTES_MAX {
            return Err(Reply::error(ScriptFailure::Source));
        }
        let digest = self.interpreter.digest(source);
        if self.get(digest.as_bytes()).is_some() {
            return Ok((digest, false));
        }
        self.check(source, now_ms)?;
        self.cache().insert(digest.clone(), source);
        Ok((digest, true))
    }

    /// Compiles a source within the limits that running it has.
    fn check(&self, source: &[u8], now_ms: u64) -> Result<(), Reply> {
        let share = || self.share.lock().unwrap_or_else(PoisonError::into_inner);
        let limit = share().limit(Duration::from_millis(now_ms));
        let time = limit.unwrap_or(ScriptBudget::FULL.time);
        let mut budget = ScriptBudget { time, ..ScriptBudget::FULL };
        let checked = self.interpreter.check(source, &mut budget);
        share().record(time - budget.time);
        match checked {
            Ok(None) => Ok(()),
            Ok(Some(invalid)) => Err(Reply::Error(invalid)),
            Err(ScriptFailure::Time) if limit.is_some() => {
                Err(Reply::Error(format!("TRYAGAIN {}; try again later", ScriptFailure::Busy)))
            }
            Err(failure) => Err(Reply::error(format!("{failure} to compile; simplify it"))),
        }
    }

    /// Removes all scripts.
    pub(super) fn flush(&self, now_ms: u64) {
        let mut cache = self.cache();
        // With the time, a node that has just started does not reuse a number that the others have.
        let generation = now_ms.max(cache.generation.saturating_add(1));
        *cache = Cache { generation, ..Cache::default() };
    }

    /// Takes the scripts that `EVAL` has added since the last call, if there are any.
    #[inline]
    pub fn take_unsent(&self) -> Option<SharedScripts> {
        if !self.has_unsent.load(Ordering::Relaxed) {
            return None;
        }
        let mut cache = self.cache();
        self.has_unsent.store(false, Ordering::Relaxed);
        let unsent = std::mem::take(&mut cache.unsent);
        Some(cache.message(unsent))
    }

    /// The script with this digest, for the other nodes. Without one they learn only of the last flush.
    pub fn share_one(&self, digest: Option<&str>) -> SharedScripts {
        let cache = self.cache();
        let found = digest.and_then(|digest| cache.sources.get(digest));
        cache.message(Vec::from_iter(found.map(|(source, _)| source.clone())))
    }

    /// The most recently used scripts, for a node that may have missed some.
    pub fn share_all(&self) -> SharedScripts {
        let cache = self.cache();
        let mut all = Vec::from_iter(cache.sources.values());
        all.sort_unstable_by_key(|(_, used)| *used);
        cache.message(all.into_iter().map(|(source, _)| source.clone()).collect())
    }

    /// Takes the scripts and the last flush of another node.
    pub fn merge(&self, shared: &SharedScripts) {
        let sources = shared.sources.iter().filter(|it| it.len() <= SCRIPT_BYTES_MAX);
        let scripts = Vec::from_iter(sources.map(|it| (self.interpreter.digest(it), it)));
        let mut cache = self.cache();
        if shared.generation > cache.generation {
            *cache = Cache { generation: shared.generation, ..Cache::default() };
        }
        for (digest, source) in scripts {
            if shared.generation == cache.generation && !cache.sources.contains_key(&digest) {
                cache.insert(digest, source);
            }
        }
    }
}
