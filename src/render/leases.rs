//! Leases as text and JSON.

use std::time::Duration;

use ringdove_protocol::key::Key;
use ringdove_protocol::wire::LeaseInfo;
use serde::Serialize;

use super::keys::key_text;
use super::words::time_between;
use super::{JsonBytes, json_line};

/// A lease as `{fence, holder, remaining_ms}`.
#[derive(Serialize)]
pub(crate) struct LeaseJson<'a> {
    fence: u64,
    holder: &'a str,
    remaining_ms: Option<u64>,
}

impl<'a> From<&'a LeaseInfo> for LeaseJson<'a> {
    fn from(lease: &'a LeaseInfo) -> Self {
        LeaseJson { fence: lease.fence, holder: &lease.holder, remaining_ms: lease.remaining_ms }
    }
}

/// A lease that is held, as `{bucket, key, fence, holder, remaining_ms}`.
pub(crate) fn lease_json(key: &Key, lease: &LeaseInfo) -> String {
    #[derive(Serialize)]
    struct Named<'a> {
        bucket: &'a str,
        #[serde(skip_serializing_if = "Option::is_none")]
        key: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        key_base64: Option<&'a str>,
        #[serde(flatten)]
        lease: LeaseJson<'a>,
    }
    let name = JsonBytes::of(key.key());
    let (bucket, lease) = (key.bucket(), lease.into());
    json_line(&Named { bucket, key: name.text(), key_base64: name.base64(), lease })
}

/// An acquisition or a renewal as `{outcome, fence, valid_ms}`, with the time for which the holder
/// may rely on the lease from now on.
pub(crate) fn granted_json(fence: u64, valid_for: Duration) -> String {
    #[derive(Serialize)]
    struct Granted {
        outcome: &'static str,
        fence: u64,
        valid_ms: u128,
    }
    json_line(&Granted { outcome: "ok", fence, valid_ms: valid_for.as_millis() })
}

/// A refused acquisition or renewal as `{outcome, lease}`, with the lease that is held, or null.
/// Its number is nested, so that a script which overlooks the outcome does not take it for its own.
pub(crate) fn not_granted_json(lease: Option<&LeaseInfo>) -> String {
    #[derive(Serialize)]
    struct NotGranted<'a> {
        outcome: &'static str,
        lease: Option<LeaseJson<'a>>,
    }
    json_line(&NotGranted { outcome: "condition_not_met", lease: lease.map(LeaseJson::from) })
}

/// A lease that is held, as a table.
pub(crate) fn lease_text(lease: &LeaseInfo) -> String {
    let (holder, fence) = (key_text(lease.holder.as_bytes()), lease.fence);
    let remaining = lease.remaining_ms.map_or("no TTL".to_owned(), time_between);
    format!("holder     {holder}\nfence      {fence}\nremaining  {remaining}\n")
}

/// Who holds a lease and for how long, as it follows the lease's name in a sentence.
pub(crate) fn held_by(lease: &LeaseInfo) -> String {
    let holder = key_text(lease.holder.as_bytes());
    match lease.remaining_ms {
        Some(left) => format!("is held by {holder} for another {}", time_between(left)),
        None => format!("is held by {holder} without a TTL"),
    }
}
