//! Access tokens: a client's rights, signed with the cluster's secret.
//!
//! | bytes | content |
//! |---|---|
//! | 1 | version, 1 |
//! | 1 | role: 1 read, 2 write, 3 admin |
//! | 4 | number, by which it can be revoked |
//! | 4 | expiry, in minutes since 1970; 0 if there is none |
//! | 32 | public key of the secret's authority |
//! | 1 to 65 | buckets |
//! | 32 | HMAC-SHA256 of everything before |
//!
//! Numbers are big-endian. The text form is `rdt1_` and these bytes in base64url, so it can be used
//! in a header or a URL. The public key lets a client authenticate the node before it sends the
//! token.
//!
//! Invariant: [`Signer::check`] returns a [`Grant`] only if the token's HMAC is valid. Not here:
//! which request needs which role (`server`).

use std::fmt;
use std::str::FromStr;

use aws_lc_rs::hmac;
use data_encoding::{BASE64URL_NOPAD, HEXLOWER, HEXLOWER_PERMISSIVE};
use thiserror::Error;
use zeroize::Zeroizing;

use super::random;
use super::secret::{ClusterSecret, Purpose, SecretId};
use ringdove_protocol::key::{BUCKET_BYTES_MAX, Key, is_bucket_prefix};

/// The prefix of a token's text, which lets scanners find leaked tokens.
pub const TOKEN_PREFIX: &str = "rdt1_";
const VERSION: u8 = 1;
const TAG_BYTES: usize = 32;
const KEY_BYTES: usize = 32;
/// The number of bytes before the buckets.
const HEAD_BYTES: usize = 1 + 1 + 4 + 4 + KEY_BYTES;

/// The start of 2026. A clock that shows an earlier time is wrong: machines without a
/// battery-backed clock boot in 1970.
const EARLIEST_MS: u64 = 1_767_225_600_000;

/// The rights of a client. Each role includes the ones before it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Role {
    /// May read keys and the state of the cluster.
    Read,
    /// May also write and delete keys.
    Write,
    /// May also change the ring.
    Admin,
}

impl Role {
    /// All roles, the least privileged first.
    pub const ALL: [Role; 3] = [Role::Read, Role::Write, Role::Admin];

    /// The role's name, as on the command line.
    pub fn name(self) -> &'static str {
        match self {
            Role::Read => "read",
            Role::Write => "write",
            Role::Admin => "admin",
        }
    }
}

impl fmt::Display for Role {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// One bucket, or all buckets whose names have a given prefix.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Buckets(String);

impl Buckets {
    /// All buckets.
    pub fn all() -> Self {
        Buckets("*".to_owned())
    }

    /// Whether these are all buckets.
    pub fn are_all(&self) -> bool {
        self.0 == "*"
    }

    /// Whether `bucket` is one of these buckets.
    pub fn have(&self, bucket: &str) -> bool {
        match self.0.strip_suffix('*') {
            Some(beginning) => bucket.starts_with(beginning),
            None => bucket == self.0,
        }
    }
}

impl fmt::Display for Buckets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl FromStr for Buckets {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        if text.strip_suffix('*').map_or_else(|| Key::new(text, b"k").is_ok(), is_bucket_prefix) {
            return Ok(Buckets(text.to_owned()));
        }
        Err(TokenError::Buckets(text.chars().take(BUCKET_BYTES_MAX + 2).collect()))
    }
}

/// The rights of a token's holder.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct Grant {
    /// The holder's role.
    pub role: Role,
    /// The buckets whose keys the holder may use.
    pub buckets: Buckets,
    /// The token's number, by which it can be revoked.
    pub number: u32,
    /// When the token expires, in minutes since 1970.
    pub until: Option<u32>,
}

impl Grant {
    /// The number of the grant that a holder of the secret presents. No issued token has it, and it
    /// cannot be revoked.
    pub const OF_SECRET: u32 = 0;

    /// A grant with a random number.
    pub fn new(role: Role, buckets: Buckets, until: Option<u32>) -> Self {
        let mut number = [0; 4];
        random::fill(&mut number);
        Grant { role, buckets, number: u32::from_be_bytes(number).max(Grant::OF_SECRET + 1), until }
    }

    /// Fails if the grant has expired at `now_ms` (milliseconds since 1970), or if it has an expiry
    /// and the clock is evidently wrong.
    pub(crate) fn check_time(&self, now_ms: u64) -> Result<(), TokenError> {
        match self.until {
            Some(_) if now_ms < EARLIEST_MS => Err(TokenError::Clock),
            _ if self.is_over(now_ms) => Err(TokenError::Expired),
            _ => Ok(()),
        }
    }

