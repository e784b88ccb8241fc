//! Converts command-line arguments to ring changes, for both `plan` and `apply`.
//!
//! Invariant: the same arguments mean the same change in both. Not here: which arguments exist
//! (`args`).

use ringdove_protocol::ring::Copies;
use ringdove_protocol::wire::{ChangeSet, ProposedChange};

use crate::cli::args::{CopiesArgs, LeaveArgs, WeightArgs, ZoneArgs};
use crate::cli::error::CliError;
use crate::cli::render;

/// The changes that remove the named members.
pub(crate) fn leaves(args: &LeaveArgs) -> Vec<ProposedChange> {
    let leave = |member: &String| ProposedChange::Leave { member: member.clone(), lost: args.lost };
    args.members.iter().map(leave).collect()
}

/// The changes that give members new weights.
pub(crate) fn weights(args: &WeightArgs) -> Result<Vec<ProposedChange>, CliError> {
    let weight = |(member, weight): (&str, &str)| match weight.parse() {
        Ok(weight) if weight > 0 => {
            Ok(ProposedChange::Weight { member: member.to_owned(), weight })
        }
        Ok(_) | Err(_) => Err(CliError::usage(
            format!("invalid weight {weight:?} for {member}"),
            "give a number from 1; to remove a member: `ringdove apply leave NODE`",
        )),
    };
    pairs(&args.weights, "weight", "n1=2 n2=3")?.into_iter().map(weight).collect()
}

/// The changes that move members to other zones.
pub(crate) fn zones(args: &ZoneArgs) -> Result<Vec<ProposedChange>, CliError> {
    let pairs = pairs(&args.zones, "zone", "n1=attic n2=cellar")?.into_iter();
    let zone = |(member, zone): (&str, &str)| (member.to_owned(), zone.to_owned());
    Ok(pairs.map(zone).map(|(member, zone)| ProposedChange::Zone { member, zone }).collect())
}

/// The change of the replication factor.
pub(crate) fn copies(args: &CopiesArgs) -> Result<ChangeSet, CliError> {
    let copies = Copies::from_words(&args.copies);
    copies.map(ChangeSet::from).map_err(|why| CliError::usage(why.problem(), why.remedy()))
}

/// Parses `NODE VALUE` for one member, or `NODE=VALUE` for each of several.
fn pairs<'a>(
    words: &'a [String],
    what: &str,
    like: &str,
) -> Result<Vec<(&'a str, &'a str)>, CliError> {
    if let [member, value] = words
        && !(member.contains('=') && value.contains('='))
    {
        return Ok(vec![(member, value)]);
    }
    let pair = |word: &'a String| {
        word.split_once('=').ok_or_else(|| {
            let what = format!("no {what} given for {word}");
            CliError::usage(what, format!("give one for each member, like {like}"))
        })
    };
    words.iter().map(pair).collect()
}

/// The part of a plan ID that identifies the ring. It is an error if the plan is for other changes.
pub(crate) fn basis_of<'a>(id: &'a str, changes: &ChangeSet) -> Result<&'a str, CliError> {
    render::basis_of(id, changes).ok_or_else(|| {
        CliError::usage(
            format!("plan {id} is for another change"),
            "give the same arguments as in the plan, or plan this change: `ringdove plan --help`",
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::render::plan_id;

    fn words(words: &str) -> Vec<String> {
        words.split_whitespace().map(str::to_owned).collect()
    }

    fn weigh(text: &str) -> Result<Vec<ProposedChange>, CliError> {
        weights(&WeightArgs { weights: words(text) })
    }

    fn place(text: &str) -> Result<Vec<ProposedChange>, CliError> {
        zones(&ZoneArgs { zones: words(text) })
    }

    #[test]
    fn one_member_or_several_at_once() {
        let weight =
            |member: &str, weight| ProposedChange::Weight { member: member.to_owned(), weight };
        assert_eq!(weigh("a 2"), Ok(vec![weight("a", 2)]));
        assert_eq!(weigh("a=2"), Ok(vec![weight("a", 2)]));
        assert_eq!(weigh("a=2 b=1 c=3").map(|all| all.len()), Ok(3));
        let zone = |member: &str, zone: &str| ProposedChange::Zone {
            member: member.to_owned(),
            zone: zone.to_owned(),
        };
        assert_eq!(place("a r1"), Ok(vec![zone("a", "r1")]));
        assert_eq!(place("a=r1 b=r=2"), Ok(vec![zone("a", "r1"), zone("b", "r=2")]));
        assert_eq!(place("a="), Ok(vec![zone("a", "")]));
        for wrong in ["a", "a 0", "a=2 b=x", "a=2 b 3", "a 2 b 3"] {
            assert!(weigh(wrong).is_err(), "{wrong}");
        }
        assert_eq!(weigh("ann").expect_err("no weight").what, "no weight given for ann");
        assert_eq!(place("ann").expect_err("no zone").what, "no zone given for ann");
    }

    #[test]
    fn a_plan_is_for_its_change_alone() {
        let leaves = |text| leaves(&LeaveArgs { members: words(text), lost: false }).into();
        let id = plan_id("3f9ac201", &leaves("n3 n4"));
        assert_eq!(basis_of(&id, &leaves("n4 n3")), Ok("3f9ac201"));
        assert!(basis_of(&id, &leaves("n4")).is_err());
        assert_eq!(basis_of("3f9ac201", &leaves("n4")), Ok("3f9ac201"), "only the ring's part");
        assert_eq!(basis_of("", &leaves("n4")), Ok(""));
        let copies = |text| copies(&CopiesArgs { copies: words(text) }).expect("valid");
        let id = plan_id("3f9ac201", &copies("east=3 west=2"));
        assert_eq!(basis_of(&id, &copies("west=2 east=3")), Ok("3f9ac201"));
        assert!(basis_of(&id, &copies("east=2 west=3")).is_err());
    }
}
