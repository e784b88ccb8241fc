//! Names the values that a member cannot read and no other replica has, each with the command that
//! gives it up.
//!
//! The shards find those values.

use data_encoding::{BASE64, BASE64URL_NOPAD};
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::ring::Ring;
use ringdove_protocol::shell::Command;
use ringdove_protocol::wire::UnreadableKey;

use crate::core::Core;
use crate::local_node::notice::{Notice, Severity};
use crate::problems::{Found, Problem};
use crate::ring_analysis::member_names::name;

/// One problem for each key, as the members reported them when a client last asked.
pub(crate) fn problems<'a>(core: &'a Core, ring: &'a Ring) -> impl Iterator<Item = Found> + 'a {
    core.recovering.iter().flat_map(move |(number, lacks)| {
        lacks.unreadable.iter().map(move |unreadable| {
            let (member, key) = (name(ring, *number), &unreadable.key);
            let fact = format!("{member} cannot read a value of key {key} from its disk, and no other replica has it.");
            let command = give_up(unreadable).in_backticks();
            let notice = Notice::new("unreadable-value", Severity::Bad, fact)
                .effect("Reads of the key may fail, and rebalancing waits for it.")
                .remedy(format!("To give up that value and keep all others: {command}."));
            Problem::Notice(notice).of_member(*number)
        })
    })
}

/// The command that deletes the unreadable values of a key.
fn give_up(UnreadableKey { key, context }: &UnreadableKey) -> Command {
    let mut delete = Command::new("delete");
    if key.bucket() != DEFAULT_BUCKET {
        delete = delete.option("-b", key.bucket());
    }
    delete = delete.option("--context", BASE64URL_NOPAD.encode(context));
    // No argument can hold a zero byte.
    match key.key().contains(&0) {
        true => delete.flags("--key-base64").argument(BASE64.encode(key.key())),
        false => delete.argument(key.key()),
    }
}
