//! Datagrams of control machines. The checksum in the input does not matter.

use ringdove_protocol::wire::datagram::{Datagram, MAX_DATAGRAM};

use crate::{control, memory};

const HEADER_BYTES: usize = 12;

pub(crate) fn check(bytes: &[u8]) {
    let _ = Datagram::decode(bytes);
    let Some(sealed) = control::sealed(bytes) else { return };
    let read = memory::packed(bytes.len(), || Datagram::decode(&sealed));
    let Ok(datagram) = read else { return };
    assert!(sealed.len() <= MAX_DATAGRAM);
    // A received datagram may omit field names, but a node always writes them. The re-encoded
    // datagram may therefore be too long.
    let packed = rmp_serde::to_vec_named(&datagram).expect("plain data");
    if HEADER_BYTES + packed.len() <= MAX_DATAGRAM {
        assert_eq!(Datagram::decode(&datagram.encode()).as_ref(), Ok(&datagram));
    }
}
