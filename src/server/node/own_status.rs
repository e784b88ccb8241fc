//! The status of a node for the process that runs it, whichever fronts are open.

use std::net::SocketAddr;
use std::sync::Arc;

use ringdove_protocol::wire::{Answer, Question, Response, Status};

use crate::server::queues::local_client::LocalClient;
use crate::server::state::context::NodeContext;

/// Asks a node of this process for its status.
pub(crate) struct OwnStatus(pub(super) Arc<NodeContext>);

impl OwnStatus {
    /// The address that the node advertises now.
    pub(crate) fn addr(&self) -> SocketAddr {
        self.0.addr()
    }

    /// The status without the counts of keys, as soon as a client would be let in. `None` if the
    /// node cannot tell now.
    pub(crate) async fn get(&self) -> Option<Status> {
        // A node that waits for its cluster says so at once.
        let is_serving = self.0.is_serving();
        if is_serving {
            self.0.startup_gate.wait(None).await;
        }
        let Ok(Response::Answer(Answer::Status(status))) =
            LocalClient::ask_control(&self.0, Question::Status).await
        else {
            return None;
        };
        // The control machine has its ring a little before the shards serve under it.
        (is_serving || !status.waiting.is_empty()).then_some(status)
    }

    /// The number of members that are leaving, such as the old ID of a node that has rejoined.
    pub(crate) async fn leaving(&self) -> Option<u64> {
        match LocalClient::ask_control(&self.0, Question::Members).await {
            Ok(Response::Answer(Answer::Members(members))) => {
                Some(members.iter().filter(|member| member.state.ends_with('L')).count() as u64)
            }
            Ok(_) | Err(_) => None,
        }
    }
}
