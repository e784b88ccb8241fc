//! Optional colour for terminal output.
//!
//! Invariant: colour only repeats the meaning of the words; a pipe, `NO_COLOR` and `TERM=dumb` get
//! none.

use std::io::IsTerminal;

use anstyle::{AnsiColor, Style};

/// Whether text may have colour.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Paint {
    /// No colour.
    Plain,
    /// ANSI colours.
    Ansi,
}

impl Paint {
    /// Chooses colour if the stream is a terminal and the environment allows it.
    pub(crate) fn suits(stream: &impl IsTerminal) -> Self {
        let refused = std::env::var_os("NO_COLOR").is_some_and(|value| !value.is_empty())
            || std::env::var_os("TERM").is_some_and(|value| value == "dumb");
        if stream.is_terminal() && !refused { Paint::Ansi } else { Paint::Plain }
    }

    fn with(self, style: Style, text: &str) -> String {
        match self {
            Paint::Plain => text.to_owned(),
            Paint::Ansi => format!("{style}{text}{style:#}"),
        }
    }

    pub(crate) fn bold(self, text: &str) -> String {
        self.with(Style::new().bold(), text)
    }

    pub(crate) fn dim(self, text: &str) -> String {
        self.with(Style::new().dimmed(), text)
    }

    pub(crate) fn good(self, text: &str) -> String {
        self.with(AnsiColor::Green.on_default(), text)
    }

    pub(crate) fn warn(self, text: &str) -> String {
        self.with(AnsiColor::Yellow.on_default(), text)
    }

    pub(crate) fn bad(self, text: &str) -> String {
        self.with(AnsiColor::Red.on_default().bold(), text)
    }

    /// Paints text in one of several colours, always the same for the same `index`, to tell items
    /// apart.
    pub(crate) fn nth(self, index: usize, text: &str) -> String {
        const COLORS: [AnsiColor; 6] = [
            AnsiColor::Cyan,
            AnsiColor::Magenta,
            AnsiColor::Green,
            AnsiColor::Yellow,
            AnsiColor::Blue,
            AnsiColor::Red,
        ];
        self.with(COLORS[index % COLORS.len()].on_default(), text)
    }
}
