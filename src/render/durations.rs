//! Parses and formats durations like `90s`, `1h 30m` or `30days`.
//!
//! A duration is a sum of terms in any order, each a decimal number with a unit. jiff reads and
//! prints the units up to hours. It gives the longer units no fixed length, so that is defined here.

use std::time::Duration;

use jiff::fmt::friendly::{Designator, SpanParser, SpanPrinter};

/// A unit of a day or more.
struct LongUnit {
    seconds: u32,
    /// Its spellings. The first is the one that is printed.
    names: &'static [&'static str],
}

/// 365.25 days.
const YEAR: LongUnit =
    LongUnit { seconds: 31_557_600, names: &["year", "years", "yr", "yrs", "y"] };
/// 30.44 days.
const MONTH: LongUnit = LongUnit { seconds: 2_630_016, names: &["month", "months", "M"] };
const WEEK: LongUnit = LongUnit { seconds: 604_800, names: &["week", "weeks", "wk", "wks", "w"] };
const DAY: LongUnit = LongUnit { seconds: 86_400, names: &["day", "days", "d"] };

/// Parses a duration. The error is the cause alone, without an example.
pub(crate) fn parse_duration(text: &str) -> Result<Duration, String> {
    let (mut rest, mut sum) = (text.trim(), Duration::ZERO);
    if rest == "0" {
        return Ok(sum);
    }
    loop {
        let number = take_while(&mut rest, |c| c.is_ascii_digit() || c == '.');
        let unit = take_while(&mut rest, char::is_alphabetic);
        let term = match (number, unit) {
            ("", _) if rest.starts_with('-') => return Err("it cannot be negative".to_owned()),
            ("", _) => return Err("each unit needs a number before it".to_owned()),
            (_, "") if rest.is_empty() => return Err(format!("{number} needs a unit")),
            (_, "") => return Err("a number may have only digits and a decimal point".to_owned()),
            _ => term(number, unit)?,
        };
        sum = term.and_then(|term| sum.checked_add(term)).ok_or("it is too long")?;
        if rest.is_empty() {
            return Ok(sum);
        }
    }
}

/// Removes the leading characters that match from `rest`, with the blanks after them.
fn take_while<'a>(rest: &mut &'a str, matches: impl Fn(char) -> bool) -> &'a str {
    let (taken, after) = rest.split_at(rest.find(|c| !matches(c)).unwrap_or(rest.len()));
    *rest = after.trim_start();
    taken
}

/// The duration of one term; `None` if it overflows.
fn term(number: &str, unit: &str) -> Result<Option<Duration>, String> {
    let long = [YEAR, MONTH, WEEK, DAY].into_iter().find(|long| long.names.contains(&unit));
    let (short, factor) = long.map_or((unit, 1), |long| ("s", long.seconds));
    let parse = |number| SpanParser::new().parse_unsigned_duration(format!("{number}{short}"));
    match parse(number) {
        Ok(duration) => Ok(duration.checked_mul(factor)),
        Err(_) if parse("1").is_ok() => {
            Err(format!("{number} is malformed or out of range, or has more than nine decimals"))
        }
        Err(_) => Err(format!("{unit:?} is not one of the units ms, s, m, h, d, w, M and y")),
    }
}

/// Formats a duration like `1day 2h 30m`, which [`parse_duration`] reads back.
pub(crate) fn format_duration(duration: Duration) -> String {
    let (mut terms, mut seconds) = (Vec::new(), duration.as_secs());
    for unit in [YEAR, MONTH, DAY] {
        let count = seconds / u64::from(unit.seconds);
        seconds %= u64::from(unit.seconds);
        if count > 0 {
            terms.push(format!("{count}{}{}", unit.names[0], if count > 1 { "s" } else { "" }));
        }
    }
    let rest = Duration::new(seconds, duration.subsec_nanos());
    if terms.is_empty() || !rest.is_zero() {
        let printer = SpanPrinter::new().designator(Designator::HumanTime);
        terms.push(printer.unsigned_duration_to_string(&rest));
    }
    terms.join(" ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_unit_is_read() {
        for (names, one) in [
            ("nanos nsec ns", Duration::from_nanos(1)),
            ("usec us µs", Duration::from_micros(1)),
            ("millis msec ms", Duration::from_millis(1)),
            ("seconds second secs sec s", Duration::from_secs(1)),
            ("minutes minute mins min m", Duration::from_mins(1)),
            ("hours hour hrs hr h", Duration::from_hours(1)),
            ("days day d", Duration::from_hours(24)),
            ("weeks week wks wk w", Duration::from_hours(7 * 24)),
            ("months month M", Duration::from_hours(3044 * 24) / 100),
            ("years year yrs yr y", Duration::from_hours(36_525 * 24) / 100),
        ] {
            for name in names.split(' ') {
                assert_eq!(parse_duration(&format!("7{name}")), Ok(one * 7), "{name}");
                assert_eq!(parse_duration(&format!(" 007 {name} ")), Ok(one * 7), "{name}");
            }
        }
    }

    #[test]
    fn terms_come_in_any_order_and_may_have_fractions() {
        for (text, ms) in [
            ("0", 0),
            ("1hour 12min 5s", 4_325_000),
            ("30m1h", 5_400_000),
            ("1s 1s", 2_000),
            ("4.2s", 4_200),
            ("1.5h 1s", 5_401_000),
            ("0.5d", 43_200_000),
            ("1.5y", 47_336_400_000),
            ("86400000ms", 86_400_000),
            ("580000000years", 580_000_000 * 31_557_600_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(ms)), "{text}");
        }
    }

    #[test]
    fn what_could_be_misread_is_refused_by_its_cause() {
        for (texts, cause) in [
            ("30|1h30", "needs a unit"),
            ("1,500s|1 000s|1_000s|01:30:00", "only digits and a decimal point"),
            ("-1s|1h-5m", "negative"),
            ("|s|+1s|5s,|5s ago|PT5S", "needs a number"),
            ("5S|1mo|1 fortnight|1e3s", "not one of the units"),
            (".5h|1.s|1.2.3d|99999999999999999999s", "malformed or out of range"),
            ("18446744073709551615s 1000ms|600000000000y", "too long"),
        ] {
            for text in texts.split('|') {
                let error = parse_duration(text).expect_err(text);
                assert!(error.contains(cause), "{text}: {error}");
            }
        }
    }

    #[test]
    fn a_duration_is_read_as_it_is_printed() {
        for text in
            ["0s", "1m 30s", "1day", "30days", "2years 1month 15days 5h 59m 1s 123ms 4us 7ns"]
        {
            assert_eq!(format_duration(parse_duration(text).expect(text)), text);
        }
        assert_eq!(parse_duration(&format_duration(Duration::MAX)), Ok(Duration::MAX));
    }
}
