//! Deletes many keys of one bucket for a client, as batched commands.
//!
//! So the deletes share their hand-offs between threads, their frames and their fsyncs, and none of
//! them has the state of a request.
//!
//! Invariant: the answer names each key on which the request may have had an effect. The client sends
//! a request of its own for any other key, which gives the reason if that fails too.

use ringdove_core::shard::event::{Origin, ReservedConnection};
use ringdove_protocol::key::{Key, is_serial_bucket};
use ringdove_protocol::ring::{BucketPolicy, Token};
use ringdove_protocol::wire::{
    BatchTerms, BatchedReply, ClusterAnswer, DeleteKeys, DeletedKeys, KeyAccess, Response,
};
use ringdove_resp::put_batched_delete;

use super::batches::{Deletion, Sender};
use super::driver::Driver;
use crate::server::queues::inbox::frame_of;

/// The number of a command is the ID of its deletion, followed by this many bits for its key's index.
const INDEX_BITS: u32 = u16::BITS;

impl Driver {
    /// Adds a delete for each key to the batch of its shard.
    pub(super) fn delete_keys(&mut self, origin: Origin, DeleteKeys { bucket, keys }: DeleteKeys) {
        let policy = self.shard.view().and_then(|view| view.ring.policies.of(&bucket));
        let qualifies =
            !is_serial_bucket(&bucket) && policy.is_none_or(BucketPolicy::leaves_deletes_alone);
        let names = keys.iter().take(if qualifies { DeleteKeys::KEYS_MAX } else { 0 });
        let valid = |(index, name): (u64, _)| Some((index, Key::new(&bucket, name).ok()?));
        let keys = Vec::from_iter((0..).zip(names.map(AsRef::as_ref)).filter_map(valid));
        let deletion = Deletion { origin, unanswered: keys.len(), answer: DeletedKeys::default() };
        if keys.is_empty() {
            return self.end_deletion(deletion);
        }
        let id = self.batches.next_id;
        self.batches.next_id += 1;
        self.batches.deletions.insert(id, deletion);
        for (index, key) in keys {
            let token = Token::of(&key);
            let batch = &mut self.batches.open[usize::from(token.slot().shard(self.shards))];
            let put_body = |out: &mut Vec<u8>| put_batched_delete(&key, out);
            let offset =
                batch.commands.push(token, KeyAccess::Overwrite, BatchTerms::QUORUM, put_body);
            let number = id << INDEX_BITS | index;
            batch.senders.push(Sender {
                connection: ReservedConnection::Deletion.id(),
                number,
                offset,
            });
            if batch.commands.is_full() {
                self.send_batches();
            }
        }
    }

    /// Notes what has become of one delete, and answers the client after the last.
    pub(super) fn on_deleted(&mut self, number: u64, reply: BatchedReply<'_>) {
        let id = number >> INDEX_BITS;
        let index = number as u16;
        let deletion = self.batches.deletions.get_mut(&id).expect("each command gets one reply");
        match reply {
            BatchedReply::Done(_) | BatchedReply::Short(_) => deletion.answer.deleted.push(index),
            BatchedReply::Unknown { .. } => deletion.answer.unknown.push(index),
            BatchedReply::Declined => {}
        }
        deletion.unanswered -= 1;
        if deletion.unanswered == 0 {
            let deletion = self.batches.deletions.remove(&id).expect("it was found above");
            self.end_deletion(deletion);
        }
    }

    fn end_deletion(&mut self, Deletion { origin, answer, .. }: Deletion) {
        let answer = Response::ClusterAnswer(ClusterAnswer::Deleted(answer));
        self.reply(origin, frame_of(origin.request, answer));
    }
}
