//! The server's part in the garbage collection of actor IDs: it passes the steps of a retirement
//! between the threads of a node, and completes them when a detached backup starts.
//!
//! 1. Each shard reports the actors that its clocks name ([`ControlEvent::ActorsSeen`]).
//! 2. The control machine asks every shard to fence the candidates ([`fence_on_all_shards`]).
//! 3. Each shard confirms or denies ([`ControlEvent::RetirementVotes`]). Once all shards of all
//!    members have confirmed, the ring lists the actors as retired, and the shards learn of that
//!    from their next view.
//!
//! A shard may also retire the node's own actor ID. The other shards of the node then follow
//! ([`retirement_notices`]).
//!
//! Not here: any decision (`shard/actor_gc`, `control/leader/actor_gc.rs`).
//!
//! [`ControlEvent::ActorsSeen`]: super::queues::control_mailbox::ControlEvent::ActorsSeen
//! [`ControlEvent::RetirementVotes`]: super::queues::control_mailbox::ControlEvent::RetirementVotes

use ringdove_control::ControlState;
use ringdove_core::storage::Store;
use ringdove_protocol::causality::Actor;

use super::data::config::StartError;
use super::queues::inbox::{Completion, Mailbox};
use super::state::driver_context::DriverContext;

/// Asks every shard of this node to refuse new writes of `actors`, and to vote on their retirement.
pub(super) fn fence_on_all_shards(drivers: &[Mailbox], actors: &[Actor]) {
    for driver in drivers {
        driver.complete(Completion::FenceActors(actors.to_vec()));
    }
}

/// The messages that tell the node's other drivers that this driver's shard has replaced the actor
/// ID `old` by `new`. Each comes with the number of the driver that it is for.
pub(super) fn retirement_notices(
    context: &DriverContext,
    old: Actor,
    new: Actor,
) -> impl Iterator<Item = (u16, Completion)> {
    let drivers = 0..context.drivers.len() as u16;
    let others = drivers.filter(|driver| *driver != context.number);
    others.map(move |driver| (driver, Completion::ActorRetired(old, new)))
}

/// Fences, in the logs of a detached backup, the actors that were retired while the backup was
/// made.
///
/// A shard that first learned of these actors from the ring would empty its slots, in order to copy
/// them from replicas that the detached cluster does not have.
pub(super) fn fence_retired_actors<'a>(
    state: &ControlState,
    stores: impl Iterator<Item = &'a mut Store>,
) -> Result<(), StartError> {
    let retired = state.ring.as_ref().map_or(&[][..], |ring| ring.dead.actors());
    for (shard, store) in (0..).zip(stores) {
        for actor in retired {
            if !store.retired().contains(*actor) && !store.refuses(*actor) {
                store.stage_refused(*actor);
            }
        }
        store.make_durable().map_err(|why| StartError::Store { shard, why })?;
    }
    Ok(())
}
