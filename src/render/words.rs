//! Formats and parses small pieces of text: numbers, times, values and commands.
//!
//! Invariant: pure functions; nothing here depends on the locale, the terminal or the clock.

use std::time::Duration;

/// The limits of a history's period. The last second cannot be read yet, so a shorter one is useless.
const PERIOD_MIN: Duration = Duration::from_secs(2);
const PERIOD_MAX: Duration = Duration::from_millis(ringdove_protocol::ring::HISTORY_MAX_MS);

/// A number with its noun: `1 key`, `2 keys`, `1,204 keys`.
pub(crate) fn count(number: u64, one: &str, many: &str) -> String {
    format!("{} {}", grouped(number), if number == 1 { one } else { many })
}

/// A number with thousands separators: `1,204`.
pub(crate) fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

pub(crate) use ringdove_protocol::units::size;

pub(crate) use super::durations::{format_duration, parse_duration};

/// Parses a timeout or waiting time, like `500ms`, `5s` or `1m`.
pub(crate) fn parse_time_span(text: &str) -> Result<Duration, String> {
    let duration =
        parse_duration(text).map_err(|error| format!("{error}; write it like 500ms, 5s or 1m"))?;
    // The protocol carries a client's timeout as 32 bits of milliseconds.
    if duration < Duration::from_millis(1) || duration.as_millis() > u128::from(u32::MAX) {
        return Err("a time between 1ms and 49 days is needed, like 500ms, 5s or 1m".to_owned());
    }
    Ok(duration)
}

/// Parses a TTL, like `90s` or `30days`.
pub(crate) fn parse_ttl(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        // The expiry is 64 bits of milliseconds since 1970, which last 584 million years.
        Ok(time) if time > Duration::from_secs(580_000_000 * 31_557_600) => {
            Err("a TTL is at most 580000000years; leave it out to keep the value".to_owned())
        }
        Ok(time) if time >= Duration::from_millis(1) => Ok(time),
        Ok(_) => Err("a value must live for at least 1ms".to_owned()),
        Err(error) => Err(format!("{error}; write it like 90s, 10m or 30days")),
    }
}

/// A rough age: `0.4 s`, `44 s`, `3 min`, `5 h`, `2 d`.
pub(crate) fn ago(elapsed: Duration) -> String {
    let seconds = elapsed.as_secs();
    match seconds {
        0..=9 => format!("{:.1} s", elapsed.as_secs_f64()),
        10..=119 => format!("{seconds} s"),
        120..=7_199 => format!("{} min", seconds / 60),
        7_200..=172_799 => format!("{} h", seconds / 3_600),
        _ => format!("{} d", seconds / 86_400),
    }
}

/// The time between two moments: `12 ms`, `2.4 s`, `3 min`.
pub(crate) fn time_between(milliseconds: u64) -> String {
    if milliseconds < 1_000 {
        format!("{milliseconds} ms")
    } else {
        ago(Duration::from_millis(milliseconds))
    }
}

/// The calendar repeats itself after 400 years, which have this many milliseconds.
const CALENDAR_CYCLE_MS: u64 = 146_097 * 86_400_000;

/// Formats milliseconds since 1970 as RFC 3339 in UTC. A year after 9999 has a sign and at least
/// six digits, as in ISO 8601.
pub(crate) fn time(milliseconds: u64) -> String {
    let (cycles, rest) = (milliseconds / CALENDAR_CYCLE_MS, milliseconds % CALENDAR_CYCLE_MS);
    let time = jiff::Timestamp::UNIX_EPOCH + Duration::from_millis(rest);
    let year = u64::from(jiff::tz::Offset::UTC.to_datetime(time).year().unsigned_abs());
    let (year, after_year) = (year + 400 * cycles, &format!("{time:.3}")[4..]);
    if year <= 9999 { format!("{year}{after_year}") } else { format!("+{year:06}{after_year}") }
}

