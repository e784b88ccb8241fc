//! A change of some fields of a bucket policy.
//!
//! Invariant: a field that an edit does not name keeps its value.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::{BucketPolicy, CoordinatorChoice, EventClasses, Level};

/// New values for some fields of a [`BucketPolicy`].
///
/// ```
/// use ringdove_protocol::ring::{BucketPolicy, PolicyEdit};
///
/// let before = PolicyEdit::default().ttl_ms(Some(60_000)).applied_to(BucketPolicy::default());
/// let after = PolicyEdit::default().available(true).applied_to(before);
/// assert_eq!((after.available, after.ttl_ms), (true, Some(60_000)));
/// ```
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyEdit {
    values: BucketPolicy,
    /// The fields of `values` that count.
    named: BTreeSet<String>,
    pub(super) may_delete_history: bool,
}

macro_rules! fields {
    ($($field:ident: $type:ty,)*) => {
        impl PolicyEdit {
            $(
                #[doc = concat!("Sets [`BucketPolicy::", stringify!($field), "`].")]
                #[must_use]
                pub fn $field(mut self, value: $type) -> Self {
                    self.values.$field = value;
                    self.named.insert(stringify!($field).to_owned());
                    self
                }
            )*

            /// The policy that this edit makes of another.
            pub fn applied_to(&self, mut policy: BucketPolicy) -> BucketPolicy {
                $(if self.named.contains(stringify!($field)) {
                    policy.$field = self.values.$field;
                })*
                policy
            }
        }

        /// The edit that names every field.
        impl From<BucketPolicy> for PolicyEdit {
            fn from(BucketPolicy { $($field),* }: BucketPolicy) -> Self {
                PolicyEdit::default()$(.$field($field))*
            }
        }

        /// The fields that are set in one policy, and have their defaults in the next.
        pub(super) fn dropped_fields(before: &BucketPolicy, after: &BucketPolicy) -> Vec<&'static str> {
            let default = BucketPolicy::default();
            let all = [$((stringify!($field), before.$field != default.$field && after.$field == default.$field)),*];
            all.into_iter().filter_map(|(name, is_dropped)| is_dropped.then_some(name)).collect()
        }
    };
}

fields! {
    read_level: Level,
    write_level: Level,
    strict: bool,
    local: bool,
    available: bool,
    ttl_ms: Option<u64>,
    coordinator: CoordinatorChoice,
    history_ms: Option<u64>,
    events: EventClasses,
}

impl PolicyEdit {
    /// Sets a field if there is a value for it.
    #[doc(hidden)]
    #[must_use]
    pub fn with<T>(self, value: Option<T>, set: fn(Self, T) -> Self) -> Self {
        value.into_iter().fold(self, set)
    }

    /// Confirms that history may be deleted. Without that, a node refuses a shorter period or none.
    #[must_use]
    pub fn may_delete_history(self, may_delete_history: bool) -> Self {
        PolicyEdit { may_delete_history, ..self }
    }
}
