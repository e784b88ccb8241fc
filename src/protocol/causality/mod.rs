//! Dotted version vectors: dots, clocks, causal contexts, entries, and how they are joined.
//!
//! Every write has a unique name, its [`Dot`]. For each slot a replica keeps a [`DotSet`] of the
//! writes that it has applied, the *clock*. A client holds a set of the writes that it has seen,
//! its *causal context*. A write replaces exactly the values whose dots its context covers. Any
//! other value is concurrent with the write, and stays as a sibling. Wall clocks play no part.
//!
//! An example with one key, and two replicas A and B that cannot reach each other at first:
//!
//! ```text
//! put "tea"   at A, context {}        A: tea·a1            clock {a1}
//! put "milk"  at B, context {}        B: milk·b1           clock {b1}
//! anti-entropy                        both: tea·a1 milk·b1 clock {a1,b1}   siblings
//! get                                 shows both, context {a1,b1}
//! put "chai"  at A, context {a1,b1}   A: chai·a2           clock {a1..a2,b1}
//! B receives a2                       B: chai·a2           the context covers a1 and b1
//! ```
//!
//! The scheme is that of dotted version vectors with a clock per node and range (Preguiça, Baquero
//! et al., *Dotted Version Vectors*, 2010; Gonçalves, Almeida, Baquero, Fonte, *DottedDB*, SRDS
//! 2017): the clock is shared by all keys of a slot, so a deleted key needs no tombstone.
//!
//! Invariant: joins are commutative, associative, idempotent and monotone. A value leaves an entry
//! only when a delta that had seen it is applied. Not here: log records, frames, slots and time.

mod context;
mod counter_ranges;
mod dot;
mod entry;
mod fast_path_parser;
mod join;
mod renewal;
mod retired;
pub mod stored_ttl;
mod text;
mod value;
mod version_vector;

#[cfg(test)]
mod tests;

pub use context::{
    ContextError, MAC_BYTES, Secret, context_mac, open_borrowed, open_context, plain_context,
    put_document_head, put_sealed_context, put_stamped_context, seal_context, seal_stamped_context,
    split_document_head, stamp_of_context, unsealed,
};
pub use counter_ranges::CounterRanges;
pub use dot::{Actor, Dot};
pub use entry::{Applied, Delta, Entry};
pub use fast_path_parser::{ValueRef, VersionVectorRef, is_live, show_deadline};
pub use join::{Seen, join};
pub use renewal::{Renewal, Renewals, later};
pub use retired::{ListedTwice, Resolve, RetiredActors, Unresolved};
pub use value::{Meta, Value, as_shown};
pub use version_vector::DotSet;
