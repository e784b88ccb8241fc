//! The stream through which hyper serves a client. It reports reads and writes to the client's
//! memory, and keeps hyper's buffers small.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use futures_lite::{AsyncRead, AsyncWrite};
use ringdove_io::security::Stream;

use super::client_memory::{ClientMemory, READ_BUFFER_BYTES};

/// Short pieces of output are joined up to this size, so that they share a write.
const JOINED_BYTES_MAX: usize = 32 << 10;

pub(super) struct MeteredStream<'a> {
    pub(super) stream: Stream,
    pub(super) memory: &'a ClientMemory,
}

impl AsyncRead for MeteredStream<'_> {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        into: &mut [u8],
    ) -> Poll<io::Result<usize>> {
        // A read that does not fill hyper's buffer does not make it grow.
        let most =
            if self.memory.buffers.is_crowded() { READ_BUFFER_BYTES - 1 } else { usize::MAX };
        let len = into.len().min(most);
        let read = ready!(Pin::new(&mut self.stream).poll_read(context, &mut into[..len]))?;
        if !self.memory.on_read(read) {
            return Poll::Ready(Err(io::Error::other("the node has no memory for its long head")));
        }
        Poll::Ready(Ok(read))
    }
}

impl AsyncWrite for MeteredStream<'_> {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(context, bytes)?;
        self.memory.on_write(written);
        written.map(Ok)
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        pieces: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let total: usize = pieces.iter().map(|piece| piece.len()).sum();
        let first = pieces.iter().find(|piece| !piece.is_empty()).map_or(&[][..], |piece| piece);
        if first.len() >= total.min(JOINED_BYTES_MAX) {
            return self.poll_write(context, first);
        }
        let mut joined = Vec::with_capacity(total.min(JOINED_BYTES_MAX));
        for piece in pieces {
            joined.extend_from_slice(&piece[..piece.len().min(JOINED_BYTES_MAX - joined.len())]);
        }
        self.poll_write(context, &joined)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_close(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_close(context)
    }
}
