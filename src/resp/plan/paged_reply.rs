//! A reply that lists members. It is encoded page by page, because encoding a large collection at
//! once would hold up the other connections.

use bytes::Bytes;
use ringdove_protocol::types::Content;

use crate::chunks::Chunks;
use crate::reply::{Reply, Version, length};

/// What a list shows of each member.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Layout {
    /// An array of the names.
    Names,
    /// A set of the names.
    Set,
    /// An array of the contents.
    Values,
    /// A map from names to contents.
    Map,
    /// An array of pairs of name and content. In RESP2 they alternate in one array.
    Pairs,
    /// An array in which names and contents alternate, with scores as text.
    Flat,
}

/// The members that have been listed so far.
#[derive(Debug)]
pub struct List {
    layout: Layout,
    version: Version,
    members: usize,
    bytes: Chunks,
}

impl List {
    pub fn new(layout: Layout, version: Version) -> Self {
        List { layout, version, members: 0, bytes: Chunks::default() }
    }

    /// The bytes of the encoded members.
    pub fn size(&self) -> usize {
        self.bytes.size()
    }

    pub fn push(&mut self, name: Bytes, content: Content) {
        self.bytes.split_if_full();
        let (out, version) = (self.bytes.last(), self.version);
        self.members += 1;
        if self.layout == Layout::Pairs && version == Version::Three {
            length(out, b'*', 2);
        }
        if self.layout != Layout::Values {
            Reply::Bulk(name).encode(version, out);
        }
        match self.layout {
            Layout::Names | Layout::Set => {}
            Layout::Flat => Reply::Bulk(content.into_bytes()).encode(version, out),
            Layout::Values | Layout::Map | Layout::Pairs => {
                Reply::from(content).encode(version, out)
            }
        }
    }

    pub fn finish(self) -> Reply {
        let (kind, per_member) = match (self.layout, self.version) {
            (Layout::Set, Version::Three) => (b'~', 1),
            (Layout::Map, Version::Three) => (b'%', 1),
            (Layout::Names | Layout::Set | Layout::Values, _) | (Layout::Pairs, Version::Three) => {
                (b'*', 1)
            }
            (Layout::Map | Layout::Pairs | Layout::Flat, _) => (b'*', 2),
        };
        Reply::Encoded(kind, self.members * per_member, Box::new(self.bytes))
    }
}
