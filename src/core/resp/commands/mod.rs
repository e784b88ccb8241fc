//! The table of commands, and their handlers.

mod collection;
mod command_flags;
mod connection;
mod databases;
mod expire;
mod failover;
mod info;
mod key;
mod key_pages;
mod keyspace;
mod pubsub;
mod rd;
mod rename;
mod scan;
mod script_calls;
mod scripts;
mod set;
mod sorted_set;
mod string;
mod table;
mod times;
mod transaction;
mod unsupported;

pub use key::supersedes;
pub use scripts::{is_script, load_early};
pub use table::{Footprint, begin, begin_all, can_share_request, check};
