//! Backpressure on the reader: limits the lines in flight, so that memory does not grow with the
//! file, however slow the oldest line is.
//!
//! Invariant: the lines and bytes in flight stay within the limits, except for a single line that
//! is larger than the limit, and for answers that are longer than their requests. Not here: the
//! order of lines with the same key (`key_locks`).

use std::sync::{Arc, Condvar, Mutex, MutexGuard};

/// The most lines in flight.
const LINES_MAX: usize = 4096;
/// The most bytes that the lines in flight have together.
const BYTES_MAX: usize = 64 << 20;

const NOT_POISONED: &str = "nobody panics while holding this lock";

#[derive(Debug, Default)]
struct Used {
    lines: usize,
    bytes: usize,
}

/// The budget of lines and bytes that all lines in flight share.
#[derive(Debug, Clone, Default)]
pub(crate) struct InFlightBudget(Arc<(Mutex<Used>, Condvar)>);

/// One line's part of the budget, which is returned when the permit is dropped.
#[derive(Debug)]
pub(crate) struct Permit {
    budget: InFlightBudget,
    bytes: usize,
}

impl InFlightBudget {
    /// Blocks until the budget allows another line of this size.
    pub(crate) fn acquire(&self, bytes: usize) -> Permit {
        let (_, freed) = &*self.0;
        // With nothing in flight, any line is admitted. Otherwise one above the limit would wait
        // for ever.
        let full = |used: &mut Used| {
            used.lines > 0 && (used.lines >= LINES_MAX || used.bytes + bytes > BYTES_MAX)
        };
        let mut used = freed.wait_while(self.used(), full).expect(NOT_POISONED);
        used.lines += 1;
        used.bytes += bytes;
        drop(used);
        Permit { budget: self.clone(), bytes }
    }

    fn used(&self) -> MutexGuard<'_, Used> {
        self.0.0.lock().expect(NOT_POISONED)
    }
}

impl Permit {
    /// Adds the size of an answer that is kept until the line is reported.
    pub(super) fn grow(&mut self, bytes: usize) {
        self.budget.used().bytes += bytes;
        self.bytes += bytes;
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut used = self.budget.used();
        used.lines -= 1;
        used.bytes -= self.bytes;
        drop(used);
        self.budget.0.1.notify_one();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_huge_line_takes_the_whole_budget_and_the_next_waits() {
        let budget = InFlightBudget::default();
        let mut first = budget.acquire(BYTES_MAX * 2);
        first.grow(5);
        let waits = {
            let budget = budget.clone();
            std::thread::spawn(move || drop(budget.acquire(1)))
        };
        let used = || {
            let used = budget.used();
            (used.lines, used.bytes)
        };
        assert_eq!(used(), (1, BYTES_MAX * 2 + 5));
        drop(first);
        waits.join().expect("it got its place");
        assert_eq!(used(), (0, 0));
    }
}
