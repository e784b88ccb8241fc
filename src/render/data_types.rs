//! How answers name data types and show scores.

use ringdove_protocol::types::{DataType, Score};

/// The name of a type, which is also that of its command.
pub(crate) fn family(data_type: DataType) -> &'static str {
    match data_type {
        DataType::String => "counter",
        DataType::Hash => "map",
        DataType::Set => "set",
        DataType::SortedSet => "sorted",
    }
}

/// A score as a number. JSON has no infinities, so those are the strings `inf` and `-inf`.
pub(crate) fn score_json(score: Score) -> serde_json::Value {
    if score.get().is_finite() { score.get().into() } else { score.to_string().into() }
}
