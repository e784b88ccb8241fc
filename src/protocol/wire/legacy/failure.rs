//! Failures and errors that exist only as English: those of nodes of earlier releases, and those in
//! released types that have no field for their parts.
//!
//! Invariant: no other code reads the text of a failure, and a translation loses nothing:
//! converting its result back gives the same code and message.

use crate::wire::failure::wording::{
    FORBIDDEN_PREFIX, FORBIDDEN_REMEDY, KEY_MEMORY_PREFIX, KEY_MEMORY_REMEDY,
};
use crate::wire::{Denial, Failure, FailureCode, FailureReason, OtherFailure, RingRequest};

/// The ways in which the effect begins in a message.
const EFFECTS: [&str; 2] = ["; nothing was ", "; a read changes nothing"];

/// How the reason of a released `EndpointError` begins if the node rejected the credentials.
const ACCESS_DENIED_PREFIX: &str = "no access: ";

/// The refusal of a node whose native front is off. It has the same released code as a refusal of
/// credentials, so clients of all releases recognise it by these words, which must not change.
pub const NATIVE_CLOSED: &str = "this node takes no clients of the native protocol; open it with the setting fronts, or ask another node";

impl Failure {
    /// Whether the client's token does not allow the request.
    pub fn is_forbidden(&self) -> bool {
        self.code == FailureCode::Refused && self.message.starts_with(FORBIDDEN_PREFIX)
    }

    /// Whether the memory for keys is full, as opposed to the disk.
    pub fn lacks_key_memory(&self) -> bool {
        self.code == FailureCode::DiskFull && self.message.starts_with(KEY_MEMORY_PREFIX)
    }

    /// The problem alone, for a text that states the effect and the remedy separately.
    pub fn what(&self) -> &str {
        split_message(&self.message).0
    }

    /// The remedy: the one in the message, or else the general one of the code.
    pub fn next(&self) -> &str {
        if self.is_forbidden() {
            return FORBIDDEN_REMEDY;
        }
        if self.lacks_key_memory() {
            return KEY_MEMORY_REMEDY;
        }
        split_message(&self.message).1.unwrap_or_else(|| self.code.next())
    }
}

impl OtherFailure {
    /// The message, without the remedy if it ends with that.
    pub(in crate::wire) fn without_remedy(&self) -> &str {
        self.message.strip_suffix(&format!("; {}", self.remedy)).unwrap_or(&self.message)
    }
}

/// Recognises the two reasons that are handled differently from the others of their code. Any other
/// failure becomes [`FailureReason::Other`].
impl From<Failure> for FailureReason {
    fn from(failure: Failure) -> Self {
        if let Some(reason) = forbidden(&failure).or_else(|| key_memory_full(&failure)) {
            return reason;
        }
        let (problem, remedy) = (failure.what().to_owned(), failure.next().to_owned());
        let Failure { code, message } = failure;
        FailureReason::Other(Box::new(OtherFailure { code, message, problem, remedy }))
    }
}

fn forbidden(failure: &Failure) -> Option<FailureReason> {
    let problem = failure.message.strip_prefix(FORBIDDEN_PREFIX)?;
    (failure.code == FailureCode::Refused)
        .then(|| FailureReason::Forbidden(Denial::Other { problem: problem.to_owned() }))
}

fn key_memory_full(failure: &Failure) -> Option<FailureReason> {
    let rest = failure.message.strip_prefix(KEY_MEMORY_PREFIX)?.strip_prefix(", because its ")?;
    let (keys, rest) = rest.split_once(" keys fill the ")?;
    let (mib, _) = rest.split_once(" MiB")?;
    let limit_bytes = (mib.parse::<f64>().ok()? * f64::from(1 << 20)).round() as u64;
    let reason = FailureReason::KeyMemoryFull { keys: keys.parse().ok()?, limit_bytes };
    // The reason replaces the message, so it must reproduce the message.
    (Failure::from(&reason) == *failure).then_some(reason)
}

/// The problem and the remedy of a message of the form `problem; effect; remedy`.
fn split_message(message: &str) -> (&str, Option<&str>) {
    // The problem and the remedy may contain semicolons themselves, so the effect is the anchor.
    let effect = EFFECTS.iter().filter_map(|effect| message.find(effect)).min();
    let Some((problem, rest)) = effect.and_then(|at| message.split_at_checked(at)) else {
        return (message, None);
    };
    (problem, split_remedy(rest.trim_start_matches("; ")).1)
}

/// The problem and the remedy of a text of the form `problem; remedy`, which released error types
/// hold in one string.
pub fn split_remedy(text: &str) -> (&str, Option<&str>) {
    text.split_once("; ").map_or((text, None), |(problem, remedy)| (problem, Some(remedy)))
}

/// A leader's refusal of a ring change, which `ControlMessage::Changed` carries as a message.
pub fn ring_change_refusal(message: String) -> FailureReason {
    match message.split_once("; nothing was changed; ") {
        Some((problem, remedy)) => RingRequest::Change.refused(problem, remedy),
        None => Failure::new(FailureCode::Refused, message).into(),
    }
}

/// The reason of a released `EndpointError` for a node that rejected the client's credentials.
pub fn mark_access_denied(why: &str) -> String {
    format!("{ACCESS_DENIED_PREFIX}{why}")
}

