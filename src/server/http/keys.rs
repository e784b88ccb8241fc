//! Lists of keys and of buckets: one response is filled from several of the node's pages.
//!
//! A page ends after a bounded number of steps. So it may contain few of the wanted keys, or none,
//! if keys of other buckets lie between them. A client that lists one bucket still expects to get
//! keys.
//!
//! Invariant: the time for a response is bounded, however sparse the wanted keys are. Not here: the
//! content of a page (`shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringdove_protocol::wire::{
    ClusterAnswer, KeyBounds, KeyQuery, Request, Response, TypedKeyPage,
};
use serde::Serialize;

use super::ask::{RequestContext, ask};
use crate::http::problem::Problem;
use crate::http::reads;

/// After this time the keys found so far are returned.
const LIST_TIME_BUDGET: Duration = Duration::from_secs(1);
/// How many keys are asked for at a time while buckets are counted.
const COUNTED_KEYS_PER_PAGE: u32 = 5_000;

/// The keys that a client asks for, from as many pages as it takes. With bounds they are sorted.
pub(super) async fn list(
    context: &RequestContext,
    asked: KeyQuery,
    bounds: Option<KeyBounds>,
) -> Result<TypedKeyPage, Problem> {
    let began = Instant::now();
    let budget = match asked.patience_ms {
        0 => LIST_TIME_BUDGET,
        ms => LIST_TIME_BUDGET.min(Duration::from_millis(ms.into())),
    };
    let mut list = page(context, asked.clone().into_request(bounds.clone())).await?;
    while began.elapsed() < budget
        && let Some(mut rest) = reads::next_page(&asked, &list)
    {
        // Up to half of the client's timeout is used up by now.
        rest.patience_ms = rest.patience_ms.div_ceil(2);
        // The keys so far are a valid page, too. If the problem lasts, the client sees it when it
        // asks for the next page.
        let Ok(more) = page(context, rest.into_request(bounds.clone())).await else { break };
        list.append(more);
    }
    Ok(list)
}

/// The buckets in one part of the ring.
#[derive(Debug, Default, Serialize)]
pub(super) struct BucketCounts {
    /// How many keys each bucket has in this part.
    buckets: BTreeMap<String, u64>,
    /// The cursor of the next part; empty after the last.
    next: String,
    missing: BTreeSet<String>,
}

/// Counts keys by bucket, from a cursor on. No node has a list of buckets, because a bucket is only
/// a part of its keys' names.
pub(super) async fn buckets(
    context: &RequestContext,
    after: String,
) -> Result<BucketCounts, Problem> {
    let began = Instant::now();
    let asked = |after| {
        KeyQuery {
            bucket: None,
            prefix: Vec::new(),
            after,
            limit: COUNTED_KEYS_PER_PAGE,
            for_deletion: false,
            patience_ms: 0,
        }
        .into_request(None)
    };
    let mut counts = BucketCounts::default();
    let mut keys = page(context, asked(after)).await?;
    loop {
        keys.keys
            .into_iter()
            .for_each(|key| *counts.buckets.entry(key.info.bucket).or_default() += 1);
        counts.missing.extend(keys.missing);
        counts.next = keys.next;
        if counts.next.is_empty() || began.elapsed() >= LIST_TIME_BUDGET {
            return Ok(counts);
        }
        // As in `list`, a lasting problem shows when the client goes on from the cursor.
        let Ok(more) = page(context, asked(counts.next.clone())).await else { return Ok(counts) };
        keys = more;
    }
}

async fn page(context: &RequestContext, request: Request) -> Result<TypedKeyPage, Problem> {
    match ask(context, request).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::Keys(page))) => Ok(page),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}
