//! A key in 24 bytes: short keys are inline, and longer ones are on the heap.

use std::borrow::Cow;
use std::cmp::Ordering;

use bytes::Bytes;
use ringdove_protocol::key::{DEFAULT_FRONT, Key};

/// The maximum size of an inline key. The bucket's name counts, unless it is the default bucket.
const INLINE_BYTES: usize = 22;

/// A key's bytes.
#[derive(Debug, Clone)]
pub(in crate::storage) enum PackedKey {
    /// A key of up to [`INLINE_BYTES`].
    Inline { len: u8, bytes: [u8; INLINE_BYTES] },
    /// A key of up to [`INLINE_BYTES`] after the prefix [`DEFAULT_FRONT`], which is not stored.
    InDefault { len: u8, bytes: [u8; INLINE_BYTES] },
    /// A longer key.
    Heap(Box<[u8]>),
}

const _: () = assert!(size_of::<PackedKey>() == 24 && size_of::<Option<PackedKey>>() == 24);

impl PackedKey {
    pub(in crate::storage) fn new(key: &[u8]) -> Self {
        let inline = |key: &[u8]| {
            let mut bytes = [0; INLINE_BYTES];
            bytes[..key.len()].copy_from_slice(key);
            (key.len() as u8, bytes)
        };
        match key.strip_prefix(DEFAULT_FRONT) {
            Some(rest) if rest.len() <= INLINE_BYTES => {
                let (len, bytes) = inline(rest);
                PackedKey::InDefault { len, bytes }
            }
            None if key.len() <= INLINE_BYTES => {
                let (len, bytes) = inline(key);
                PackedKey::Inline { len, bytes }
            }
            Some(_) | None => PackedKey::Heap(key.into()),
        }
    }

    /// The prefix that is not stored, and the stored rest.
    #[inline]
    fn parts(&self) -> (&'static [u8], &[u8]) {
        match self {
            PackedKey::Inline { len, bytes } => (&[], &bytes[..usize::from(*len)]),
            PackedKey::InDefault { len, bytes } => (DEFAULT_FRONT, &bytes[..usize::from(*len)]),
            PackedKey::Heap(bytes) => (&[], bytes),
        }
    }

    /// Whether this key equals `key`.
    #[inline]
    pub(in crate::storage) fn is(&self, key: &[u8]) -> bool {
        match self {
            PackedKey::InDefault { .. } => key.strip_prefix(DEFAULT_FRONT) == Some(self.parts().1),
            PackedKey::Inline { .. } | PackedKey::Heap(_) => key == self.parts().1,
        }
    }

    /// Compares this key with `key`.
    pub(in crate::storage) fn order(&self, key: &[u8]) -> Ordering {
        let (front, rest) = self.parts();
        match key.strip_prefix(front) {
            Some(other) => rest.cmp(other),
            // The keys differ within the prefix, or `key` ends there.
            None => front.cmp(key),
        }
    }

    pub(in crate::storage) fn to_bytes(&self) -> Cow<'_, [u8]> {
        match self.parts() {
            ([], rest) => Cow::Borrowed(rest),
            (front, rest) => Cow::Owned([front, rest].concat()),
        }
    }

    #[inline]
    pub(in crate::storage) fn len(&self) -> usize {
        let (front, rest) = self.parts();
        front.len() + rest.len()
    }

    pub(in crate::storage) fn unpack(&self) -> Key {
        let (front, rest) = self.parts();
        let bytes = Bytes::from([front, rest].concat());
        Key::unchecked(bytes)
    }

    /// The bytes that the key takes on the heap.
    pub(in crate::storage) fn heap_bytes(&self) -> usize {
        match self {
            PackedKey::Inline { .. } | PackedKey::InDefault { .. } => 0,
            PackedKey::Heap(bytes) => bytes.len(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn bytes() -> impl Strategy<Value = Vec<u8>> {
        let end = prop::collection::vec(b'a'..b'd', 0..26);
        let front =
            prop::sample::select(vec!["", "\x07", "\x07default", "\x07defaulu", "\x07defau"]);
        (front, end).prop_map(|(front, end)| [front.as_bytes(), &end].concat())
    }

    proptest! {
        #[test]
        fn a_packed_key_is_the_same_key(one in bytes(), other in bytes()) {
            let packed = PackedKey::new(&one);
            prop_assert_eq!(packed.to_bytes(), &one[..]);
            prop_assert_eq!(packed.len(), one.len());
            prop_assert_eq!(packed.order(&other), one.cmp(&other));
            prop_assert_eq!(packed.order(&one), Ordering::Equal);
            prop_assert_eq!((packed.is(&one), packed.is(&other)), (true, one == other));
        }
    }
}
