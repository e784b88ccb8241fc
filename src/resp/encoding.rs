//! Encodes a long array in steps, so that other clients are served meanwhile.
//!
//! Invariant: each element is freed when it is encoded, so the reply is never in memory twice.

use std::vec::IntoIter;

use super::chunks::Chunks;
use super::reply::{Reply, Version, length};
use super::step::{STEP_BYTES, Step};

/// An array that is partly encoded.
struct Encoding {
    /// The number of elements of the outermost array.
    len: usize,
    /// The remaining elements of each array that has begun, the innermost last.
    open: Vec<IntoIter<Reply>>,
    encoded: Chunks,
}

/// The steps that end with an array of these elements as an encoded reply.
pub fn encode_in_steps(elements: Vec<Reply>, version: Version) -> Step {
    Encoding { len: elements.len(), open: vec![elements.into_iter()], encoded: Chunks::default() }
        .advance(version)
}

impl Encoding {
    fn advance(mut self, version: Version) -> Step {
        let end = self.encoded.size() + STEP_BYTES;
        while let Some(elements) = self.open.last_mut() {
            if self.encoded.size() >= end {
                return Step::Yield(Box::new(move |(), _| Ok(self.advance(version))));
            }
            match elements.next() {
                Some(Reply::Array(inner)) => {
                    length(self.encoded.last(), b'*', inner.len());
                    self.open.push(inner.into_iter());
                }
                Some(element) => element.move_to(version, &mut self.encoded),
                None => _ = self.open.pop(),
            }
            self.encoded.split_if_full();
        }
        Step::Done(Reply::Encoded(b'*', self.len, Box::new(self.encoded)))
    }
}
