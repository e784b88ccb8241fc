//! Sends the writes of counters and collections, and reports their outcome.

use bytes::Bytes;
use ringdove_client::Terms;
use ringdove_protocol::key::Key;
use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{Command, CommandResult, Increment, Member};
use serde_json::json;

use crate::cli::args::{Common, Format, TypedWriteArgs};
use crate::cli::connection::{connect, key_error, key_of, wrong_answer};
use crate::cli::error::CliError;
use crate::cli::error::type_names::read_command;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::bucket_hint;
use crate::cli::typed::lines::{MemberJson, answer_line};
use crate::cli::typed::{self, note_short};
use crate::cli::words::{count, grouped};

/// A write of one key.
pub(super) struct Writer<'a> {
    common: &'a Common,
    key: Key,
    data_type: DataType,
    terms: Terms,
}

impl<'a> Writer<'a> {
    pub(super) fn new(
        common: &'a Common,
        args: &TypedWriteArgs,
        data_type: DataType,
    ) -> Result<Self, CliError> {
        let (read, write) = (args.read.level.read_level, args.level.with(args.read.options));
        let terms = Terms { read, write, ..Terms::default() };
        Ok(Writer { common, key: key_of(&args.read.key)?, data_type, terms })
    }

    /// Adds to a counter, a field or a score, and prints the sum.
    pub(super) async fn increment(
        &self,
        member: Bytes,
        by: Increment,
        output: &mut Output,
    ) -> Result<Exit, CliError> {
        let increment = Command::increment(self.data_type, member.clone(), by);
        let advice = "repeating the command may count it twice, so read the key first";
        let (CommandResult::Content(Some(sum)), is_short) =
            self.send(increment, advice, output).await?
        else {
            return Err(wrong_answer());
        };
        match output.format {
            Format::Json => {
                let member = MemberJson::new(self.data_type, Some(&member), Some(&sum));
                output.print(answer_line(&member, is_short));
            }
            Format::Table => output.print([&sum.into_bytes()[..], b"\n"].concat()),
        }
        Ok(Exit::Ok)
    }

    /// Writes members, and tells how many are new.
    pub(super) async fn put(
        &self,
        members: Vec<Member>,
        output: &mut Output,
    ) -> Result<Exit, CliError> {
        let (written, put) = (members.len() as u64, Command::put(self.data_type, members));
        let (CommandResult::Written { added, .. }, is_short) =
            self.send(put, REPEAT, output).await?
        else {
            return Err(wrong_answer());
        };
        output.print(match output.format {
            Format::Json => answer_line(&json!({ "written": written, "added": added }), is_short),
            Format::Table => {
                let (ok, written) = (output.paint.good("ok"), self.members(written));
                format!("{ok} {written} written, {} new\n", grouped(added))
            }
        });
        Ok(Exit::Ok)
    }

    /// Removes members, and tells how many of them existed.
    pub(super) async fn remove(
        &self,
        members: Vec<Bytes>,
        output: &mut Output,
    ) -> Result<Exit, CliError> {
        let remove = Command::Remove { data_type: self.data_type, members };
        let (CommandResult::Count(removed), is_short) = self.send(remove, REPEAT, output).await?
        else {
            return Err(wrong_answer());
        };
        output.print(match output.format {
            Format::Json => answer_line(&json!({ "removed": removed }), is_short),
            Format::Table => {
                format!("{} {} removed\n", output.paint.good("ok"), self.members(removed))
            }
        });
        if let Some(hint) = bucket_hint(&self.key).filter(|_| removed == 0) {
            output.note(&hint);
        }
        Ok(Exit::Ok)
    }

    fn members(&self, number: u64) -> String {
        match self.data_type {
            DataType::Hash => count(number, "field", "fields"),
            _ => count(number, "member", "members"),
        }
    }

    /// Sends a command once. `if_unknown` is the advice after an unknown outcome. Also returns
    /// whether the request fell short of its level.
    async fn send(
        &self,
        command: Command,
        if_unknown: &str,
        output: &mut Output,
    ) -> Result<(CommandResult, bool), CliError> {
        let client = connect(self.common).await?;
        let ran = typed::run(&client, &self.key, [command], self.terms).await;
        let ([result], is_short) = ran.map_err(|error| {
            let is_unknown = error.may_have_applied();
            let mut failure = key_error(&self.key, error);
            if is_unknown {
                failure.next =
                    format!("{if_unknown}:\n{}", read_command(&self.key, self.data_type));
            }
            failure
        })?;
        note_short(is_short, output);
        Ok((result, is_short))
    }
}

/// The advice after a write whose repetition can only undo what others wrote in between.
const REPEAT: &str = "repeat the command, or read the key";
