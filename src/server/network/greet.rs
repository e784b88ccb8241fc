//! Reads and writes the greetings of the native handshake. They come before a driver has the
//! socket.
//!
//! Invariant: not one byte beyond a greeting is read, so that the driver finds the first message
//! intact.

use std::io;

use bytes::{Bytes, BytesMut};
use futures_lite::{AsyncRead, AsyncReadExt, AsyncWriteExt};
use ringdove_io::security::Stream;
use ringdove_protocol::wire::{self, Greeting, HEADER_BYTES, Header};

/// The maximum size of a greeting.
const GREETING_BYTES_MAX: usize = 4096;

/// Reads a greeting. An invalid one is an error of the kind `InvalidData`, with a text for the
/// other end.
pub(in crate::server) async fn read(stream: &mut Stream) -> io::Result<Greeting> {
    let (header, body) = read_frame(stream).await?;
    Greeting::decode(header, &body).map_err(invalid)
}

/// Reads a frame that is no longer than a greeting may be. Errors are those of [`read`].
pub(in crate::server) async fn read_frame(
    stream: &mut (impl AsyncRead + Unpin),
) -> io::Result<(Header, Bytes)> {
    let mut bytes = BytesMut::zeroed(HEADER_BYTES);
    stream.read_exact(&mut bytes).await?;
    let header = wire::peek(&bytes).map_err(invalid)?;
    let len = header.map_or(HEADER_BYTES, |header| header.frame_bytes());
    if len > GREETING_BYTES_MAX {
        return Err(invalid(format!(
            "the first frame has {len} bytes, and a greeting has at most {GREETING_BYTES_MAX}"
        )));
    }
    bytes.resize(len, 0);
    stream.read_exact(&mut bytes[HEADER_BYTES..]).await?;
    let frame = wire::split_raw(&mut bytes).map_err(invalid)?;
    frame.ok_or_else(|| invalid("a greeting shorter than its header says"))
}

fn invalid(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Writes a greeting.
pub(in crate::server) async fn write(stream: &mut Stream, greeting: &Greeting) -> io::Result<()> {
    let mut bytes = Vec::new();
    greeting.encode(&mut bytes).map_err(io::Error::other)?;
    stream.write_all(&bytes).await?;
    stream.flush().await
}
