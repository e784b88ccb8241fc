//! A limit on the memory that a parser takes.
//!
//! Invariant: every allocation counts, even if it is freed soon.
//!
//! Not here: a limit for the whole process, which libFuzzer enforces.

use std::alloc::System;

use cap::Cap;

#[global_allocator]
static ALLOCATOR: Cap<System> = Cap::new(System, usize::MAX);

/// The allowance that does not depend on the input's size: for errors and the first items of lists.
const BASE_BYTES: usize = 16 << 10;
/// The most bytes in memory for each byte of input.
const FACTOR: usize = 64;
/// MessagePack reserves 1 MiB more for each level of nesting, and our data nest 8 deep.
const PACKED_BASE_BYTES: usize = 8 << 20;

/// Reads bytes of a fixed format. Panics if that takes too much memory.
pub(crate) fn fixed<T>(len: usize, read: impl FnOnce() -> T) -> T {
    within(BASE_BYTES + len * FACTOR, read)
}

/// Reads MessagePack. Panics if that takes too much memory.
pub(crate) fn packed<T>(len: usize, read: impl FnOnce() -> T) -> T {
    within(BASE_BYTES + PACKED_BASE_BYTES + len * FACTOR, read)
}

fn within<T>(limit: usize, read: impl FnOnce() -> T) -> T {
    let before = ALLOCATOR.total_allocated();
    let result = read();
    let taken = ALLOCATOR.total_allocated() - before;
    assert!(taken <= limit, "the parser took {taken} bytes of memory, and {limit} are enough");
    result
}
