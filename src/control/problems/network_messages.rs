//! The texts of problems about other clusters, cluster names, and addresses that do not work.
//!
//! The texts of all other problems are in `messages`, `member_messages` and `zone_messages`.

use ringdove_protocol::wire::datagram::JoinRefusal;

use super::ClusterSeen;
use super::kinds::Problem;
use crate::founding::cluster_name;

/// The fact, the effect and the remedy of a problem; `None` if its text is not in this module.
pub(super) fn words(problem: &Problem) -> Option<[String; 3]> {
    Some(match problem {
        Problem::OtherCluster { theirs, ours, kept } => {
            let named = if theirs.name.is_empty() {
                String::new()
            } else {
                format!(" ({:?})", theirs.name)
            };
            let remedy = match theirs.may_be_merged_with(ours) {
                false => "Correct this node's seeds, or their DNS records.".to_owned(),
                true if theirs.addr == kept.addr => ours.merge_into(kept),
                true => theirs.merge_into(kept),
            };
            // Importing a backup that is only being tried would bring deleted keys back.
            let is_alone = |it: &ClusterSeen| it.size.is_some_and(|size| size.members == 1);
            let detached = match is_alone(theirs) || is_alone(ours) {
                true => " Run detached backups without seeds.",
                false => "",
            };
            [
                format!(
                    "{} belongs to another cluster, {}{named}, with {}.",
                    theirs.addr,
                    theirs.id,
                    theirs.contents()
                ),
                format!(
                    "This cluster, {}, has {}. The two share no data.{detached}",
                    ours.id,
                    ours.contents()
                ),
                remedy,
            ]
        }
        Problem::OtherClusterName { name, addr, theirs, ours, is_member, merge } => [
            format!(
                "{name} ({addr}) has {}, and this node has {}.",
                cluster_name(theirs),
                cluster_name(ours)
            ),
            match is_member {
                true => "Both are members, and serve as before.",
                false => "It calls this node, and is kept out.",
            }
            .to_owned(),
            match (is_member, merge) {
                (true, _) => "Restart the members one by one with the same --cluster.",
                (false, Some(merge)) => merge,
                (false, None) => "Correct its seeds, or start both with the same --cluster.",
            }
            .to_owned(),
        ],
        Problem::UnusableAddress { name, addr, why, is_member } => {
            let fault = match why {
                JoinRefusal::Loopback => "is a loopback address",
                JoinRefusal::Taken => "belongs to a member that is up",
                JoinRefusal::Unreachable
                | JoinRefusal::ClusterName
                | JoinRefusal::Namesake
                | JoinRefusal::RolledBack
                | JoinRefusal::Other => "does not lead to it from here",
            };
            let (state, effect) = match is_member {
                true => ("is running", "It counts as down."),
                false => ("wants to join", "It is not admitted."),
            };
            [
                format!("{name} {state}, but its address {addr} {fault}."),
                effect.to_owned(),
                format!("Restart {name} with an --advertise of its own that the members reach."),
            ]
        }
        Problem::SeedWithOtherSecret { addr } => [
            format!(
                "The node at the seed address {addr} has another secret than this node, or none."
            ),
            "It is no member, and may be in a second cluster.".to_owned(),
            "If the seed is wrong, correct it. Otherwise give both nodes the same secret file."
                .to_owned(),
        ],
        Problem::SharedAddress { name, addr } => [
            format!("This node advertises {addr}, but {name} answers there."),
            "Other members cannot reach this node.".to_owned(),
            "Restart it with an --advertise of its own.".to_owned(),
        ],
        _ => return None,
    })
}
