//! Faults in the bookkeeping of requests, which a node survives.
//!
//! A lost timer or a misrouted message costs one request its answer, and clients have timeouts for
//! that. Ending the process would cost all requests, and could do so on each replica in turn.
//! Not here: the assertions that protect durability and causality, which do end the process.

/// Reports a fault that only affects how a request is scheduled. The caller then drops or fails
/// that request. Tests and the simulator panic instead, so that they still find the cause.
#[cold]
#[track_caller]
pub(in crate::shard) fn scheduling_fault(what: &str) {
    assert!(!is_fatal(), "{what}");
    let place = std::panic::Location::caller();
    log::error!("{what} ({place}); a request may fail or time out; please report this bug");
}

#[cfg(not(test))]
fn is_fatal() -> bool {
    cfg!(feature = "canaries")
}

#[cfg(test)]
thread_local! {
    static IS_FATAL: std::cell::Cell<bool> = const { std::cell::Cell::new(true) };
}

#[cfg(test)]
fn is_fatal() -> bool {
    IS_FATAL.get()
}

/// Runs `work` with faults handled as in a real node.
#[cfg(test)]
pub(in crate::shard) fn surviving_faults(work: impl FnOnce()) {
    IS_FATAL.set(false);
    work();
    IS_FATAL.set(true);
}
