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
/// The prefix of [`Key::as_bytes`] for all keys in the default bucket.
pub(crate) const DEFAULT_FRONT: &[u8] = b"\x07default";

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
        "{0:?} is not a bucket name: 1 to {BUCKET_BYTES_MAX} of the characters a-z A-Z 0-9 . _ -"
    )]
    Bucket(String),
}

/// A key together with its bucket. It is encoded as the length of the bucket's name (u8), that
/// name, and the key's bytes.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(Bytes);

impl Key {
    /// Creates a key in a bucket, and validates both.
    pub fn new(bucket: &str, key: &[u8]) -> Result<Self, KeyError> {
        check(bucket.as_bytes(), key)?;
        let mut bytes = Vec::with_capacity(1 + bucket.len() + key.len());
        bytes.push(bucket.len() as u8);
        bytes.extend_from_slice(bucket.as_bytes());
        bytes.extend_from_slice(key);
        Ok(Key(bytes.into()))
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
        std::str::from_utf8(&self.0[1..self.key_start()]).expect("checked when made")
    }

    /// The key without its bucket.
    pub fn key(&self) -> &[u8] {
        &self.0[self.key_start()..]
    }

    fn key_start(&self) -> usize {
        1 + usize::from(self.0[0])
    }
}

/// The bucket's name in an encoding that [`Key::as_bytes`] returned.
pub(crate) fn bucket_of(bytes: &[u8]) -> Option<&str> {
    let (&len, rest) = bytes.split_first()?;
    std::str::from_utf8(rest.get(..usize::from(len))?).ok()
}

/// Whether a bucket may have this name.
#[inline]
pub(crate) fn is_bucket_name(name: &[u8]) -> bool {
    let named = |byte: &u8| byte.is_ascii_alphanumeric() || b"._-".contains(byte);
    !name.is_empty() && name.len() <= BUCKET_BYTES_MAX && name.iter().all(named)
}

fn check(bucket: &[u8], key: &[u8]) -> Result<(), KeyError> {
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
        write!(f, "{self}")
    }
}
