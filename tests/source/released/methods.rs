//! Released methods and variants that now have another name. The test is that this file compiles.

#![allow(dead_code, reason = "compiling is the test")]

use ringdove::{causality, fields, rules, storage, types};

fn subtotals() {
    let _ = storage::Store::void_runs;
    let _ = types::Subkey::with_run;
    let _ = |rule| matches!(rule, rules::Rule::RunFloor | rules::Rule::VoidRunEnds);
}

fn byte_strings() {
    let _ = fields::Reader::run;
    let _ = <Vec<u8> as fields::WriteFields>::put_run;
}

fn counter_ranges() {
    let _ = causality::Runs::insert_run;
    let _ = causality::Runs::run_count;
}

/// Calls that compile only as long as these parameters are not generic in another way.
async fn inferred_arguments(name: String, value: impl Into<bytes::Bytes>) {
    use ringdove::client::{Client, ClientOptions, Key, RequestError};

    let Ok(key) = Key::new("bucket", name.as_ref()) else { return };
    let Ok(client) = Client::open(&[name], ClientOptions::default(), None).await else { return };
    let _: Result<_, RequestError> = client.put(&key, value).await;
}
