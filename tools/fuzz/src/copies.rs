//! The words of `apply copies`, separated by spaces.

use ringdove_protocol::ring::{COPIES_MAX, Copies};

pub(crate) fn check(input: &[u8]) {
    let text = String::from_utf8_lossy(input);
    let Ok(copies) = Copies::from_words(&Vec::from_iter(text.split(' '))) else { return };
    assert!((1..=usize::from(COPIES_MAX)).contains(&copies.total()), "{copies}");
    assert!(copies.zones().all(|(zone, count)| !zone.is_empty() && count > 0), "{copies}");
    assert_eq!(Copies::from_words(&copies.to_words()), Ok(copies));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    ["5", "east=3 west=3", "a=b=2 küche=1 gone=0"].map(Vec::from).into()
}
