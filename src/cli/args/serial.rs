//! The flags that make `get`, `put` and `delete` serial operations.

use std::ffi::OsString;
use std::str::FromStr;

use clap::parser::ValueSource;
use clap::{ArgGroup, ArgMatches, Args};
use ringdove_protocol::wire::{Condition, Level, Version};

/// The name of the group of all conditions, of which a command takes at most one.
pub(super) const CONDITION: &str = "condition";
/// The heading of the conditions in the help.
pub(super) const HEADING: &str = "Conditions";

/// The conditions that `put` and `delete` share.
#[derive(Debug, Clone, Args)]
#[command(group = ArgGroup::new(CONDITION).conflicts_with_all(["lines", "context", "wait"]))]
pub(crate) struct ConditionArgs {
    /// Only if the key exists
    #[arg(long, group = CONDITION, help_heading = HEADING)]
    pub if_present: bool,
    /// Only if the key has this value
    #[arg(
        long,
        value_name = "VALUE",
        allow_hyphen_values = true,
        group = CONDITION,
        help_heading = HEADING
    )]
    pub if_value: Option<OsString>,
    /// Only if the key has not been written since `get --with-version` printed this version
    #[arg(long, value_name = "VERSION", group = CONDITION, help_heading = HEADING)]
    pub if_version: Option<Version>,
}

impl ConditionArgs {
    /// The condition, if one was given.
    pub(crate) fn chosen(&self) -> Option<Condition> {
        let value = self.if_value.as_ref().map(|value| value.as_encoded_bytes().to_vec());
        let value = value.map(|value| Condition::Equals(value.into()));
        let version = self.if_version.map(|version| Condition::Version(vec![version]));
        self.if_present.then_some(Condition::Present).or(value).or(version)
    }
}

/// The level of `get`, which is the only command that can read serially.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum GetLevel {
    /// A plain read.
    Plain(Level),
    /// A serial read.
    Serial,
}

impl FromStr for GetLevel {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        if text.eq_ignore_ascii_case("serial") {
            return Ok(GetLevel::Serial);
        }
        text.parse().map(GetLevel::Plain).map_err(|_| {
            format!("{text:?} is not a level: one, quorum, all, serial, or a number from 1")
        })
    }
}

/// Parses the read level of a command other than `get`.
pub(super) fn plain_level(text: &str) -> Result<Level, String> {
    if text.eq_ignore_ascii_case("serial") {
        return Err("only `get` can read at the level serial".to_owned());
    }
    text.parse()
}

/// The message for a flag that a serial operation would have to ignore.
///
/// A level or an option from the environment is no error. Like a bucket's policy, it is a default
/// for plain requests.
pub(super) fn ignored_by_serial(matches: &ArgMatches) -> Option<String> {
    let is_typed = |id: &str| {
        matches.ids().any(|other| other == id)
            && matches.value_source(id) == Some(ValueSource::CommandLine)
    };
    let is_serial_read = matches!(matches.try_get_one("read_level"), Ok(Some(GetLevel::Serial)));
    let what = if is_serial_read {
        "a serial read"
    } else if is_typed(CONDITION) {
        "a conditional write"
    } else {
        return None;
    };
    let majority = format!("{what} always needs a majority of all replicas");
    if is_typed("write_level") && matches.get_one("write_level") != Some(&Level::Quorum) {
        return Some(format!("--write-level can only be quorum, because {majority}"));
    }
    if let Some(flag) = ["local", "available"].into_iter().find(|flag| is_typed(flag)) {
        return Some(format!("--{flag} cannot be used, because {majority}"));
    }
    let flag = ["lines", "floor", "past"].into_iter().find(|flag| is_typed(flag))?;
    let flag = if flag == "past" { "at" } else { flag };
    Some(format!("--{flag} cannot be used with {what}"))
}
