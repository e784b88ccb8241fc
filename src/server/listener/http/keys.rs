//! Lists of keys: a response is filled from several pages of the node.
//!
//! A page of the node ends after a bounded number of steps, so it may have few of the wanted keys, or none, where others lie
//! between them. A client that asks for the keys of one bucket expects them all the same.
//!
//! Invariant: however few keys are wanted, the time of a response is bounded. Not here: what a page has (`shard`).

use std::time::{Duration, Instant};

use super::ask::{RequestContext, question};
use crate::http::problem::Problem;
use crate::http::reads;
use crate::wire::{Answer, KeyPage, Question};

/// After this time a response goes as it is.
const LIST_TIME_BUDGET: Duration = Duration::from_secs(1);

/// The keys that a client asks for, from as many pages as it takes.
pub(super) async fn list(context: &RequestContext, asked: Question) -> Result<KeyPage, Problem> {
    let began = Instant::now();
    let mut list = page(context, asked.clone()).await?;
    while began.elapsed() < LIST_TIME_BUDGET
        && let Some(rest) = reads::next_page(&asked, &list)
    {
        // What there is so far is a page, too. The client is told of a lasting problem when it asks for the next one.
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