/// Parses the output of [`time`], or any RFC 3339 time, to milliseconds since 1970. Earlier times
/// give 0.
pub(crate) fn parse_time(text: &str) -> Option<u64> {
    // An export may have a time after the year 9999 in this form.
    if let Some(milliseconds) = text.strip_suffix(" ms (no time)") {
        return milliseconds.parse().ok();
    }
    let (cycles, near) = match text.split_once('-').map(|(year, rest)| (year.parse::<u32>(), rest))
    {
        // The range of jiff ends on 30 December 9999, so later times are shifted by whole cycles.
        Some((Ok(year @ 9999..), rest)) => {
            (year / 400 - 5, format!("{}-{rest}", 2000 + year % 400))
        }
        _ => (0, text.to_owned()),
    };
    let near = u64::try_from(near.parse::<jiff::Timestamp>().ok()?.as_millisecond()).unwrap_or(0);
    Some(near.saturating_add(u64::from(cycles).saturating_mul(CALENDAR_CYCLE_MS)))
}

/// Parses a time of the past: RFC 3339, `now`, or a span like `10m ago`.
pub(crate) fn parse_moment(text: &str, now_ms: u64) -> Result<u64, String> {
    let text = text.trim();
    let moment = match text.strip_suffix("ago") {
        Some(span) => parse_duration(span.trim_end())
            .ok()
            .map(|span| now_ms.saturating_sub(u64::try_from(span.as_millis()).unwrap_or(u64::MAX))),
        None if text == "now" => Some(now_ms),
        None => parse_time(text),
    };
    moment.ok_or_else(|| {
        "write a time like 2026-03-01T12:00:00Z, with its zone, or like '10m ago'".to_owned()
    })
}

/// Parses the period of a history, like `7d`.
pub(crate) fn parse_period(text: &str) -> Result<Duration, String> {
    match parse_duration(text) {
        Ok(period) if (PERIOD_MIN..=PERIOD_MAX).contains(&period) => Ok(period),
        Ok(_) => Err(
            "history is kept for 2s to 100years; to keep none, use --no-history, or null over HTTP"
                .to_owned(),
        ),
        Err(error) => Err(format!("{error}; write it like 1h or 7d")),
    }
}

/// The time of day alone, `10:02:11.120`, for rows that share a day.
pub(crate) fn time_of_day(milliseconds: u64) -> String {
    let time = time(milliseconds);
    match time.split_once('T') {
        Some((_, rest)) => rest.trim_end_matches('Z').to_owned(),
        None => time,
    }
}

/// The day alone, `2026-11-22`.
pub(crate) fn day(milliseconds: u64) -> String {
    let time = time(milliseconds);
    time.split_once('T').map_or(time.clone(), |(day, _)| day.to_owned())
}

/// Wraps a paragraph to lines of at most `width` characters, and never more than 100. The first
/// line begins with `first`, the others with `others`.
pub(crate) fn wrapped(text: &str, first: &str, others: &str, width: usize) -> String {
    let width = width.clamp(20, 100);
    let (mut lines, mut line, mut empty) = (String::new(), first.to_owned(), true);
    for word in unbroken(text) {
        if !empty && line.chars().count() + 1 + word.chars().count() > width {
            lines.push_str(&line);
            lines.push('\n');
            (line, empty) = (others.to_owned(), true);
        }
        if !empty {
            line.push(' ');
        }
        line.push_str(&word);
        empty = false;
    }
    lines + &line + "\n"
}

