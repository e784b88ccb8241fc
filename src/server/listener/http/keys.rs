//! Key listing: one response is filled from several of the node's pages.
//!
//! A page ends after a bounded number of steps. So it may contain few of the wanted keys, or none,
//! if keys of other buckets lie between them. A client that lists one bucket still expects to get
//! keys.
//!
//! Invariant: the time for a response is bounded, however sparse the wanted keys are. Not here: the
//! content of a page (`shard`).

use std::time::{Duration, Instant};

use super::ask::{RequestContext, question};
use crate::http::problem::Problem;
use crate::http::reads;
use crate::wire::{Answer, KeyPage, Question};

/// After this time the keys found so far are returned.
const LIST_TIME_BUDGET: Duration = Duration::from_secs(1);

/// The keys that a client asks for, from as many pages as it takes.
pub(super) async fn list(context: &RequestContext, asked: Question) -> Result<KeyPage, Problem> {
    let began = Instant::now();
    let mut list = page(context, asked.clone()).await?;
    while began.elapsed() < LIST_TIME_BUDGET
        && let Some(rest) = reads::next_page(&asked, &list)
    {
        // The keys so far are a valid page, too. If the problem lasts, the client sees it when it
        // asks for the next page.
        let Ok(more) = page(context, rest).await else { break };
        list.append(more);
    }
    Ok(list)
}

async fn page(context: &RequestContext, asked: Question) -> Result<KeyPage, Problem> {
    match question(context, asked).await? {
        Answer::Keys(page) => Ok(page),
        _ => Err(Problem::wrong_answer()),
    }
}
