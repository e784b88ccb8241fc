//! Showing, planning and changing the members and the copies of a cluster.

use super::{Client, RequestError};
use ringdove_protocol::wire::{
    Answer, ChangeOutcome, ChangePlan, ChangeSet, ClusterAnswer, ClusterRequest, PlacementInfo,
    Request, Response,
};

impl<E: From<RequestError>> Client<E> {
    /// The copies and the zones, with their unfinished changes. `None` if the node is in no
    /// cluster.
    pub async fn placement(&self) -> Result<Option<PlacementInfo>, E> {
        match self.execute(Request::Cluster(ClusterRequest::Placement)).await {
            Ok(Response::ClusterAnswer(ClusterAnswer::Placement(placement))) => Ok(placement),
            Ok(other) => Err(unexpected(&other).into()),
            Err(error) => Err(error.into()),
        }
    }

    /// Shows what changes would do, without making them.
    ///
    /// ```no_run
    /// use ringdove_client::{Client, Copies, RequestError};
    ///
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let copies = Copies::from_words(&["east=3", "west=3"])?;
    /// let plan = client.plan(copies.clone()).await?;
    /// plan.warnings.iter().for_each(|warning| println!("{}", warning.text));
    /// client.apply_on(&plan.info.basis, copies).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn plan(&self, changes: impl Into<ChangeSet>) -> Result<ChangePlan, E> {
        match self.execute(Request::Cluster(ClusterRequest::Plan(changes.into()))).await? {
            Response::ClusterAnswer(ClusterAnswer::Plan(plan)) => Ok(*plan),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Changes the ring, and returns once the change is decided. Data moves afterwards. This needs
    /// the admin role and a majority of the members, and is sent only once.
    ///
    /// ```no_run
    /// use ringdove_client::{Client, Copies, RequestError};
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

fn unexpected(response: &Response) -> RequestError {
    let kind = response.kind();
    RequestError::Protocol(format!("the node answered a question about the ring with {kind}"))
}
