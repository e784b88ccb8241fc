//! Runs a command that names many keys one page of keys at a time. Requests and answers are much
//! larger than a short key, so those for a million keys must not all be in memory together.
//!
//! Invariant: nothing is sent unless all keys are valid, and no page follows one that has failed.

use bytes::Bytes;

use crate::reply::Reply;
use crate::step::{Settings, Step, StepResult, and_then};

/// The number of keys in a page.
pub const PAGE_KEYS: usize = 2_048;

/// Runs a command for some of its arguments.
pub trait Handler: FnMut(&mut Settings, &[Bytes]) -> StepResult + Send + 'static {}

impl<F: FnMut(&mut Settings, &[Bytes]) -> StepResult + Send + 'static> Handler for F {}

/// A command between two pages.
struct KeyPages<H> {
    rest: std::vec::IntoIter<Bytes>,
    arguments_per_page: usize,
    handler: H,
}

/// Runs `handler` for each page of `arguments`, of which every key has `per_key`. Replies that are
/// arrays are concatenated, and numbers are added.
pub fn in_pages(
    settings: &mut Settings,
    arguments: &[Bytes],
    per_key: usize,
    mut handler: impl Handler,
) -> StepResult {
    let arguments_per_page = PAGE_KEYS * per_key;
    if arguments.len() <= arguments_per_page {
        return handler(settings, arguments);
    }
    arguments.iter().step_by(per_key).try_for_each(|key| settings.key(key).map(drop))?;
    let rest = Vec::from(arguments).into_iter();
    KeyPages { rest, arguments_per_page, handler }.advance(Reply::Null, settings)
}

impl<H: Handler> KeyPages<H> {
    fn advance(mut self, so_far: Reply, settings: &mut Settings) -> StepResult {
        let page = Vec::from_iter(self.rest.by_ref().take(self.arguments_per_page));
        if page.is_empty() {
            return Ok(Step::Done(so_far));
        }
        let held_before = settings.held;
        and_then((self.handler)(settings, &page), settings, move |reply, settings| {
            settings.held = held_before + reply.size();
            let joined = match (so_far, reply) {
                (_, error @ Reply::Error(_)) => return Err(error),
                (Reply::Number(sum), Reply::Number(more)) => Reply::Number(sum + more),
                (Reply::Array(mut all), Reply::Array(more)) => {
                    all.extend(more);
                    Reply::Array(all)
                }
                (_, reply) => reply,
            };
            self.advance(joined, settings)
        })
    }
}
