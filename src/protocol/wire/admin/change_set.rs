//! Ring changes that are planned or decided together, including a change of copies.
//!
//! Invariant: a set without a change of copies travels as a [`Question`].

use serde::{Deserialize, Serialize};

use crate::ring::Copies;
use crate::ring::steps::SettingChange;
use crate::wire::{ClusterRequest, ProposedChange, Question, Request};

/// Changes of the ring that take effect together, or not at all.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct ChangeSet {
    /// The changes of members, and those that control rebalancing.
    pub changes: Vec<ProposedChange>,
    /// The new replication factor, if it changes. It is set after the other changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub copies: Option<Copies>,
    /// Only for a plan, and in place of all else: the members that are left in a forced epoch.
    #[doc(hidden)]
    #[serde(skip_serializing_if = "Option::is_none")]
    pub forced: Option<Vec<String>>,
}

impl ChangeSet {
    /// These changes together with a new replication factor.
    #[must_use]
    pub fn with_copies(self, copies: Copies) -> Self {
        ChangeSet { copies: Some(copies), ..self }
    }

    /// Whether a ring with these copies takes this set only together with the basis of its plan, which
    /// confirms it. With fewer than three copies, a write may be lost with a single disk.
    #[doc(hidden)]
    pub fn needs_plan(&self, present: &Copies) -> bool {
        self.copies.as_ref().is_some_and(|it| it.total() < present.total().min(3))
    }

    /// The changes of settings in this set.
    #[doc(hidden)]
    pub fn settings(&self) -> Vec<SettingChange> {
        Vec::from_iter(self.copies.clone().map(SettingChange::Copies))
    }

    /// The request that applies these changes, if `basis` is empty or still matches the ring.
    #[doc(hidden)]
    pub fn into_request(self, basis: String) -> Request {
        match self.copies {
            None => Request::Question(Question::Change { basis, changes: self.changes }),
            Some(_) => Request::Cluster(ClusterRequest::Apply { basis, set: self }),
        }
    }
}

impl From<Vec<ProposedChange>> for ChangeSet {
    fn from(changes: Vec<ProposedChange>) -> Self {
        ChangeSet { changes, ..ChangeSet::default() }
    }
}

impl From<ProposedChange> for ChangeSet {
    fn from(change: ProposedChange) -> Self {
        vec![change].into()
    }
}

impl From<Copies> for ChangeSet {
    fn from(copies: Copies) -> Self {
        ChangeSet::default().with_copies(copies)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::wire::{RequiredRole, Scope, SideEffect};

    #[test]
    fn copies_are_changed_by_an_admin_and_planned_by_a_reader_of_all_buckets() {
        let (copies, pause) =
            (ChangeSet::from(Copies::Total(5)), ChangeSet::from(ProposedChange::Pause));
        for set in [&copies, &pause] {
            let request = set.clone().into_request(String::new());
            let spec = request.spec();
            assert_eq!((spec.role, spec.effect), (RequiredRole::Admin, SideEffect::Ring));
            let plan = Request::Cluster(ClusterRequest::Plan(set.clone()));
            assert_eq!(plan.spec().role, RequiredRole::Read);
            assert_eq!(matches!(plan.spec().scope, Scope::AllBuckets), set.copies.is_some());
        }
    }
}
