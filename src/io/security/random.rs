//! Random numbers from the operating system.

use rand::TryRng;
use rand::rngs::SysRng;

/// Fills `bytes` with random numbers that are fit for keys.
pub(super) fn fill(bytes: &mut [u8]) {
    SysRng.try_fill_bytes(bytes).expect("the system gives random bytes");
}
