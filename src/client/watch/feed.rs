//! The feed of changes: `client.changes("carts").stream()`.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use futures_lite::Stream;

use super::waiter::Waiter;
use super::{Items, Source};
use crate::{Client, RequestError};
use ringdove_protocol::wire::{
    CHANGES_MAX, ChangePage, ChangeQuery, ChangedKey, ClusterAnswer, ClusterRequest, FeedCursor,
    Request, Response, WAIT_MS_MAX,
};

/// From this many missing members on, a write may have reached a quorum that the node does not see.
const MISSING_TO_MOVE: usize = 2;
/// How long a feed stays at its node after no other endpoint has reached more members.
const MOVE_RETRY_INTERVAL: Duration = Duration::from_secs(5);

impl<E: From<RequestError>> Client<E> {
    /// Builds a stream of the keys that change in a bucket.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, FeedEvent, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let mut feed = client.changes("carts").prefix("shop-7:").stream();
    /// while let Some(event) = feed.next().await {
    ///     let event = event?;
    ///     match &event {
    ///         FeedEvent::Changed { keys, .. } => println!("read these again: {keys:?}"),
    ///         FeedEvent::Started { .. } | FeedEvent::Reset { .. } => println!("list all keys"),
    ///     }
    ///     println!("to go on from here: {}", event.cursor());
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub fn changes(&self, bucket: impl Into<String>) -> FeedRequest<'_, E> {
        self.feed(Some(bucket.into()))
    }

    /// Builds a stream of the keys that change in any bucket. It needs a token for all buckets.
    pub fn all_changes(&self) -> FeedRequest<'_, E> {
        self.feed(None)
    }

    fn feed(&self, bucket: Option<String>) -> FeedRequest<'_, E> {
        let query = ChangeQuery::new(bucket).with_wait_ms(WAIT_MS_MAX);
        FeedRequest { client: self, query, timeout: self.options.timeout }
    }
}

/// The options of a [`Feed`].
#[derive(Debug, Clone)]
#[must_use = "call `stream` to follow the feed"]
pub struct FeedRequest<'a, E = RequestError> {
    client: &'a Client<E>,
    query: ChangeQuery,
    timeout: Duration,
}

impl<E: From<RequestError>> FeedRequest<'_, E> {
    /// Reports only keys that begin with this.
    pub fn prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.query.prefix = prefix.into();
        self
    }

    /// Goes on after the event with this cursor. Without one, the feed begins when the stream is
    /// first polled, with [`FeedEvent::Started`].
    pub fn after(mut self, cursor: FeedCursor) -> Self {
        self.query.cursor = Some(cursor);
        self
    }

    /// Reports only keys that have conflicting values.
    pub fn conflicts_only(mut self) -> Self {
        self.query.conflicts_only = true;
        self
    }

    /// The most keys in one event, from 1 to the default of 1,000. Other numbers become the nearest
    /// of those.
    pub fn limit(mut self, keys: u32) -> Self {
        self.query.limit = keys.clamp(1, CHANGES_MAX);
        self
    }

    /// How long a node may take to collect changes, and how long failures are retried before the
    /// stream reports one. It does not limit the wait for a change. The default is the timeout in
    /// the client's options.
    pub fn timeout(self, timeout: Duration) -> Self {
        FeedRequest { timeout, ..self }
    }

    /// The stream. Nothing is sent until it is polled.
    pub fn stream(self) -> Feed<E> {
        let waiter = Waiter::new(self.client, self.timeout);
        Feed(Items::new(Follower { waiter, query: self.query, is_idle: false, stayed_at: None }))
    }
}

/// An item of a [`Feed`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum FeedEvent {
    /// The feed has begun without a cursor. Every later change is reported, so a consumer that
    /// mirrors the keys lists them now.
    #[non_exhaustive]
    Started {
        /// Where the feed continues.
        cursor: FeedCursor,
    },
    /// Keys have changed, or only the cursor has moved on.
    #[non_exhaustive]
    Changed {
        /// The keys to read again. There may be none.
        keys: Vec<ChangedKey>,
        /// Where the feed continues. Keep it also if there are no keys, because an old cursor ends
        /// in a reset.
        cursor: FeedCursor,
        /// Whether further changes may be ready, so that the consumer has not caught up.
        has_more: bool,
        /// The names of members that did not answer. Changes that only they have come later.
        missing: Vec<String>,
    },
    /// Changes may have been lost, because the cursor was too old. The feed has begun anew, and a
    /// consumer that mirrors the keys lists them again.
    #[non_exhaustive]
    Reset {
        /// Where the feed continues.
        cursor: FeedCursor,
    },
}

