//! The steps of a replica set change, as scripts name them.
//!
//! Not here: when each node learns of the ring (`cluster::reconfiguration`), and whether a step is
//! allowed. Scripts may take any step.

use std::error::Error;

use ringdove_protocol::ring::{Change, Epoch, MemberNumber, Partition};

/// A member by its name in scripts.
pub(super) fn member(name: &str) -> Result<MemberNumber, Box<dyn Error>> {
    Ok(MemberNumber(name.trim_start_matches('n').parse()?))
}

/// Lets a partition take the step that these words name.
pub(super) fn step(
    partition: &mut Partition,
    epoch: Epoch,
    words: &[String],
) -> Result<(), Box<dyn Error>> {
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let replica_set = partition.row.clone();
    match (words.as_slice(), partition.change.take()) {
        (["prepare", incoming], None) => {
            let incoming = member(incoming)?;
            partition.former.retain(|former| *former != incoming);
            partition.change = Some(Change::Prepare { incoming, outgoing: None });
        }
        (["prepare", incoming, "for", outgoing], None) => {
            let (incoming, outgoing) = (member(incoming)?, Some(member(outgoing)?));
            partition.former.retain(|former| *former != incoming);
            partition.change = Some(Change::Prepare { incoming, outgoing });
        }
        (["switch"], Some(Change::Prepare { incoming, outgoing })) => {
            match outgoing {
                Some(outgoing) => hand_over(partition, outgoing, incoming),
                None => partition.row.push(incoming),
            }
            partition.change = Some(Change::Settle { incoming, before: vec![replica_set] });
        }
        (["give", incoming], Some(Change::Settle { incoming: outgoing, mut before })) => {
            let incoming = member(incoming)?;
            before.push(replica_set);
            hand_over(partition, outgoing, incoming);
            partition.change = Some(Change::Settle { incoming, before });
        }
        (["take-out"], Some(Change::Settle { incoming, mut before })) => {
            before.push(replica_set);
            partition.row.retain(|replica| *replica != incoming);
            partition.former.push(incoming);
            partition.change = Some(Change::Settle { incoming, before });
        }
        (["lose", lost], None) => {
            let lost = member(lost)?;
            partition.row.retain(|replica| *replica != lost);
            partition.former.push(lost);
            partition.change = Some(Change::Cover { lost, before: replica_set });
        }
        (["finish"], Some(_)) => {}
        (["forget", former], change) => {
            partition.change = change;
            let former = member(former)?;
            partition.former.retain(|other| *other != former);
            return Ok(());
        }
        (words, change) => {
            return Err(format!("{words:?} is not a step of a replica set with {change:?}").into());
        }
    }
    partition.since = epoch;
    Ok(())
}

fn hand_over(partition: &mut Partition, outgoing: MemberNumber, incoming: MemberNumber) {
    let replicas = partition.row.iter_mut();
    replicas.filter(|replica| **replica == outgoing).for_each(|replica| *replica = incoming);
    partition.former.retain(|member| *member != incoming);
    partition.former.push(outgoing);
}
