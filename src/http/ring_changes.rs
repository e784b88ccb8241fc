//! Plans and changes of the ring, as HTTP clients write them.
//!
//! Invariant: a list of changes has the same meaning in a plan, when it is applied, and on the
//! command line.

use hyper::StatusCode;
use ringdove_io::security::typed_number;
use ringdove_io::text;
use ringdove_protocol::ring::{COPIES_MAX, Copies};
use ringdove_protocol::wire::{ChangeSet, ProposedChange, Request};
use serde::Deserialize;
use serde::de::{Deserializer, Error};
use serde_json::Value;

use super::content::not_text;
use super::problem::Problem;
use crate::render::basis_of;

/// The body of a plan or change.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
struct Body {
    /// The ID of the plan that is applied.
    #[serde(default)]
    plan: String,
    changes: Vec<Change>,
}

/// One change. Members are given by name or ID.
#[derive(Debug, Deserialize)]
#[serde(tag = "change", rename_all = "lowercase", deny_unknown_fields)]
enum Change {
    Join {
        #[serde(default)]
        zone: String,
        #[serde(default = "one", deserialize_with = "whole")]
        weight: u32,
    },
    Leave {
        member: String,
        #[serde(default)]
        lost: bool,
    },
    Replace {
        member: String,
        with: Option<String>,
        zone: Option<String>,
        #[serde(default)]
        lost: bool,
    },
    Weight {
        member: String,
        #[serde(deserialize_with = "whole")]
        weight: u32,
    },
    Zone {
        member: String,
        zone: String,
    },
    Copies {
        copies: Value,
    },
    Rebalance {},
    Joins {
        manual: bool,
    },
    Revoke {
        tokens: Vec<String>,
        #[serde(default)]
        only: bool,
    },
    Pause {},
    Resume {},
    Abort {},
}

fn one() -> u32 {
    1
}

/// Deserialises a whole number, also in the form `2.0`. In JSON that is the same number, and some
/// languages write it that way.
fn whole<'de, D: Deserializer<'de>>(deserializer: D) -> Result<u32, D::Error> {
    let number = f64::deserialize(deserializer)?;
    let is_whole = number.fract() == 0.0 && (0.0..=f64::from(u32::MAX)).contains(&number);
    if is_whole { Ok(number as u32) } else { Err(D::Error::custom("a weight is a whole number")) }
}

/// Parses copies: a number, or an object with a number for each zone.
fn copies(value: &Value) -> Result<Copies, Problem> {
    let hint = format!(
        r#"send a number, or one for each zone, as in {{"east":3,"west":3}}; from 1 to {COPIES_MAX} in all"#
    );
    let word = |value: &Value| {
        let number = whole(value).ok().filter(|number| *number <= COPIES_MAX.into());
        number.map(|number| number.to_string())
    };
    let words = match value {
        Value::Object(zones) if !zones.is_empty() => {
            zones.iter().map(|(zone, count)| Some(format!("{zone}={}", word(count)?))).collect()
        }
        _ => word(value).filter(|word| word != "0").map(|word| vec![word]),
    };
    let Some(words) = words else {
        return Err(Problem::invalid("the copies are invalid; nothing was done", hint));
    };
    Copies::from_words(&words).map_err(|why| impossible(why.problem(), hint))
}

/// The error for changes that have the form which the OpenAPI description gives, but that no ring
/// allows.
fn impossible(why: &str, hint: impl Into<String>) -> Problem {
    Problem::new(StatusCode::CONFLICT, "refused", format!("{why}; nothing was done"), hint)
}

/// Adds a change to a set.
fn add(set: &mut ChangeSet, change: Change) -> Result<(), Problem> {
    let change = match change {
        Change::Copies { .. } if set.copies.is_some() => {
            return Err(impossible("the copies are changed twice", "name all zones in one change"));
        }
        Change::Copies { copies: value } => {
            set.copies = Some(copies(&value)?);
            return Ok(());
        }
        Change::Join { zone, weight } => ProposedChange::Join { zone, weight },
        Change::Leave { member, lost } => ProposedChange::Leave { member, lost },
        Change::Replace { member, with, zone, lost } => {
            ProposedChange::Replace { member, zone, with, lost }
        }
        Change::Weight { member, weight } => ProposedChange::Weight { member, weight },
        Change::Zone { member, zone } => ProposedChange::Zone { member, zone },
        Change::Rebalance {} => ProposedChange::Rebalance,
        Change::Joins { manual } => ProposedChange::Manual(manual),
        Change::Pause {} => ProposedChange::Pause,
        Change::Resume {} => ProposedChange::Resume,
        Change::Abort {} => ProposedChange::Abort,
        Change::Revoke { tokens, only } => {
            let tokens = tokens.iter().map(|token| typed_number(token));
            let tokens = tokens.collect::<Result<_, _>>();
            let hint = "send the numbers that `ringdove token show` prints";
            let tokens = tokens.map_err(|why| Problem::invalid(why, hint))?;
            ProposedChange::Revoke { tokens, only }
        }
    };
    set.changes.push(change);
    Ok(())
}

