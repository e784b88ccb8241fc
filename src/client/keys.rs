//! Listing keys: `client.keys("carts").prefix("shop-7:").stream()`.
//!
//! Invariant: a page for which some partition had no quorum is an error, so a list that ends
//! without an error is complete.

use std::fmt;
use std::pin::Pin;
use std::task::{Context, Poll};

use futures_lite::{Stream, StreamExt, stream};
use thiserror::Error;

use super::{Client, RequestError};
use ringdove_protocol::key::{Key, KeyError};
use ringdove_protocol::wire::{
    ClusterAnswer, ClusterRequest, KeyBounds, KeyCacheInfo, KeyQuery, Request, Response, TypedKey,
    TypedKeyPage,
};

const DEFAULT_PAGE_SIZE: u32 = 1_000;

impl<E: From<RequestError>> Client<E> {
    /// Builds a list of the keys in a bucket. [`stream`](KeysRequest::stream) goes through all of
    /// them, and [`page`](KeysRequest::page) fetches one page.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut keys = client.keys("carts").prefix("shop-7:").stream();
    /// while let Some(listed) = keys.next().await {
    ///     client.delete(&listed?.key).await?;
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// Keys come in byte order, each once, and nodes visit only those of the range. A list is not a
    /// snapshot: a key that is written or deleted meanwhile may or may not be on it.
    pub fn keys(&self, bucket: impl Into<String>) -> KeysRequest {
        self.list(Some(bucket.into()))
    }

    /// Builds a list of the keys in all buckets. It is sorted by bucket first, and needs a token for all buckets.
    pub fn all_keys(&self) -> KeysRequest {
        self.list(None)
    }

    fn list(&self, bucket: Option<String>) -> KeysRequest {
        let query = KeyQuery {
            bucket,
            prefix: Vec::new(),
            after: String::new(),
            limit: DEFAULT_PAGE_SIZE,
            for_deletion: false,
            patience_ms: 0,
        };
        KeysRequest {
            client: self.with_error_type(),
            query,
            bounds: KeyBounds::default(),
            is_sorted: true,
        }
    }

    /// The key cache of the node that answers. It is never `None`.
    pub async fn key_cache(&self) -> Result<Option<KeyCacheInfo>, E> {
        match self.execute(Request::Cluster(ClusterRequest::KeyCache)).await {
            Ok(Response::ClusterAnswer(ClusterAnswer::KeyCache(cache))) => Ok(Some(cache)),
            Ok(other) => Err(unexpected(&other).into()),
            Err(error) => Err(error.into()),
        }
    }
}

impl Client {
    /// Fetches a page as the node sends it, which may lack the keys of its `missing` members.
    /// With bounds it is in byte order.
    #[doc(hidden)]
    pub async fn unchecked_key_page(
        &self,
        query: &KeyQuery,
        bounds: Option<&KeyBounds>,
    ) -> Result<TypedKeyPage, RequestError> {
        match self.execute(query.clone().into_request(bounds.cloned())).await? {
            Response::ClusterAnswer(ClusterAnswer::Keys(page)) => Ok(page),
            other => Err(unexpected(&other)),
        }
    }

    /// Replaces an incomplete page with that of another endpoint, if one has it complete. The client
    /// then stays there, because its node may be cut off.
    #[doc(hidden)]
    pub async fn completed_key_page(
        &self,
        page: TypedKeyPage,
        query: &KeyQuery,
        bounds: Option<&KeyBounds>,
    ) -> TypedKeyPage {
        if page.missing.is_empty() {
            return page;
        }
        let is_lacking = |answer: &Response| match answer {
            Response::ClusterAnswer(ClusterAnswer::Keys(other)) => !other.missing.is_empty(),
            _ => true,
        };
        match self.read_elsewhere(query.clone().into_request(bounds.cloned()), is_lacking).await {
            Some(Response::ClusterAnswer(ClusterAnswer::Keys(complete))) => complete,
            _ => page,
        }
    }
}

fn unexpected(response: &Response) -> RequestError {
    RequestError::Protocol(format!("the node answered a request for keys with {}", response.kind()))
}

/// The options of a list of keys, from [`Client::keys`] or [`Client::all_keys`].
#[derive(Debug, Clone)]
#[must_use = "call `stream` or `page` to list the keys"]
pub struct KeysRequest {
    client: Client,
    query: KeyQuery,
    bounds: KeyBounds,
    is_sorted: bool,
}

impl KeysRequest {
    /// Lists only keys that begin with this.
    pub fn prefix(mut self, prefix: impl Into<Vec<u8>>) -> Self {
        self.query.prefix = prefix.into();
        self
    }

    /// Lists only this key and later ones.
    pub fn start(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.bounds = KeyBounds::new(key, self.bounds.end);
        self
    }

