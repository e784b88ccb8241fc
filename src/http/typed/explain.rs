//! What `/v1/explain` says about a counter or a collection.
//!
//! Replicas report only a key's plain values, so without its type a set would seem to be absent.

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    Action, Command, CommandResult, Commands, Description, Level, Operation, Response,
};

use super::Shape;
use super::errors::path;
use crate::http::problem::Problem;
use crate::render::Remarks;

/// An explanation is most wanted when replicas do not answer, so it waits little for more.
pub(crate) const TIMEOUT_MS: u32 = 2_000;

/// Asks one replica for the key's type. A higher level would repair the copies that are explained.
pub(crate) fn type_operation(key: &Key, timeout_ms: u32) -> Operation {
    let commands = Commands::new(vec![Command::Describe], Level::One, "");
    Operation::new(key.clone(), Action::Commands(commands))
        .with_level(Level::One, false)
        .with_timeout_ms(timeout_ms)
}

/// What the reply to [`type_operation`] adds to an explanation.
pub(crate) fn remarks(key: &Key, reply: Result<Response, Problem>) -> Remarks {
    match reply.and_then(description) {
        Ok(about) => {
            Remarks { verdict: about.and_then(|about| verdict(key, &about)), ..Remarks::default() }
        }
        // Only a cluster that has not switched to data types refuses this request, and it has none.
        Err(problem) if problem.code == "refused" => Remarks::default(),
        Err(Problem { message, .. }) => {
            let why = format!("Only plain values are shown; the key's type is unknown: {message}.");
            Remarks { outlook: Some(why), ..Remarks::default() }
        }
    }
}

fn description(reply: Response) -> Result<Option<Description>, Problem> {
    let Response::Results(answer) = reply else { return Err(Problem::wrong_answer()) };
    match answer.results[..] {
        [CommandResult::Description(about)] => Ok(about),
        _ => Err(Problem::wrong_answer()),
    }
}

fn verdict(key: &Key, about: &Description) -> Option<String> {
    if about.is_list {
        return Some(format!(
            "The key is a list, which {} shows.",
            path(Shape::List.prefix(), key)
        ));
    }
    let (shape, query, what) = match Shape::of_collection(about.data_type) {
        Some(shape) => (shape, "name=NAME&explain", "a member"),
        None if about.is_counter => (Shape::Counter, "explain", "it"),
        None => return None,
    };
    let (noun, path) = (shape.noun(), path(shape.prefix(), key));
    Some(format!("{key} is a {noun}; GET {path}?{query} lists the writes that {what} comes from."))
}
