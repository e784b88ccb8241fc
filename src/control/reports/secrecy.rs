//! Reports problems with the cluster secret: there is none, or a rotation is only half done.
//!
//! The secrets themselves are in `security`.

use ringdove_protocol::ring::MemberNumber;

use crate::core::Core;
use crate::gossip::{Membership, RemoteMember};
use crate::problems::{Found, Problem, Subject};

/// Reports a missing secret, or a rotation that is half done on this node or on other members.
pub(crate) fn problems(core: &Core, members: Option<&Membership>) -> Vec<Found> {
    let elsewhere = members.map(|members| elsewhere(core, members)).unwrap_or_default();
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
    // A member with several secrets may have this node's newest one, in a later line.
    let has_several = |number: &MemberNumber| members.others[number].older_secrets;
    let problem = match secrecy.plain {
        true => Problem::HalfOpen { lagging: names },
        false if lagging.iter().any(has_several) => Problem::SecretOrder { names },
        false => Problem::TwoSecrets { lagging: names },
    };
    Some(problem.of(if lagging.is_empty() { Subject::Node } else { Subject::Members(lagging) }))
}

/// Members that still accept what this node no longer does: no secret at all, or an old one.
fn elsewhere(core: &Core, members: &Membership) -> Vec<Found> {
    let Some(secrecy) = core.secrecy else { return Vec::new() };
    let report = |accepts: &dyn Fn(&RemoteMember) -> bool, problem: fn(Vec<String>) -> Problem| {
        // A member that is down comes back with the file that it had, unless it has been replaced.
        let found = members.others.iter();
        let found =
            found.filter(|(number, known)| accepts(known) && !members.ring.never_answers(**number));
        let numbers: Vec<MemberNumber> = found.map(|(number, _)| *number).collect();
        let names = numbers.iter().map(|number| members.name_of(*number)).collect();
        (!numbers.is_empty()).then(|| problem(names).of(Subject::Members(numbers)))
    };
    let half_open = report(&|known| known.plain && !secrecy.plain, |names| {
        Problem::HalfOpenElsewhere { names }
    });
    // A member with another newest secret is ahead of this node in the rotation, not behind it.
    let two_secrets = report(
        &|known| known.older_secrets && !secrecy.older && known.secret == secrecy.newest,
        |names| Problem::TwoSecretsElsewhere { names },
    );
    half_open.into_iter().chain(two_secrets).collect()
}
