//! Streams that wait for changes: of one key, and of all keys in a bucket or with a prefix.
//!
//! Invariant: the client holds all state of a stream, so any node can continue it. A stream sends a
//! request only while it is polled, so a slow consumer costs no memory. Not here: how a node waits
//! (`shard::watch`, `shard::feed`).

mod feed;
mod key;
mod waiter;

pub use feed::{Feed, FeedEvent, FeedRequest};
pub(super) use key::KeyWatcher;
pub use key::{KeyWatch, WatchRequest};

use std::fmt;
use std::future::poll_fn;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_lite::{Stream, StreamExt, stream};

use super::RequestError;

/// Something that can wait for its next item.
trait Source: Send + 'static {
    type Item;

    fn next(&mut self) -> impl Future<Output = Result<Self::Item, RequestError>> + Send;
}

/// The items of a [`Source`], up to the first error that a retry cannot mend.
struct Items<T, E> {
    stream: Pin<Box<dyn Stream<Item = Result<T, RequestError>> + Send>>,
    error: PhantomData<fn() -> E>,
}

impl<T, E: From<RequestError>> Items<T, E> {
    fn new(source: impl Source<Item = T>) -> Self {
        let stream = stream::unfold(Some(source), |source| async move {
            let mut source = source?;
            let item = source.next().await;
            let goes_on = item.as_ref().err().is_none_or(RequestError::retryable);
            Some((item, goes_on.then_some(source)))
        });
        Items { stream: Box::pin(stream.fuse()), error: PhantomData }
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Option<Result<T, E>>> {
        self.stream.as_mut().poll_next(context).map_err(E::from)
    }

    async fn next(&mut self) -> Option<Result<T, E>> {
        poll_fn(|context| self.poll_next(context)).await
    }
}

impl<T, E> fmt::Debug for Items<T, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Items").finish_non_exhaustive()
    }
}
