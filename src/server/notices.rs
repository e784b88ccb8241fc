//! Notices: problems of this node that any part of the server can report to the operator.
//!
//! A notice appears in `status` and `doctor` until it is cleared or the process ends, and
//! `/metrics` counts it in `ringdove_notices` under its code. Other members show the code, and the
//! command that prints the details.
//!
//! ```text
//! // `notices` is `context.notices`, or any clone of it. Clones share their state.
//! notices.set(
//!     Notice::new("secret-unreadable", Severity::Bad, format!("{path} cannot be read: {why}."))
//!         .about(path) // only if several notices have this code
//!         .effect("The node goes on with the secrets that it had.")
//!         .remedy(format!("Correct the file, for example with `chmod 600 {path}`.")),
//! );
//! notices.clear("secret-unreadable", path);
//! notices.replace("certificate-expires", current); // sets all of a code; an empty list clears it
//! ```
//!
//! Every call is cheap and never waits for I/O, and setting an unchanged notice does nothing.
//! Nothing is logged here.
//!
//! Invariant: at most [`MAX_PER_CODE`] notices have the same code.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringdove_control::Notice;

/// Further notices of a code are dropped, so that a failing disk cannot fill the memory or the
/// output of `doctor`.
const MAX_PER_CODE: usize = 32;

/// The notices of one node.
#[derive(Debug, Clone, Default)]
pub(in crate::server) struct Notices(Arc<Mutex<NoticeTable>>);

#[derive(Debug, Default)]
struct NoticeTable {
    /// By code, then by [`Notice::about`].
    notices: BTreeMap<&'static str, BTreeMap<String, Notice>>,
    changed: bool,
}

impl Notices {
    fn lock(&self) -> MutexGuard<'_, NoticeTable> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a notice, or replaces the one with the same code and [`Notice::about`].
    pub(in crate::server) fn set(&self, notice: Notice) {
        let table = &mut *self.lock();
        let of_code = table.notices.entry(notice.code).or_default();
        let before = of_code.get(&notice.about);
        if before.map_or(of_code.len() < MAX_PER_CODE, |before| *before != notice) {
            of_code.insert(notice.about.clone(), notice);
            table.changed = true;
        }
    }

    /// Whether there is a notice with this code.
    pub(in crate::server) fn has(&self, code: &'static str) -> bool {
        self.lock().notices.get(code).is_some_and(|of_code| !of_code.is_empty())
    }

    /// Removes the notice with this code and [`Notice::about`], if there is one.
    pub(in crate::server) fn clear(&self, code: &'static str, about: &str) {
        let table = &mut *self.lock();
        table.changed |= table.notices.get_mut(code).and_then(|all| all.remove(about)).is_some();
    }

    /// Replaces all notices with this code by `notices`, which must all have that code.
    pub(in crate::server) fn replace(
        &self,
        code: &'static str,
        notices: impl IntoIterator<Item = Notice>,
    ) {
        let notices = notices.into_iter().take(MAX_PER_CODE);
        let new: BTreeMap<_, _> = notices.map(|notice| (notice.about.clone(), notice)).collect();
        let table = &mut *self.lock();
        let of_code = table.notices.entry(code).or_default();
        table.changed |= *of_code != new;
        *of_code = new;
    }

    /// All notices, ordered by code.
    pub(in crate::server) fn all(&self) -> Vec<Notice> {
        self.lock().notices.values().flat_map(BTreeMap::values).cloned().collect()
    }

    /// All notices, if they have changed since the last call. Only the control thread calls this.
    pub(in crate::server) fn take_changed(&self) -> Option<Vec<Notice>> {
        let changed = std::mem::take(&mut self.lock().changed);
        changed.then(|| self.all())
    }
}

#[cfg(test)]
mod tests {
    use ringdove_control::Severity;

    use super::*;

    fn unreadable(about: impl ToString) -> Notice {
        Notice::new("unreadable", Severity::Bad, "A file is unreadable.").about(about.to_string())
    }

    #[test]
    fn only_a_change_is_passed_on() {
        let notices = Notices::default();
        notices.set(unreadable("a"));
        notices.set(unreadable("b"));
        assert_eq!(notices.take_changed(), Some(vec![unreadable("a"), unreadable("b")]));
        notices.set(unreadable("a"));
        notices.clear("unreadable", "c");
        notices.replace("unreadable", [unreadable("b"), unreadable("a")]);
        assert_eq!(notices.take_changed(), None);
        notices.clear("unreadable", "a");
        assert_eq!(notices.take_changed(), Some(vec![unreadable("b")]));
        notices.replace("unreadable", []);
        assert_eq!(notices.take_changed(), Some(Vec::new()));
    }

    #[test]
    fn one_code_has_a_limited_number_of_notices() {
        let notices = Notices::default();
        (0..2 * MAX_PER_CODE).for_each(|number| notices.set(unreadable(number)));
        notices.set(unreadable(0).remedy("Replace the disk."));
        let all = notices.all();
        assert_eq!((all.len(), all[0].remedy.as_str()), (MAX_PER_CODE, "Replace the disk."));
    }
}
