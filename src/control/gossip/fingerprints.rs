//! Hashes of the membership state. Nodes with equal hashes almost certainly know the same.
//!
//! Invariant: the hashes depend only on what is known, not on the order in which it was learnt.
//! `reconcile` resolves differences.

use ringdove_protocol::ring::MemberNumber;
use ringdove_protocol::wire::gossip::{BUCKETS, Digest, FactVersion};

/// One hash for each bucket of members.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Fingerprints([u64; BUCKETS]);

impl Fingerprints {
    /// The hashes of an empty state.
    pub fn new() -> Self {
        Fingerprints([0; BUCKETS])
    }

    /// Replaces the hash of what is known of a member; 0 stands for nothing.
    pub fn replace(&mut self, of: MemberNumber, old: u64, new: u64) {
        // XOR is its own inverse and ignores order, so one member can be updated alone.
        self.0[bucket(of)] ^= old ^ new;
    }

    /// The fingerprint of the whole state.
    pub fn all(&self) -> u64 {
        self.0.iter().fold(0, |all, print| all ^ print)
    }

    /// The hash of each bucket, folded to the 32 bits that are sent.
    pub fn bucket_hashes(&self) -> Vec<u32> {
        self.0.iter().map(|print| (print ^ (print >> 32)) as u32).collect()
    }
}

/// The bucket of a member.
pub(super) fn bucket(of: MemberNumber) -> usize {
    usize::from(of.0) % BUCKETS
}

/// The hash of a member's digest; 0 if nothing is known of the member.
pub(super) fn fingerprint_of(digest: &Digest) -> u64 {
    let Some(claim) = digest.claim else { return 0 };
    let FactVersion { boot, version } = digest.contact;
    let words = [
        u64::from(digest.of.0),
        claim.boot,
        claim.incarnation,
        claim.state as u64,
        boot,
        version,
        digest.details.boot,
        digest.details.version,
    ];
    words.into_iter().fold(0, |hash, word| mix(hash ^ mix(word)))
}

/// The last step of splitmix64 (Steele, Lea, Flood 2014).
fn mix(word: u64) -> u64 {
    let mut x = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    x = (x ^ (x >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    x = (x ^ (x >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    x ^ (x >> 31)
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::gossip::{Claim, MemberState};

    use super::*;

    /// Any difference in what is known of a member changes its hash, and that of its bucket.
    #[test]
    fn every_difference_shows() {
        let (of, stamp) = (MemberNumber(1), FactVersion { boot: 2, version: 3 });
        let (claim, essentials, details) = (Some(Claim::alive(2, 0)), stamp, stamp);
        let digest = Digest { of, claim, contact: essentials, details };
        let later = [FactVersion { boot: 3, ..stamp }, FactVersion { version: 4, ..stamp }];
        let claims = [
            Claim::alive(3, 0),
            Claim::alive(2, 1),
            Claim::alive(2, 0).with_state(MemberState::Left),
        ];
        let others = claims.map(|claim| Digest { claim: Some(claim), ..digest }).into_iter();
        let others = others
            .chain(later.map(|essentials| Digest { contact: essentials, ..digest }))
            .chain(later.map(|details| Digest { details, ..digest }))
            .chain([Digest { of: MemberNumber(65), ..digest }, Digest { claim: None, ..digest }]);
        let mut seen = vec![fingerprint_of(&digest)];
        for other in others {
            let print = fingerprint_of(&other);
            assert!(!seen.contains(&print), "{other:?}");
            seen.push(print);
        }
        let mut prints = Fingerprints::new();
        prints.replace(of, 0, seen[0]);
        assert_eq!(prints.bucket_hashes().iter().filter(|print| **print != 0).count(), 1);
        prints.replace(of, seen[0], 0);
        assert_eq!(prints, Fingerprints::new());
    }
}
