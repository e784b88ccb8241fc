//! Checks the records of the input before any is sent, to find signs that it has another format or
//! encoding than expected.

use std::io::{self, BufRead};
use std::sync::atomic::{AtomicBool, Ordering};

use ringdove_io::text::NotText;

use super::entry::{Entry, RecordError};
use super::records::{Record, Records};

/// The result of the check.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Preflight {
    /// Why the input must not be used: a message that names the line, and the kind of problem.
    pub objection: Option<(String, Objection)>,
    /// Notes on parts of the input that may be meant differently, but are used as they are.
    pub notes: Vec<String>,
}

/// The kind of problem.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Objection {
    /// The input has an unsupported encoding, or is not text.
    NotText(NotText),
    /// The input has another format. The string is the advice for the user.
    WrongFormat(&'static str),
    /// The input has the expected format, but every record has an invalid field.
    Fields,
}

/// A header is looked for among this many records, because a title may stand above it.
const TITLE_LINES: u64 = 5;
const AS_IT_IS: &str =
    "name its format with --format tsv, csv or jsonl; --format lines takes each byte as it is";

/// Reads the records to the end, until there is an objection, or until `stop` is set.
pub(crate) fn preflight<R: BufRead>(
    records: &mut Records<R>,
    stop: &AtomicBool,
) -> io::Result<Preflight> {
    let mut findings = Preflight::default();
    let (mut good, mut first_bad, mut quotes, mut doubt) = (0_u64, None, None, None);
    let (mut with_tab, mut with_space) = (0, 0);
    while !stop.load(Ordering::Relaxed) {
        let Some(Record { line, entry }) = records.next()? else { break };
        match entry {
            Ok(entry) => {
                if good == 0 && is_header(&entry) {
                    let flag = if records.has_header() {
                        format!("--from-line {}", line + 1)
                    } else {
                        "--skip-header".to_owned()
                    };
                    findings.notes.push(format!(
                        "line {line} looks like a header, and is a key like the others; {flag} leaves it out"
                    ));
                }
                if (1..TITLE_LINES).contains(&good) && is_header(&entry) {
                    findings.notes.push(format!(
                        "line {line} looks like a header, and it and the lines above it are keys like the others; \
                         --from-line {} leaves them out",
                        line + 1
                    ));
                }
                if let [value] = entry.values.as_slice() {
                    with_tab += u64::from(records.is_checked() && value.contains(&b'\t'));
                    with_space += u64::from(records.has_cells() && value.starts_with(b" "));
                }
                if quotes.is_none() && records.is_checked() && is_quoted(&entry) {
                    quotes = Some(line);
                }
                if doubt.is_none() && records.is_checked() && entry.values.is_empty() {
                    doubt =
                        suspicious_part(&entry.key).map(|doubt| format!("line {line}: {doubt}"));
                }
                good += 1;
            }
            Err(RecordError::Record(why)) => {
                first_bad.get_or_insert((line, why, Objection::WrongFormat(AS_IT_IS)));
            }
            Err(RecordError::Field(why)) => {
                first_bad.get_or_insert((line, why, Objection::Fields));
            }
            Err(RecordError::WrongFormat(why)) => {
                findings.objection =
                    Some((format!("line {line}: {why}"), Objection::WrongFormat(AS_IT_IS)));
                return Ok(findings);
            }
            Err(RecordError::NotText(why)) => {
                findings.objection = Some((why.to_string(), Objection::NotText(why)));
                return Ok(findings);
            }
        }
    }
    findings.notes.extend(quotes.map(|line| {
        format!("line {line}: the quotes around its value are kept; --format tsv takes them off")
    }));
    findings.notes.extend(doubt);
    for (applies, note) in [
        (
            with_tab == good,
            "every value has a tab in it, because all after the first tab is the value; --format tsv reads columns",
        ),
        (
            // Quoted cells have no such space.
            with_space * 2 > good,
            "in most rows the value begins with a space, which is kept; the file may have spaces after its separators",
        ),
    ] {
        findings.notes.extend((good > 1 && applies).then(|| note.to_owned()));
    }
    // A few invalid records fail one by one later. If none is valid, the format is probably wrong.
    if let (0, Some((line, why, objection))) = (good, first_bad) {
        findings.objection = Some((format!("line {line}: {why}"), objection));
    }
    Ok(findings)
}

