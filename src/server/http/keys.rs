//! Lists of keys and of buckets: one response is filled from several of the node's pages.
//!
//! A page ends after a bounded number of steps. So it may contain few of the wanted keys, or none,
//! if keys of other buckets lie between them. A client that lists one bucket still expects to get
//! keys.
//!
//! Invariants: the time for a response is bounded, however sparse the wanted keys are. A page that may
//! lack keys is an error, unless the request is available. Not here: the content of a page (`shard`).

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{
    ClusterAnswer, Consistency, Get, KeyBounds, KeyQuery, Request, Response, TypedKey, TypedKeyPage,
};
use serde::Serialize;
use serde_json::value::RawValue;

use super::ask::{Asked, RequestContext, ask};
use crate::http::FullResponse;
use crate::http::batch_lines::{self, LineRequest};
use crate::http::problem::Problem;
use crate::http::query::Query;
use crate::http::reads;

/// After this time the keys found so far are returned.
const LIST_TIME_BUDGET: Duration = Duration::from_secs(1);
/// After this many bytes a page gets no further values.
const VALUE_BYTES_BUDGET: usize = 1 << 20;
/// How many of those values are read at once.
const READS_IN_FLIGHT: usize = 16;
/// How many keys are asked for at a time while buckets are counted.
const COUNTED_KEYS_PER_PAGE: u32 = 5_000;

/// Takes the parameter `available` of a list. Without it, the policy of the list's bucket decides.
pub(super) fn is_available(
    context: &RequestContext,
    query: &mut Query,
    bucket: Option<&str>,
) -> Result<bool, Problem> {
    let policy =
        context.view().zip(bucket).and_then(|(view, it)| view.ring.policies.of(it).copied());
    if query.has("available") {
        query.switch("available")
    } else {
        Ok(policy.is_some_and(|it| it.available))
    }
}

/// Answers a request for the keys of a bucket.
pub(super) async fn answer(
    context: &RequestContext,
    bucket: String,
    mut query: Query,
) -> Result<FullResponse, Problem> {
    let bounds = reads::key_bounds(&mut query)?;
    let is_available = is_available(context, &mut query, Some(&bucket))?;
    let reading = reads::listed_values(&mut query, is_available)?;
    let asked = reads::keys(bucket, query)?;
    let timeout_ms = asked.patience_ms;
    let page = list(context, asked, bounds, is_available).await?;
    let values = match reading {
        Some(chosen) => Some(values(context, &page, chosen, timeout_ms).await?),
        None => None,
    };
    Ok(reads::key_page(&page, values.as_deref()))
}

/// Reads the keys of a page from its beginning, until the answers are large or have taken long.
async fn values(
    context: &RequestContext,
    page: &TypedKeyPage,
    chosen: Consistency,
    timeout_ms: u32,
) -> Result<Vec<Box<RawValue>>, Problem> {
    let start = |TypedKey { info, .. }: &TypedKey| {
        let (key, level) = (Key::new(&info.bucket, &info.key)?, chosen.sent_level());
        let get =
            Get { key: key.clone(), floor: Bytes::new(), level, timeout_ms, forwarded: false };
        let request = Request::from(get).with_options(chosen.options());
        let allowed = context.access.check(&request.spec(), context.clock.wall_ms());
        allowed.map_err(|denial| Problem::forbidden(denial.to_string()))?;
        let asked = Asked::start(context, request, Duration::ZERO);
        Ok::<_, Problem>((LineRequest::Read(key), asked.map_err(|_| Problem::stopping())?))
    };
    let (began, mut answers, mut bytes) = (Instant::now(), Vec::new(), 0);
    for keys in page.keys.chunks(READS_IN_FLIGHT) {
        for (line, mut asked) in keys.iter().map(start).collect::<Result<Vec<_>, _>>()? {
            let answer = batch_lines::result(&line, asked.reply(context).await?.ok());
            bytes += answer.len();
            answers.push(RawValue::from_string(answer).expect("an answer is JSON"));
            if bytes >= VALUE_BYTES_BUDGET || began.elapsed() >= LIST_TIME_BUDGET / 2 {
                return Ok(answers);
            }
        }
    }
    Ok(answers)
}

/// The keys that a client asks for, from as many pages as it takes. With bounds they are sorted.
async fn list(
    context: &RequestContext,
    asked: KeyQuery,
    bounds: Option<KeyBounds>,
    is_available: bool,
) -> Result<TypedKeyPage, Problem> {
    let began = Instant::now();
    let budget = match asked.patience_ms {
        0 => LIST_TIME_BUDGET,
        ms => LIST_TIME_BUDGET.min(Duration::from_millis(ms.into())),
    };
    let mut list = page(context, asked.clone().into_request(bounds.clone()), is_available).await?;
    while began.elapsed() < budget
        && let Some(mut rest) = reads::next_page(&asked, &list)
    {
        // Up to half of the client's timeout is used up by now.
        rest.patience_ms = rest.patience_ms.div_ceil(2);
        // The keys so far are a valid page, too. If the problem lasts, the client sees it when it
        // asks for the next page.
        let Ok(more) = page(context, rest.into_request(bounds.clone()), is_available).await else {
            break;
        };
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
    is_available: bool,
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
    let mut keys = page(context, asked(after), is_available).await?;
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
        let Ok(more) = page(context, asked(counts.next.clone()), is_available).await else {
            return Ok(counts);
        };
        keys = more;
    }
}

async fn page(
    context: &RequestContext,
    request: Request,
    is_available: bool,
) -> Result<TypedKeyPage, Problem> {
    match ask(context, request).await {
        Ok(Response::ClusterAnswer(ClusterAnswer::Keys(page))) => {
            let is_usable = is_available || page.missing.is_empty();
            if is_usable { Ok(page) } else { Err(Problem::incomplete_list(&page.missing)) }
        }
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}
