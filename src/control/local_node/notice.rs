//! Problems that the server around the control machine finds, such as a file that failed to load.
//!
//! The server sets and clears them through its own `notices` module.

use std::collections::BTreeSet;

use ringdove_protocol::wire::gossip::{MAX_NOTICE_CODE, MAX_NOTICES, NoticeCode};

/// The code of the notice that a node has refused clients at its limit. While it is
/// [`Severity::Bad`], members direct Redis clients to other nodes.
pub const CLIENTS_REFUSED: &str = "clients-refused";

/// Whether the node with these notices has no room for clients.
pub(crate) fn refuses_clients(notices: &[NoticeCode]) -> bool {
    notices.iter().any(|(grade, code)| *grade == Severity::Bad as u8 && code == CLIENTS_REFUSED)
}

/// How severe a problem is. Heartbeats encode it as its index in this list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// An operator must act. `doctor` fails.
    Bad,
    /// The problem goes away by itself.
    Waits,
    /// Nothing is wrong, but an operator may want it otherwise.
    Note,
}

impl Severity {
    /// The severity of a grade in a heartbeat. Grades of later releases count as notes.
    pub(crate) fn of_grade(grade: u8) -> Self {
        [Severity::Bad, Severity::Waits].get(usize::from(grade)).copied().unwrap_or(Severity::Note)
    }

    /// The name that programs read.
    pub fn name(self) -> &'static str {
        match self {
            Severity::Bad => "bad",
            Severity::Waits => "waits",
            Severity::Note => "fine",
        }
    }
}

/// A problem of one node, in words. Each part is one or two full sentences.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Notice {
    /// A stable name for programs: at most 32 lowercase letters, digits and hyphens, such as
    /// `log-salvaged`.
    pub code: &'static str,
    /// Distinguishes notices with the same code, for example by a path. May be empty, and is not
    /// shown.
    pub about: String,
    /// How severe the problem is.
    pub severity: Severity,
    /// What is wrong.
    pub fact: String,
    /// What follows from the fact; may be empty.
    pub effect: String,
    /// What helps; may be empty unless the severity is [`Severity::Bad`].
    pub remedy: String,
}

impl Notice {
    /// A notice that states a fact.
    pub fn new(code: &'static str, severity: Severity, fact: impl Into<String>) -> Self {
        let (about, effect, remedy) = Default::default();
        Notice { code, about, severity, fact: fact.into(), effect, remedy }
    }

    /// Sets what distinguishes this notice from others with its code.
    #[must_use]
    pub fn about(self, about: impl Into<String>) -> Self {
        Notice { about: about.into(), ..self }
    }

    /// Sets what follows from the fact.
    #[must_use]
    pub fn effect(self, effect: impl Into<String>) -> Self {
        Notice { effect: effect.into(), ..self }
    }

    /// Sets what helps.
    #[must_use]
    pub fn remedy(self, remedy: impl Into<String>) -> Self {
        Notice { remedy: remedy.into(), ..self }
    }
}

/// The distinct codes that heartbeats carry to other members, the most severe first.
pub(crate) fn codes(notices: &[Notice]) -> Vec<NoticeCode> {
    let mut sorted = Vec::from_iter(notices);
    sorted.sort_by_key(|notice| (notice.severity, notice.code));
    let mut seen = BTreeSet::new();
    let first = sorted.into_iter().filter(|notice| seen.insert(notice.code)).take(MAX_NOTICES);
    // Receivers drop a heartbeat with an invalid code, and would take this node for down.
    let valid =
        |code: &str| code.chars().filter(char::is_ascii_graphic).take(MAX_NOTICE_CODE).collect();
    first.map(|notice| (notice.severity as u8, valid(notice.code))).collect()
}
