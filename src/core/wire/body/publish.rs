//! The body of a published message.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::fields::{Malformed, WriteFields};
use crate::wire::{CHANNEL_BYTES_MAX, Publish};

/// | field | form |
/// |---|---|
/// | bucket | run of UTF-8 |
/// | crosses_buckets | flag |
/// | channel | run |
/// | message | the rest |
impl Body for Publish {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_run(self.bucket.as_bytes());
        out.put_flag(self.crosses_buckets);
        out.put_run(&self.channel);
        out.extend_from_slice(&self.message);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let bucket = fields.reader.text()?.to_owned();
        let (crosses_buckets, channel) = (fields.flag()?, fields.copied_run()?);
        if channel.len() > CHANNEL_BYTES_MAX {
            return Err(Malformed("the name of a channel is too long"));
        }
        Ok(Publish { bucket, crosses_buckets, channel, message: fields.rest() })
    }
}
