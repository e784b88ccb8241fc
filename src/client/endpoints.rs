//! The addresses that a client can dial: the endpoints that it was given, and some members that it has
//! learnt of.
//!
//! Only a few members are kept, so that neither a failover nor the retries of a refused request take
//! longer in a large cluster.
//!
//! Invariants: this module is pure, and a member keeps its index for as long as it is chosen. Not
//! here: asking for the members (`pool::members`), and the order of dialling (`failover`).

use ringdove_protocol::wire::MemberInfo;

/// The most members that a client keeps besides its endpoints.
pub(super) const MEMBERS_MAX: usize = 4;

/// The given endpoints, followed by [`MEMBERS_MAX`] places for members.
#[derive(Debug)]
pub(super) struct Endpoints {
    given: Vec<String>,
    members: [Option<String>; MEMBERS_MAX],
}

impl Endpoints {
    pub(super) fn new(given: Vec<String>) -> Self {
        Endpoints { given, members: Default::default() }
    }

    pub(super) fn given(&self) -> &[String] {
        &self.given
    }

    /// How many addresses there are now.
    pub(super) fn len(&self) -> usize {
        self.given.len() + self.members.iter().flatten().count()
    }

    /// The address with an index. `None` for a place that has no member.
    pub(super) fn get(&self, at: usize) -> Option<&String> {
        self.given.get(at).or_else(|| self.members.get(at - self.given.len())?.as_ref())
    }

    /// Chooses among the members that the node at an index has listed. Of equally good ones the first
    /// are taken, so the caller shuffles them.
    pub(super) fn choose(&mut self, listed: &[MemberInfo], asked: usize) {
        let Some(own) = listed.iter().find(|it| it.me) else { return };
        let stays = |it: &MemberInfo| !it.state.ends_with('L');
        // A local request counts the replicas in the zone of the node that takes it, so a failover
        // must not change the zone if there is a choice.
        let has_neighbour = listed.iter().any(|it| !it.me && it.zone == own.zone && stays(it));
        let is_candidate = |it: &&MemberInfo| {
            // An endpoint may be a host name for the very node that has answered.
            let is_given = self.given.contains(&it.addr) || it.me && asked < self.given.len();
            !is_given && (it.zone == own.zone || !has_neighbour)
        };
        let mut chosen = Vec::from_iter(listed.iter().filter(is_candidate));
        // Members that are down are still kept, because it may be the answering node that is cut off.
        chosen.sort_by_key(|it| {
            let is_known = self.members.iter().flatten().any(|addr| *addr == it.addr);
            (!stays(it), !it.state.starts_with('U'), !is_known)
        });
        chosen.truncate(MEMBERS_MAX);
        for place in &mut self.members {
            place.take_if(|addr| chosen.iter().all(|it| it.addr != *addr));
        }
        for member in chosen {
            if !self.members.iter().flatten().any(|addr| *addr == member.addr)
                && let Some(free) = self.members.iter_mut().find(|it| it.is_none())
            {
                *free = Some(member.addr.clone());
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Members such as `b:UN:east`, of which the first has answered.
    fn listed(members: &str) -> Vec<MemberInfo> {
        let member = |(text, number): (&str, u16)| {
            let [addr, state, zone] = Vec::from_iter(text.split(':'))[..] else { panic!("{text}") };
            MemberInfo {
                name: addr.to_owned(),
                id: String::new(),
                addr: addr.to_owned(),
                zone: zone.to_owned(),
                state: state.to_owned(),
                leader: false,
                me: number == 0,
                number,
                share_percent: String::new(),
                seen_ms: None,
                note: String::new(),
                weight: 1,
            }
        };
        members.split(' ').zip(0..).map(member).collect()
    }

    fn places(endpoints: &Endpoints) -> String {
        (0..=MEMBERS_MAX).map(|at| endpoints.get(at).map_or("-", String::as_str)).collect()
    }

    #[test]
    fn live_members_that_stay_are_preferred_and_keep_their_places() {
        let mut endpoints = Endpoints::new(vec!["A".to_owned()]);
        endpoints.choose(&listed("a:UN: b:UL: c:DN: d:UN: e:UJ: f:UN: g:UN: h:UN:"), 0);
        assert_eq!(places(&endpoints), "Adefg");
        endpoints.choose(&listed("a:UN: h:UN: g:UN: f:UN: e:UL: d:UN:"), 0);
        assert_eq!(places(&endpoints), "Adhfg");
        endpoints.choose(&listed("f:UN: g:DN:"), 3);
        assert_eq!((places(&endpoints).as_str(), endpoints.len()), ("A--fg", 3));
    }

    #[test]
    fn a_client_stays_in_its_zone_unless_its_node_is_alone_there() {
        let mut endpoints = Endpoints::new(vec!["a".to_owned()]);
        endpoints.choose(&listed("a:UN:east b:UN:west c:DN:east"), 0);
        assert_eq!(places(&endpoints), "ac---");
        endpoints.choose(&listed("a:UN:east b:UN:west c:UN:north"), 0);
        assert_eq!(places(&endpoints), "acb--");
    }
}