    /// Whether the grant has expired at `now_ms`, in milliseconds since 1970.
    pub fn is_over(&self, now_ms: u64) -> bool {
        self.until.is_some_and(|until| now_ms / 60_000 >= u64::from(until))
    }
}

/// Why a token is refused. The error never quotes the token.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum TokenError {
    /// The text does not begin with [`TOKEN_PREFIX`].
    #[error("a token begins with {TOKEN_PREFIX}; `ringdove token new --role write` makes one")]
    Prefix,
    /// The token is truncated or mistyped, or has the format of a later release.
    #[error("the token is cut or mistyped; copy the whole line again")]
    Altered,
    /// The token was signed with another secret.
    #[error(
        "the token belongs to another secret; `ringdove token new --role write` makes one of this cluster's"
    )]
    Foreign,
    /// The token has an expiry, and the node's clock is too wrong to check it.
    #[error(
        "the node's clock is wrong, so it cannot tell whether the token has expired; set the clock"
    )]
    Clock,
    /// The token has expired.
    #[error("the token has expired; ask for a new one")]
    Expired,
    /// The token was revoked.
    #[error("the token was revoked; ask for a new one")]
    Revoked,
    /// The cluster may have lost revocations.
    #[error(
        "the cluster was restored, and takes no token until `ringdove token confirm` is run with its secret"
    )]
    Unconfirmed,
    /// The buckets are neither a bucket name nor a prefix followed by `*`.
    #[error("{0:?} names no buckets; write a name, or its beginning and *")]
    Buckets(String),
}

/// An access token, which a client presents to a node. `Debug` does not reveal it.
#[derive(Clone)]
pub struct Token(Zeroizing<Vec<u8>>);

impl Token {
    /// Signs a grant.
    pub fn new(secret: &ClusterSecret, grant: &Grant) -> Self {
        let mut bytes = Zeroizing::new(Vec::new());
        bytes.extend_from_slice(&[VERSION, grant.role as u8 + 1]);
        bytes.extend_from_slice(&grant.number.to_be_bytes());
        bytes.extend_from_slice(&grant.until.unwrap_or(0).to_be_bytes());
        bytes.extend_from_slice(&secret.authority());
        bytes.extend_from_slice(grant.buckets.0.as_bytes());
        let tag = hmac::sign(&signing_key(secret), &bytes);
        bytes.extend_from_slice(tag.as_ref());
        Token(bytes)
    }

    /// Parses a token from a line of text. Only a node can verify its signature.
    pub fn parse(text: &str) -> Result<Self, TokenError> {
        let text = text.trim().strip_prefix(TOKEN_PREFIX).ok_or(TokenError::Prefix)?;
        let bytes = BASE64URL_NOPAD.decode(text.as_bytes()).map_err(|_| TokenError::Altered)?;
        let token = Token(Zeroizing::new(bytes));
        token.claims().map(|_| token.clone())
    }

    /// The token as text, which [`Token::parse`] reads.
    pub fn to_text(&self) -> Zeroizing<String> {
        Zeroizing::new(format!("{TOKEN_PREFIX}{}", BASE64URL_NOPAD.encode(&self.0)))
    }

    /// The public key of the certificate authority of the token's cluster.
    pub(super) fn authority(&self) -> [u8; KEY_BYTES] {
        self.0[HEAD_BYTES - KEY_BYTES..HEAD_BYTES].try_into().expect("32 bytes")
    }

    /// The ID of the secret that the token claims to be signed with.
    pub fn secret(&self) -> SecretId {
        SecretId::of_key(&self.authority())
    }

    /// The rights that the token claims. Only a node can verify them.
    pub fn claims(&self) -> Result<Grant, TokenError> {
        let fits = HEAD_BYTES + 1 + TAG_BYTES..=HEAD_BYTES + 1 + BUCKET_BYTES_MAX + TAG_BYTES;
        if !fits.contains(&self.0.len()) {
            return Err(TokenError::Altered);
        }
        let bytes = &self.0[..self.0.len() - TAG_BYTES];
        let number = |at: usize| u32::from_be_bytes(bytes[at..at + 4].try_into().expect("4 bytes"));
        let role = Role::ALL.into_iter().find(|role| *role as u8 + 1 == bytes[1]);
        let buckets = std::str::from_utf8(&bytes[HEAD_BYTES..]).ok();
        let buckets = buckets.and_then(|text| text.parse().ok());
        match (bytes[0], role, buckets) {
            (VERSION, Some(role), Some(buckets)) => {
                let until = Some(number(6)).filter(|until| *until > 0);
                Ok(Grant { role, buckets, number: number(2), until })
            }
            _ => Err(TokenError::Altered),
        }
    }
}

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Token(…, secret {})", self.secret())
    }
}

