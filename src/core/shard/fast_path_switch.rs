//! Lets tests send all requests down the slow path.
//!
//! Not here: which requests qualify for the fast path (`fast_path`).

use ringdove_protocol::rules;

/// Whether the fast path is used. It always is, except in tests that break a rule of the slow path
/// or compare the two paths.
#[inline]
pub(super) fn is_enabled() -> bool {
    #[cfg(test)]
    if SLOW_PATH_ONLY.get() {
        return false;
    }
    rules::all_hold()
}

#[cfg(test)]
thread_local! {
    /// Whether this thread sends all requests down the slow path.
    pub(super) static SLOW_PATH_ONLY: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}
