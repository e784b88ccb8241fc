//! Sends the reads of counters and collections, and prints their results.

use bytes::Bytes;
use ringdove_client::{RequestError, Terms};
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::{Content, DataType, Decimal};
use ringdove_protocol::wire::{Command, CommandError, CommandResult};
use serde::Serialize;

use crate::cli::args::{Common, Format, TypedReadArgs};
use crate::cli::connection::{connect, key_error, key_of, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::error::type_names::{family, read_command};
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::{key_command, key_text};
use crate::cli::typed::lines::{MemberJson, answer_line, whole_line};
use crate::cli::typed::{self, note_short, print_members};
use crate::cli::words::preview;

/// A read of one key.
pub(super) struct Reader<'a> {
    common: &'a Common,
    key: Key,
    data_type: DataType,
    terms: Terms,
}

impl<'a> Reader<'a> {
    pub(super) fn new(
        common: &'a Common,
        args: &TypedReadArgs,
        data_type: DataType,
    ) -> Result<Self, CliError> {
        let terms = typed::reading(args.level.with(args.options));
        Ok(Reader { common, key: key_of(&args.key)?, data_type, terms })
    }

    /// Prints the sum of a counter.
    pub(super) async fn sum(&self, output: &mut Output) -> Result<Exit, CliError> {
        let ([CommandResult::Description(about), CommandResult::Content(content)], is_short) =
            self.send([Command::Describe, Command::GET], output).await?
        else {
            return Err(wrong_answer());
        };
        let (Some(about), Some(content)) = (about, content) else { return Err(self.no_key()) };
        let sum = content.clone().into_bytes();
        if !about.is_counter && Decimal::parse(&sum).is_none() {
            return Err(key_error(&self.key, RequestError::Command(CommandError::NotANumber)));
        }
        let value = self.value(vec![(Bytes::new(), content)], about.expires_at);
        output.print(match output.format {
            Format::Json => whole_line(&self.key, &value, is_short),
            Format::Table => format!("{}\n", key_text(&sum)),
        });
        Ok(Exit::Ok)
    }

    /// Prints the content of a member.
    pub(super) async fn member(&self, name: Bytes, output: &mut Output) -> Result<Exit, CliError> {
        let (data_type, members) = (self.data_type, vec![name.clone()]);
        let lookup = Command::Lookup { data_type, members, contents: true };
        let ([CommandResult::Contents(mut found)], is_short) = self.send([lookup], output).await?
        else {
            return Err(wrong_answer());
        };
        let content = found.pop().flatten().ok_or_else(|| self.no_member(&name))?;
        match (output.format, content) {
            (Format::Json, content) => {
                output.print(answer_line(
                    &MemberJson::new(data_type, Some(&name), Some(&content)),
                    is_short,
                ));
            }
            (Format::Table, _) if data_type == DataType::Set => {}
            (Format::Table, Content::Score(score)) => output.print(format!("{score}\n")),
            (Format::Table, Content::Bytes(value)) => {
                output.print(value);
                output.print(if output.newline { "\n" } else { "" });
            }
        }
        Ok(Exit::Ok)
    }

    /// Prints the position of a member in a sorted set.
    pub(super) async fn rank(
        &self,
        name: Bytes,
        reverse: bool,
        output: &mut Output,
    ) -> Result<Exit, CliError> {
        #[derive(Serialize)]
        struct Rank {
            #[serde(flatten)]
            member: MemberJson,
            rank: u64,
        }
        let rank = Command::Rank { member: name.clone(), reverse };
        let ([CommandResult::Rank(found)], is_short) = self.send([rank], output).await? else {
            return Err(wrong_answer());
        };
        let (rank, score) = found.ok_or_else(|| self.no_member(&name))?;
        let member = MemberJson::new(self.data_type, Some(&name), Some(&Content::Score(score)));
        output.print(match output.format {
            Format::Json => answer_line(&Rank { member, rank }, is_short),
            Format::Table => format!("{rank}\n"),
        });
        Ok(Exit::Ok)
    }

    /// Prints the number that a command counts.
    pub(super) async fn count(
        &self,
        count: Command,
        output: &mut Output,
    ) -> Result<Exit, CliError> {
        let ([CommandResult::Count(count)], is_short) = self.send([count], output).await? else {
            return Err(wrong_answer());
        };
        output.print(match output.format {
            Format::Json => answer_line(&serde_json::json!({ "count": count }), is_short),
            Format::Table => format!("{count}\n"),
        });
        Ok(Exit::Ok)
    }

    /// Prints the members that a command lists.
    pub(super) async fn list(&self, list: Command, output: &mut Output) -> Result<Exit, CliError> {
        let (
            [CommandResult::Description(about), CommandResult::Members { mut members, .. }],
            is_short,
        ) = self.send([Command::Describe, list], output).await?
        else {
            return Err(wrong_answer());
        };
        let about = about.ok_or_else(|| self.no_key())?;
        if self.data_type != DataType::SortedSet {
            members.sort_unstable_by(|one, other| one.0.cmp(&other.0));
        }
        let value = self.value(members, about.expires_at);
        match output.format {
            Format::Json => output.print(whole_line(&self.key, &value, is_short)),
            Format::Table => print_members(&value, output),
        }
        Ok(Exit::Ok)
    }

    /// Returns the results, and whether the request fell short of its level.
    async fn send<const N: usize>(
        &self,
        commands: [Command; N],
        output: &mut Output,
    ) -> Result<([CommandResult; N], bool), CliError> {
        let client = connect(self.common).await?;
        let ran = typed::run(&client, &self.key, commands, self.terms).await;
        let (results, is_short) = ran.map_err(|error| key_error(&self.key, error))?;
        note_short(is_short, output);
        Ok((results, is_short))
    }

    fn value(&self, members: Vec<(Bytes, Content)>, expires_at: Option<u64>) -> TypedValue {
        TypedValue::new(self.data_type, members, expires_at)
    }

    fn no_key(&self) -> CliError {
        let next = match self.data_type {
            DataType::String => format!("begin it: {}", key_command("counter add", &self.key, "")),
            other => format!("see how to write it: ringdove {} --help", family(other)),
        };
        let what = format!("{} has no value", self.key);
        CliError::new(Exit::NotFound, what, "nothing was changed", next).naming_bucket_of(&self.key)
    }

    fn no_member(&self, name: &[u8]) -> CliError {
        let noun = if self.data_type == DataType::Hash { "field" } else { "member" };
        CliError::new(
            Exit::NotFound,
            format!("{} has no {noun} {}", self.key, preview(name, name.len() as u64, 60)),
            "nothing was changed",
            format!("see what it has: {}", read_command(&self.key, self.data_type)),
        )
        .naming_bucket_of(&self.key)
    }
}