/// Checks the tokens of one secret.
#[derive(Debug)]
pub(super) struct Signer {
    authority: [u8; KEY_BYTES],
    key: hmac::Key,
}

fn signing_key(secret: &ClusterSecret) -> hmac::Key {
    hmac::Key::new(hmac::HMAC_SHA256, &*secret.key(Purpose::Tokens))
}

impl Signer {
    pub(super) fn new(secret: &ClusterSecret) -> Self {
        Signer { authority: secret.authority(), key: signing_key(secret) }
    }

    /// The rights that a token grants, if this secret signed it. The expiry is not checked.
    pub(super) fn check(&self, token: &Token) -> Result<Grant, TokenError> {
        let grant = token.claims()?;
        if token.authority() != self.authority {
            return Err(TokenError::Foreign);
        }
        let (signed, tag) = token.0.split_at(token.0.len() - TAG_BYTES);
        hmac::verify(&self.key, signed, tag).map_err(|_| TokenError::Altered)?;
        Ok(grant)
    }
}

/// Formats a token's number for display, as 8 hexadecimal digits.
pub fn number_text(number: u32) -> String {
    HEXLOWER.encode(&number.to_be_bytes())
}

/// Parses a token's number in the form of [`number_text`].
pub fn typed_number(text: &str) -> Result<u32, String> {
    let bytes = HEXLOWER_PERMISSIVE.decode(text.trim().as_bytes()).ok();
    let bytes: Option<[u8; 4]> = bytes.and_then(|bytes| bytes.try_into().ok());
    bytes.map(u32::from_be_bytes).ok_or_else(|| {
        let shown: String = text.chars().take(8).collect();
        format!("invalid token number {shown:?}: 8 hexadecimal digits are needed")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn grant(role: Role, buckets: &str) -> Grant {
        Grant {
            role,
            buckets: buckets.parse().expect("buckets"),
            number: 0xa1b2c3d4,
            until: Some(9),
        }
    }

    #[test]
    fn a_token_grants_what_was_signed_and_nothing_once_a_byte_differs() {
        let [secret, other] = [(); 2].map(|()| ClusterSecret::random());
        let (signer, grant) = (Signer::new(&secret), grant(Role::Write, "carts*"));
        let token = Token::new(&secret, &grant);
        let read = Token::parse(&format!("{}\n", *token.to_text())).expect("the same line");
        assert_eq!(signer.check(&read), Ok(grant.clone()));
        assert_eq!(Signer::new(&other).check(&read), Err(TokenError::Foreign));
        for at in 0..token.0.len() {
            for bit in 0..8 {
                let mut altered = token.clone();
                altered.0[at] ^= 1 << bit;
                assert!(signer.check(&altered).is_err(), "byte {at}, bit {bit}");
            }
            let cut = Token(Zeroizing::new(token.0[..at].to_vec()));
            assert_eq!(signer.check(&cut), Err(TokenError::Altered));
        }
        assert!(!format!("{token:?}").contains(TOKEN_PREFIX));
        assert_eq!(Token::parse(&secret.to_text()).err(), Some(TokenError::Prefix));
    }

    #[test]
    fn a_token_lasts_until_its_minute() {
        let grant = grant(Role::Read, "*");
        assert!(!grant.is_over(9 * 60_000 - 1) && grant.is_over(9 * 60_000));
        assert_eq!(grant.check_time(8 * 60_000), Err(TokenError::Clock));
        let lasting = Grant { until: None, ..grant };
        assert!(!lasting.is_over(u64::MAX) && lasting.check_time(0).is_ok());
    }

    #[test]
    fn buckets_are_a_name_or_a_beginning() {
        let have = |buckets: &str, bucket| buckets.parse::<Buckets>().expect(buckets).have(bucket);
        assert!(have("carts", "carts") && !have("carts", "carts2"));
        assert!(have("carts*", "carts") && have("carts*", "carts2") && !have("carts*", "cart"));
        assert!(have("*", "anything"));
        for wrong in ["", "a*b", "**", "a/b", "a b*", &"b".repeat(65)] {
            assert!(wrong.parse::<Buckets>().is_err(), "{wrong}");
        }
    }
}
