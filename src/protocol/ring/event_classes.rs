//! The classes of keyspace notifications that are turned on, in the letters of Redis's
//! `notify-keyspace-events`.
//!
//! Not here: the events of each class, and their messages (`wire::pubsub::notification`).

use std::fmt;
use std::ops::BitOr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use thiserror::Error;

/// The letter of each bit, in the order in which Redis prints them. Nothing here causes an event of
/// the classes `e`, `t` and `d`.
const LETTERS: &str = "g$lshzxetdnKE";
/// The bits that the letter `A` stands for.
const ALL: u16 = (1 << 10) - 1;

/// A set of classes of events, and of the two kinds of channels.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct EventClasses(u16);

/// A text that is no [`EventClasses`].
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum BadEventClasses {
    /// It has a letter that Redis does not know.
    #[error("Invalid event class character. Use 'Ag$lshzxeKEtmdn'.")]
    UnknownLetter,
    /// It asks for the events of reads.
    #[error("the class m is not supported: reads cause no events; leave it out")]
    KeyMisses,
}

impl EventClasses {
    /// No events.
    pub const NONE: Self = EventClasses(0);
    /// Commands for keys of any type.
    pub const GENERIC: Self = EventClasses(1);
    /// Commands on strings and counters.
    pub const STRING: Self = EventClasses(1 << 1);
    /// Commands on lists.
    pub const LIST: Self = EventClasses(1 << 2);
    /// Commands on sets.
    pub const SET: Self = EventClasses(1 << 3);
    /// Commands on hashes.
    pub const HASH: Self = EventClasses(1 << 4);
    /// Commands on sorted sets.
    pub const SORTED_SET: Self = EventClasses(1 << 5);
    /// Keys that expire.
    pub const EXPIRED: Self = EventClasses(1 << 6);
    /// Keys that are created.
    pub const NEW: Self = EventClasses(1 << 10);
    /// The channels that are named after keys.
    pub const KEYSPACE: Self = EventClasses(1 << 11);
    /// The channels that are named after events.
    pub const KEYEVENT: Self = EventClasses(1 << 12);
    /// Both kinds of channels.
    pub const CHANNELS: Self = EventClasses(Self::KEYSPACE.0 | Self::KEYEVENT.0);
    /// All classes that have events.
    pub const EVENTS: Self = EventClasses((Self::EXPIRED.0 * 2 - 1) | Self::NEW.0);

    /// Whether the set is empty.
    pub fn is_none(&self) -> bool {
        *self == Self::NONE
    }

    /// Whether both sets have a class or a kind of channel in common.
    #[inline]
    pub fn meets(self, other: Self) -> bool {
        self.0 & other.0 != 0
    }

    /// Whether events of one of these classes are sent. That needs a kind of channel, too.
    #[inline]
    pub fn reports(self, classes: Self) -> bool {
        self.meets(classes) && self.meets(Self::CHANNELS)
    }
}

impl BitOr for EventClasses {
    type Output = Self;

    #[inline]
    fn bitor(self, other: Self) -> Self {
        EventClasses(self.0 | other.0)
    }
}

impl FromStr for EventClasses {
    type Err = BadEventClasses;

    fn from_str(text: &str) -> Result<Self, BadEventClasses> {
        let bits = text.chars().try_fold(0, |bits, letter| match letter {
            'A' => Ok(bits | ALL),
            'm' => Err(BadEventClasses::KeyMisses),
            _ => Ok(bits | 1 << LETTERS.find(letter).ok_or(BadEventClasses::UnknownLetter)?),
        });
        bits.map(EventClasses)
    }
}

impl fmt::Display for EventClasses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (start, bits) = if self.0 & ALL == ALL { ("A", self.0 & !ALL) } else { ("", self.0) };
        let letters = LETTERS.char_indices().filter(|(at, _)| bits >> at & 1 == 1);
        write!(f, "{start}{}", String::from_iter(letters.map(|(_, letter)| letter)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn letters_are_read_in_any_order_and_printed_in_that_of_redis() {
        for (given, printed) in [("", ""), ("KEA", "AKE"), ("Egx", "gxE"), ("nK$$", "$nK")] {
            assert_eq!(given.parse::<EventClasses>().unwrap().to_string(), printed);
        }
        assert_eq!("Kq".parse::<EventClasses>(), Err(BadEventClasses::UnknownLetter));
        assert_eq!("Kä".parse::<EventClasses>(), Err(BadEventClasses::UnknownLetter));
        assert_eq!("KEAm".parse::<EventClasses>(), Err(BadEventClasses::KeyMisses));
    }

    #[test]
    fn an_event_needs_its_class_and_a_kind_of_channel() {
        let reports = |text: &str, class| text.parse::<EventClasses>().unwrap().reports(class);
        assert!(reports("Ex", EventClasses::EXPIRED) && reports("KA", EventClasses::SORTED_SET));
        assert!(!reports("A", EventClasses::EVENTS) && !reports("KE", EventClasses::EVENTS));
        assert!(!reports("KEA", EventClasses::NEW) && !reports("KEetd", EventClasses::EVENTS));
    }
}
