//! Samples of the questions that a node asks all members, and of the end of a lane.

use ringdove_protocol::wire::*;

use super::Sample;
use super::parts::framed;
use crate::Spoken;

fn between_members(message: ActivityMessage) -> Sample {
    let payload = Payload::Activity(Box::new(message));
    Sample { spoken: Spoken::of(framed(payload)), fields: Vec::new() }
}

pub(super) fn top() -> Sample {
    between_members(ActivityMessage::Query(ActivityQuery::Top { bucket: Some("cart".to_owned()) }))
}

/// Further forms of activities, and the end of a lane, each with the name of its vector.
pub fn with_activity() -> [(&'static str, Sample); 4] {
    let query = |query| between_members(ActivityMessage::Query(query));
    let digest = "e0e1f9fabfc9d4800c877a703b823ac0578ff8db".to_owned();
    let scripts = SharedScripts { generation: 2, sources: vec!["return 1".into()] };
    let header = framed(());
    let end = LaneEnd::frame(header.slot, header.epoch);
    [
        ("activity-share-script", query(ActivityQuery::ShareScript(Some(digest)))),
        ("activity-await-epoch", query(ActivityQuery::AwaitEpoch(6))),
        ("activity-scripts", between_members(ActivityMessage::Scripts(scripts))),
        ("lane-end", Sample { spoken: Spoken::Message(end), fields: Vec::new() }),
    ]
}