/// Wraps help text to lines of at most `width` characters. Indented lines are not joined; if an
/// example is too long, its explanation moves below the command.
pub(crate) fn fitted(text: &str, width: usize) -> String {
    let mut fitted = String::new();
    let mut paragraph = String::new();
    for line in text.lines().chain([""]) {
        let prose = !line.is_empty() && !line.starts_with(' ');
        if prose {
            paragraph.push_str(line);
            paragraph.push(' ');
            continue;
        }
        if !paragraph.is_empty() {
            fitted.push_str(&wrapped(&std::mem::take(&mut paragraph), "", "", width));
        }
        let indent = &line[..line.len() - line.trim_start().len()];
        let below = format!("{indent}    ");
        match line.trim_start().rsplit_once("  ") {
            _ if line.chars().count() <= width => fitted.extend([line, "\n"]),
            Some((example, said)) => {
                fitted.extend([indent, example.trim_end(), "\n"]);
                fitted.push_str(&wrapped(said, &below, &below, width));
            }
            None => fitted.push_str(&wrapped(line, indent, &below, width)),
        }
    }
    fitted.truncate(fitted.trim_end().len());
    fitted
}

/// Splits a text into words. A command between backticks counts as one word, so that it stays on
/// one line and can be copied.
fn unbroken(text: &str) -> Vec<String> {
    let (mut words, mut inside) = (Vec::<String>::new(), false);
    for word in text.split(|c: char| c.is_ascii_whitespace()) {
        match words.last_mut().filter(|_| inside) {
            // Several spaces in a row may be part of a quoted name.
            Some(last) => *last = format!("{last} {word}"),
            None if word.is_empty() => {}
            None => words.push(word.to_owned()),
        }
        inside ^= word.matches('`').count() % 2 == 1;
    }
    words
}

/// Whether a value is a JSON object or array, as far as its first bytes tell.
pub(crate) fn is_json_document(head: &[u8], len: u64) -> bool {
    let mut marks = head.iter().filter(|byte| !byte.is_ascii_whitespace());
    matches!(marks.next(), Some(b'{' | b'['))
        && match serde_json::from_slice::<serde::de::IgnoredAny>(head) {
            Ok(_) => true,
            Err(error) => error.is_eof() && (head.len() as u64) < len,
        }
}

/// A preview of a value: at most `width` characters, on one line. A JSON document is shown as it is,
/// other text is quoted as in JSON, and other bytes are shown as hex.
/// `head` has the first bytes of the value, and `len` is its full length.
pub(crate) fn preview(head: &[u8], len: u64, width: usize) -> String {
    let whole = head.len() as u64 == len;
    let (text, cut) = match std::str::from_utf8(head) {
        Ok(text) => (text, false),
        // A character that is cut in half does not make the value binary.
        Err(error) if !whole && error.error_len().is_none() => {
            (std::str::from_utf8(&head[..error.valid_up_to()]).unwrap_or_default(), true)
        }
        Err(_) => return hex(head, len, width),
    };
    if text.chars().any(|c| c.is_control() && !matches!(c, '\n' | '\t' | '\r')) {
        return hex(head, len, width);
    }
    if is_json_document(head, len) {
        // JSON has line breaks and tabs only between its tokens.
        let line = Vec::from_iter(
            text.split(['\n', '\r', '\t']).map(str::trim).filter(|it| !it.is_empty()),
        )
        .join(" ");
        let shown = String::from_iter(line.chars().take(width.saturating_sub(1)));
        return if whole && shown == line { shown } else { format!("{shown}… ({})", size(len)) };
    }
    let mut shown = String::from("\"");
    let mut left = width.saturating_sub(3);
    for character in text.chars() {
        let escaped = match character {
            '"' => "\\\"".to_owned(),
            '\n' => "\\n".to_owned(),
            '\t' => "\\t".to_owned(),
            '\r' => "\\r".to_owned(),
            '\\' => "\\\\".to_owned(),
            other => other.to_string(),
        };
        let room = escaped.chars().count();
        if room > left {
            return format!("{shown}…\" ({})", size(len));
        }
        left -= room;
        shown.push_str(&escaped);
    }
    if whole && !cut { shown + "\"" } else { format!("{shown}…\" ({})", size(len)) }
}

fn hex(head: &[u8], len: u64, width: usize) -> String {
    let bytes = head.len().min(width.saturating_sub(3) / 2).min(16);
    let text = data_encoding::HEXLOWER.encode(&head[..bytes]);
    let dots = if bytes as u64 == len { "" } else { "…" };
    format!("0x{text}{dots} ({})", size(len))
}

