//! Sealed causal contexts, as clients hold them: opaque, bound to one key, and unforgeable.
//!
//! A client sends back the context that a read or a write returned. Any other context could
//! silently cover values that the client was never shown. So a sealed context carries a MAC over
//! its bucket and key, under a secret that the cluster's members share.
//!
//! | field | form | what |
//! |---|---|---|
//! | version | u8 | 1; or 2 in a bucket with history |
//! | stamp | u64, only in version 2 | the issuer's hybrid logical clock |
//! | context | [`DotSet::encode`] | the dots covered |
//! | mac | 16 bytes | SipHash-2-4-128 |
//!
//! The MAC covers the key's length (u32), the key with its bucket, and all fields before it.
//!
//! The context of a JSON document has the version 3. It begins with the key's version (u64) and one of
//! the contexts above with its length (varint). The rest is described in `document::context`.
//!
//! Invariant: [`open_context`] returns a context only if [`seal_context`] made it for this bucket
//! and key under this secret. Not here: base64, which the CLI adds.

use std::fmt;
use std::hash::Hasher;

use serde::{Deserialize, Serialize};
use siphasher::sip128::{Hasher128, SipHasher24};
use thiserror::Error;

use super::{DotSet, Resolve, RetiredActors, Unresolved, VersionVectorRef};
use crate::fields::{Reader, WriteFields};
use crate::key::Key;

const VERSION: u8 = 1;
const STAMPED_VERSION: u8 = 2;
const DOCUMENT_VERSION: u8 = 3;
/// The length of a context's MAC.
pub const MAC_BYTES: usize = 16;

/// The key with which a cluster authenticates contexts. It is drawn when the cluster is founded.
#[derive(Clone, Copy, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Secret(pub [u8; 16]);

impl fmt::Debug for Secret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secret(..)")
    }
}

/// Why a context was refused. The request that it came with had no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum ContextError {
    /// The context was not sealed by this cluster for this key.
    #[error(
        "this context belongs to another key or another cluster, or was changed on the way; \
         read the key again and use the context that comes with it"
    )]
    NotOurs,
    /// The context has the format of a later release.
    #[error("this context has format {0}, which this release does not know; read the key again")]
    Version(u8),
    /// The context comes from a node whose ring lists more retired actors.
    #[error(
        "this context comes from a node whose ring is newer than this node's; nothing is wrong with it; \
         try again in a moment, or through the node that gave it"
    )]
    Ahead,
}

/// The MAC of the bytes of a context for this key.
pub fn context_mac(secret: &Secret, key: &[u8], signed: &[u8]) -> [u8; MAC_BYTES] {
    let mut hasher = SipHasher24::new_with_key(&secret.0);
    // The length keeps bytes from being shifted between the key and the context.
    hasher.write(&(key.len() as u32).to_le_bytes());
    hasher.write(key);
    hasher.write(signed);
    hasher.finish128().as_bytes()
}

/// Seals a context, so that a client can hand it back with its next write to this key.
pub fn seal_context(secret: &Secret, key: &Key, context: &DotSet) -> Vec<u8> {
    seal_stamped_context(secret, key, context, None)
}

/// Like [`seal_context`]. A write with a `stamp` in its context gets no earlier one itself.
pub fn seal_stamped_context(
    secret: &Secret,
    key: &Key,
    context: &DotSet,
    stamp: Option<u64>,
) -> Vec<u8> {
    let mut sealed = Vec::with_capacity(64);
    put_stamped_context((secret, stamp), key.as_bytes(), &mut sealed, |out| {
        context.encode(out);
        true
    });
    sealed
}

/// Appends a sealed context like that of [`seal_context`], whose encoded dots `put_context`
/// appends. Returns whether `put_context` succeeded.
#[inline]
pub fn put_sealed_context(
    secret: &Secret,
    key: &[u8],
    out: &mut Vec<u8>,
    put_context: impl FnOnce(&mut Vec<u8>) -> bool,
) -> bool {
    put_stamped_context((secret, None), key, out, put_context)
}

/// [`put_sealed_context`] with the stamp of [`seal_stamped_context`].
pub fn put_stamped_context(
    (secret, stamp): (&Secret, Option<u64>),
    key: &[u8],
    out: &mut Vec<u8>,
    put_context: impl FnOnce(&mut Vec<u8>) -> bool,
) -> bool {
    let start = out.len();
    match stamp {
        None => out.put_byte(VERSION),
        Some(stamp) => {
            out.put_byte(STAMPED_VERSION);
            out.put_u64_le(stamp);
        }
    }
    let whole = put_context(out);
    let mac = context_mac(secret, key, &out[start..]);
    out.extend_from_slice(&mac);
    whole
}

/// The stamp in a context that [`open_context`] has accepted, if it has one.
pub fn stamp_of_context(sealed: &[u8]) -> Option<u64> {
    Reader::new(plain_context(sealed).strip_prefix(&[STAMPED_VERSION])?).u64_le().ok()
}

/// Appends the beginning of a document's context: the key's version, and a `plain` sealed context.
pub fn put_document_head(out: &mut Vec<u8>, version: u64, plain: &[u8]) {
    out.put_byte(DOCUMENT_VERSION);
    out.put_u64_le(version);
    out.put_byte_string(plain);
}

