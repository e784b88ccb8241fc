//! What `/v1/explain` says about a counter or a collection.
//!
//! Replicas report only a key's plain values, so without its type a set would seem to be absent.

use super::Shape;
use super::errors::path;
use crate::http::problem::Problem;
use crate::key::Key;
use crate::render::{Remarks, explain_json_with};
use crate::wire::{
    Action, Command, CommandResult, Commands, Description, Explanation, Level, Operation, Response,
};

/// An explanation is most wanted when replicas do not answer, so it waits little for the type.
const TYPE_TIMEOUT_MS: u32 = 2_000;

/// Asks one replica for the key's type. A higher level would repair the copies that are explained.
pub(crate) fn type_operation(key: &Key) -> Operation {
    let commands = Commands::new(vec![Command::Describe], Level::One, "");
    Operation::new(key.clone(), Action::Commands(commands))
        .with_level(Level::One, false)
        .with_timeout_ms(TYPE_TIMEOUT_MS)
}

/// The explanation as JSON, given the reply to [`type_operation`].
pub(crate) fn json(key: &Key, told: &Explanation, reply: Result<Response, Problem>) -> String {
    let remarks = match reply.and_then(description) {
        Ok(about) => {
            Remarks { verdict: about.and_then(|about| verdict(key, &about)), outlook: None }
        }
        // Only a cluster that has not switched to data types refuses this request, and it has none.
        Err(problem) if problem.code == "refused" => Remarks::default(),
        Err(Problem { message, .. }) => {
            let why = format!("Only plain values are shown; the key's type is unknown: {message}.");
            Remarks { verdict: None, outlook: Some(why) }
        }
    };
    explain_json_with(key, told, remarks)
}

fn description(reply: Response) -> Result<Option<Description>, Problem> {
    let Response::Results(answer) = reply else { return Err(Problem::wrong_answer()) };
    match answer.results[..] {
        [CommandResult::Description(about)] => Ok(about),
        _ => Err(Problem::wrong_answer()),
    }
}

fn verdict(key: &Key, about: &Description) -> Option<String> {
    let (shape, query, what) = match Shape::of_collection(about.data_type) {
        Some(shape) => (shape, "name=NAME&explain", "a member"),
        None if about.is_counter => (Shape::Counter, "explain", "it"),
        None => return None,
    };
    let (noun, path) = (shape.noun(), path(shape.prefix(), key));
    Some(format!("{key} is a {noun}; GET {path}?{query} lists the writes that {what} comes from."))
}
