//! The first start on the directory of a cluster that is too old for a rolling upgrade.
//!
//! Such a cluster is upgraded with a full stop. If an operator restarts one node after the other
//! instead, the first must refuse while the older release can still open its directory.
//!
//! Invariant: the directory is not written to before this check has passed. An older member that the
//! check misses is refused later, like any node that is too old (`control`).

use std::time::Duration;

use ringdove_control::{ControlState, RollCall};

use super::peers::Peers;
use crate::server::data::config::{NodeConfig, StartError};

/// How long the other members have to answer. After a full stop none does, so each node waits this
/// long once.
const ROLL_CALL_TIME: Duration = Duration::from_secs(2);

/// Fails if the cluster of this state needs a full stop, and has not had one. Blocks.
pub(super) fn check(
    config: &NodeConfig,
    state: &ControlState,
    peers: &mut Peers<'_>,
) -> Result<(), StartError> {
    if !state.is_too_old_for_rolling_upgrade() {
        return Ok(());
    }
    if config.hold_protocol {
        return Err(StartError::CannotHoldProtocol);
    }
    if state.ring.is_some() && !state.has_others() {
        return Ok(());
    }
    let verdict = |roll_call: &RollCall, waited| match roll_call.older_member() {
        Some(member) => Some(Err(StartError::NeedsFullStop { member: member.to_owned() })),
        None => (waited >= ROLL_CALL_TIME).then_some(Ok(())),
    };
    peers.ask(state, None, verdict).unwrap_or(Ok(()))
}
