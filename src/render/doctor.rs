//! `doctor` as text: each problem with its age and remedy.

use std::time::Duration;

use ringdove_protocol::wire::Finding;

use super::paint::Paint;
use super::words::{ago, wrapped};

/// One paragraph for each finding, the most serious first.
pub(crate) fn doctor_text(findings: &[Finding], width: usize, paint: Paint) -> String {
    if findings.is_empty() {
        return "Nothing is stuck: all members answer, and no data is moving.\n".to_owned();
    }
    let notes = findings.iter().all(|finding| finding.grade == "fine");
    let well = if notes { "Nothing is stuck. Notes:\n" } else { "" };
    let findings = findings.iter().map(|finding| paragraph(finding, width, paint));
    well.to_owned() + &findings.collect::<String>()
}

fn paragraph(finding: &Finding, width: usize, paint: Paint) -> String {
    let since = finding.since_ms.map(|ms| format!(" For {}.", ago(Duration::from_millis(ms))));
    let sentence = format!("{}{}", finding.what, since.unwrap_or_default());
    let (mark, painted) = match finding.grade.as_str() {
        "bad" => ("!!", paint.bad("!!")),
        "fine" => ("--", paint.dim("--")),
        _ => ("..", paint.dim("..")),
    };
    let what = wrapped(&format!("{mark} {sentence}"), "", "   ", width);
    let what = what.replacen(mark, &painted, 1);
    if finding.next.is_empty() {
        return what;
    }
    what + &wrapped(&finding.next, "   > ", "     ", width)
}
