//! Lists and changes bucket policies for HTTP clients.

use ringdove_protocol::ring::steps::SettingChange;
use ringdove_protocol::ring::{BucketPattern, PolicyEdit};
use ringdove_protocol::wire::{Answer, ClusterRequest, Request, Response};

use super::ask::{RequestContext, ask};
use crate::http::problem::Problem;
use crate::http::{FullResponse, json, policies, ring_changes};
use crate::render;

/// The policies that this node knows.
pub(super) async fn list(context: &RequestContext) -> Result<FullResponse, Problem> {
    match ask(context, Request::Cluster(ClusterRequest::Policies)).await {
        Ok(Response::Policies(list)) => Ok(json(render::policies_json(&list.policies))),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(problem) => Err(problem.unwrap_or_else(Problem::stopping)),
    }
}

/// Changes some fields of a policy, like [`change`].
pub(super) async fn edit(
    context: &RequestContext,
    pattern: BucketPattern,
    edit: PolicyEdit,
) -> Result<FullResponse, Problem> {
    let known = context.view().map(|view| view.ring.policies.clone()).unwrap_or_default();
    change(context, SettingChange::edit_policy(&known, pattern, edit)).await
}

/// Sets or removes a policy, and answers once a majority of the members has the change.
pub(super) async fn change(
    context: &RequestContext,
    change: SettingChange,
) -> Result<FullResponse, Problem> {
    match ask(context, Request::Cluster(ClusterRequest::Change(change))).await {
        Ok(Response::Answer(Answer::Changed(changed))) => Ok(json(render::json_line(&changed))),
        Ok(Response::Answer(Answer::Undecided(why))) => Err(policies::undecided(why)),
        Ok(_) => Err(Problem::wrong_answer()),
        Err(Some(problem)) => Err(ring_changes::refused(problem)),
        Err(None) => {
            Err(policies::undecided("this node stopped before it could answer".to_owned()))
        }
    }
}
