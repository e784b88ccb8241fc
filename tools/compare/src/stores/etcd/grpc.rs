//! A minimal client for unary gRPC calls.

use std::net::SocketAddr;

use bytes::{BufMut, Bytes, BytesMut};
use h2::client::{Builder, ResponseFuture, SendRequest};
use http::{HeaderMap, Request};
use tokio::net::TcpStream;

use crate::Fallible;

/// A flag and the length of the message.
const HEAD_BYTES: usize = 5;

/// A connection to a member.
pub struct Channel {
    requests: SendRequest<Bytes>,
    member: SocketAddr,
}

/// The response to a call in flight.
pub struct Reply(ResponseFuture);

impl Channel {
    /// Must be called in a `LocalSet`, which then drives the connection.
    pub async fn connect(member: SocketAddr) -> Fallible<Self> {
        let stream = TcpStream::connect(member).await?;
        stream.set_nodelay(true)?;
        let mut builder = Builder::new();
        builder.initial_window_size(1 << 21).initial_connection_window_size(1 << 26);
        let (requests, connection) = builder.handshake(stream).await?;
        // An error of the connection also fails its requests, which report it.
        tokio::task::spawn_local(async { drop(connection.await) });
        Ok(Channel { requests, member })
    }

    /// Calls a method of etcd's KV service.
    pub async fn send(&mut self, method: &str, message: &[u8]) -> Fallible<Reply> {
        let request = Request::post(format!("http://{}/etcdserverpb.KV/{method}", self.member))
            .header("content-type", "application/grpc")
            .header("te", "trailers")
            .body(())?;
        let mut body = BytesMut::with_capacity(HEAD_BYTES + message.len());
        body.put_u8(0);
        body.put_u32(message.len() as u32);
        body.put_slice(message);
        self.requests = self.requests.clone().ready().await?;
        let (reply, mut stream) = self.requests.send_request(request, false)?;
        stream.send_data(body.freeze(), true)?;
        Ok(Reply(reply))
    }
}

impl Reply {
    /// The message, once the call has succeeded.
    pub async fn finish(self) -> Fallible<Bytes> {
        let (head, mut body) = self.0.await?.into_parts();
        let mut message = BytesMut::new();
        while let Some(data) = body.data().await {
            let data = data?;
            body.flow_control().release_capacity(data.len())?;
            message.extend_from_slice(&data);
        }
        // A call that fails at once has its status in the first headers.
        check_status(&body.trailers().await?.unwrap_or(head.headers))?;
        if message.len() < HEAD_BYTES {
            return Err("etcd answered without a message".into());
        }
        Ok(message.split_off(HEAD_BYTES).freeze())
    }
}

fn check_status(headers: &HeaderMap) -> Fallible<()> {
    let text = |name| headers.get(name).map(|value| String::from_utf8_lossy(value.as_bytes()));
    match text("grpc-status") {
        Some(status) if status == "0" => Ok(()),
        Some(status) => {
            let message = text("grpc-message").unwrap_or_default();
            Err(format!("etcd answered with status {status}: {message}").into())
        }
        None => Err("etcd answered without a status".into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_status_zero_is_success() {
        let mut headers = HeaderMap::new();
        assert!(check_status(&headers).is_err());
        headers.insert("grpc-status", "0".parse().unwrap());
        assert!(check_status(&headers).is_ok());
        headers.insert("grpc-status", "8".parse().unwrap());
        headers.insert("grpc-message", "too many requests".parse().unwrap());
        let error = check_status(&headers).unwrap_err().to_string();
        assert_eq!(error, "etcd answered with status 8: too many requests");
    }
}
