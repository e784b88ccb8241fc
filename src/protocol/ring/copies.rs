//! The replication factor: one number for the whole cluster, or one for each zone.
//!
//! Invariant: [`Settings::copies`](super::Settings) is always the total. Not here: how replica sets
//! reach their new size (`steps`), and what a step requires in each zone (`handover`).

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use serde::{Deserialize, Serialize};
use thiserror::Error;

use super::{Member, MemberNumber, Replacement, Ring, is_name};

/// The most copies that a running cluster can be changed to, in all zones together.
pub const COPIES_MAX: u8 = 9;

/// How many replicas each key should have.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[non_exhaustive]
pub enum Copies {
    /// This many, spread over as many zones as possible.
    Total(u8),
    /// This many in each named zone. Members of other zones hold no data.
    ByZone(BTreeMap<String, u8>),
}

/// Why words do not describe a valid replication factor.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{}; {}", self.problem(), self.remedy())]
pub struct BadCopies(String);

impl BadCopies {
    /// What is wrong with the words.
    pub fn problem(&self) -> &str {
        &self.0
    }

    /// The forms that are valid.
    pub fn remedy(&self) -> String {
        format!(
            "give one number, or a number for each zone, as in `east=3 west=3`; from 1 to \
             {COPIES_MAX} in all"
        )
    }
}

impl Copies {
    /// Parses `["5"]` or `["east=3", "west=3"]`. A zone with 0 copies is left out.
    pub fn from_words(words: &[impl AsRef<str>]) -> Result<Self, BadCopies> {
        let number = |text: &str| {
            text.parse().map_err(|_| BadCopies(format!("{text:?} is not a number of copies")))
        };
        let copies = match words {
            [word] if !word.as_ref().contains('=') => Copies::Total(number(word.as_ref())?),
            _ => {
                let mut by_zone = BTreeMap::new();
                for word in words.iter().map(AsRef::as_ref) {
                    let Some((zone, count)) = word.rsplit_once('=') else {
                        return Err(BadCopies(format!("{word:?} is not of the form ZONE=NUMBER")));
                    };
                    if by_zone.insert(zone.to_owned(), number(count)?).is_some() {
                        return Err(BadCopies(format!("the zone {zone:?} is named twice")));
                    }
                }
                by_zone.retain(|_, count| *count > 0);
                Copies::ByZone(by_zone)
            }
        };
        copies.check().map(|()| copies)
    }

    /// Checks that a running cluster can be changed to these copies.
    pub fn check(&self) -> Result<(), BadCopies> {
        for (zone, count) in self.zones() {
            if zone.is_empty() || !is_name(zone) {
                return Err(BadCopies(format!("{zone:?} is not the name of a zone")));
            }
            if count == 0 {
                return Err(BadCopies(format!("the zone {zone:?} has no copy")));
            }
        }
        match self.total() {
            0 => Err(BadCopies("there would be no copy".to_owned())),
            total if total > usize::from(COPIES_MAX) => {
                Err(BadCopies(format!("{total} copies are too many")))
            }
            _ => Ok(()),
        }
    }

    /// The copies in all zones together.
    pub fn total(&self) -> usize {
        match self {
            Copies::Total(total) => usize::from(*total),
            Copies::ByZone(by_zone) => by_zone.values().copied().map(usize::from).sum(),
        }
    }

    /// Whether copies are counted by zone.
    pub fn is_by_zone(&self) -> bool {
        matches!(self, Copies::ByZone(_))
    }

    /// Each zone with its copies, by name. There is none unless copies are counted by zone.
    pub fn zones(&self) -> impl Iterator<Item = (&str, u8)> {
        let by_zone = match self {
            Copies::Total(_) => None,
            Copies::ByZone(by_zone) => Some(by_zone),
        };
        by_zone.into_iter().flatten().map(|(zone, count)| (zone.as_str(), *count))
    }

    /// The words that [`Copies::from_words`] parses into these copies.
    pub fn to_words(&self) -> Vec<String> {
        match self {
            Copies::Total(total) => vec![total.to_string()],
            Copies::ByZone(_) => {
                self.zones().map(|(zone, count)| format!("{zone}={count}")).collect()
            }
        }
    }
}

impl fmt::Display for Copies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.to_words().join(" "))
    }
}

