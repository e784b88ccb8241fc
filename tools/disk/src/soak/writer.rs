//! The writers of the soak test. Each changes and reads its own keys, and knows what they must
//! hold.

use std::sync::atomic::{AtomicBool, AtomicI64, AtomicU64, Ordering::Relaxed};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use rand::RngExt;
use rand::rngs::ChaCha8Rng;
use ringdove::client::{Client, ClientError};
use ringdove::key::Key;
use ringdove::rt::block_on;

use super::model::{self, State, Version};

/// The pause after a request that the node did not answer.
const PAUSE: Duration = Duration::from_millis(50);
/// How long a node may take to answer again after a kill.
const PATIENCE: Duration = Duration::from_secs(120);

/// The state that the writers and the sampler share.
#[derive(Debug, Default)]
pub struct Shared {
    pub filled: AtomicU64,
    pub stop: AtomicBool,
    pub compacting: AtomicBool,
    /// Whether the node was killed and does not answer yet. Reads that wait for it are left out of
    /// the latencies.
    pub away: AtomicBool,
    /// The bytes of all values that exist.
    pub live: AtomicI64,
    /// The bytes of all values that were acknowledged.
    pub written: AtomicU64,
    pub writes: AtomicU64,
    pub reads: AtomicU64,
    /// The latency of each read since the last sample, and whether the node was compacting.
    pub latencies: Mutex<Vec<(Duration, bool)>>,
    pub lost: Mutex<Vec<String>>,
}

/// A client that is the only one to write a range of keys.
pub struct Writer<'a> {
    pub client: Client,
    pub shared: &'a Shared,
    pub rng: ChaCha8Rng,
    /// The number of the writer's first key.
    pub first: u32,
    pub keys: Vec<State>,
}

impl Writer<'_> {
    /// Writes every key once, then changes and reads random ones until it is told to stop, then
    /// reads all of them.
    pub fn run(mut self) -> Result<(), String> {
        let done = self.work();
        // After an error the other writers need not continue.
        self.shared.stop.store(true, Relaxed);
        done
    }

    fn work(&mut self) -> Result<(), String> {
        for at in 0..self.keys.len() {
            while self.keys[at].acknowledged == 0 && !self.stopped() {
                self.write(at, 1)?;
            }
            self.shared.filled.fetch_add(1, Relaxed);
        }
        let mut version = 1;
        while !self.stopped() {
            let at = self.rng.random_range(0..self.keys.len());
            if self.rng.random_bool(0.3) {
                self.read(at)?;
                continue;
            }
            version += 1;
            // One in ten changes deletes the key, and the next change adds it again.
            let delete = self.keys[at].acknowledged != 0 && self.rng.random_bool(0.1);
            self.write(at, if delete { 0 } else { version })?;
        }
        (0..self.keys.len()).try_for_each(|at| self.read(at))
    }

    fn stopped(&self) -> bool {
        self.shared.stop.load(Relaxed)
    }

    fn key(&self, at: usize) -> (u32, Key) {
        let number = self.first + at as u32;
        (number, Key::new("soak", format!("key-{number:08}").as_bytes()).expect("a short key"))
    }

    /// Tries once to write or delete a key.
    fn write(&mut self, at: usize, version: Version) -> Result<(), String> {
        let (number, key) = self.key(at);
        let answer = block_on(async {
            match version {
                0 => self.client.delete(&key).await,
                _ => self.client.put(&key, model::value(number, version)).await,
            }
        });
        match answer {
            Ok(_) => {
                let before = model::length(number, self.keys[at].acknowledged);
                self.keys[at].acknowledge(version);
                let now = model::length(number, version);
                self.shared.live.fetch_add(now as i64 - before as i64, Relaxed);
                self.shared.written.fetch_add(now, Relaxed);
                self.shared.writes.fetch_add(1, Relaxed);
                Ok(())
            }
            Err(why) if why.may_have_applied() => {
                self.keys[at].unknown.push(version);
                std::thread::sleep(PAUSE);
                Ok(())
            }
            Err(why) => pause_after(&why, &key),
        }
    }

    /// Reads a key and checks it, however long the node needs to start.
    fn read(&mut self, at: usize) -> Result<(), String> {
        let (number, key) = self.key(at);
        let end = Instant::now() + PATIENCE;
        // The final reads of all keys run without concurrent writes, so their latency is not
        // representative.
        let counts = || !self.stopped() && !self.shared.away.load(Relaxed);
        let got = loop {
            let (begun, counted) = (Instant::now(), counts());
            match block_on(self.client.get(&key).send()) {
                Ok(got) => {
                    let took = (begun.elapsed(), self.shared.compacting.load(Relaxed));
                    if counted && counts() {
                        lock(&self.shared.latencies).push(took);
                    }
                    break got;
                }
                Err(why) if Instant::now() < end => pause_after(&why, &key)?,
                Err(why) => return Err(format!("key {key} cannot be read: {}", why.what())),
            }
        };
        self.shared.reads.fetch_add(1, Relaxed);
        let version = match got.bytes() {
            Some(bytes) => model::version(number, bytes),
            None if got.is_missing() => Ok(0),
            None => Err("it has more than one value".to_owned()),
        };
        let before = model::length(number, self.keys[at].acknowledged);
        match version.and_then(|version| self.keys[at].read(version)) {
            Ok(()) => {
                let now = model::length(number, self.keys[at].acknowledged);
                self.shared.live.fetch_add(now as i64 - before as i64, Relaxed);
            }
            Err(why) => lock(&self.shared.lost).push(format!("key {key}: {why}")),
        }
        Ok(())
    }
}

/// Pauses after a retryable error, which a kill of the node may have caused. Any other error ends
/// the run.
fn pause_after(why: &ClientError, key: &Key) -> Result<(), String> {
    if !why.retryable() {
        return Err(format!("key {key}: {}", why.what()));
    }
    std::thread::sleep(PAUSE);
    Ok(())
}

/// Locks a mutex, even if a panic on another thread has poisoned it.
pub fn lock<T>(mutex: &Mutex<T>) -> std::sync::MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
