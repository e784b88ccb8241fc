//! A change of a key's TTL: its conditions as users write them, and its result.

use ringdove_protocol::wire::Conditions;
use serde::Serialize;

use super::json_line;
use super::values::Acks;

/// Parses a comma-separated list of conditions, with Ringdove's names or those of Redis.
pub(crate) fn parse_conditions(text: &str) -> Result<Conditions, String> {
    let mut all = Conditions::default();
    for name in text.split(',') {
        match name.trim().to_ascii_lowercase().as_str() {
            "no-ttl" | "nx" => all.without_ttl = true,
            "has-ttl" | "xx" => all.with_ttl = true,
            "later" | "gt" => all.later = true,
            "earlier" | "lt" => all.earlier = true,
            _ => return Err(format!("{name:?} is none of no-ttl, has-ttl, later and earlier")),
        }
    }
    if all.without_ttl && (all.with_ttl || all.later || all.earlier) {
        return Err("no-ttl cannot be combined with another condition".to_owned());
    }
    if all.later && all.earlier {
        return Err("later and earlier cannot both hold".to_owned());
    }
    Ok(all)
}

/// Why a key that has a value did not meet these conditions, as it follows the key in a sentence.
pub(crate) fn unmet_conditions(conditions: Conditions) -> &'static str {
    let Conditions { without_ttl, with_ttl, later, earlier } = conditions;
    match (without_ttl, with_ttl, later, earlier) {
        (true, ..) => "has a TTL already",
        (_, _, true, _) => "has no TTL, or would not expire later than it does now",
        (_, true, _, true) => "has no TTL, or would not expire earlier than it does now",
        (_, false, _, true) => "would not expire earlier than it does now",
        (_, _, false, false) => "has no TTL",
    }
}

/// A changed TTL as `{outcome, acks: {owners, fallbacks}, needed}`, with the field names of a
/// write.
///
/// There is no context. The one in the node's reply covers no value, so a write that passed it on
/// would create a sibling.
pub(crate) fn renewed_json(replicas: u8, fallbacks: u8, needed: u8, short: bool) -> String {
    #[derive(Serialize)]
    struct RenewedJson {
        outcome: &'static str,
        acks: Acks,
        needed: u8,
        #[serde(skip_serializing_if = "std::ops::Not::not")]
        short: bool,
    }
    json_line(&RenewedJson { outcome: "ok", acks: Acks { replicas, fallbacks }, needed, short })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conditions_have_two_names_and_must_not_contradict_each_other() {
        let both = Conditions { with_ttl: true, earlier: true, ..Conditions::default() };
        assert_eq!(parse_conditions("has-ttl, earlier"), Ok(both));
        assert_eq!(parse_conditions("XX,lt"), Ok(both));
        for wrong in ["", "later,", "soon", "no-ttl,has-ttl", "nx,gt", "later,earlier"] {
            assert!(parse_conditions(wrong).is_err(), "{wrong}");
        }
    }
}