/// The reason that [`mark_access_denied`] was given, if that made this text.
pub fn strip_access_denied(why: &str) -> Option<&str> {
    why.strip_prefix(ACCESS_DENIED_PREFIX)
}

/// Whether the reason of a failed dial is the refusal [`NATIVE_CLOSED`].
pub fn is_native_closed(why: &str) -> bool {
    why.ends_with(NATIVE_CLOSED)
}

/// Whether the reason of a released `EndpointError` is a node in another cluster than the client's.
pub fn is_other_cluster(why: &str) -> bool {
    why.contains(" belongs to another cluster (")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Translates a failure, and checks that nothing is lost.
    fn translated(code: FailureCode, message: &str) -> FailureReason {
        let failure = Failure::new(code, message);
        let reason = FailureReason::from(failure.clone());
        assert_eq!(Failure::from(&reason), failure);
        assert_eq!((&*reason.problem(), &*reason.remedy()), (failure.what(), failure.next()));
        reason
    }

    // The messages in these tests are those that nodes of protocol 6 send.

    #[test]
    fn a_denial_of_an_earlier_release_is_recognised() {
        for problem in [
            "this needs the role write, and token 5f0c11aa has read",
            "this needs the role read for bucket cart, and token 5f0c11aa has it for shop*",
            "the token has expired; ask for a new one",
        ] {
            let reason = translated(FailureCode::Refused, &format!("forbidden: {problem}"));
            let denial = Denial::Other { problem: problem.to_owned() };
            assert_eq!(reason, FailureReason::Forbidden(denial));
            assert!(reason.remedy().contains("`ringdove token new "));
        }
    }

    #[test]
    fn full_key_memory_of_an_earlier_release_is_told_from_a_full_disk() {
        let memory = "this node takes no new keys, because its 9120 keys fill the 1.5 MiB of \
                      memory for them; nothing was written";
        assert_eq!(
            translated(FailureCode::DiskFull, memory),
            FailureReason::KeyMemoryFull { keys: 9120, limit_bytes: 3 << 19 }
        );
        let disk = "this node is read-only, because its disk has no room for the log: No space \
                    left on device (os error 28); nothing was written; free some space, or write \
                    through another node";
        let reason = translated(FailureCode::DiskFull, disk);
        assert!(matches!(reason, FailureReason::Other(_)));
        assert_eq!(reason.remedy(), "free some space, or write through another node");
    }

    #[test]
    fn every_rounded_memory_limit_is_recognised() {
        for bytes in (0..64 << 20).step_by(37_003).chain([1 << 40, (1 << 40) + 99_999]) {
            let reason = FailureReason::from(Failure::no_key_memory(7, bytes));
            let FailureReason::KeyMemoryFull { keys: 7, limit_bytes } = reason else {
                panic!("{bytes}: {reason:?}")
            };
            assert!(limit_bytes.abs_diff(bytes) <= (1 << 20) / 20 + 1, "{bytes}");
        }
    }

    #[test]
    fn other_messages_are_cut_at_their_effect() {
        let cases = [
            (
                FailureCode::LevelNotMet,
                "level all needs 3 replicas; 2 are reachable; nothing was written; use a lower \
                 level, or wait until more nodes are up; without --strict, fallbacks count too",
                "level all needs 3 replicas; 2 are reachable",
                "use a lower level, or wait until more nodes are up; without --strict, fallbacks \
                 count too",
            ),
            (
                FailureCode::LevelNotMet,
                "no replica of the key answered in time; a read changes nothing; try again",
                "no replica of the key answered in time",
                "try again",
            ),
            (
                FailureCode::Refused,
                "a value must live for at least 1 millisecond; nothing was written",
                "a value must live for at least 1 millisecond",
                FailureCode::Refused.next(),
            ),
            (
                FailureCode::NotReady,
                "the node is stopping; ask another",
                "the node is stopping; ask another",
                FailureCode::NotReady.next(),
            ),
        ];
        for (code, message, problem, remedy) in cases {
            let reason = translated(code, message);
            assert_eq!((&*reason.problem(), &*reason.remedy()), (problem, remedy));
        }
    }

    #[test]
    fn a_known_message_under_another_code_is_not_recognised() {
        let memory = Failure::no_key_memory(1, 1 << 20).message;
        for message in [&memory, "forbidden: no"] {
            let reason = translated(FailureCode::Damaged, message);
            assert!(matches!(reason, FailureReason::Other(_)), "{reason:?}");
        }
    }

    #[test]
    fn a_closed_native_front_is_told_from_refused_credentials() {
        assert!(is_native_closed(
            "it refused: this node takes no clients of the native protocol; open it with the \
             setting fronts, or ask another node"
        ));
        assert!(!is_native_closed("it refused: the token has expired; ask for a new one"));
    }

    #[test]
    fn a_leaders_refusal_keeps_its_parts() {
        let message = "plan 0a1b2c3d no longer holds; nothing was changed; plan the change again";
        assert_eq!(
            ring_change_refusal(message.to_owned()),
            RingRequest::Change.refused("plan 0a1b2c3d no longer holds", "plan the change again")
        );
        let odd = ring_change_refusal("no".to_owned());
        assert_eq!(Failure::from(&odd), Failure::new(FailureCode::Refused, "no"));
    }
}
