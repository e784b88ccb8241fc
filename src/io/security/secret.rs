//! The secret of a cluster, and the keys that are derived from it.
//!
//! Any process that has the 32 random bytes can act as a member. So they are written only to the
//! secret file, and `Debug` shows only the [`SecretId`]. HKDF-SHA256 derives a separate key for
//! each purpose.
//!
//! Invariant: a mistyped secret is rejected, because its text includes a checksum. Not here: the
//! file (`secret_file`).

use std::fmt;

use aws_lc_rs::digest;
use aws_lc_rs::hkdf::{HKDF_SHA256, KeyType, Salt};
use aws_lc_rs::signature::{Ed25519KeyPair, KeyPair};
use data_encoding::{BASE64URL_NOPAD, HEXLOWER};
use thiserror::Error;
use zeroize::{Zeroize, Zeroizing};

use super::random;

/// The prefix of a secret's text, which lets scanners find leaked secrets.
pub const SECRET_PREFIX: &str = "rds1_";
const BYTES: usize = 32;
const CHECKSUM_BYTES: usize = 4;
/// The HKDF salt. It separates these keys from any that another program derives from the same
/// bytes.
const SALT: &[u8] = b"ringdove 1";

/// The secret of a cluster.
#[derive(Clone)]
pub struct ClusterSecret(Zeroizing<[u8; BYTES]>);

/// The public identifier of a secret: the first bytes of the SHA-256 of its authority's public key.
/// It is safe to show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SecretId(pub [u8; 8]);

/// Why a text is not a valid secret. The error never quotes the text.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum SecretError {
    /// The text does not begin with [`SECRET_PREFIX`].
    #[error("a secret begins with {SECRET_PREFIX}; `ringdove secret new` makes one")]
    Prefix,
    /// The text is truncated or mistyped.
    #[error("the secret is cut or mistyped; copy the whole line again")]
    Altered,
}

/// The purpose of a key.
#[derive(Debug, Clone, Copy)]
pub(super) enum Purpose {
    /// The authority that signs the members' certificates.
    Certificates,
    /// Datagrams between members.
    Gossip,
    /// Tokens of clients.
    Tokens,
}

impl Purpose {
    fn name(self) -> &'static [u8] {
        match self {
            Purpose::Certificates => b"certificates",
            Purpose::Gossip => b"gossip",
            Purpose::Tokens => b"tokens",
        }
    }
}

/// The output length for HKDF: every key has 32 bytes.
struct KeyBytes;

impl KeyType for KeyBytes {
    fn len(&self) -> usize {
        BYTES
    }
}

impl ClusterSecret {
    /// Generates a new secret.
    pub fn random() -> Self {
        let mut bytes = Zeroizing::new([0; BYTES]);
        random::fill(&mut *bytes);
        ClusterSecret(bytes)
    }

    /// Parses a secret from a line of text.
    pub fn parse(text: &str) -> Result<Self, SecretError> {
        let text = text.trim().strip_prefix(SECRET_PREFIX).ok_or(SecretError::Prefix)?;
        let decoded = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| SecretError::Altered)?;
        let decoded = Zeroizing::new(decoded);
        let (secret, sum) = decoded.split_at_checked(BYTES).ok_or(SecretError::Altered)?;
        let secret = ClusterSecret(Zeroizing::new(secret.try_into().expect("just split")));
        if sum == secret.checksum() { Ok(secret) } else { Err(SecretError::Altered) }
    }

    /// The secret as text, which [`ClusterSecret::parse`] reads.
    pub fn to_text(&self) -> Zeroizing<String> {
        let mut bytes = Zeroizing::new(self.0.to_vec());
        bytes.extend_from_slice(&self.checksum());
        let mut encoded = BASE64URL_NOPAD.encode(&bytes);
        let text = Zeroizing::new(format!("{SECRET_PREFIX}{encoded}"));
        encoded.zeroize();
        text
    }

    fn checksum(&self) -> [u8; CHECKSUM_BYTES] {
        let sum = digest::digest(&digest::SHA256, &*self.0);
        sum.as_ref()[..CHECKSUM_BYTES].try_into().expect("a SHA-256 is longer")
    }

    /// The key of the authority that signs the members' certificates.
    pub(super) fn authority_key(&self) -> Ed25519KeyPair {
        let seed = self.key(Purpose::Certificates);
        Ed25519KeyPair::from_seed_unchecked(&*seed).expect("any 32 bytes are a seed")
    }

    /// The public key of the authority that signs the members' certificates.
    pub(super) fn authority(&self) -> [u8; 32] {
        self.authority_key().public_key().as_ref().try_into().expect("an Ed25519 key has 32 bytes")
    }

    /// Derives the key for a purpose.
    pub(super) fn key(&self, purpose: Purpose) -> Zeroizing<[u8; BYTES]> {
        let mut key = Zeroizing::new([0; BYTES]);
        let pseudorandom = Salt::new(HKDF_SHA256, SALT).extract(&*self.0);
        let info = [purpose.name()];
        let expanded = pseudorandom.expand(&info, KeyBytes).and_then(|it| it.fill(&mut *key));
        expanded.expect("32 bytes are within HKDF's limits");
        key
    }
}

impl SecretId {
    /// The ID of a secret.
    pub fn of(secret: &ClusterSecret) -> Self {
        SecretId::of_key(&secret.authority())
    }

    /// The ID as a number, which is never 0.
    #[doc(hidden)]
    pub fn number(self) -> u64 {
        u64::from_be_bytes(self.0).max(1)
    }

    /// The ID of the secret whose authority has this public key.
    pub(super) fn of_key(public: &[u8]) -> Self {
        let hash = digest::digest(&digest::SHA256, public);
        SecretId(hash.as_ref()[..8].try_into().expect("a SHA-256 is longer"))
    }
}

impl fmt::Display for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&HEXLOWER.encode(&self.0))
    }
}

impl fmt::Debug for SecretId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{self}")
    }
}

impl fmt::Debug for ClusterSecret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ClusterSecret(…)")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_secret_survives_as_text_and_any_slip_is_noticed() {
        let secret = ClusterSecret::random();
        let text = secret.to_text();
        assert_ne!(*text, *ClusterSecret::random().to_text(), "two secrets differ");
        let read = ClusterSecret::parse(&format!("  {}\r\n", *text)).expect("the same line");
        assert_eq!(*read.0, *secret.0);
        for at in SECRET_PREFIX.len()..text.len() {
            let mut slip = text.to_string().into_bytes();
            slip[at] = if slip[at] == b'A' { b'B' } else { b'A' };
            let slip = String::from_utf8(slip).expect("ASCII");
            assert_eq!(ClusterSecret::parse(&slip).err(), Some(SecretError::Altered), "{at}");
            assert!(ClusterSecret::parse(&text[..at]).is_err(), "cut at {at}");
        }
        assert_eq!(ClusterSecret::parse("riak").err(), Some(SecretError::Prefix));
        assert!(!format!("{secret:?}").contains(&text[6..12]));
    }

    #[test]
    fn each_purpose_has_a_key_of_its_own_that_never_changes() {
        let secret = ClusterSecret(Zeroizing::new([7; BYTES]));
        let keys = [Purpose::Certificates, Purpose::Gossip, Purpose::Tokens];
        let keys = keys.map(|purpose| HEXLOWER.encode(&secret.key(purpose)[..8]));
        // A change of these keys would lock running clusters and their clients out.
        assert_eq!(keys, ["25b99fa96eba58f9", "4d9512f1987dc98f", "ce6ceb60f1cdb7dc"]);
    }
}
