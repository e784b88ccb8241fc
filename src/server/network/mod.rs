//! What is known of connections before anything serves them: protocols, greetings, lanes, and who can hear whom.
//!
//! `lanes` → `links`.

pub(super) mod fronts;
pub(super) mod greet;
pub(super) mod lanes;
pub(super) mod links;
pub(super) mod listen;
pub(super) mod task_connections;