fn is_header(entry: &Entry) -> bool {
    let value = entry.values.first().map(Vec::as_slice).unwrap_or_default();
    entry.key.eq_ignore_ascii_case(b"key") && value.eq_ignore_ascii_case(b"value")
}

/// For a line with only a key: a note on a part that may not be meant as a part of the key.
fn suspicious_part(key: &[u8]) -> Option<&'static str> {
    if key.contains(&b',') {
        Some("the comma is a part of the key; --format csv takes the first cell alone")
    } else if key.trim_ascii().len() < key.len() {
        Some("the blanks around the key are a part of it")
    } else {
        None
    }
}

/// Whether a value is in double quotes. It may be a JSON string, or a cell that a spreadsheet
/// quoted.
fn is_quoted(entry: &Entry) -> bool {
    entry.values.iter().any(|value| value.starts_with(b"\"") && value.ends_with(b"\""))
}

#[cfg(test)]
mod tests {
    use ringdove_io::text::Reader;

    use super::*;
    use crate::cli::args::LinesFormat;
    use crate::cli::input::Wanted;
    use std::io::BufReader;

    fn look(format: Option<LinesFormat>, text: &[u8]) -> Preflight {
        let source = BufReader::new(Reader::new(text));
        let records = Records::new(source, format, false, Wanted::Values).expect("memory");
        preflight(&mut records.expect("a form"), &AtomicBool::new(false)).expect("memory")
    }

    #[test]
    fn a_text_of_another_form_is_told_once_and_with_its_line() {
        for (text, said) in [
            (
                &b"a,1\nb,2\n"[..],
                "line 1: there is no tab between a key and a value; it looks like CSV",
            ),
            (b"a\t1\nb\t\"x\ny\"\n", "line 2: it has a cell in quotes"),
            (b"a\t1\nb\t\xe9\n", "line 2 is not UTF-8"),
            (
                b"[\n{\"key\":1}]",
                "line 1: there is no tab between a key and a value; it looks like JSON",
            ),
        ] {
            let objection = look(None, text).objection.expect(said);
            assert!(objection.0.starts_with(said), "{said}: {objection:?}");
        }
        assert_eq!(look(None, b"a\t1\nno tab\n"), Preflight::default(), "one line may be wrong");
        assert_eq!(look(Some(LinesFormat::Lines), b"a\t\"\xe9\n"), Preflight::default());
    }

    #[test]
    fn what_may_be_meant_otherwise_is_noted() {
        let notes = look(None, b"Key\tValue\na\t\"x\"\nb\t\"y\"").notes;
        assert_eq!(notes.len(), 2, "{notes:?}");
        assert!(
            notes[0].contains("--skip-header") && notes[1].starts_with("line 2: "),
            "{notes:?}"
        );
        assert_eq!(look(Some(LinesFormat::Tsv), b"a\t\"\"\"x\"\"\"").notes, [""; 0]);
        for (format, text, note) in [
            (None, &b"Report\t\nkey\tvalue\na\t1\n"[..], "--from-line 3"),
            (None, b"a\t1\tx\nb\t2\t\n", "every value has a tab"),
            (Some(LinesFormat::Csv), b"a, 1\nb, 2\nc,\"3\"\n", "begins with a space"),
        ] {
            assert!(look(format, text).notes.concat().contains(note), "{note}");
        }
        assert!(suspicious_part(b"a ").is_some() && suspicious_part(b"a,1").is_some());
        assert_eq!(suspicious_part(b"a b"), None);
    }
}
