//! The body of a published message.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::key::KEY_BYTES_MAX;
use crate::wire::{CHANNEL_BYTES_MAX, Publish};

/// The origin of a keyspace notification.
const EVENT: u8 = 2;

/// | field | form |
/// |---|---|
/// | bucket | byte string of UTF-8 |
/// | origin | u8: 0 for a client, 1 for one whose message crosses buckets, 2 for an event |
/// | event_id | u64, only for an event |
/// | channel | byte string |
/// | message | the rest |
impl Body for Publish {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte_string(self.bucket.as_bytes());
        match self.event_id {
            Some(id) => {
                out.put_byte(EVENT);
                out.put_u64_le(id);
            }
            None => out.put_flag(self.crosses_buckets),
        }
        out.put_byte_string(&self.channel);
        out.extend_from_slice(&self.message);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let bucket = fields.reader.text()?.to_owned();
        let origin = fields.reader.byte()?;
        if origin > EVENT {
            return Err(Malformed("the origin of a message is unknown"));
        }
        let event_id = if origin == EVENT { Some(fields.reader.u64_le()?) } else { None };
        let channel = fields.copied_byte_string()?;
        // The channel of an event may end with a key.
        if channel.len() > CHANNEL_BYTES_MAX + event_id.map_or(0, |_| KEY_BYTES_MAX) {
            return Err(Malformed("the name of a channel is too long"));
        }
        Ok(Publish {
            bucket,
            crosses_buckets: origin == 1,
            event_id,
            channel,
            message: fields.rest(),
        })
    }
}
