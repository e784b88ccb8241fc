//! Applies bucket policies to the requests of this node's clients.
//!
//! Invariant: a policy is applied once, by the node that the client talks to. So a forwarded
//! request is final, and coordinators and replicas know nothing of policies. Not here: what a
//! policy changes (`wire`).

use ringdove_protocol::key::bucket_of;
use ringdove_protocol::ring::{BucketPolicy, Policies, Scope};
use ringdove_protocol::rules::{Rule, holds};
use ringdove_protocol::wire::{MessageRef, Options, Request};

use crate::shard::Shard;
use crate::shard::replies::ReplyTo;

impl Shard {
    /// The policies for a request from this sender, unless there are none.
    #[inline]
    fn policies(&self, reply_to: ReplyTo) -> Option<&Policies> {
        let policies = &self.core.view.as_ref()?.ring.policies;
        (!policies.is_empty() && matches!(reply_to, ReplyTo::Client(_))).then_some(policies)
    }

    /// Whether commands go to their preferred replica in a bucket with this policy.
    #[inline]
    fn routes_commands(&self, policy: Option<&BucketPolicy>) -> bool {
        self.core.view.is_some()
            && policy.is_none_or(|policy| policy.coordinator.is_preferred())
            && holds(Rule::OneCoordinator)
    }

    /// Applies the policy of the request's bucket, if it has one, and decides whether a client's
    /// request is routed. Returns the scope in which its coordinator is chosen.
    pub(in crate::shard) fn apply_policy(&self, reply_to: ReplyTo, request: &mut Request) -> Scope {
        let policies = self.policies(reply_to);
        let policy = policies.and_then(|all| all.of(request.keyed()?.key.bucket()));
        if let Some(policy) = policy {
            request.apply_policy(policy);
        }
        let is_serial = request.keyed().is_some_and(|it| it.key.is_serial());
        if is_serial && matches!(reply_to, ReplyTo::Client(_)) && holds(Rule::PlainIsSerial) {
            request.set_serial_terms();
        }
        let is_routed = match reply_to {
            ReplyTo::Client(_) => request.wants_route() && self.routes_commands(policy),
            _ => request.options().routed,
        };
        if let Some(options) = request.options_mut() {
            (options.by_policy, options.no_default_ttl) = (false, false);
            options.routed = is_routed;
        }
        let scope = request.options().scope();
        match request {
            Request::Operation(operation) => {
                (operation.read_by_policy, operation.write_by_policy) = (false, false);
                operation.set_majority_terms();
            }
            Request::Put(_) | Request::Get(_) | Request::Question(_) | Request::Cluster(_) => {}
        }
        scope
    }

    /// [`Shard::apply_policy`] for the fast path. Returns `false` if the request needs the slow
    /// path.
    #[inline]
    pub(in crate::shard) fn apply_policy_fast(
        &self,
        reply_to: ReplyTo,
        options: &mut Options,
        message: &mut MessageRef<'_>,
    ) -> bool {
        let policies = self.policies(reply_to);
        let policy = policies.and_then(|all| all.of(bucket_of(message.key()?)?));
        let is_valid = policy.is_none_or(|policy| message.apply_policy(options, policy));
        if options.routed && matches!(reply_to, ReplyTo::Client(_)) {
            options.routed = matches!(message, MessageRef::Put(put) if !put.level.is_one())
                && self.routes_commands(policy);
        }
        is_valid
    }
}