/// What [`put_document_head`] has appended, and the rest. `None` for any other context.
pub fn split_document_head(sealed: &[u8]) -> Option<(u64, &[u8], &[u8])> {
    let mut reader = Reader::new(sealed.strip_prefix(&[DOCUMENT_VERSION])?);
    Some((reader.u64_le().ok()?, reader.byte_string().ok()?, reader.rest()))
}

/// A sealed context without the places of a document. It serves for all but a write of that document.
pub fn plain_context(sealed: &[u8]) -> &[u8] {
    split_document_head(sealed).map_or(sealed, |(_, plain, _)| plain)
}

/// Verifies the MAC of a sealed context for this key, and returns the bytes before the MAC.
pub fn unsealed<'a>(secret: &Secret, key: &[u8], sealed: &'a [u8]) -> Option<&'a [u8]> {
    let (signed, given) = sealed.split_last_chunk::<MAC_BYTES>()?;
    // Every byte is compared whatever the outcome, so that timing tells a forger nothing.
    let expected = context_mac(secret, key, signed);
    let difference = expected.iter().zip(given).fold(0, |sum, (a, b)| sum | (a ^ b));
    (difference == 0).then_some(signed)
}

/// Opens a sealed context without allocation. Returns `None` if it is invalid or has gaps.
pub fn open_borrowed<'a>(
    secret: &Secret,
    key: &[u8],
    sealed: &'a [u8],
) -> Option<VersionVectorRef<'a>> {
    let mut reader = Reader::new(unsealed(secret, key, sealed)?);
    let known = reader.byte() == Ok(VERSION);
    VersionVectorRef::read(&mut reader).filter(|_| known && reader.rest().is_empty())
}

/// Opens a sealed context that came back with a request for this key. `retired` is the ring's list
/// of retired actors.
pub fn open_context(
    secret: &Secret,
    retired: &RetiredActors,
    key: &Key,
    sealed: &[u8],
) -> Result<DotSet, ContextError> {
    let signed =
        unsealed(secret, key.as_bytes(), plain_context(sealed)).ok_or(ContextError::NotOurs)?;
    let mut reader = Reader::new(signed);
    match reader.byte() {
        Ok(VERSION) => {}
        Ok(STAMPED_VERSION) => _ = reader.u64_le().map_err(|_| ContextError::NotOurs)?,
        Ok(other) => return Err(ContextError::Version(other)),
        Err(_) => return Err(ContextError::NotOurs),
    }
    let mut context = DotSet::decode(&mut reader).map_err(|_| ContextError::NotOurs)?;
    reader.finish().map_err(|_| ContextError::NotOurs)?;
    match context.resolve(retired) {
        Ok(()) => Ok(context),
        Err(Unresolved::Ahead(_)) => Err(ContextError::Ahead),
        Err(Unresolved::Twice(_)) => Err(ContextError::NotOurs),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::causality::{Actor, Dot};

    const SECRET: Secret = Secret([7; 16]);

    fn context() -> DotSet {
        [Dot::new(Actor::new(1, 9), 1), Dot::new(Actor::new(2, 8), 4)].into_iter().collect()
    }

    fn key(bucket: &str, key: &str) -> Key {
        Key::new(bucket, key.as_bytes()).expect("a key")
    }

    #[test]
    fn comes_back_for_its_own_key_only() {
        let sealed = seal_context(&SECRET, &key("cart", "ann"), &context());
        assert_eq!(
            open_context(&SECRET, &RetiredActors::NONE, &key("cart", "ann"), &sealed),
            Ok(context())
        );
        for other in [key("cart", "bob"), key("car", "tann"), key("cat", "ann")] {
            assert_eq!(
                open_context(&SECRET, &RetiredActors::NONE, &other, &sealed),
                Err(ContextError::NotOurs)
            );
        }
        let other = Secret([8; 16]);
        assert_eq!(
            open_context(&other, &RetiredActors::NONE, &key("cart", "ann"), &sealed),
            Err(ContextError::NotOurs)
        );
    }

    #[test]
    fn waits_for_a_ring_that_lists_as_many_retired_actors() {
        let retired = RetiredActors::new(vec![Actor::new(3, 7)]).expect("one actor");
        let mut closed = context();
        closed.union(&DotSet::of_retired(1, &retired));
        let (key, open) = (key("cart", "ann"), open_context);
        let sealed = seal_context(&SECRET, &key, &closed);
        assert_eq!(open(&SECRET, &RetiredActors::NONE, &key, &sealed), Err(ContextError::Ahead));
        let opened = open(&SECRET, &retired, &key, &sealed).expect("a context of this cluster");
        assert!(opened == closed && opened.contains(Dot::new(Actor::new(3, 7), 1 << 40)));
    }

    #[test]
    fn every_changed_bit_and_every_cut_is_refused() {
        let key = key("cart", "ann");
        let sealed = seal_context(&SECRET, &key, &context());
        for bit in 0..sealed.len() * 8 {
            let mut forged = sealed.clone();
            forged[bit / 8] ^= 1 << (bit % 8);
            assert_eq!(
                open_context(&SECRET, &RetiredActors::NONE, &key, &forged),
                Err(ContextError::NotOurs)
            );
        }
        for len in 0..sealed.len() {
            assert!(open_context(&SECRET, &RetiredActors::NONE, &key, &sealed[..len]).is_err());
        }
    }
}
