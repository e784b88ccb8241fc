//! Keys, their buckets, and the size limits of keys and values.
//!
//! Invariant: a [`Key`] is validated when it is created, so no later code checks its limits again.

use std::fmt;

use bytes::Bytes;
use thiserror::Error;

/// The maximum length of a key, in bytes.
pub const KEY_BYTES_MAX: usize = 4 * 1024;
/// The maximum length of a value, in bytes.
pub const VALUE_BYTES_MAX: usize = 8 * 1024 * 1024;
/// The maximum length of a bucket name, in bytes.
pub const BUCKET_BYTES_MAX: usize = 64;
/// The bucket that is used if none is named.
pub const DEFAULT_BUCKET: &str = "default";
/// The beginning of the name of a *serial bucket*. Such a bucket lies in one slot, and each of its
/// requests is a serial operation, which may use several keys.
pub const SERIAL_PREFIX: &str = "serial:";
/// The beginning of the name of a *tagged bucket*. It is a serial bucket that is spread over the
/// slots by the `{tag}` in each key, or else by the whole key.
pub const TAGGED_PREFIX: &str = "tagged:";
/// The beginning of the name of a bucket whose values are JSON documents, which merge by themselves.
pub const DOCUMENT_PREFIX: &str = "json:";
/// The prefix of [`Key::as_bytes`] for all keys in the default bucket.
#[doc(hidden)]
pub const DEFAULT_FRONT: &[u8] = b"\x07default";

/// The bit in the first byte of a stored key that marks it as a subkey (see `types`).
pub(crate) const SUBKEY_FLAG: u8 = 0x80;

/// Precedes the bucket's name in the [history](Key::history) of a key. It sorts after every
/// character of a real name.
#[doc(hidden)]
pub const HISTORY_MARK: u8 = b'~';

/// Why a key is invalid. Nothing was read or written.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum KeyError {
    /// The key is empty.
    #[error("the key is empty; a key has 1 to {KEY_BYTES_MAX} bytes")]
    Empty,
    /// The key has this many bytes, which is more than [`KEY_BYTES_MAX`].
    #[error("the key has {0} bytes; a key has 1 to {KEY_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The bucket's name is invalid.
    #[error(
        "{0:?} is not a bucket name: 1 to {BUCKET_BYTES_MAX} of the characters a-z A-Z 0-9 . _ -, \
         which may follow {DOCUMENT_PREFIX}, {SERIAL_PREFIX} or {TAGGED_PREFIX}"
    )]
    Bucket(String),
}

