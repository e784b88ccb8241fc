//! Random numbers from the operating system, and the key exchange of TLS that uses them.
//!
//! When a process first asks aws-lc for a random number, the library gathers entropy from CPU jitter,
//! which takes 65 ms of CPU time. That is several times what a whole command costs. Only an
//! environment variable of the build turns it off, and a crate cannot set one for those who install
//! it. So a client's side of a handshake asks aws-lc for no random number.
//!
//! aws-lc cannot derive an ML-KEM key from a given seed, so libcrux does that half of the exchange.

use aws_lc_rs::agreement::{self, PrivateKey, UnparsedPublicKey, X25519};
use libcrux_ml_kem::mlkem768::{MlKem768Ciphertext, MlKem768PrivateKey, portable as ml_kem};
use rand::TryRng;
use rand::rngs::SysRng;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::crypto::{
    ActiveKeyExchange, CompletedKeyExchange, CryptoProvider, GetRandomFailed, SecureRandom,
    SharedSecret, SupportedKxGroup,
};
use rustls::{Error, NamedGroup, PeerMisbehaved, ProtocolVersion};
use zeroize::Zeroizing;

/// The length of an X25519 key, private or public.
const X25519_BYTES: usize = 32;

/// Fills `bytes` with random numbers that are fit for keys.
pub(super) fn fill(bytes: &mut [u8]) {
    SysRng.try_fill_bytes(bytes).expect("the system gives random bytes");
}

/// The cryptography of TLS: that of aws-lc, with the same algorithms.
pub(super) fn provider() -> CryptoProvider {
    let mut provider = rustls::crypto::aws_lc_rs::default_provider();
    provider.secure_random = &SystemRandom;
    // A client sends key shares for the first post-quantum group and the first classical one. For X25519
    // it uses a part of the hybrid share, while aws-lc would generate a key for any other.
    provider.kx_groups =
        vec![&HybridGroup, kx_group::X25519, kx_group::SECP384R1, kx_group::SECP256R1];
    provider
}

#[derive(Debug)]
struct SystemRandom;

impl SecureRandom for SystemRandom {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        SysRng.try_fill_bytes(bytes).map_err(|_| GetRandomFailed)
    }
}

/// The post-quantum group X25519MLKEM768, which every node prefers. In its key shares and in its
/// secret, the part of ML-KEM comes before that of X25519.
#[derive(Debug)]
struct HybridGroup;

impl SupportedKxGroup for HybridGroup {
    /// Begins the client's side.
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let mut ml_kem_seed = Zeroizing::new([0; libcrux_ml_kem::KEY_GENERATION_SEED_SIZE]);
        let mut x25519_seed = Zeroizing::new([0; X25519_BYTES]);
        SystemRandom.fill(&mut *ml_kem_seed)?;
        SystemRandom.fill(&mut *x25519_seed)?;
        let ml_kem = ml_kem::generate_key_pair(*ml_kem_seed);
        let x25519 = PrivateKey::from_private_key(&X25519, &*x25519_seed).map_err(no_key)?;
        let x25519_public = x25519.compute_public_key().map_err(no_key)?;
        let share = [&ml_kem.pk()[..], x25519_public.as_ref()].concat();
        Ok(Box::new(HybridExchange { ml_kem: Zeroizing::new(*ml_kem.sk()), x25519, share }))
    }

    /// Does the server's side. A node runs for long, so gathering entropy once costs it nothing.
    fn start_and_complete(&self, client_share: &[u8]) -> Result<CompletedKeyExchange, Error> {
        kx_group::X25519MLKEM768.start_and_complete(client_share)
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519MLKEM768
    }

    fn usable_for_version(&self, version: ProtocolVersion) -> bool {
        kx_group::X25519MLKEM768.usable_for_version(version)
    }
}

fn no_key(error: impl std::fmt::Display) -> Error {
    Error::General(format!("no X25519 key could be made: {error}"))
}

