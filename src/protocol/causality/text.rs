//! Dots and sets of dots as text: `1~00a1b2:9`, and `{1~00a1b2:1-7,9 2~00c3d4:1 closed=3}`.
//!
//! People read this text, and answers between nodes carry it. It shows only the last 24 of an
//! actor's 48 random bits, which is enough to tell two actors apart at a glance. So a dot must be
//! truncated with [`Dot::as_in_text`] before it is looked up in a parsed set.
//!
//! Invariant: only this module writes and parses the text.

use std::collections::BTreeMap;
use std::fmt::{self, Display};

use super::{Actor, CounterRanges, Dot, DotSet};

const NONCE_BITS_SHOWN: u64 = 0xff_ffff;

impl Actor {
    /// The actor as text, with `member` in place of the member number.
    pub fn called(self, member: impl Display) -> String {
        format!("{member}~{:06x}", self.nonce() & NONCE_BITS_SHOWN)
    }

    fn of_text(text: &str) -> Option<Self> {
        let (member, actor_nonce) = text.split_once('~')?;
        Some(Actor::new(member.parse().ok()?, u64::from_str_radix(actor_nonce, 16).ok()?))
    }
}

impl Display for Actor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.called(self.member()))
    }
}

impl Dot {
    /// The dot with its nonce truncated as in the text form.
    pub fn as_in_text(self) -> Self {
        Dot::new(
            Actor::new(self.actor.member(), self.actor.nonce() & NONCE_BITS_SHOWN),
            self.counter,
        )
    }
}

impl Display for Dot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.actor, self.counter)
    }
}

impl DotSet {
    /// Parses the text of a set, or of a single dot. Words that this release does not know are
    /// skipped, so that later releases can add some.
    pub fn of_text(text: &str) -> Self {
        let (mut by_actor, mut closed) = (BTreeMap::<Actor, CounterRanges>::new(), 0);
        for word in text.trim_matches(['{', '}']).split(' ') {
            if let Some(count) = word.strip_prefix("closed=") {
                closed = count.parse().unwrap_or(0);
            }
            let Some((actor, ranges)) = word.split_once(':') else { continue };
            let Some(actor) = Actor::of_text(actor) else { continue };
            for range in ranges.split(',') {
                let (first, last) = range.split_once('-').unwrap_or((range, range));
                if let (Ok(first @ 1..), Ok(last)) = (first.parse(), last.parse())
                    && first <= last
                {
                    by_actor.entry(actor).or_default().insert_range(first, last);
                }
            }
        }
        DotSet::unresolved(by_actor.into_iter().collect(), closed)
    }

    /// The set as text without braces, with each actor shown as `name` gives it.
    pub fn words(&self, name: impl Fn(Actor) -> String) -> String {
        let range = |(first, last)| match first == last {
            true => format!("{first}"),
            false => format!("{first}-{last}"),
        };
        let actor_text = |(actor, ranges): (Actor, &CounterRanges)| {
            format!("{}:{}", name(actor), ranges.iter().map(range).collect::<Vec<_>>().join(","))
        };
        let closed = (self.closed() > 0).then(|| format!("closed={}", self.closed()));
        self.by_actor().map(actor_text).chain(closed).collect::<Vec<_>>().join(" ")
    }
}

impl Display for DotSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{{{}}}", self.words(|actor| actor.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sets() -> impl Strategy<Value = DotSet> {
        let dot = (1..4u16, 0..3u64, 1..12u64);
        let dot = dot.prop_map(|(member, actor_nonce, n)| {
            Dot::new(Actor::new(member, actor_nonce << 20), n)
        });
        prop::collection::vec(dot, 0..30).prop_map(DotSet::from_iter)
    }

    proptest! {
        #[test]
        fn a_set_comes_back_from_its_text(set in sets(), closed in 0..3u32) {
            let set = DotSet::unresolved(set.by_actor().map(|(at, ranges)| (at, ranges.clone())).collect(), closed);
            let read = DotSet::of_text(&set.to_string());
            prop_assert_eq!(read.to_string(), set.to_string());
        }

        #[test]
        fn any_text_is_read(text in "[{}0-3~:,= a-]{0,30}") {
            DotSet::of_text(&text);
        }

        #[test]
        fn minus_leaves_the_dots_that_only_one_set_has(one in sets(), other in sets()) {
            let left = one.minus(&other);
            let dots = (1..4).flat_map(|member| (0..3).map(move |actor_nonce| Actor::new(member, actor_nonce << 20)));
            for dot in dots.flat_map(|actor| (1..12).map(move |n| Dot::new(actor, n))) {
                prop_assert_eq!(left.contains(dot), one.contains(dot) && !other.contains(dot));
            }
            prop_assert!(left.is_within(&one));
        }
    }

    #[test]
    fn text_names_actors_by_their_last_bits() {
        let dot = Dot::new(Actor::new(1, 0x77_0000_a1b2), 9);
        assert_eq!(dot.to_string(), "1~00a1b2:9");
        let read = DotSet::of_text(&dot.to_string());
        assert!(read.names(dot.as_in_text()) && !read.names(dot));
        let known = "{1~00a1b2:1-7,9 2~00c3d4:1 closed=3}";
        let later = "{1~00a1b2:1-7,9 later 2~00c3d4:0,1 new~3:1 closed=3}";
        assert_eq!(DotSet::of_text(later).to_string(), known);
        assert!(DotSet::of_text("").is_empty() && DotSet::of_text("{}").is_empty());
    }
}
