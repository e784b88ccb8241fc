//! How a driver keeps an overload harmless: excess requests stay in the sockets, or are refused before
//! they have any effect.
//!
//! - `limit` decides how many commands the driver's clients may have in flight together.
//! - `fair_queue` decides whose commands those are. Both are pure: they are given the time.
//! - `client_turns` has the state with which the driver reads its clients accordingly.
//!
//! A native request counts as one command. A Redis command counts as one for each key that it names, or
//! for every four arguments if that is more.

mod client_turns;
mod fair_queue;
mod limit;

pub(super) use client_turns::ClientTurns;
pub(super) use fair_queue::Allowance;
