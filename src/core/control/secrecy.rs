//! Reports problems with the cluster secret: there is none, or a rotation is only half done.
//!
//! The secrets themselves are in `security`.

use super::core::Core;
use super::membership::Membership;
use super::problems::{Found, Problem, Subject};
use crate::ring::MemberNumber;

/// Reports a missing secret, or a rotation that is half done on this node or on other members.
pub(super) fn problems(core: &Core, members: Option<&Membership>) -> Vec<Found> {
    let elsewhere = members.and_then(|members| half_open_elsewhere(core, members));
    here(core, members).into_iter().chain(elsewhere).collect()
}

fn here(core: &Core, members: Option<&Membership>) -> Option<Found> {
    let (secrecy, advertised) = (core.secrecy?, core.me.config.advertise);
    // Others may reach a node that advertises a loopback address.
    let addr = core.me.listen.filter(|_| advertised.ip().is_loopback()).unwrap_or(advertised);
    if secrecy.newest == 0 {
        let open = !addr.ip().is_loopback();
        return open.then(|| Problem::Open { addr }.of(Subject::Node));
    }
    if !secrecy.plain && !secrecy.older {
        return None;
    }
    let members = members?;
    let lags = |number: &MemberNumber| {
        members.others.get(number).is_some_and(|it| it.secret != secrecy.newest)
    };
    let lagging: Vec<MemberNumber> = members.others.keys().copied().filter(lags).collect();
    let names = lagging.iter().map(|number| members.name_of(*number)).collect();
    let problem = match secrecy.plain {
        true => Problem::HalfOpen { lagging: names },
        false => Problem::TwoSecrets { lagging: names },
    };
    Some(problem.of(if lagging.is_empty() { Subject::Node } else { Subject::Members(lagging) }))
}

/// Members that still let in nodes and clients without a secret, though this one no longer does.
fn half_open_elsewhere(core: &Core, members: &Membership) -> Option<Found> {
    if core.secrecy?.plain {
        return None;
    }
    let open = members.others.iter().filter(|(_, known)| known.up && known.plain);
    let open: Vec<MemberNumber> = open.map(|(number, _)| *number).collect();
    let names = open.iter().map(|number| members.name_of(*number)).collect();
    (!open.is_empty()).then(|| Problem::HalfOpenElsewhere { names }.of(Subject::Members(open)))
}
