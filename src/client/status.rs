//! The state of the cluster: `client.status().await`.

use super::{Client, RequestError};
use ringdove_protocol::wire::{Answer, Question, Request, Response, Status};

impl<E: From<RequestError>> Client<E> {
    /// The state of the cluster as the connected node sees it, which `ringdove status` prints.
    ///
    /// A degraded or unavailable cluster is an answer, not an error: see [`Status::health`]. Counts
    /// such as [`Status::keys`] may be too low while [`Status::missing`] names members.
    ///
    /// ```no_run
    /// # use ringdove_client::{Client, RequestError};
    /// # async fn example(client: Client) -> Result<(), RequestError> {
    /// let status = client.status().await?;
    /// println!("{}: {} of {} members are up", status.health, status.members_up, status.members);
    /// # Ok(())
    /// # }
    /// ```
    pub async fn status(&self) -> Result<Status, E> {
        match self.execute(Request::Question(Question::Status)).await? {
            Response::Answer(Answer::Status(status)) => Ok(status),
            other => {
                let why =
                    format!("the node answered a request for its status with {}", other.kind());
                Err(RequestError::Protocol(why).into())
            }
        }
    }
}