/// A key together with its bucket. It is encoded as the length of the bucket's name (u8), that
/// name, and the key's bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// Like [`Key::new`], for a key that is text.
    pub fn text(bucket: &str, key: &str) -> Result<Self, KeyError> {
        Key::new(bucket, key.as_bytes())
    }

    /// Creates a key in a bucket, and validates both. [`Key::text`] takes a `&str`.
    pub fn new(bucket: &str, key: &[u8]) -> Result<Self, KeyError> {
        check(bucket.as_bytes(), key)?;
        Ok(Key::of_parts(bucket.as_bytes(), key))
    }

    /// A position before all keys. It is not a valid key, and serves only as the bound of a range.
    #[doc(hidden)]
    pub const FIRST: Key = Key(Bytes::new());

    /// The key with a bucket and a name that are known to be valid.
    #[doc(hidden)]
    pub fn of_parts(bucket: &[u8], key: &[u8]) -> Self {
        Key([&[bucket.len() as u8], bucket, key].concat().into())
    }

    /// Wraps bytes that the caller has checked.
    #[doc(hidden)]
    pub fn unchecked(bytes: Bytes) -> Self {
        Key(bytes)
    }

    /// Validates and wraps an encoding that [`Key::as_bytes`] returned.
    pub fn from_bytes(bytes: Bytes) -> Result<Self, KeyError> {
        Key::check_bytes(&bytes)?;
        Ok(Key(bytes))
    }

    /// Checks that `bytes` are a valid encoding of a key, as [`Key::as_bytes`] returns it.
    #[inline]
    pub fn check_bytes(bytes: &[u8]) -> Result<(), KeyError> {
        // The default bucket's name is known to be valid, so only the length needs a check.
        if let Some(1..=KEY_BYTES_MAX) = bytes.strip_prefix(DEFAULT_FRONT).map(<[u8]>::len) {
            return Ok(());
        }
        let Some((&len, rest)) = bytes.split_first() else { return Err(KeyError::Empty) };
        let Some((bucket, key)) = rest.split_at_checked(usize::from(len)) else {
            return Err(KeyError::Empty);
        };
        check(bucket, key)
    }

    /// The encoding of bucket and key, as it is stored, sent and hashed.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Like [`Key::as_bytes`], but returns a shared handle without copying.
    pub fn to_bytes(&self) -> Bytes {
        self.0.clone()
    }

    /// The bucket's name.
    pub fn bucket(&self) -> &str {
        std::str::from_utf8(self.parts().0).expect("checked when made")
    }

    /// The key without its bucket.
    pub fn key(&self) -> &[u8] {
        self.parts().1
    }

    /// Whether the key is in a [serial bucket](SERIAL_PREFIX), which may be a tagged one.
    #[inline]
    pub fn is_serial(&self) -> bool {
        is_serial_bucket(self.parts().0)
    }

    /// Whether the key is in a [bucket of documents](DOCUMENT_PREFIX).
    #[inline]
    pub fn is_document(&self) -> bool {
        is_document(&self.0)
    }

    /// Whether the key is in a [tagged bucket](TAGGED_PREFIX).
    pub fn is_tagged(&self) -> bool {
        is_tagged_bucket(self.parts().0)
    }

    /// Whether this stored key belongs to a bucket that lies in one slot, or to its history.
    #[inline]
    #[doc(hidden)]
    pub fn is_in_one_slot(&self) -> bool {
        let after_length = self.0.get(1..).unwrap_or_default();
        without_history_mark(after_length).starts_with(SERIAL_PREFIX.as_bytes())
            && without_history_mark(self.parts().0).len() > SERIAL_PREFIX.len()
    }

    /// Another key of the same bucket.
    #[doc(hidden)]
    pub fn in_same_bucket(&self, key: &[u8]) -> Result<Key, KeyError> {
        Key::new(self.bucket(), key)
    }

    /// The bucket's name and the key. For a subkey they are those of the key that it belongs to.
    #[inline]
    #[doc(hidden)]
    pub fn parts(&self) -> (&[u8], &[u8]) {
        parts(&self.0)
    }

    /// Whether this is a subkey. Only a node's storage and its peers know such keys.
    #[inline]
    #[doc(hidden)]
    pub fn is_subkey(&self) -> bool {
        is_subkey(&self.0)
    }

    /// The key's *name*: its bucket, a zero byte, and the key. Names sort by bucket and then by key.
    #[doc(hidden)]
    pub fn to_name(&self) -> Vec<u8> {
        name_of(self.bucket(), self.key())
    }

    /// The key with this name, if there is one.
    #[doc(hidden)]
    pub fn of_name(name: &[u8]) -> Option<Key> {
        let (bucket, key) = split_name(name);
        check(bucket, key).is_ok().then(|| Key::of_parts(bucket, key))
    }

    /// The key whose subkeys are the versions of this key. It has the same token, but another
    /// bucket, so the versions count for nothing that the key shows. No client can name it.
    #[doc(hidden)]
    pub fn history(&self) -> Key {
        let (bucket, key) = self.parts();
        Key::of_parts(&[&[HISTORY_MARK], bucket].concat(), key)
    }

    /// Whether this is the history of a key, or one of its versions.
    #[inline]
    #[doc(hidden)]
    pub fn is_history(&self) -> bool {
        is_history(&self.0)
    }

    /// The client's key that a subkey or a version belongs to, or else this key.
    #[doc(hidden)]
    pub fn owner(&self) -> Key {
        let (bucket, key) = self.parts();
        Key::of_parts(without_history_mark(bucket), key)
    }

    /// The key that a subkey belongs to, or else this key.
    #[doc(hidden)]
    pub fn parent(&self) -> Key {
        let (bucket, key) = self.parts();
        if self.is_subkey() { Key::of_parts(bucket, key) } else { self.clone() }
    }
}

/// The name of a key in a bucket. See [`Key::to_name`].
pub(crate) fn name_of(bucket: impl AsRef<[u8]>, key: &[u8]) -> Vec<u8> {
    [bucket.as_ref(), &[0], key].concat()
}

/// Splits a name into its bucket and its key.
#[doc(hidden)]
pub fn split_name(name: &[u8]) -> (&[u8], &[u8]) {
    let end = name.iter().position(|byte| *byte == 0);
    end.map_or((name, &[]), |end| (&name[..end], &name[end + 1..]))
}

/// Whether the bytes of a stored key are those of a subkey.
#[inline]
#[doc(hidden)]
pub fn is_subkey(bytes: &[u8]) -> bool {
    bytes.first().is_some_and(|first| first & SUBKEY_FLAG != 0)
}

/// [`Key::is_history`] for the bytes of a stored key.
#[inline]
#[doc(hidden)]
pub fn is_history(bytes: &[u8]) -> bool {
    bytes.get(1) == Some(&HISTORY_MARK)
}

/// The real bucket of a key or of its history.
#[inline]
pub(crate) fn without_history_mark(bucket: &[u8]) -> &[u8] {
    bucket.strip_prefix(&[HISTORY_MARK]).unwrap_or(bucket)
}

/// Splits a subkey into the bucket's name, the key that it belongs to, and the rest.
#[inline]
#[doc(hidden)]
pub fn split_subkey(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    let (first, rest) = bytes.split_first().filter(|_| is_subkey(bytes))?;
    let (bucket, rest) = rest.split_at_checked(usize::from(first & !SUBKEY_FLAG))?;
    let (len, rest) = rest.split_first_chunk()?;
    let (key, rest) = rest.split_at_checked(u16::from_be_bytes(*len).into())?;
    Some((bucket, key, rest))
}

