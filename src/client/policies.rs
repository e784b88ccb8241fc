//! Listing and changing bucket policies: `client.edit_policy(&pattern, edit).await`.

use super::{Client, RequestError};
use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPattern, BucketPolicy, PolicyEdit};
use ringdove_protocol::wire::{Answer, ChangeOutcome, ClusterRequest, Request, Response};

impl<E: From<RequestError>> Client<E> {
    /// Lists the bucket policies that the connected node knows, sorted by their patterns.
    pub async fn policies(&self) -> Result<Vec<(BucketPattern, BucketPolicy)>, E> {
        match self.execute(Request::Cluster(ClusterRequest::Policies)).await? {
            Response::Policies(list) => Ok(list.policies),
            other => Err(unexpected(&other).into()),
        }
    }

    /// Changes some fields of the policy for a bucket name or prefix. A first policy starts from the one
    /// that those buckets have by a prefix. This is a change of the ring: it needs the admin role and a
    /// majority of the members, and is sent only once.
    ///
    /// ```no_run
    /// use ringdove_client::{Client, PolicyEdit};
    ///
    /// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
    /// client.edit_policy(&"carts*".parse()?, PolicyEdit::default().available(true)).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub async fn edit_policy(
        &self,
        pattern: &BucketPattern,
        edit: PolicyEdit,
    ) -> Result<ChangeOutcome, E> {
        let known = self.policies().await?.into_iter().collect();
        self.change_setting(SettingChange::edit_policy(&known, pattern.clone(), edit)).await
    }

    /// Sets the whole policy for a bucket name or prefix. It is refused if it would return a field to its
    /// default, or shorten the history. [`Client::edit_policy`] can do both.
    pub async fn set_policy(
        &self,
        pattern: &BucketPattern,
        policy: BucketPolicy,
    ) -> Result<ChangeOutcome, E> {
        self.change_setting(SettingChange::SetPolicy {
            pattern: pattern.clone(),
            policy,
            edit: None,
        })
        .await
    }

    /// Removes the policy for exactly this name or prefix. The outcome says whether there was one. It is
    /// refused if it would delete history, so first remove that with [`Client::edit_policy`].
    pub async fn unset_policy(&self, pattern: &BucketPattern) -> Result<ChangeOutcome, E> {
        self.change_setting(SettingChange::UnsetPolicy {
            pattern: pattern.clone(),
            is_confirmed: false,
        })
        .await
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
