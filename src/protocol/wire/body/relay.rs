//! The bodies of the messages that carry a write through a relay. Both end with the body of a
//! `Store`, and have its flags, so that the fast path passes a write on without decoding it.

use super::{Body, BodyReader};
use crate::fields::Malformed;
use crate::wire::messages::relay::{decode_recipients, take_origin, take_recipients};
use crate::wire::{Relay, RelayRef, Relayed, Store, StoreReason};

/// | field | form |
/// |---|---|
/// | recipients | u8 count, from 1 to 9; each is a member u16 and a request ID u64 |
/// | store | the body of a `Store` whose reason is a write |
impl Body for Relay {
    fn flags(&self) -> u8 {
        self.store.flags()
    }

    fn set_flags(&mut self, flags: u8) {
        self.store.set_flags(flags);
    }

    fn put(&self, out: &mut Vec<u8>) {
        RelayRef::put_recipients(out, self.recipients.iter().copied());
        self.store.put(out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let recipients = decode_recipients(take_recipients(&mut fields.reader)?).collect();
        Ok(Relay { recipients, store: take_write(fields)? })
    }
}

/// | field | form |
/// |---|---|
/// | coordinator | u16 |
/// | epoch | u32 |
/// | store | the body of a `Store` whose reason is a write |
impl Body for Relayed {
    fn flags(&self) -> u8 {
        self.store.flags()
    }

    fn set_flags(&mut self, flags: u8) {
        self.store.set_flags(flags);
    }

    fn put(&self, out: &mut Vec<u8>) {
        RelayRef::put_origin(out, self.coordinator, self.epoch);
        self.store.put(out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let (coordinator, epoch) = take_origin(&mut fields.reader)?;
        Ok(Relayed { coordinator, epoch, store: take_write(fields)? })
    }
}

fn take_write(fields: &mut BodyReader<'_>) -> Result<Store, Malformed> {
    let store = Store::take(fields)?;
    match store.reason {
        StoreReason::Write => Ok(store),
        // These would pass the recipients' epoch fence.
        StoreReason::Repair | StoreReason::Hint | StoreReason::Sync => {
            Err(Malformed("only a client's write is relayed"))
        }
    }
}
