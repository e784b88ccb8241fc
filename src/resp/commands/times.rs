//! Parses the times and conditions of TTL commands, with the rules and error texts of Redis.
//!
//! Invariant: a TTL is sent as a TTL, and counts from when a replica applies it. As a deadline it
//! could pass while the command waits, which would turn the command into a delete. Not here: how a
//! deadline is stored (`expire`).

use bytes::Bytes;
use ringdove_protocol::wire::{Condition, Conditions};

use crate::reply::Reply;
use crate::step::{Options, number, syntax};

/// When a value that a command writes expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Expiry {
    /// The value does not expire.
    Never,
    /// The value keeps the deadline of the previous value.
    Kept,
    /// At this time, in milliseconds since 1970. It may be in the past, even before 1970.
    At(i64),
    /// After a TTL, which ends at this time on the clock of this node. It is forwarded as a TTL, so
    /// that the skew between two clocks does not change its length.
    After(i64),
}

impl Expiry {
    /// Whether the value has expired by this time, which makes its write a delete.
    pub fn is_past(self, now_ms: u64) -> bool {
        matches!(self, Expiry::At(at) | Expiry::After(at) if at <= signed(now_ms))
    }
}

/// Converts a time to the signed range of Redis. It saturates, because other protocols can write
/// later deadlines.
pub fn signed(ms: u64) -> i64 {
    i64::try_from(ms).unwrap_or(i64::MAX)
}

/// How a command states a time.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unit {
    /// 1,000 for seconds, 1 for milliseconds.
    scale: i64,
    /// Whether the time counts from 1970, and not from now.
    absolute: bool,
}

impl Unit {
    /// The unit of `EX`, `PX`, `EXAT` or `PXAT`, given in capitals.
    fn of_option(option: &str) -> Option<Self> {
        matches!(option, "EX" | "PX" | "EXAT" | "PXAT").then(|| Unit::of_command(option.as_bytes()))
    }

    /// The unit that a command's name implies, as in `SETEX`, `PEXPIREAT` or `EXPIRETIME`.
    pub fn of_command(name: &[u8]) -> Self {
        let (first, last) = (name.first(), name.last_chunk::<2>());
        let ends = |end: &[u8]| last.is_some_and(|last| last.eq_ignore_ascii_case(end));
        Unit {
            scale: if matches!(first, Some(b'P' | b'p')) { 1 } else { 1_000 },
            absolute: ends(b"AT") || ends(b"ME"),
        }
    }

    /// The expiry that `EXPIRE` and its relatives name. Zero and negative times are allowed.
    pub fn any_expiry(self, time: &[u8], command: &[u8], now_ms: u64) -> Result<Expiry, Reply> {
        let ms = number(time)?.checked_mul(self.scale);
        let at = ms.and_then(|ms| ms.checked_add(self.origin(now_ms)));
        let at = at.ok_or_else(|| invalid(command))?;
        Ok(if self.absolute { Expiry::At(at) } else { Expiry::After(at) })
    }

    /// The expiry that `SET`, `SETEX` or `GETEX` names. The number must be positive.
    pub fn expiry(self, time: &[u8], command: &[u8], now_ms: u64) -> Result<Expiry, Reply> {
        if number(time)? <= 0 {
            return Err(invalid(command));
        }
        self.any_expiry(time, command, now_ms)
    }

    /// A deadline as `TTL` and its relatives report it, rounded to the nearest unit.
    pub fn report(self, deadline_ms: u64, now_ms: u64) -> i64 {
        let ms = (signed(deadline_ms) - self.origin(now_ms)).max(0);
        ms.saturating_add(self.scale / 2) / self.scale
    }

    /// The reply of `TTL` and its relatives, given the deadline of a key if the key exists.
    pub fn reply(self, deadline: Option<Option<u64>>, now_ms: u64) -> Reply {
        Reply::Number(deadline.map_or(-2, |at| at.map_or(-1, |at| self.report(at, now_ms))))
    }