/// Joins words as in a sentence: `a`, `a and b`, `a, b and c`.
pub(crate) fn list(words: &[impl AsRef<str>]) -> String {
    match words {
        [] => "none".to_owned(),
        [one] => one.as_ref().to_owned(),
        [front @ .., last] => {
            let front: Vec<&str> = front.iter().map(AsRef::as_ref).collect();
            format!("{} and {}", front.join(", "), last.as_ref())
        }
    }
}

/// Names members as `a, b and c`, or counts them as `12 members` if there are more than five.
pub(crate) fn members(names: &[&str]) -> String {
    if names.len() > 5 { count(names.len() as u64, "member", "members") } else { list(names) }
}

/// The error of [`split`] for a quote that is never closed.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("a quote is opened and never closed")]
pub(crate) struct OpenQuote;

/// Splits a line into words like a shell: blanks separate them; '…' and "…" and \ keep them
/// together.
pub(crate) fn split(line: &str) -> Result<Vec<String>, OpenQuote> {
    let mut words = Vec::new();
    let mut word: Option<String> = None;
    let mut characters = line.chars();
    while let Some(character) = characters.next() {
        match character {
            // Suggested commands may end in a comment that explains them, and may be pasted whole.
            ' ' if characters.as_str().starts_with(" # ") => break,
            blank if blank.is_whitespace() => words.extend(word.take()),
            '\'' => {
                let word = word.get_or_insert_default();
                loop {
                    match characters.next().ok_or(OpenQuote)? {
                        '\'' => break,
                        inside => word.push(inside),
                    }
                }
            }
            '"' => {
                let word = word.get_or_insert_default();
                loop {
                    match characters.next().ok_or(OpenQuote)? {
                        '"' => break,
                        '\\' => match characters.next().ok_or(OpenQuote)? {
                            escaped @ ('"' | '\\') => word.push(escaped),
                            other => word.extend(['\\', other]),
                        },
                        inside => word.push(inside),
                    }
                }
            }
            '\\' => word.get_or_insert_default().push(characters.next().ok_or(OpenQuote)?),
            other => word.get_or_insert_default().push(other),
        }
    }
    words.extend(word);
    Ok(words)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_read_well() {
        assert_eq!(count(1, "key", "keys"), "1 key");
        assert_eq!(count(1_234_567, "key", "keys"), "1,234,567 keys");
        assert_eq!(
            (size(1), size(1023), size(4096)),
            ("1 byte".into(), "1,023 bytes".into(), "4.0 KiB".into())
        );
        assert_eq!(size(9 << 20), "9.0 MiB");
        assert_eq!(ago(Duration::from_millis(420)), "0.4 s");
        assert_eq!(ago(Duration::from_secs(44)), "44 s");
        assert_eq!(time_between(12), "12 ms");
        assert_eq!(list(&["a", "b", "c"]), "a, b and c");
    }

    #[test]
    fn times_are_rfc_3339() {
        assert_eq!(time(1_794_000_131_120), "2026-11-06T21:22:11.120Z");
        assert_eq!(time_of_day(1_794_000_131_120), "21:22:11.120");
        assert_eq!(day(0), "1970-01-01");
    }

    #[test]
    fn a_duration_that_overflows_is_an_error() {
        assert_eq!(parse_ttl("1h 30 m5s"), Ok(Duration::from_secs(5_405)));
        assert!(parse_ttl("580000000years").is_ok());
        for text in [
            "600000000years",
            "18446744073709551615s 1000000000ns",
            "500ms 500ms18446744073709551614.5s 500ms",
            "1000ms 18446744073709551615s",
        ] {
            assert!(parse_ttl(text).is_err() && parse_time_span(text).is_err(), "{text}");
        }
    }

    #[test]
    fn far_times_are_read_as_they_are_printed() {
        let end_of_9999 = 253_402_300_799_999;
        assert_eq!(time(end_of_9999), "9999-12-31T23:59:59.999Z");
        assert_eq!(time(end_of_9999 + 1), "+010000-01-01T00:00:00.000Z");
        // The last time that JavaScript knows.
        assert_eq!(time(8_640_000_000_000_000), "+275760-09-13T00:00:00.000Z");
        for far in [0, CALENDAR_CYCLE_MS, end_of_9999, end_of_9999 + 1, 1 << 63, u64::MAX] {
            assert_eq!(parse_time(&time(far)), Some(far), "{}", time(far));
        }
        assert_eq!(parse_time("1790000000000000 ms (no time)"), Some(1_790_000_000_000_000));
        assert_eq!(parse_time("1970-01-01T01:00:02+01:00"), Some(2_000));
        assert_eq!(parse_time("1969-07-20T20:17:00Z"), Some(0));
        assert_eq!(parse_time("2030-01-01T00:00:00"), None, "its time zone is unknown");
    }

    #[test]
    fn values_stay_on_one_line() {
        assert_eq!(preview(b"tea", 3, 40), "\"tea\"");
        assert_eq!(preview(b"a\n\"b\"", 5, 40), r#""a\n\"b\"""#);
        assert_eq!(preview(b"abcdefghij", 10, 8), "\"abcde…\" (10 bytes)");
        assert_eq!(preview(b"abc", 900, 40), "\"abc…\" (900 bytes)");
        assert_eq!(preview(&[0xff, 0, 1], 3, 40), "0xff0001 (3 bytes)");
        assert_eq!(preview(&"ä".as_bytes()[..1], 2, 40), "\"…\" (2 bytes)");
        assert_eq!(preview(b"", 0, 40), "\"\"");
        assert_eq!(preview(b"{\n\t\"a\": [1]\n}", 13, 40), r#"{ "a": [1] }"#);
        assert_eq!(preview(br#"["tea","mi"#, 900, 40), r#"["tea","mi… (900 bytes)"#);
        assert_eq!(preview(b"[INFO] up", 9, 40), r#""[INFO] up""#);
    }

    #[test]
    fn paragraphs_are_wrapped_between_words() {
        let text = "one two three four five six seven eight nine ten";
        let expected = "- one two three four five six seven eight\n  nine ten\n";
        assert_eq!(wrapped(text, "- ", "  ", 42), expected);
        assert_eq!(wrapped("", "# ", "# ", 42), "# \n");
        let advice = "If it is gone for good, run `ringdove apply leave n1 n2 --lost`, and wait.";
        let expected =
            "If it is gone for good, run\n`ringdove apply leave n1 n2 --lost`, and\nwait.\n";
        assert_eq!(wrapped(advice, "", "", 42), expected, "a command can be copied from its line");
        let long = "x".repeat(200);
        assert_eq!(wrapped(&long, "", "  ", 42), format!("{long}\n"));
    }

    #[test]
    fn help_is_fitted_to_a_terminal() {
        let help = "Examples:\n  ringdove get k      the value alone, nothing else\n\nOne sentence\ngoes on here.";
        let narrow = "Examples:\n  ringdove get k\n      the value alone, nothing else\n\nOne sentence goes on here.";
        assert_eq!(fitted(help, 40), narrow);
        assert_eq!(fitted(help, 100), help.replace("ce\ngo", "ce go"));
    }

    #[test]
    fn lines_split_as_in_a_shell() {
        let words = |line| split(line).expect("balanced");
        assert_eq!(
            words("put k 'a b'  \"c\\\"d\" e\\ f ''"),
            ["put", "k", "a b", "c\"d", "e f", ""]
        );
        assert_eq!(split("put 'k"), Err(OpenQuote));
        assert_eq!(
            words(&format!("get {}", ringdove_protocol::shell::quote("it's"))),
            ["get", "it's"]
        );
    }
}
