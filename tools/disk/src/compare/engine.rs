//! The interface of the storage engines that are compared, and the data that all of them get.

use std::path::Path;

use rand::rngs::ChaCha8Rng;
use rand::{Rng, SeedableRng};

/// The length of a key.
pub const KEY: usize = 16;

/// One write.
pub type Pair = ([u8; KEY], Vec<u8>);

/// A storage engine in a directory.
pub trait Engine: Sized {
    /// Opens a new or existing database with the engine's default settings.
    fn open(dir: &Path) -> Result<Self, String>;
    /// Writes a batch and makes it durable with one fsync.
    fn write(&mut self, batch: Vec<Pair>) -> Result<(), String>;
    /// A key's value.
    fn read(&mut self, key: &[u8; KEY]) -> Result<Option<Vec<u8>>, String>;
}

/// The key with this number. Keys of successive numbers are far apart.
pub fn key(number: u64) -> [u8; KEY] {
    let mut key = [0; KEY];
    ChaCha8Rng::seed_from_u64(number).fill_bytes(&mut key);
    key
}

/// A write of the key with this number. The value is random, so that no engine can compress it.
pub fn pair(number: u64, len: usize, rng: &mut ChaCha8Rng) -> Pair {
    let mut value = vec![0; len];
    rng.fill_bytes(&mut value);
    (key(number), value)
}