    fn origin(self, now_ms: u64) -> i64 {
        if self.absolute { 0 } else { signed(now_ms) }
    }
}

fn invalid(command: &[u8]) -> Reply {
    let command = String::from_utf8_lossy(command).to_lowercase();
    Reply::error(format!("invalid expire time in '{command}' command"))
}

/// The option of `SET` or `GETEX` that chooses an expiry. Its number is checked last, as in Redis.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiryOption {
    /// `PERSIST`
    Persist,
    /// `KEEPTTL`
    Keep,
    /// `EX`, `PX`, `EXAT` or `PXAT`, and the argument after it.
    Time(Unit, Bytes),
}

impl ExpiryOption {
    /// Parses an option that has a time. `time` consumes the next argument.
    pub fn timed<'a>(
        option: &str,
        time: impl FnOnce() -> Result<&'a Bytes, Reply>,
    ) -> Result<Self, Reply> {
        Ok(ExpiryOption::Time(Unit::of_option(option).ok_or_else(syntax)?, time()?.clone()))
    }

    /// Makes this the command's choice. An option may be repeated, but excludes the others.
    pub fn choose(self, chosen: &mut Option<Self>) -> Result<(), Reply> {
        let fits = match (&*chosen, &self) {
            (None, _) => true,
            (Some(ExpiryOption::Time(earlier, _)), ExpiryOption::Time(unit, _)) => earlier == unit,
            (Some(earlier), _) => *earlier == self,
        };
        *chosen = Some(self);
        if fits { Ok(()) } else { Err(syntax()) }
    }

    /// The expiry that this option selects.
    pub fn expiry(&self, command: &[u8], now_ms: u64) -> Result<Expiry, Reply> {
        match self {
            ExpiryOption::Persist => Ok(Expiry::Never),
            ExpiryOption::Keep => Ok(Expiry::Kept),
            ExpiryOption::Time(unit, time) => unit.expiry(time, command, now_ms),
        }
    }
}

/// The options of `SET`.
pub struct SetOptions {
    pub expiry: Expiry,
    /// Whether the previous value is wanted.
    pub get: bool,
    pub condition: Option<Condition>,
}

/// Reads the options of `SET`.
pub fn set_options(arguments: &[Bytes], now_ms: u64) -> Result<SetOptions, Reply> {
    let (mut chosen, mut get, mut condition) = (None, false, None);
    let mut options = Options::from(arguments, 3);
    while let Some(option) = options.next() {
        let mut require = |new: Condition| match condition.replace(new.clone()) {
            Some(old) if old != new => Err(syntax()),
            Some(_) | None => Ok(()),
        };
        match option.as_str() {
            "GET" => get = true,
            "NX" => require(Condition::Absent)?,
            "XX" => require(Condition::Present)?,
            "IFEQ" => require(Condition::Equals(options.value()?.clone()))?,
            "IFNE" => require(Condition::Differs(options.value()?.clone()))?,
            "IFDEQ" | "IFDNE" => {
                return Err(Reply::error(format!(
                    "{option} is not supported: values have no digest; compare the value with IFEQ or IFNE"
                )));
            }
            "KEEPTTL" => ExpiryOption::Keep.choose(&mut chosen)?,
            option => ExpiryOption::timed(option, || options.value())?.choose(&mut chosen)?,
        }
    }
    let expiry = chosen.map_or(Ok(Expiry::Never), |it| it.expiry(&arguments[0], now_ms))?;
    Ok(SetOptions { expiry, get, condition })
}

/// Reads the options of `GETEX`.
pub fn getex_option(arguments: &[Bytes]) -> Result<Option<ExpiryOption>, Reply> {
    let mut options = Options::from(arguments, 2);
    let mut chosen = None;
    while let Some(option) = options.next() {
        match option.as_str() {
            "PERSIST" => ExpiryOption::Persist.choose(&mut chosen)?,
            option => ExpiryOption::timed(option, || options.value())?.choose(&mut chosen)?,
        }
    }
    Ok(chosen)
}

