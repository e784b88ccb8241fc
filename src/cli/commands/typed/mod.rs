//! `counter`, `map`, `set` and `sorted`: read and write the data types that merge.
//!
//! Each command sends an `Action::Commands` through the client. Not here: `explain`, `export` and
//! `import` of these types.

mod reads;
mod writes;

use std::ffi::{OsStr, OsString};

use bytes::Bytes;
use ringdove_protocol::types::{Bound, Content, DataType, Range, Score};
use ringdove_protocol::wire::{Command, Increment, Member};

use self::reads::Reader;
use self::writes::Writer;
use crate::cli::args::{
    Common, CounterArgs, CounterCommand, MapArgs, MapCommand, ScoreArgs, SetArgs, SetCommand,
    SortedArgs, SortedCommand,
};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::requests::writes::value_of;

/// Runs a command for a counter.
pub(crate) async fn counter(
    common: &Common,
    args: &CounterArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let data_type = DataType::String;
    match &args.command {
        CounterCommand::Add { write, amount } => {
            let writer = Writer::new(common, write, data_type)?;
            writer.increment(Bytes::new(), Increment::Integer(*amount), output).await
        }
        CounterCommand::Get(read) => Reader::new(common, read, data_type)?.sum(output).await,
    }
}

/// Runs a command for a map.
pub(crate) async fn map(
    common: &Common,
    args: &MapArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let data_type = DataType::Hash;
    let reader = |read| Reader::new(common, read, data_type);
    let writer = |write| Writer::new(common, write, data_type);
    match &args.command {
        MapCommand::Set { write, pairs } => {
            if pairs.iter().skip(1).step_by(2).filter(|value| *value == "-").count() > 1 {
                let what = "several values are `-`, but standard input holds only one";
                return Err(CliError::usage(what, "write those fields one at a time"));
            }
            let value = |typed: &OsStr| value_of(typed, output).map(Content::Bytes);
            let members = members(pairs, "value", value)?;
            writer(write)?.put(members, output).await
        }
        MapCommand::Get(args) => reader(&args.read)?.member(name(&args.member), output).await,
        MapCommand::Increment { write, field, amount } => {
            writer(write)?.increment(name(field), Increment::Integer(*amount), output).await
        }
        MapCommand::Remove(args) => writer(&args.write)?.remove(names(&args.members), output).await,
        MapCommand::List(read) => reader(read)?.list(Command::all(data_type, true), output).await,
        MapCommand::Count(read) => reader(read)?.count(Command::Count { data_type }, output).await,
    }
}

/// Runs a command for a set.
pub(crate) async fn set(
    common: &Common,
    args: &SetArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let data_type = DataType::Set;
    let reader = |read| Reader::new(common, read, data_type);
    let writer = |write| Writer::new(common, write, data_type);
    match &args.command {
        SetCommand::Add(args) => {
            let members = args.members.iter().map(|member| (name(member), Content::EMPTY));
            writer(&args.write)?.put(members.collect(), output).await
        }
        SetCommand::Remove(args) => writer(&args.write)?.remove(names(&args.members), output).await,
        SetCommand::Has(args) => reader(&args.read)?.member(name(&args.member), output).await,
        SetCommand::List(read) => reader(read)?.list(Command::all(data_type, false), output).await,
        SetCommand::Count(read) => reader(read)?.count(Command::Count { data_type }, output).await,
    }
}

/// Runs a command for a sorted set.
pub(crate) async fn sorted(
    common: &Common,
    args: &SortedArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    let data_type = DataType::SortedSet;
    let reader = |read| Reader::new(common, read, data_type);
    let writer = |write| Writer::new(common, write, data_type);
    match &args.command {
        SortedCommand::Add { write, pairs } => {
            writer(write)?.put(members(pairs, "score", score)?, output).await
        }
        SortedCommand::Increment { write, member, amount } => {
            writer(write)?.increment(name(member), Increment::Score(*amount), output).await
        }
        SortedCommand::Remove(args) => {
            writer(&args.write)?.remove(names(&args.members), output).await
        }
        SortedCommand::Score(args) => reader(&args.read)?.member(name(&args.member), output).await,
        SortedCommand::Rank { member: args, reverse } => {
            reader(&args.read)?.rank(name(&args.member), *reverse, output).await
        }
        &SortedCommand::List { ref read, scores, reverse, skip, first: limit } => {
            let list = Command::Range { range: range(scores), reverse, after: None, skip, limit };
            reader(read)?.list(list, output).await
        }
        SortedCommand::Count { read, scores } => {
            let count = match range(*scores) {
                // This spares the node ordering the members.
                range if range == Range::ALL => Command::Count { data_type },
                range => Command::CountRange { range },
            };
            reader(read)?.count(count, output).await
        }
    }
}

fn name(typed: &OsStr) -> Bytes {
    Bytes::copy_from_slice(typed.as_encoded_bytes())
}

fn names(typed: &[OsString]) -> Vec<Bytes> {
    typed.iter().map(|member| name(member)).collect()
}

/// Parses pairs of a member and its content, which errors call `what`.
fn members(
    pairs: &[OsString],
    what: &str,
    content: impl Fn(&OsStr) -> Result<Content, CliError>,
) -> Result<Vec<Member>, CliError> {
    let (pairs, []) = pairs.as_chunks() else {
        return Err(CliError::usage(
            format!("the last member has no {what}"),
            format!("write a {what} after each member, and put words with blanks in quotes"),
        ));
    };
    pairs.iter().map(|[member, typed]| Ok((name(member), content(typed)?))).collect()
}

fn score(typed: &OsStr) -> Result<Content, CliError> {
    Score::parse(typed.as_encoded_bytes()).map(Content::Score).ok_or_else(|| {
        CliError::usage(
            format!("the score {:?} is not a number", typed.to_string_lossy()),
            "write each member before its score: ann 12 bob -0.5",
        )
    })
}

fn range(ScoreArgs { min, max }: ScoreArgs) -> Range {
    Range::Scores(
        min.map_or(Bound::Lowest, Bound::Included),
        max.map_or(Bound::Highest, Bound::Included),
    )
}