    /// Lists only the keys before this one. An empty key sets no bound.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, ListError, RequestError};
    /// # async fn example(client: Client) -> Result<(), ListError> {
    /// let march = client.keys("orders").start("2026-03").end("2026-04").page().await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn end(mut self, key: impl Into<Vec<u8>>) -> Self {
        self.bounds = KeyBounds::new(self.bounds.start, key);
        self
    }

    /// Lists the keys in token order. That is faster for a whole bucket, but nodes then scan the
    /// whole bucket even for a small range.
    pub fn unsorted(mut self) -> Self {
        self.is_sorted = false;
        self
    }

    /// Asks for about this many keys in a page, instead of 1,000. The node raises 0 to 1, and has a
    /// maximum of its own.
    pub fn page_size(mut self, keys: u32) -> Self {
        self.query.limit = keys;
        self
    }

    /// Continues a list at the [`next`](ListedPage::next) cursor of an earlier page. Any node of
    /// the cluster accepts the cursor.
    pub fn after(mut self, cursor: impl Into<String>) -> Self {
        self.query.after = cursor.into();
        self
    }

    /// Fetches one page. After an error, the same request may be sent again.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, ListError, RequestError};
    /// # async fn example(client: Client) -> Result<(), ListError> {
    /// let mut request = client.keys("carts").page_size(100);
    /// loop {
    ///     let page = request.page().await?;
    ///     println!("{} keys", page.keys.len());
    ///     let Some(cursor) = page.next else { break };
    ///     request = request.after(cursor);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn page(&self) -> Result<ListedPage, ListError> {
        if let Some(bucket) = &self.query.bucket {
            // A node would answer with an empty list, which hides the mistake.
            Key::new(bucket, b"k").map_err(ListError::InvalidBucket)?;
        }
        let bounds = self.is_sorted.then_some(&self.bounds);
        let page = self.client.unchecked_key_page(&self.query, bounds).await?;
        let TypedKeyPage { keys, next, missing } =
            self.client.completed_key_page(page, &self.query, bounds).await;
        let keys = keys.into_iter().filter(|line| self.bounds.has(&line.info.key));
        let keys = keys.map(ListedKey::of).collect::<Result<_, _>>()?;
        let page = ListedPage { keys, next: (!next.is_empty()).then_some(next) };
        if missing.is_empty() {
            Ok(page)
        } else {
            Err(ListError::Incomplete { missing, partial: page })
        }
    }

    /// Goes through the keys of all pages. It fetches a page when the one before is used up.
    pub fn stream(self) -> KeyStream {
        let pages = stream::try_unfold(Some(self), |request| async move {
            let Some(request) = request else { return Ok(None) };
            let page = request.page().await?;
            Ok(Some((page.keys, page.next.map(|cursor| request.after(cursor)))))
        });
        let keys = pages.flat_map(|page: Result<Vec<ListedKey>, ListError>| {
            stream::iter(match page {
                Ok(keys) => keys.into_iter().map(Ok).collect(),
                Err(error) => vec![Err(error)],
            })
        });
        KeyStream(Box::pin(keys.fuse()))
    }
}

/// One page of a list of keys.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedPage {
    /// The keys. A page may have few or none although later pages have more.
    pub keys: Vec<ListedKey>,
    /// The cursor of the next page, for [`KeysRequest::after`]. `None` on the last page.
    pub next: Option<String>,
}

/// One key in a list.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ListedKey {
    /// The key, with its bucket.
    pub key: Key,
    /// How many values the key has. Concurrent writes leave more than one.
    pub siblings: u16,
    /// Whether the key holds a map, a set or a sorted set, which [`Client::get`] does not read.
    pub is_collection: bool,
}

impl ListedKey {
    fn of(TypedKey { info, types }: TypedKey) -> Result<Self, RequestError> {
        let key = Key::new(&info.bucket, &info.key).map_err(|error| {
            RequestError::Protocol(format!("the node listed an invalid key: {error}"))
        })?;
        Ok(ListedKey { key, siblings: info.siblings, is_collection: types.has_collection() })
    }
}

/// A [`Stream`] of all keys of a list. An error is its last item, and means that the list is
/// incomplete. To continue a long list after an error, use [`KeysRequest::page`] instead.
#[must_use = "a stream does nothing unless it is polled"]
pub struct KeyStream(Pin<Box<dyn Stream<Item = Result<ListedKey, ListError>> + Send>>);

impl KeyStream {
    /// The next key, or `None` at the end. If this future is dropped, no key is lost.
    pub async fn next(&mut self) -> Option<Result<ListedKey, ListError>> {
        self.0.next().await
    }
}

impl Stream for KeyStream {
    type Item = Result<ListedKey, ListError>;

    fn poll_next(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.get_mut().0.as_mut().poll_next(context)
    }
}

impl fmt::Debug for KeyStream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("KeyStream").finish_non_exhaustive()
    }
}

/// Why a page of keys could not be listed.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum ListError {
    /// The name of the bucket is invalid. Nothing was sent.
    #[error(transparent)]
    InvalidBucket(KeyError),
    /// Some partitions have no quorum of replicas, so the page may lack keys.
    #[error(
        "no answer from {}, so some partitions have no quorum; the list may lack keys; try again \
         when `ringdove members` shows these members as up",
        missing.join(", ")
    )]
    #[non_exhaustive]
    Incomplete {
        /// The names of the members that did not answer.
        missing: Vec<String>,
        /// The keys that the other members have, and the cursor of the next page.
        partial: ListedPage,
    },
    /// The request failed.
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl ListError {
    /// Whether the same page may well be listed later or at another node.
    pub fn retryable(&self) -> bool {
        match self {
            Self::InvalidBucket(_) => false,
            Self::Incomplete { .. } => true,
            Self::Request(error) => error.retryable(),
        }
    }
}
