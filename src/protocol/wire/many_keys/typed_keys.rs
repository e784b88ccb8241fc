//! Lists of keys that also tell what each key holds. A [`KeyPage`] has only their names.

use std::ops::BitOr;

use serde::{Deserialize, Serialize};

use crate::types::DataType;
use crate::wire::{KeyInfo, KeyPage, Question};

/// What a key holds. Only concurrent writes leave it with several types.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(transparent)]
pub struct KeyTypes(pub u8);

impl KeyTypes {
    /// Plain values that are not part of a counter.
    pub const PLAIN: KeyTypes = KeyTypes(1);
    /// A list.
    pub const LIST: KeyTypes = KeyTypes(1 << 5);
    /// The name of each bit, as in JSON.
    const NAMES: [&str; 6] = ["plain", "counter", "map", "set", "sorted", "list"];

    /// A collection, or for [`DataType::String`] a counter.
    pub fn of(data_type: DataType) -> Self {
        KeyTypes(2 << data_type as u8)
    }

    /// The type with this name, if there is one.
    pub fn named(name: &str) -> Option<Self> {
        Self::NAMES.iter().position(|other| *other == name).map(|bit| KeyTypes(1 << bit))
    }

    /// The names of the types. The first is the one that a plain read finds.
    pub fn names(self) -> impl Iterator<Item = &'static str> {
        let all = Self::NAMES.into_iter().enumerate();
        all.filter(move |(bit, _)| self.0 >> bit & 1 == 1).map(|(_, name)| name)
    }

    /// Whether the key has a map, a set, a sorted set or a list.
    pub fn has_collection(self) -> bool {
        self.0 >= Self::of(DataType::Hash).0
    }

    /// Whether the key has several types.
    pub fn is_mixed(self) -> bool {
        self.0.count_ones() > 1
    }
}

impl BitOr for KeyTypes {
    type Output = Self;

    fn bitor(self, other: Self) -> Self {
        KeyTypes(self.0 | other.0)
    }
}

impl FromIterator<KeyTypes> for KeyTypes {
    fn from_iter<I: IntoIterator<Item = KeyTypes>>(all: I) -> Self {
        all.into_iter().fold(KeyTypes::default(), BitOr::bitor)
    }
}

/// A request for a page of keys, with the fields of [`Question::Keys`].
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyQuery {
    /// Only in this bucket; everywhere when `None`.
    pub bucket: Option<String>,
    /// Only keys that begin with this.
    #[serde(with = "crate::wire::admin::question::serde_bytes_vec")]
    pub prefix: Vec<u8>,
    /// Empty for the first page, then the `next` of the page before.
    pub after: String,
    /// The maximum number of keys.
    pub limit: u32,
    /// Whether the keys are listed in order to delete them. The list then includes those whose last delete
    /// has not reached a quorum.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub for_deletion: bool,
    /// How long each round of the page waits for members, in milliseconds. With 0 the node decides.
    /// Only a node's own fronts set it, so it is never sent.
    #[serde(skip)]
    pub patience_ms: u32,
}

impl From<KeyQuery> for Question {
    fn from(KeyQuery { bucket, prefix, after, limit, .. }: KeyQuery) -> Self {
        Question::Keys { bucket, prefix, after, limit }
    }
}

/// One key in a list, with its types.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TypedKey {
    /// The key.
    pub info: KeyInfo,
    /// What it holds.
    pub types: KeyTypes,
}

/// A [`KeyPage`] whose keys have their types.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TypedKeyPage {
    /// See [`KeyPage::keys`].
    pub keys: Vec<TypedKey>,
    /// See [`KeyPage::next`].
    pub next: String,
    /// See [`KeyPage::missing`].
    pub missing: Vec<String>,
}

impl TypedKeyPage {
    /// The page whose keys all count as plain.
    pub fn of_plain(KeyPage { keys, next, missing }: KeyPage) -> Self {
        let keys = keys.into_iter().map(|info| TypedKey { info, types: KeyTypes::PLAIN });
        TypedKeyPage { keys: keys.collect(), next, missing }
    }

    /// Appends the page that follows this one.
    pub fn append(&mut self, TypedKeyPage { keys, next, missing }: TypedKeyPage) {
        self.keys.extend(keys);
        self.next = next;
        self.missing.extend(missing);
        self.missing.sort();
        self.missing.dedup();
    }
}

impl From<TypedKeyPage> for KeyPage {
    fn from(TypedKeyPage { keys, next, missing }: TypedKeyPage) -> Self {
        KeyPage { keys: keys.into_iter().map(|key| key.info).collect(), next, missing }
    }
}
