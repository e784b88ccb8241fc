//! Changing the members and the copies of a cluster: `client.apply(copies).await`.

use super::{Client, RequestError};
use crate::wire::{Answer, ChangeOutcome, ChangeSet, Response};

impl<E: From<RequestError>> Client<E> {
    /// Changes the ring, and returns once the change is decided. Data moves afterwards. This needs
    /// the admin role and a majority of the members, and is sent only once.
    ///
    /// ```no_run
    /// use ringdove::client::{Client, Copies};
    ///
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.apply(Copies::Total(5)).await?;
    /// client.apply(Copies::from_words(&["east=3", "west=3"])?).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn apply(&self, changes: impl Into<ChangeSet>) -> Result<ChangeOutcome, E> {
        self.apply_on("", changes).await
    }

    /// Like [`Client::apply`], but is refused unless the ring still has this
    /// [`basis`](super::PlanInfo::basis). So the change has exactly the effect of its plan.
    pub async fn apply_on(
        &self,
        basis: &str,
        changes: impl Into<ChangeSet>,
    ) -> Result<ChangeOutcome, E> {
        match self.execute(changes.into().into_request(basis.to_owned())).await? {
            Response::Answer(Answer::Changed(outcome)) => Ok(outcome),
            _ => Err(RequestError::Undecided("the node answered something else".to_owned()).into()),
        }
    }
}
