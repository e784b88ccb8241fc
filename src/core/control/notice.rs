//! Problems that the server around the control machine finds, such as a file that failed to load.
//!
//! Not here: how parts of the server set and clear them (`server/channels/notices.rs`).

/// How grave a problem is.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Severity {
    /// An operator must act. `doctor` fails.
    Bad,
    /// It passes by itself.
    Waits,
    /// Nothing is wrong, but an operator may want it otherwise.
    Note,
}

impl Severity {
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
    /// A stable name for programs: at most 32 lowercase letters, digits and hyphens, such as `log-salvaged`.
    pub code: &'static str,
    /// Tells apart the notices of one code, for example by a path. May be empty, and is not shown.
    pub about: String,
    /// How grave it is.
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

    /// Sets what tells this notice from others of its code.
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