/// A client's keys for one handshake.
struct HybridExchange {
    ml_kem: Zeroizing<[u8; MlKem768PrivateKey::len()]>,
    x25519: PrivateKey,
    /// Both public keys.
    share: Vec<u8>,
}

impl HybridExchange {
    /// The secret of X25519, after `prefix`. aws-lc refuses a public key of low order.
    fn agree(&self, prefix: &[u8], public_key: &[u8]) -> Result<SharedSecret, Error> {
        let invalid = PeerMisbehaved::InvalidKeyShare;
        // aws-lc would also accept a key in DER.
        if public_key.len() != X25519_BYTES {
            return Err(invalid.into());
        }
        let public_key = UnparsedPublicKey::new(&X25519, public_key);
        let joined = |secret: &[u8]| Ok(SharedSecret::from([prefix, secret].concat()));
        agreement::agree(&self.x25519, public_key, invalid.into(), joined)
    }
}

impl ActiveKeyExchange for HybridExchange {
    fn complete(self: Box<Self>, server_share: &[u8]) -> Result<SharedSecret, Error> {
        let (ciphertext, public_key) = server_share
            .split_first_chunk::<{ MlKem768Ciphertext::len() }>()
            .ok_or(PeerMisbehaved::InvalidKeyShare)?;
        let secret = ml_kem::decapsulate(&(&*self.ml_kem).into(), &ciphertext.into());
        self.agree(&*Zeroizing::new(secret), public_key)
    }

    /// Offers the X25519 key alone as well, so that a server without ML-KEM needs no second round trip.
    fn hybrid_component(&self) -> Option<(NamedGroup, &[u8])> {
        Some((NamedGroup::X25519, &self.share[self.share.len() - X25519_BYTES..]))
    }

    fn complete_hybrid_component(self: Box<Self>, share: &[u8]) -> Result<SharedSecret, Error> {
        self.agree(&[], share)
    }

    fn pub_key(&self) -> &[u8] {
        &self.share
    }

    fn group(&self) -> NamedGroup {
        HybridGroup.name()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn begun() -> Box<dyn ActiveKeyExchange> {
        provider().kx_groups[0].start().expect("keys")
    }

    #[test]
    fn a_client_prefers_the_post_quantum_group_and_agrees_with_aws_lc() {
        let client = begun();
        assert_eq!(client.group(), NamedGroup::X25519MLKEM768);
        let server = kx_group::X25519MLKEM768.start_and_complete(client.pub_key()).expect("valid");
        let secret = client.complete(&server.pub_key).expect("valid");
        assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
        assert_eq!(secret.secret_bytes().len(), 64);
    }

    #[test]
    fn a_server_may_choose_x25519_alone() {
        let client = begun();
        let (group, share) = client.hybrid_component().expect("a second share");
        assert_eq!(group, NamedGroup::X25519);
        let server = kx_group::X25519.start_and_complete(share).expect("valid");
        let secret = client.complete_hybrid_component(&server.pub_key).expect("valid");
        assert_eq!(secret.secret_bytes(), server.secret.secret_bytes());
    }

    #[test]
    fn each_handshake_has_new_keys() {
        let [first, second] = [begun(), begun()];
        let at = first.pub_key().len() - X25519_BYTES;
        assert_ne!(first.pub_key()[..at], second.pub_key()[..at]);
        assert_ne!(first.pub_key()[at..], second.pub_key()[at..]);
    }

    #[test]
    fn a_share_of_a_wrong_length_or_of_low_order_is_refused() {
        let whole = MlKem768Ciphertext::len() + X25519_BYTES;
        let wrong_lengths = [0, X25519_BYTES, whole - 1, whole + 1].map(|len| vec![9; len]);
        for share in wrong_lengths.into_iter().chain([vec![0; whole]]) {
            let error = begun().complete(&share).err();
            assert_eq!(error, Some(PeerMisbehaved::InvalidKeyShare.into()), "{}", share.len());
        }
    }
}
