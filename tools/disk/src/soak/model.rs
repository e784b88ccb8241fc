//! The expected state of one writer's keys, and the bytes of every value.
//!
//! Each key has one writer, which sends one request at a time. So a key's state is known, except
//! after a write whose outcome is unknown because the node was killed. Until the next answer, both
//! outcomes are correct.

use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};

/// The mean length of a value.
pub const VALUE_MEAN: u64 = 4096;
const VALUE_MIN: usize = 1024;
/// The size of a value's header, which has the key's number, the version and the length.
const HEAD: usize = 12;

/// A version of a key. Version 0 means that the key has no value.
pub type Version = u32;

/// The state of one key, as far as its writer knows.
#[derive(Debug, Clone, Default)]
pub struct State {
    pub acknowledged: Version,
    /// The writes with an unknown outcome since the last acknowledged one.
    pub unknown: Vec<Version>,
}

impl State {
    /// Records the version that a read returned. Fails if the key cannot have that version.
    pub fn read(&mut self, found: Version) -> Result<(), String> {
        if found != self.acknowledged && !self.unknown.contains(&found) {
            let State { acknowledged, unknown } = self;
            return Err(format!(
                "it has version {found}, and {acknowledged} was acknowledged ({unknown:?} may have happened)"
            ));
        }
        self.acknowledge(found);
        Ok(())
    }

    pub fn acknowledge(&mut self, version: Version) {
        self.acknowledged = version;
        self.unknown.clear();
    }
}

/// The length of a value.
pub fn length(key: u32, version: Version) -> u64 {
    if version == 0 {
        return 0;
    }
    generator(key, version).1 as u64
}

/// The value of a key with this version.
pub fn value(key: u32, version: Version) -> Vec<u8> {
    let (mut rng, len) = generator(key, version);
    let mut bytes = vec![0; len];
    rng.fill_bytes(&mut bytes);
    bytes[..4].copy_from_slice(&key.to_le_bytes());
    bytes[4..8].copy_from_slice(&version.to_le_bytes());
    bytes[8..HEAD].copy_from_slice(&(len as u32).to_le_bytes());
    bytes
}

fn generator(key: u32, version: Version) -> (ChaCha8Rng, usize) {
    let mut rng = ChaCha8Rng::seed_from_u64(u64::from(key) << 32 | u64::from(version));
    let most = 2 * VALUE_MEAN as usize - VALUE_MIN;
    let len = rng.random_range(VALUE_MIN..=most);
    (rng, len)
}

/// The version of a value that was read, if the value is intact and belongs to the key.
pub fn version(key: u32, bytes: &[u8]) -> Result<Version, String> {
    let number = bytes.get(4..8).and_then(|four| four.try_into().ok()).map(u32::from_le_bytes);
    let version = number.ok_or("its value is cut short")?;
    if value(key, version) == bytes {
        Ok(version)
    } else {
        Err("its value has other bytes".to_owned())
    }
}
