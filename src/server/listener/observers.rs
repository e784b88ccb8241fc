//! Serves *observers*: probes, metrics scrapes and commands such as `status`, at a node that has no
//! room for another client.
//!
//! An HTTP observer is recognised by its first request, and gets only that one answered. A native one
//! says so in its hello, because any other client must be refused there, so that it tries another node.
//!
//! Invariant: an observer reads no keys, changes nothing, and stays only briefly.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use futures_lite::{AsyncWriteExt, FutureExt};
use ringdove_io::rt;
use ringdove_io::security::Stream;
use ringdove_protocol::key::KeyError;
use ringdove_protocol::wire::{
    self, FailureReason, Frame, Greeting, Request, Response, Scope, Welcome,
};

use crate::server::auth::access::Access;
use crate::server::network::greet;
use crate::server::queues::inbox::frame_of;
use crate::server::queues::local_client::LocalClient;
use crate::server::state::context::NodeContext;

/// The client name of a native observer. A name is all that a hello of any release can carry, and
/// an observer has no other use for one, because it writes nothing.
pub(crate) const OBSERVER_NAME: &str = "ringdove-observer";
/// How long an observer may stay connected.
const OBSERVER_TIMEOUT: Duration = Duration::from_secs(15);

/// A caller that was recognised as an observer.
pub(super) struct Observer {
    pub(super) stream: Stream,
    pub(super) access: Access,
    pub(super) front: ObserverFront,
}

/// The protocol of an observer.
pub(super) enum ObserverFront {
    /// Its request has arrived, and is unread.
    #[cfg(feature = "http")]
    Http,
    /// It waits for this answer to its hello.
    Native(Welcome),
}

impl Observer {
    /// Serves the observer until it leaves, or its time is over.
    pub(super) async fn serve(self, context: &Arc<NodeContext>) -> io::Result<()> {
        let Observer { stream, access, front } = self;
        let serving = async {
            match front {
                #[cfg(feature = "http")]
                ObserverFront::Http => {
                    crate::server::http::serve_observer(stream, access, Arc::clone(context)).await
                }
                ObserverFront::Native(welcome) => {
                    let Some(_open) = context.connections.join() else { return Ok(()) };
                    let stops = async {
                        context.connections.finishing().await;
                        Ok(())
                    };
                    serve_native(stream, &access, welcome, context).or(stops).await
                }
            }
        };
        rt::timeout(OBSERVER_TIMEOUT * context.timeout_factor, serving).await?
    }
}

async fn serve_native(
    mut stream: Stream,
    access: &Access,
    welcome: Welcome,
    context: &NodeContext,
) -> io::Result<()> {
    greet::write(&mut stream, &Greeting::Welcome(welcome)).await?;
    loop {
        let (header, body) = greet::read_frame(&mut stream).await?;
        let frame = Frame::<Request>::decode(header, &body).map_err(io::Error::other)?;
        let request = frame.request;
        let response = match frame.is_heartbeat() {
            true => Response::Failure(KeyError::Empty.into()),
            false => answer(frame.message, access, context).await?,
        };
        let mut bytes = Vec::new();
        wire::encode(&frame_of(request, response), &mut bytes).map_err(io::Error::other)?;
        stream.write_all(&bytes).await?;
        stream.flush().await?;
    }
}

async fn answer(request: Request, access: &Access, context: &NodeContext) -> io::Result<Response> {
    let spec = request.spec();
    if spec.scope != Scope::Cluster {
        let problem = format!("the client name {OBSERVER_NAME} is for questions about the cluster");
        return Ok(Response::Failure(FailureReason::MalformedFrame { problem }));
    }
    if let Err(denied) = access.check(&spec, context.clock.wall_ms()) {
        return Ok(Response::Failure(FailureReason::Forbidden(denied)));
    }
    LocalClient::ask(context, request).await.map_err(|_| io::Error::other("the node has stopped"))
}
