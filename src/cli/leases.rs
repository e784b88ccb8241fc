//! Keeps leases out of imports and loads.
//!
//! A lease is stored as a plain value, so exports and backups have it. Writing that value again
//! would give the lease back to its old holder, under an outdated fencing number.

use super::output::Output;
use super::words::count;
use crate::wire::StoredLease;

/// Whether a value is a lease. One whose TTL is unknown or was removed differs from a text like
/// `lease 12 24 months` by its acquisition ID, which is 0 or a random 64-bit number.
pub(crate) fn is_lease(value: &[u8], expires: bool) -> bool {
    StoredLease::decode(value)
        .is_some_and(|it| expires || it.id == 0 || it.id > u64::from(u32::MAX))
}

/// Says how many leases were left out, if any.
pub(crate) fn note_skipped(leases: u64, output: &mut Output) {
    if leases > 0 {
        let leases = count(leases, "lease was", "leases were");
        output.note(&format!("{leases} skipped, because a lease is valid only if it is acquired"));
    }
}
