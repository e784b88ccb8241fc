//! Logs on standard error: as lines for people, or as JSON for programs that collect them.

use std::io::{self, Write};

use env_logger::fmt::Formatter;
use env_logger::{Target, WriteStyle};
use jiff::Timestamp;
use log::{Log, Metadata, Record};
use regex_lite::Regex;
use serde::Serialize;

use super::log_queue::{self, Stream};
use super::redact::redacted;
use crate::cli::args::Command;
use crate::cli::paint::Paint;
use crate::cli::process::environment::text_variable;
use crate::cli::render::json_line;
use crate::cli::words::count;
use crate::server::AUDIT_TARGET;

/// A line of the log as JSON.
#[derive(Debug, Serialize)]
struct Line<'a> {
    time: String,
    level: String,
    target: &'a str,
    message: String,
}

/// Standard error with secrets and tokens redacted. The logger writes whole lines, so no secret is
/// split between two writes.
struct RedactingStderr;

impl Write for RedactingStderr {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        let text = String::from_utf8_lossy(bytes);
        Stream::Err.write_all(redacted(&text).as_bytes()).map(|()| bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Stream::Err.flush()
    }
}

/// A logger that drops messages which do not match the pattern, if there is one.
struct Filtered {
    logger: env_logger::Logger,
    pattern: Option<Regex>,
}

impl Log for Filtered {
    fn enabled(&self, metadata: &Metadata<'_>) -> bool {
        self.logger.enabled(metadata)
    }

    fn log(&self, record: &Record<'_>) {
        let matches = |pattern: &Regex| pattern.is_match(&record.args().to_string());
        if self.enabled(record.metadata()) && self.pattern.as_ref().is_none_or(matches) {
            self.logger.log(record);
        }
    }

    fn flush(&self) {
        self.logger.flush();
    }
}

/// Splits `LEVELS/PATTERN`, the syntax of env_logger. An invalid pattern is reported and ignored.
fn levels_and_pattern(filter: &str) -> (&str, Option<Regex>) {
    let Some((levels, pattern)) = filter.split_once('/') else { return (filter, None) };
    let pattern = Regex::new(pattern).inspect_err(|error| {
        log_queue::say(&format!(
            "warning: the pattern after the / in RINGDOVE_LOG is ignored: {error}\n"
        ));
    });
    (levels, pattern.ok())
}

/// Installs the logger. It logs warnings and audit events, or the levels in `RINGDOVE_LOG`. With
/// `RINGDOVE_LOG_FORMAT=json` each line is a JSON document.
pub(in crate::cli) fn init(command: &Command) {
    // The demo partitions the network and kills nodes on purpose, so warnings about that are noise.
    let standard = format!("warn,{AUDIT_TARGET}=info");
    let unless_said = if matches!(command, Command::Demo(_)) { "off" } else { &standard };
    let filter = text_variable("RINGDOVE_LOG").unwrap_or_else(|| unless_said.to_owned());
    let (levels, pattern) = levels_and_pattern(&filter);
    let style = match Paint::suits(&io::stderr()) {
        Paint::Ansi => WriteStyle::Always,
        Paint::Plain => WriteStyle::Never,
    };
    let mut builder = env_logger::Builder::new();
    builder
        .target(Target::Pipe(Box::new(RedactingStderr)))
        .write_style(style)
        .parse_filters(levels);
    if let Some(style) = text_variable(env_logger::DEFAULT_WRITE_STYLE_ENV) {
        builder.parse_write_style(&style);
    }
    if wants_json() {
        builder.format(as_json);
    }
    let logger = builder.build();
    let level = logger.filter();
    // This fails only in a program that calls `cli::main` and has a logger already, which then
    // stays.
    if log::set_boxed_logger(Box::new(Filtered { logger, pattern })).is_ok() {
        log::set_max_level(level);
    }
}

fn wants_json() -> bool {
    text_variable("RINGDOVE_LOG_FORMAT").is_some_and(|format| format.eq_ignore_ascii_case("json"))
}

/// The log line that stands for dropped ones. No filter applies to it.
pub(in crate::cli) fn describe_gap(dropped: u64) -> String {
    let lines = count(dropped, "log line was", "log lines were");
    let message = format!("{lines} dropped, because the output was blocked or failed");
    let time = Timestamp::now();
    let target = module_path!();
    if wants_json() {
        json_line(&Line { time: time.to_string(), level: "warn".to_owned(), target, message })
    } else {
        format!("[{time:.0} WARN  {target}] {message}\n")
    }
}

fn as_json(out: &mut Formatter, record: &Record<'_>) -> std::io::Result<()> {
    let line = Line {
        time: Timestamp::now().to_string(),
        level: record.level().as_str().to_lowercase(),
        target: record.target(),
        message: record.args().to_string(),
    };
    serde_json::to_writer(&mut *out, &line)?;
    out.write_all(b"\n")
}