fn read(body: &[u8]) -> Result<(String, ChangeSet), Problem> {
    let hint = r#"send {"changes":[{"change":"leave","member":"n3"}]}"#;
    let body = text::decode(body).map_err(|why| not_text(&why, "nothing was done"))?;
    let body: Body = serde_json::from_str(&body)
        .map_err(|error| Problem::invalid(format!("the body is invalid: {error}"), hint))?;
    if body.changes.is_empty() {
        return Err(Problem::invalid("the body has no changes; nothing was done", hint));
    }
    let no_weight = |change: &Change| {
        matches!(change, Change::Join { weight: 0, .. } | Change::Weight { weight: 0, .. })
    };
    if body.changes.iter().any(no_weight) {
        let message = "a weight is a number from 1; nothing was done";
        return Err(Problem::invalid(message, "to remove a member, use the change `leave`"));
    }
    let mut set = ChangeSet::default();
    body.changes.into_iter().try_for_each(|change| add(&mut set, change))?;
    Ok((body.plan, set))
}

/// Parses the body of a plan request into its changes.
pub(crate) fn plan(body: &[u8]) -> Result<ChangeSet, Problem> {
    let (plan, changes) = read(body)?;
    if !plan.is_empty() {
        let message = "a plan has no ID before it is made; nothing was done";
        return Err(Problem::invalid(message, "leave out `plan`"));
    }
    Ok(changes)
}

/// Parses the body of an apply request into the request that makes the change.
pub(crate) fn apply(body: &[u8]) -> Result<Request, Problem> {
    let (plan, changes) = read(body)?;
    let basis = basis_of(&plan, &changes).map(str::to_owned).ok_or_else(|| {
        let message = format!("plan {plan} is for other changes; nothing was done");
        Problem::new(StatusCode::CONFLICT, "other_plan", message, "send the changes of the plan")
    })?;
    Ok(changes.into_request(basis))
}

/// The error for a change that the ring does not allow now.
pub(crate) fn refused(problem: Problem) -> Problem {
    let is_state = problem.code == "refused";
    Problem { status: if is_state { StatusCode::CONFLICT } else { problem.status }, ..problem }
}

/// The error for a change whose outcome is unknown.
pub(crate) fn undecided(why: String) -> Problem {
    let hint = "look at /v1/ring, and repeat the change only if it was not made";
    Problem::unknown("undecided", why, hint.to_owned())
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::Question;

    use super::*;
    use crate::render::plan_id;

    #[test]
    fn copies_are_a_number_or_one_for_each_zone() {
        let parse = |copies: &str| {
            let body = format!(r#"{{"changes":[{{"change":"copies","copies":{copies}}}]}}"#);
            plan(body.as_bytes()).ok().and_then(|set| set.copies).map(|it| it.to_string())
        };
        assert_eq!(parse("5.0").as_deref(), Some("5"));
        assert_eq!(parse(r#"{"west":2,"east":3,"north":0}"#).as_deref(), Some("east=3 west=2"));
        for wrong in [
            "0",
            "10",
            "2.5",
            "-1",
            "null",
            r#"{"a":5,"b":5}"#,
            "{}",
            r#""east=3""#,
            r#"{"a":"b=1"}"#,
            "[3]",
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_plan_and_its_change_have_the_same_words() {
        let body = br#"{"changes":[{"change":"leave","member":"n3"},{"change":"rebalance"}]}"#;
        let changes = plan(body).unwrap();
        let leave = ProposedChange::Leave { member: "n3".to_owned(), lost: false };
        assert_eq!(changes.changes, [leave, ProposedChange::Rebalance]);
        let id = plan_id("3f9a", &changes);
        let applied =
            |changes: &str| apply(format!(r#"{{"plan":"{id}","changes":[{changes}]}}"#).as_bytes());
        let same = applied(r#"{"change":"rebalance"},{"change":"leave","member":"n3"}"#).unwrap();
        assert!(
            matches!(same, Request::Question(Question::Change { basis, .. }) if basis == "3f9a")
        );
        assert_eq!(applied(r#"{"change":"rebalance"}"#).unwrap_err().code, "other_plan");
    }

    #[test]
    fn what_is_unknown_or_missing_is_refused() {
        for wrong in [
            "",
            "{}",
            r#"{"changes":[]}"#,
            r#"{"changes":[{"change":"rebalance","now":true}]}"#,
            r#"{"changes":[{"change":"leave"}]}"#,
            r#"{"changes":[{"change":"weight","member":"a","weight":0}]}"#,
            r#"{"changes":[{"change":"weight","member":"a","weight":1.5}]}"#,
            r#"{"changes":[{"change":"explode"}]}"#,
            r#"{"changes":[{"change":"copies","copies":3},{"change":"copies","copies":5}]}"#,
        ] {
            assert!(apply(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
