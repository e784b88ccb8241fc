//! The stored value of a lease, and the text of a version.

use ringdove_protocol::wire::{NAME_BYTES_MAX, StoredLease, Version};

use crate::memory;

pub(crate) fn check(input: &[u8]) {
    if let Some(lease) = memory::fixed(input.len(), || StoredLease::decode(input)) {
        assert!(lease.holder.len() <= NAME_BYTES_MAX);
        assert_eq!(StoredLease::decode(&lease.encode()), Some(lease));
    }
    if let Ok(text) = str::from_utf8(input)
        && let Ok(version) = text.parse::<Version>()
    {
        assert!(version.to_string().eq_ignore_ascii_case(text), "{text:?} is read as {version}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let texts = ["lease 7 18446744073709551615 till 3", "lease 1 0 ", "00000000000000aa"];
    texts.map(|text| text.as_bytes().to_vec()).into()
}