/// Reads the options of `EXPIRE` and its relatives.
pub(super) fn conditions_of(options: &[Bytes]) -> Result<Conditions, Reply> {
    let mut all = Conditions::default();
    for option in options {
        match option.to_ascii_uppercase().as_slice() {
            b"NX" => all.without_ttl = true,
            b"XX" => all.with_ttl = true,
            b"GT" => all.later = true,
            b"LT" => all.earlier = true,
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(Reply::error(format!("Unsupported option {option}")));
            }
        }
    }
    if all.without_ttl && (all.with_ttl || all.later || all.earlier) {
        return Err(Reply::error(
            "NX and XX, GT or LT options at the same time are not compatible",
        ));
    }
    if all.later && all.earlier {
        return Err(Reply::error("GT and LT options at the same time are not compatible"));
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use super::*;

    const NOW: u64 = 1_700_000_000_000;

    #[test]
    fn a_time_becomes_a_deadline_unless_it_overflows() {
        let deadline = |name: &str, time: &str| {
            Unit::of_command(name.as_bytes()).any_expiry(time.as_bytes(), name.as_bytes(), NOW)
        };
        assert_eq!(deadline("expire", "-2"), Ok(Expiry::After(1_699_999_998_000)));
        assert_eq!(deadline("PEXPIRE", "2"), Ok(Expiry::After(1_700_000_000_002)));
        assert_eq!(deadline("ExpireAt", "2"), Ok(Expiry::At(2_000)));
        assert_eq!(deadline("pexpireat", "9223372036854775807"), Ok(Expiry::At(i64::MAX)));
        assert_eq!(deadline("pexpireat", "-9223372036854775808"), Ok(Expiry::At(i64::MIN)));
        for (name, time) in [
            ("pexpire", "9223372036854775807"),
            ("expire", "9223372036854775"),
            ("expire", "-9223372036854776"),
            ("expireat", "9223372036854776"),
        ] {
            let error = Reply::error(format!("invalid expire time in '{name}' command"));
            assert_eq!(deadline(name, time), Err(error));
        }
        for time in ["", "+1", "01", "-0", " 1", "1 ", "1.0", "1e3", "9223372036854775808"] {
            let error = Reply::error("value is not an integer or out of range");
            assert_eq!(deadline("expire", time), Err(error), "{time:?}");
        }
    }

    #[test]
    fn a_report_is_rounded_and_never_negative() {
        let report = |name: &str, at| Unit::of_command(name.as_bytes()).report(at, NOW);
        assert_eq!((report("TTL", NOW + 1_499), report("TTL", NOW + 1_500)), (1, 2));
        assert_eq!((report("PTTL", NOW + 1_499), report("PTTL", NOW - 1)), (1_499, 0));
        assert_eq!(report("EXPIRETIME", NOW + 500), 1_700_000_001);
        assert_eq!(report("PEXPIRETIME", u64::MAX), i64::MAX);
        assert_eq!(report("EXPIRETIME", u64::MAX), i64::MAX / 1_000);
    }

    #[test]
    fn all_conditions_must_hold() {
        // For a key without a TTL, and then for a new deadline before, at and after the old one.
        for (options, expected) in [
            ("NX", [true, false, false, false]),
            ("XX", [false, true, true, true]),
            ("GT", [false, false, false, true]),
            ("LT", [true, true, false, false]),
            ("xx gt GT", [false, false, false, true]),
            ("LT XX", [false, true, false, false]),
        ] {
            let words: Vec<Bytes> = options.split(' ').map(Bytes::from).collect();
            let conditions = conditions_of(&words).unwrap();
            let cases = [(None, 5), (Some(5), 0), (Some(5), 5), (Some(5), 6)];
            assert_eq!(
                cases.map(|(old, new)| conditions.hold(old, Some(new))),
                expected,
                "{options}"
            );
        }
    }
}
