//! The bodies of messages between coordinators and replicas about single keys.

use super::parts::WriteParts;
use super::{Body, BodyReader};
use crate::causality::DotSet;
use crate::fields::{Malformed, WriteFields};
use crate::ring::MemberNumber;
use crate::wire::{
    Decline, FLAG_DIGEST, FLAG_LOCAL, FLAG_OVERWRITES, Fetch, Fetched, KeepHint, Recalled, Store,
    StoreReason, WriteAttempt,
};

/// The flags of a [`Fetched`].
const RECOVERING: u8 = 1;
pub(in crate::wire) const HAS_SUBKEYS: u8 = 2;

fn flag(flag: u8, is_set: bool) -> u8 {
    if is_set { flag } else { 0 }
}

/// | field | form |
/// |---|---|
/// | reason | u8: 0 write, 1 read repair, 2 hint, 3 anti-entropy |
/// | key | key |
/// | delta | delta |
///
/// `overwrites` and `local` are flags of the header.
impl Body for Store {
    fn flags(&self) -> u8 {
        flag(FLAG_OVERWRITES, self.overwrites) | flag(FLAG_LOCAL, self.local)
    }

    fn set_flags(&mut self, flags: u8) {
        self.overwrites = flags & FLAG_OVERWRITES != 0;
        self.local = flags & FLAG_LOCAL != 0;
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(match self.reason {
            StoreReason::Write => 0,
            StoreReason::Repair => 1,
            StoreReason::Hint => 2,
            StoreReason::Sync => 3,
        });
        out.put_key(&self.key);
        out.put_delta(&self.delta);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let reason = match fields.reader.byte()? {
            0 => StoreReason::Write,
            1 => StoreReason::Repair,
            2 => StoreReason::Hint,
            3 => StoreReason::Sync,
            _ => return Err(Malformed("an invalid reason")),
        };
        let key = fields.key()?;
        let delta = fields.delta()?;
        Ok(Store { key, delta, reason, overwrites: false, local: false })
    }
}

/// | field | form |
/// |---|---|
/// | uncovered | set |
impl Body for DotSet {
    fn put(&self, out: &mut Vec<u8>) {
        self.encode(out);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        fields.set()
    }
}

/// | field | form |
/// |---|---|
/// | owed_to | u16 |
/// | key | key |
/// | delta | delta |
impl Body for KeepHint {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_u16_le(self.owed_to.0);
        out.put_key(&self.key);
        out.put_delta(&self.delta);
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let owed_to = MemberNumber(fields.reader.u16_le()?);
        let key = fields.key()?;
        let delta = fields.delta()?;
        Ok(KeepHint { owed_to, key, delta })
    }
}

/// | field | form |
/// |---|---|
/// | why | u8 |
///
/// The reasons: 0 overloaded, 1 read-only, 2 not a replica, 3 damaged, 4 full, 5 other ring, 6
/// unsettled.
impl Body for Decline {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(match self {
            Decline::Overloaded => 0,
            Decline::ReadOnly => 1,
            Decline::NotMine => 2,
            Decline::Damaged => 3,
            Decline::Unsettled => 6,
            Decline::Full => 4,
            Decline::OtherRing => 5,
        });
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        match fields.reader.byte()? {
            0 => Ok(Decline::Overloaded),
            1 => Ok(Decline::ReadOnly),
            2 => Ok(Decline::NotMine),
            3 => Ok(Decline::Damaged),
            4 => Ok(Decline::Full),
            5 => Ok(Decline::OtherRing),
            6 => Ok(Decline::Unsettled),
            _ => Err(Malformed("an invalid reason to decline")),
        }
    }
}

/// | field | form |
/// |---|---|
/// | key | key |
/// | have | dots |
/// | synced | flag |
///
/// `local` is a flag of the header.
impl Body for Fetch {
    fn flags(&self) -> u8 {
        flag(FLAG_LOCAL, self.local) | flag(FLAG_DIGEST, self.digest)
    }

    fn set_flags(&mut self, flags: u8) {
        self.local = flags & FLAG_LOCAL != 0;
        self.digest = flags & FLAG_DIGEST != 0;
    }

    fn put(&self, out: &mut Vec<u8>) {
        out.put_key(&self.key);
        out.put_dots(&self.have);
        out.put_flag(self.synced);
        self.operation.into_iter().for_each(|it| out.put_u128_le(it));
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let key = fields.key()?;
        let have = fields.dots()?;
        let synced = fields.flag()?;
        let has_more = !fields.reader.rest().is_empty();
        let operation = has_more.then(|| fields.reader.u128_le()).transpose()?;
        Ok(Fetch { have, synced, operation, ..Fetch::of(key) })
    }
}

/// | field | form |
/// |---|---|
/// | recovering | flag |
/// | clock | set |
/// | entry | entry, with values or none |
/// | reach_ms | varint, only if an operation was named |
/// | attempt | with that: flag, then a dot and a u32 where it is 1 |
impl Body for Fetched {
    fn put(&self, out: &mut Vec<u8>) {
        out.put_byte(flag(RECOVERING, self.recovering) | flag(HAS_SUBKEYS, self.has_subkeys));
        self.clock.encode(out);
        out.put_entry(&self.entry);
        if let Some(Recalled { attempt, reach_ms }) = self.recalled {
            out.put_varint(reach_ms);
            out.put_flag(attempt.is_some());
            if let Some(WriteAttempt { dot, checksum }) = attempt {
                out.put_dot(dot);
                out.put_u32_le(checksum);
            }
        }
    }

    fn take(fields: &mut BodyReader<'_>) -> Result<Self, Malformed> {
        let flags = fields.reader.byte()?;
        if flags > RECOVERING | HAS_SUBKEYS {
            return Err(Malformed("an answer with unknown flags"));
        }
        let (recovering, has_subkeys) = (flags & RECOVERING != 0, flags & HAS_SUBKEYS != 0);
        let clock = fields.set()?;
        let entry = fields.entry()?;
        let mut recalled = None;
        if !fields.reader.rest().is_empty() {
            let reach_ms = fields.reader.varint()?;
            let attempt = match fields.flag()? {
                true => {
                    Some(WriteAttempt { dot: fields.dot()?, checksum: fields.reader.u32_le()? })
                }
                false => None,
            };
            recalled = Some(Recalled { attempt, reach_ms });
        }
        Ok(Fetched { recovering, has_subkeys, clock, entry, recalled })
    }
}