impl FeedEvent {
    /// The event for a node's answer. The first answer to a feed without a cursor only starts it.
    #[doc(hidden)]
    pub fn of_page(page: ChangePage, is_first: bool) -> Self {
        let ChangePage { changes: keys, cursor, is_reset, has_more, missing, .. } = page;
        match (is_first, is_reset) {
            (true, _) => FeedEvent::Started { cursor },
            (false, true) => FeedEvent::Reset { cursor },
            (false, false) => FeedEvent::Changed { keys, cursor, has_more, missing },
        }
    }

    /// The cursor for [`FeedRequest::after`]. Save it once the event has been handled.
    pub fn cursor(&self) -> &FeedCursor {
        let (Self::Started { cursor } | Self::Changed { cursor, .. } | Self::Reset { cursor }) =
            self;
        cursor
    }
}

/// A [`Stream`] of the keys that change. Each change is reported at least once and in no order, or
/// else there is a [`FeedEvent::Reset`].
///
/// Failures and connections are handled as by a [`KeyWatch`](super::KeyWatch). If its node gets no
/// answer from several members, the feed moves to an endpoint that reaches more of them.
#[derive(Debug)]
#[must_use = "a stream does nothing unless it is polled"]
pub struct Feed<E = RequestError>(Items<FeedEvent, E>);

impl<E: From<RequestError>> Feed<E> {
    /// Waits for the next event. If this future is dropped, no event is lost.
    pub async fn next(&mut self) -> Option<Result<FeedEvent, E>> {
        self.0.next().await
    }
}

impl<E: From<RequestError>> Stream for Feed<E> {
    type Item = Result<FeedEvent, E>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().0.poll_next(context)
    }
}

/// The state of a feed between its requests.
#[derive(Debug)]
struct Follower {
    waiter: Waiter,
    query: ChangeQuery,
    /// Whether the last page had no changes, and none were ready.
    is_idle: bool,
    /// When the other endpoints were last asked in vain.
    stayed_at: Option<Instant>,
}

impl Follower {
    /// A replacement for a page that lacks this many members, from an endpoint that reaches more.
    /// The feed then goes on there.
    async fn page_elsewhere(&mut self, missing: usize) -> Option<ChangePage> {
        let rests = self.stayed_at.is_some_and(|at| at.elapsed() < MOVE_RETRY_INTERVAL);
        if missing < MISSING_TO_MOVE || rests {
            return None;
        }
        let request = Request::Cluster(ClusterRequest::Changes(self.query.clone().with_wait_ms(0)));
        let is_lacking =
            |answer: &Response| page_in(answer).is_none_or(|page| page.missing.len() >= missing);
        let answer = self.waiter.client.read_elsewhere(request, is_lacking).await;
        self.stayed_at = answer.is_none().then(Instant::now);
        page_in(&answer?).cloned()
    }
}

fn page_in(answer: &Response) -> Option<&ChangePage> {
    match answer {
        Response::ClusterAnswer(ClusterAnswer::Changes(page)) => Some(page),
        _ => None,
    }
}

impl Source for Follower {
    type Item = FeedEvent;

    async fn next(&mut self) -> Result<FeedEvent, RequestError> {
        if self.is_idle {
            self.waiter.pace().await;
        }
        let request = Request::Cluster(ClusterRequest::Changes(self.query.clone()));
        let page = match self.waiter.ask(request).await? {
            Response::ClusterAnswer(ClusterAnswer::Changes(page)) => page,
            other => {
                let why = format!("the node answered a request for changes with {}", other.kind());
                return Err(RequestError::Protocol(why));
            }
        };
        let page = self.page_elsewhere(page.missing.len()).await.unwrap_or(page);
        let is_first = self.query.cursor.replace(page.cursor.clone()).is_none();
        self.is_idle = !is_first && page.changes.is_empty() && !page.has_more;
        Ok(FeedEvent::of_page(page, is_first))
    }
}