/// What a ring says about copies, zones and replacements, beside its `Settings` and `Member`s.
#[derive(Debug, Clone, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(default)]
#[non_exhaustive]
pub struct Placement {
    /// The copies in each zone. Empty unless copies are counted by zone.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub by_zone: BTreeMap<String, u8>,
    /// While the replication factor changes, the one to which an abort returns. After an abort it
    /// equals the current one until all replica sets are back at that size.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub previous: Option<Copies>,
    /// Members that hand over their partitions in order to change zones, with their next zones.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub next_zones: BTreeMap<MemberNumber, String>,
    /// The leaving members that others replace.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub replaced: BTreeMap<MemberNumber, Replacement>,
    /// The members that have lost planned replicas to others, because they were down. The ring is
    /// planned again when one is back.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub planned_around: BTreeSet<MemberNumber>,
}

impl Placement {
    /// Whether this says nothing.
    pub fn is_empty(&self) -> bool {
        *self == Placement::default()
    }
}

impl Ring {
    /// The replication factor.
    pub fn copies(&self) -> Copies {
        if self.counts_by_zone() {
            Copies::ByZone(self.placement.by_zone.clone())
        } else {
            Copies::Total(self.settings.copies)
        }
    }

    /// Sets the replication factor, without planning for it.
    pub fn set_copies(&mut self, copies: &Copies) {
        self.settings.copies = u8::try_from(copies.total()).unwrap_or(u8::MAX);
        self.placement.by_zone =
            copies.zones().map(|(zone, count)| (zone.to_owned(), count)).collect();
    }

    /// Whether copies are counted by zone. Only then do local quorums overlap while replicas move.
    #[inline]
    pub fn counts_by_zone(&self) -> bool {
        !self.placement.by_zone.is_empty()
    }

    /// The zone of a member, if the ring knows the member.
    pub fn zone_of(&self, number: MemberNumber) -> Option<&str> {
        self.member(number).map(|member| member.zone.as_str())
    }

    /// Whether a member should hold data: it neither leaves nor changes its zone, and its zone has
    /// copies.
    pub fn may_hold(&self, member: &Member) -> bool {
        !member.leaving
            && !self.placement.next_zones.contains_key(&member.number)
            && (!self.counts_by_zone() || self.placement.by_zone.contains_key(&member.zone))
    }

    /// The wanted size of a replica set: the number of copies, as far as there are members to hold
    /// them.
    pub fn wanted(&self) -> usize {
        if self.counts_by_zone() {
            self.placement.by_zone.keys().map(|zone| self.wanted_in(Some(zone))).sum()
        } else {
            self.wanted_in(None)
        }
    }

    /// The group within which a member's replicas are counted: its zone if copies are counted by
    /// zone, and otherwise `None`, the whole cluster.
    pub fn group_of(&self, number: MemberNumber) -> Option<&str> {
        self.zone_of(number).filter(|_| self.counts_by_zone())
    }

    /// The wanted number of a partition's replicas in a group of [`Ring::group_of`].
    pub fn wanted_in(&self, group: Option<&str>) -> usize {
        let copies = match group {
            Some(zone) => self.placement.by_zone.get(zone).copied().unwrap_or(0),
            None => self.settings.copies,
        };
        let holds = |member: &&Member| {
            self.may_hold(member) && group.is_none_or(|zone| member.zone == zone)
        };
        self.members.iter().filter(holds).take(copies.into()).count()
    }

    /// How many members of a replica set are in a group of [`Ring::group_of`].
    pub fn count_in(&self, replica_set: &[MemberNumber], group: Option<&str>) -> usize {
        replica_set.iter().filter(|replica| self.group_of(**replica) == group).count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Copies, BadCopies> {
        Copies::from_words(&Vec::from_iter(text.split_whitespace()))
    }

    #[test]
    fn words_are_parsed_and_printed_alike() {
        for text in ["1", "9", "east=3", "east=3 west=3", "a=b=2 c=1"] {
            assert_eq!(parse(text).expect("valid").to_string(), text);
        }
        assert_eq!(parse("west=0 east=3"), parse("east=3"));
        assert_eq!(parse("west=2 east=3").expect("valid").total(), 5);
    }

    #[test]
    fn bad_words_are_refused_with_the_reason() {
        for (text, why) in [
            ("", "no copy"),
            ("0", "no copy"),
            ("east=0", "no copy"),
            ("10", "10 copies are too many"),
            ("a=200 b=200", "400 copies are too many"),
            ("three", "\"three\" is not a number"),
            ("east=-1", "\"-1\" is not a number"),
            ("3 east=3", "\"3\" is not of the form"),
            ("east=1 east=2", "named twice"),
            ("=3", "not the name of a zone"),
        ] {
            let error = parse(text).expect_err(text).to_string();
            assert!(error.contains(why), "{text}: {error}");
        }
    }
}
