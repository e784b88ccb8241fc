//! Plans and changes of the ring, as HTTP clients write them.
//!
//! Invariant: a list of changes has the same meaning in a plan, when it is applied, and on the
//! command line.

use hyper::StatusCode;
use serde::Deserialize;
use serde::de::{Deserializer, Error};

use super::content::not_text;
use super::problem::Problem;
use crate::render::basis_of;
use crate::security::typed_number;
use crate::text;
use crate::wire::{ProposedChange, Question};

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

impl TryFrom<Change> for ProposedChange {
    type Error = Problem;

    fn try_from(change: Change) -> Result<Self, Problem> {
        Ok(match change {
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
        })
    }
}

fn read(body: &[u8]) -> Result<(String, Vec<ProposedChange>), Problem> {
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
    Ok((
        body.plan,
        body.changes.into_iter().map(ProposedChange::try_from).collect::<Result<_, _>>()?,
    ))
}

/// Parses the body of a plan request into its question and its changes.
pub(crate) fn plan(body: &[u8]) -> Result<(Question, Vec<ProposedChange>), Problem> {
    let (plan, changes) = read(body)?;
    if !plan.is_empty() {
        let message = "a plan has no ID before it is made; nothing was done";
        return Err(Problem::invalid(message, "leave out `plan`"));
    }
    Ok((Question::Plan { changes: changes.clone() }, changes))
}

/// Parses the body of an apply request into the question that makes the change.
pub(crate) fn apply(body: &[u8]) -> Result<Question, Problem> {
    let (plan, changes) = read(body)?;
    let basis = basis_of(&plan, &changes.clone().into()).map(str::to_owned).ok_or_else(|| {
        let message = format!("plan {plan} is for other changes; nothing was done");
        Problem::new(StatusCode::CONFLICT, "other_plan", message, "send the changes of the plan")
    })?;
    Ok(Question::Change { basis, changes })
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
    use super::*;
    use crate::render::plan_id;

    #[test]
    fn a_plan_and_its_change_have_the_same_words() {
        let body = br#"{"changes":[{"change":"leave","member":"n3"},{"change":"rebalance"}]}"#;
        let (Question::Plan { .. }, changes) = plan(body).unwrap() else { panic!("a plan") };
        let leave = ProposedChange::Leave { member: "n3".to_owned(), lost: false };
        assert_eq!(changes, [leave, ProposedChange::Rebalance]);
        let id = plan_id("3f9a", &changes.into());
        let applied =
            |changes: &str| apply(format!(r#"{{"plan":"{id}","changes":[{changes}]}}"#).as_bytes());
        let same = applied(r#"{"change":"rebalance"},{"change":"leave","member":"n3"}"#).unwrap();
        assert!(matches!(same, Question::Change { basis, .. } if basis == "3f9a"));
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
        ] {
            assert!(apply(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
