//! A key on its way from the worker that has read it to the output of an export.

use ringdove_client::GetResponse;
use ringdove_core::storage::TypedValue;
use ringdove_protocol::key::Key;

/// Everything that a key holds.
pub(super) struct Exported {
    pub key: Key,
    /// The plain values, unless there are none or they are part of a counter.
    pub plain: Option<GetResponse>,
    pub typed: Vec<TypedValue>,
    /// Whether a collection of a serial bucket kept changing between the pages of its reads.
    pub is_torn: bool,
}

impl Exported {
    /// The size of the values and members.
    pub(super) fn bytes(&self) -> usize {
        let plain = self.plain.iter().flat_map(|got| &got.values).map(|(_, it)| it.bytes.len());
        let members = self.typed.iter().flat_map(|value| &value.members);
        plain.chain(members.map(|(name, content)| name.len() + content.size())).sum()
    }
}
