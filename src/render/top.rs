//! The hottest keys and the slowest recent requests, as text and JSON.

use ringdove_protocol::wire::{Activity, ClientFront, HotKey, SlowRequest};
use serde::Serialize;

use super::columns::columns;
use super::keys::key_text;
use super::paint::Paint;
use super::words::{grouped, list, time, time_of_day};
use super::{JsonBytes, json_line};

/// How many entries of each list are shown by default.
pub(crate) const DEFAULT_TOP: u32 = 10;
/// A table shows this many characters of a key.
const KEY_CHARS_MAX: usize = 60;

/// A number with one decimal if it is small, and with none otherwise.
fn rounded(number: f64) -> String {
    if number < 100.0 { format!("{number:.1}") } else { grouped(number.round() as u64) }
}

fn short_key(key: &[u8]) -> String {
    let text = key_text(key);
    match text.char_indices().nth(KEY_CHARS_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}

/// Both lists as tables.
pub(crate) fn top_text(activity: &Activity, paint: Paint) -> String {
    let table = |header: &[&str], mut rows: Vec<Vec<String>>, if_empty: &str| {
        if rows.is_empty() {
            return format!("{if_empty}\n");
        }
        rows.insert(0, header.iter().map(|it| (*it).to_owned()).collect());
        columns(&rows, &[0], |row, _, cell| if row == 0 { paint.dim(cell) } else { cell.into() })
    };
    let hot = |it: &HotKey| {
        vec![rounded(it.per_minute as f64 / 60.0), it.bucket.clone(), short_key(&it.key)]
    };
    let slow = |it: &SlowRequest| {
        vec![
            rounded(it.micros as f64 / 1_000.0),
            time_of_day(it.time_ms),
            it.node.clone(),
            format!("{:?}", it.front).to_lowercase(),
            it.command.clone(),
            it.bucket.clone().unwrap_or_else(|| "-".to_owned()),
            it.key.as_ref().map_or_else(|| "-".to_owned(), |key| short_key(key)),
        ]
    };
    let mut text = format!(
        "{}\n{}\n{}\n{}",
        paint.bold("Hottest keys"),
        table(
            &["REQUESTS/S", "BUCKET", "KEY"],
            activity.hot_keys.iter().map(hot).collect(),
            "No key has stood out in the last seconds.",
        ),
        paint.bold("Slowest requests"),
        table(
            &["MS", "TIME (UTC)", "NODE", "FRONT", "COMMAND", "BUCKET", "KEY"],
            activity.slow_requests.iter().map(slow).collect(),
            "No request has taken 10 ms in the last 15 minutes.",
        ),
    );
    if !activity.missing.is_empty() {
        let missing = list(&activity.missing);
        text.push_str(&format!(
            "\nNo answer from {missing}, whose clients are not counted here.\n"
        ));
    }
    text
}

/// The fields that name a key, as far as there is one.
#[derive(Serialize)]
struct Named<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    bucket: Option<&'a str>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
}

impl<'a> Named<'a> {
    fn new(bucket: Option<&'a str>, key: Option<&[u8]>) -> Self {
        let key = key.map(JsonBytes::of);
        Named {
            bucket,
            key: key.as_ref().and_then(JsonBytes::text).map(str::to_owned),
            key_base64: key.as_ref().and_then(JsonBytes::base64).map(str::to_owned),
        }
    }
}

/// Both lists as one document.
pub(crate) fn top_json(activity: &Activity) -> String {
    #[derive(Serialize)]
    struct Hot<'a> {
        #[serde(flatten)]
        named: Named<'a>,
        requests_per_second: f64,
    }
    #[derive(Serialize)]
    struct Slow<'a> {
        time: String,
        milliseconds: f64,
        node: &'a str,
        front: ClientFront,
        command: &'a str,
        #[serde(flatten)]
        named: Named<'a>,
    }
    #[derive(Serialize)]
    struct Top<'a> {
        hot_keys: Vec<Hot<'a>>,
        slow_requests: Vec<Slow<'a>>,
        missing: &'a [String],
    }
    let hot_keys = activity.hot_keys.iter().map(|it| Hot {
        named: Named::new(Some(&it.bucket), Some(&it.key)),
        requests_per_second: (it.per_minute as f64 / 0.6).round() / 100.0,
    });
    let slow_requests = activity.slow_requests.iter().map(|it| Slow {
        time: time(it.time_ms),
        milliseconds: it.micros as f64 / 1_000.0,
        node: &it.node,
        front: it.front,
        command: &it.command,
        named: Named::new(it.bucket.as_deref(), it.key.as_deref()),
    });
    json_line(&Top {
        hot_keys: hot_keys.collect(),
        slow_requests: slow_requests.collect(),
        missing: &activity.missing,
    })
}
