//! Everything that is wrong, or takes its time, as one typed list.
//!
//! `status` shows the gravest problems, `doctor` all of them, and `members` those that its two letters leave out. They are
//! found in one place (`finding`; `partitions` and `leaving` for changes of the ring) and put into words in one place (`words`, `member_words`).
//! A new kind of problem is a variant in `kinds`, with its code and severity; its words; and a line in `finding` that notices
//! it.
//!
//! Invariant: finding problems changes nothing and asks no other node.

mod diagnosis;
mod kinds;
mod leaving;
mod member_messages;
mod messages;
mod partitions;
mod recovery_advice;
#[cfg(test)]
mod tests;

pub(super) use diagnosis::Diagnosis;
pub(super) use kinds::{Holdback, Problem};
pub use messages::SECURE;

use super::event::Now;
use super::member_names::name;
use crate::ring::{MemberNumber, Ring};
use crate::wire::Finding;

/// What a problem is about.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(super) enum Subject {
    /// The node that was asked.
    #[default]
    Node,
    /// These members.
    Members(Vec<MemberNumber>),
    /// So many partitions, which wait for these members.
    Partitions(u32, Vec<MemberNumber>),
}

impl Subject {
    fn members(&self) -> &[MemberNumber] {
        match self {
            Subject::Node => &[],
            Subject::Members(members) | Subject::Partitions(_, members) => members,
        }
    }
}

/// A problem, its subject, and since when it is known.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Found {
    pub problem: Problem,
    pub subject: Subject,
    pub since: Option<Now>,
}

impl Problem {
    /// The problem with its subject alone.
    pub(super) fn of(self, subject: Subject) -> Found {
        Found { problem: self, subject, since: None }
    }

    /// About one member.
    pub(super) fn of_member(self, member: MemberNumber) -> Found {
        self.of(Subject::Members(vec![member]))
    }
}

impl Found {
    /// The same, known since then.
    pub(super) fn since(self, since: Now) -> Self {
        Found { since: Some(since), ..self }
    }

    /// As `doctor` gives it to people and programs.
    pub(super) fn finding(&self, ring: Option<&Ring>, now: Now) -> Finding {
        let words = self.problem.words();
        let name = |number: &MemberNumber| ring.map_or(String::new(), |ring| name(ring, *number));
        Finding {
            grade: self.problem.severity().name().to_owned(),
            code: self.problem.code().to_owned(),
            what: words.what(),
            since_ms: self.since.map(|since| now.saturating_sub(since).as_millis() as u64),
            members: self.subject.members().iter().map(name).collect(),
            next: words.remedy,
        }
    }

    /// The fact, its effect and the remedy.
    pub(super) fn sentence(&self) -> String {
        self.problem.words().all()
    }

    /// What `members` notes about a member; `None` if the problem is another's, or its two letters tell it.
    pub(super) fn note(&self, member: MemberNumber) -> Option<String> {
        let about = self.subject.members().first() == Some(&member);
        (about && self.problem.is_noted()).then(|| self.sentence())
    }
}

/// How many problems `status` shows.
const MAX_PROBLEMS_SHOWN: usize = 5;

/// The gravest problems, each in a few sentences, and how many more there are.
pub(super) fn gravest(problems: &[Found]) -> Vec<String> {
    let shown = problems.iter().filter(|found| !found.problem.is_in_figures());
    let more = shown.clone().count().saturating_sub(MAX_PROBLEMS_SHOWN);
    let more = (more > 0).then(|| format!("`ringdove doctor` shows {more} more."));
    shown.take(MAX_PROBLEMS_SHOWN).map(Found::sentence).chain(more).collect()
}
