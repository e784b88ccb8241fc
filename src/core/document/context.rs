//! The causal context of a document, which carries the base to the client and back.
//!
//! | field | form | what |
//! |---|---|---|
//! | head | [`put_document_head`] | the key's version, and the context that any value would have |
//! | base | bytes | the own write of a stored document, if the base is one, and the annotation |
//! | mac | 16 bytes | over the key and all fields before it |
//!
//! Contexts end up in logs, and short values could be guessed from their hashes. So the base is encrypted,
//! with the MAC as the nonce.
//!
//! Invariant: a base opens only together with the context and the key that it was sealed with.

use rand::rngs::ChaCha12Rng;
use rand::{Rng, SeedableRng};
use ringdove_protocol::causality::{
    Actor, ContextError, Dot, MAC_BYTES, Secret, context_mac, put_document_head,
    split_document_head, unsealed,
};
use ringdove_protocol::fields::{Malformed, Reader, WriteFields};
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::Version;

use super::annotation::{Annotation, Own};

/// Encodes a base, whose annotation `put` appends.
pub(super) fn encode_base(own: Option<Own<'_>>, put: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut base = vec![own.map_or(0, |it| 1 + u8::from(it.may_have_twin))];
    if let Some(Own { dot, writer, .. }) = own {
        base.put_u64_le(dot.actor.bits());
        base.put_varint(dot.counter);
        base.put_byte_string(writer.as_bytes());
    }
    put(&mut base);
    base
}

/// Decodes a base. That of a missing key is empty.
pub(super) fn decode_base(base: &[u8]) -> Result<Annotation<'_>, Malformed> {
    let mut reader = Reader::new(base);
    let may_have_twin = match reader.byte() {
        Err(_) => return Ok(Annotation::default()),
        Ok(0) => return Annotation::decode(reader.rest()),
        Ok(mark) => mark == 2,
    };
    let dot = Dot::new(Actor::from_bits(reader.u64_le()?), reader.varint()?);
    let own = Own { dot, writer: reader.text()?, may_have_twin };
    let mut annotation = Annotation::decode(reader.rest())?;
    annotation.parents = vec![annotation.set_own(own)?];
    Ok(annotation)
}

/// Encrypts or decrypts.
fn mask(secret: &Secret, mac: &[u8], bytes: &mut [u8]) {
    let seed = [&secret.0, mac].concat().try_into().expect("both have 16 bytes");
    let (mut stream, mut block) = (ChaCha12Rng::from_seed(seed), [0; 256]);
    for chunk in bytes.chunks_mut(block.len()) {
        stream.fill_bytes(&mut block);
        chunk.iter_mut().zip(&block).for_each(|(byte, mask)| *byte ^= mask);
    }
}

/// Adds a version and a base to a `plain` sealed context.
pub(crate) fn seal(
    secret: &Secret,
    key: &Key,
    plain: &[u8],
    version: Version,
    base: &[u8],
) -> bytes::Bytes {
    let mut sealed = Vec::with_capacity(plain.len() + base.len() + 32);
    put_document_head(&mut sealed, version.bits(), plain);
    let start = sealed.len();
    sealed.extend_from_slice(base);
    let mac = context_mac(secret, key.as_bytes(), &sealed);
    mask(secret, &mac, &mut sealed[start..]);
    sealed.extend_from_slice(&mac);
    sealed.into()
}

/// The encoded base in a context, unless that is a plain one.
pub(super) fn open(
    secret: &Secret,
    key: &Key,
    sealed: &[u8],
) -> Result<Option<Vec<u8>>, ContextError> {
    let Some((_, _, rest)) = split_document_head(sealed) else { return Ok(None) };
    let (base, mac) = rest.split_last_chunk::<MAC_BYTES>().ok_or(ContextError::NotOurs)?;
    let (mut clear, base) =
        (sealed.to_vec(), sealed.len() - rest.len()..sealed.len() - rest.len() + base.len());
    mask(secret, mac, &mut clear[base.clone()]);
    unsealed(secret, key.as_bytes(), &clear).ok_or(ContextError::NotOurs)?;
    clear.truncate(base.end);
    clear.drain(..base.start);
    Ok(Some(clear))
}
