//! Garbage collection of actor IDs.
//!
//! A dot names a write by an actor ID and a counter, and a node draws a new actor ID whenever it
//! may have lost data. Without garbage collection, every clock and every causal context would name
//! every actor that ever wrote. So the ring keeps an append-only list of *retired* actors
//! ([`RetiredActors`](ringdove_protocol::causality::RetiredActors)), and a dot set says `closed = n` instead of
//! naming the dots of the first `n` actors on that list.
//!
//! An actor ID goes through these stages:
//!
//! 1. **Out of use** (`actors`). Its node restarts under a new ID, leaves for good, or gives the ID
//!    up because some of its dots may be lost.
//! 2. **Reported** (`vote`). Each shard scans its clocks, and reports the actors that the ring does
//!    not list. The leader collects the reports (`control/leader/actor_gc.rs`).
//! 3. **Fenced** (`vote`, `actors`). The leader asks the actor's own member whether the ID is in
//!    use, and then every other member. Each shard durably records that it accepts no new write of
//!    the actor, and votes for listing it once it holds no hint and no open proposal of it. From
//!    then on, every dot of the actor that any replica will ever have is on some replica's disk.
//! 4. **Listed** (`retired_list`). When all shards of all members have voted, the next ring lists
//!    the actor. A copy that has dots of a listed actor but no record of the fence was restored
//!    from an older backup, so its slots are reset (`shard::rebalancing::slot_reset`).
//! 5. **Folded** (`fold`). During anti-entropy the replicas of a slot report their dots of listed
//!    actors. A replica that has all of these dots, and sees that no other replica lacks any,
//!    raises `closed` in the slot's clock.
//!
//! Invariant: no actor is listed while a shard could still accept a new write of it, and none is
//! folded before the replicas agree on its dots.

mod actors;
mod fold;
mod retired_list;
mod rollback;
mod vote;

pub(super) use fold::Folding;
pub(super) use vote::ActorVotes;
