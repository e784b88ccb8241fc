//! Listing and changing bucket policies: `client.set_policy(&pattern, policy).await`.

use super::{Client, RequestError};
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPattern, BucketPolicy};
use ringdove_protocol::wire::{Answer, ChangeOutcome, ClusterRequest, Request, Response};

impl<E: From<RequestError>> Client<E> {
    /// Lists the bucket policies that the connected node knows, sorted by their patterns.
    pub async fn policies(&self) -> Result<Vec<(BucketPattern, BucketPolicy)>, E> {
        match self.execute(Request::Cluster(ClusterRequest::Policies)).await? {
            Response::Policies(list) => Ok(list.policies),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Replaces the whole policy for a bucket name or prefix. This is a change of the ring: it
    /// needs the admin role and a majority of the members, and is sent only once.
    ///
    /// ```no_run
    /// use ringdove_client::{BucketPolicy, Client, RequestError};
    ///
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// let mut policy = BucketPolicy::default();
    /// policy.available = true;
    /// client.set_policy(&"carts*".parse()?, policy).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn set_policy(
        &self,
        pattern: &BucketPattern,
        policy: BucketPolicy,
    ) -> Result<ChangeOutcome, E> {
        self.change_setting(SettingChange::SetPolicy { pattern: pattern.clone(), policy }).await
    }

    /// Removes the policy for exactly this name or prefix. The outcome says whether there was one.
    pub async fn unset_policy(&self, pattern: &BucketPattern) -> Result<ChangeOutcome, E> {
        self.change_setting(SettingChange::UnsetPolicy { pattern: pattern.clone() }).await
    }

    async fn change_setting(&self, change: SettingChange) -> Result<ChangeOutcome, E> {
        match self.execute(Request::Cluster(ClusterRequest::Change(change))).await? {
            Response::Answer(Answer::Changed(outcome)) => Ok(outcome),
            other => Err(unexpected(&other).into()),
        }
    }
}

fn unexpected(response: &Response) -> RequestError {
    let kind = response.kind();
    RequestError::Protocol(format!("the node answered a request about policies with {kind}"))
}
