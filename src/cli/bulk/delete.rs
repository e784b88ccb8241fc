//! Deletes the keys of many lines with one request, which costs the nodes far less than one for each.
//!
//! Invariant: a line that is not known to be deleted goes on to the workers, whose request reports what
//! is wrong with it.

use async_channel::Sender;
use bytes::Bytes;
use ringdove_protocol::key::DEFAULT_BUCKET;
use ringdove_protocol::wire::{ClusterAnswer, ClusterRequest, DeleteKeys, Request, Response};

use super::request::{Line, LineOutcome, LineResult, Worker, WorkerEvent};

/// A request takes no further key once it has this many bytes.
const REQUEST_BYTES: usize = 256 << 10;

impl Worker {
    /// Deletes the keys of the input together, and passes the other lines on to `rest`.
    pub(super) async fn delete_together(self, rest: Sender<Line>, done: Sender<WorkerEvent>) {
        let lines = &self.input;
        let mut is_served = true;
        while let Ok(first) = lines.recv().await {
            let mut bytes = 0;
            let mut waiting = Vec::new();
            for line in std::iter::once(first).chain(std::iter::from_fn(|| lines.try_recv().ok())) {
                bytes += line.entry.as_ref().map_or(0, |entry| entry.key.len());
                waiting.push(line);
                if waiting.len() == DeleteKeys::KEYS_MAX || bytes >= REQUEST_BYTES {
                    break;
                }
            }
            let mut deleted = Vec::new();
            if is_served && !self.is_stopped() {
                let request = Request::Cluster(ClusterRequest::Delete(self.keys_of(&waiting)));
                match self.client.execute(request).await {
                    Ok(Response::ClusterAnswer(ClusterAnswer::Deleted(answer))) => {
                        (deleted, waiting) = answer.split(waiting);
                    }
                    // If the node is in trouble, the workers say so.
                    _ => is_served = false,
                }
            }
            // Sending fails only if the command has ended.
            for Line { number, position, permit, .. } in deleted {
                let result = LineResult { number, position, outcome: LineOutcome::Written, permit };
                if done.send(WorkerEvent::Ended(result)).await.is_err() {
                    return;
                }
            }
            for line in waiting {
                if rest.send(line).await.is_err() {
                    return;
                }
            }
        }
    }

    /// The request for the lines that have the bucket of the first. An empty key, which no node
    /// deletes, stands for each of the others.
    fn keys_of(&self, lines: &[Line]) -> DeleteKeys {
        let entries = lines.iter().map(|line| line.entry.as_ref().ok());
        let bucket_of = |entry| self.bucket_of(entry).unwrap_or(DEFAULT_BUCKET);
        let bucket = entries.clone().flatten().next().map_or(DEFAULT_BUCKET, bucket_of);
        let of_bucket = entries.map(|entry| entry.filter(|it| bucket_of(it) == bucket));
        let keys = of_bucket.map(|it| it.map_or(Bytes::new(), |entry| entry.key.clone().into()));
        DeleteKeys { bucket: bucket.to_owned(), keys: keys.collect() }
    }
}
