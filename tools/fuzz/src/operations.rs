//! The body of an operation, which is MessagePack.

use bytes::Bytes;
use ringdove_protocol::wire::{Frame, Header, Kind, Request, encode};

use crate::frames::comes_back;

pub(crate) fn check(bytes: &[u8]) {
    let (header, body) = (Header::new(Kind::Operation), Bytes::copy_from_slice(bytes));
    comes_back(header, &body, Frame::<Request>::decode, encode);
}