/// [`Key::parts`] for the bytes of a valid key.
#[inline]
#[doc(hidden)]
pub fn parts(bytes: &[u8]) -> (&[u8], &[u8]) {
    match split_subkey(bytes) {
        Some((bucket, key, _)) => (bucket, key),
        None => bytes[1..].split_at(bytes[0].into()),
    }
}

/// The bucket's name in an encoding that [`Key::as_bytes`] returned.
#[doc(hidden)]
pub fn bucket_of(bytes: &[u8]) -> Option<&str> {
    let (&len, rest) = bytes.split_first()?;
    std::str::from_utf8(rest.get(..usize::from(len))?).ok()
}

/// Whether a bucket may have this name.
#[inline]
pub(crate) fn is_bucket_name(name: &[u8]) -> bool {
    let named = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    let own = match is_serial_bucket(name) {
        true => &name[SERIAL_PREFIX.len()..],
        false => name.strip_prefix(DOCUMENT_PREFIX.as_bytes()).unwrap_or(name),
    };
    !own.is_empty() && name.len() <= BUCKET_BYTES_MAX && own.iter().all(named)
}

/// Whether the name of a bucket may begin with this, or be this.
pub fn is_bucket_prefix(text: &str) -> bool {
    text.is_empty()
        || [DOCUMENT_PREFIX, SERIAL_PREFIX, TAGGED_PREFIX].contains(&text)
        || is_bucket_name(text.as_bytes())
}

/// Whether a name is that of a [serial bucket](SERIAL_PREFIX), which may be a tagged one.
#[inline]
pub fn is_serial_bucket(name: impl AsRef<[u8]>) -> bool {
    // Both prefixes end in a colon at the same place, which no other name has.
    let name = name.as_ref();
    name.get(SERIAL_PREFIX.len() - 1) == Some(&b':')
        && (name.starts_with(SERIAL_PREFIX.as_bytes()) || is_tagged_bucket(name))
}

/// Whether a name is that of a [bucket of documents](DOCUMENT_PREFIX).
#[inline]
pub fn is_document_bucket(name: impl AsRef<[u8]>) -> bool {
    name.as_ref().starts_with(DOCUMENT_PREFIX.as_bytes())
}

/// [`Key::is_document`] for the bytes of a stored key. It is false for subkeys and histories.
#[inline]
#[doc(hidden)]
pub fn is_document(bytes: &[u8]) -> bool {
    let lens = DOCUMENT_PREFIX.len() + 1..=BUCKET_BYTES_MAX;
    bytes
        .split_first()
        .is_some_and(|(len, rest)| is_document_bucket(rest) && lens.contains(&usize::from(*len)))
}

/// Whether a name is that of a [tagged bucket](TAGGED_PREFIX).
#[inline]
pub fn is_tagged_bucket(name: impl AsRef<[u8]>) -> bool {
    name.as_ref().starts_with(TAGGED_PREFIX.as_bytes())
}

/// The part of a key that places it in a tagged bucket: what stands between its first `{` and the
/// next `}`, or the whole key if that is nothing.
pub(crate) fn tag_of(key: &[u8]) -> &[u8] {
    let rest = key.iter().position(|it| *it == b'{').map(|open| &key[open + 1..]);
    let tag = rest.and_then(|rest| Some(&rest[..rest.iter().position(|it| *it == b'}')?]));
    tag.filter(|it| !it.is_empty()).unwrap_or(key)
}

/// [`Key::is_serial`] for an encoding that [`Key::as_bytes`] returned for a client's key.
#[inline]
#[doc(hidden)]
pub fn is_serial(bytes: &[u8]) -> bool {
    let Some((&len, rest)) = bytes.split_first() else { return false };
    usize::from(len) > SERIAL_PREFIX.len() && is_serial_bucket(rest)
}

pub(crate) fn check(bucket: &[u8], key: &[u8]) -> Result<(), KeyError> {
    if !is_bucket_name(bucket) {
        return Err(KeyError::Bucket(String::from_utf8_lossy(bucket).into_owned()));
    }
    match key.len() {
        0 => Err(KeyError::Empty),
        len if len > KEY_BYTES_MAX => Err(KeyError::TooLong(len)),
        _ => Ok(()),
    }
}

impl fmt::Display for Key {
    /// Shows the key as a user would type it, or as `bucket/key` outside the default bucket. A key
    /// that is not UTF-8 or has control characters is escaped.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.bucket() != DEFAULT_BUCKET {
            write!(f, "{}/", self.bucket())?;
        }
        match std::str::from_utf8(self.key()) {
            Ok(text) if !text.contains(char::is_control) => f.write_str(text),
            _ => write!(f, "{}", self.key().escape_ascii()),
        }
    }
}

impl fmt::Debug for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")?;
        split_subkey(&self.0).map_or(Ok(()), |(_, _, rest)| write!(f, "[{}]", rest.escape_ascii()))
    }
}
