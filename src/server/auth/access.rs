//! Access control: compares what a request needs with the rights of the caller's token.
//!
//! The role and the buckets that each request needs are in the table of requests
//! ([`Request::spec`]).
//!
//! Invariant: every request of a client is checked here, on whichever front it arrived. Forwarded
//! requests are not checked again, because members trust each other.

use std::net::SocketAddr;
use std::sync::Arc;

use ringdove_io::security::{Grant, Role, SecretId, number_text};
use ringdove_protocol::wire::{
    ClusterRequest, Denial, ProposedChange, Question, Request, RequestSpec, RequiredRole, Scope,
};

use crate::server::network::listen::canonical;

/// The rights of a connection's caller.
#[derive(Debug, Clone)]
pub(in crate::server) enum Access {
    /// The caller may do everything: the node has no secret, or still accepts callers without one.
    Unrestricted,
    /// The caller has the rights of a token, which was made from this secret.
    Granted(Arc<Grant>, SecretId),
    /// The caller may do nothing until it shows a token.
    Unauthenticated,
}

impl Access {
    /// Whether the caller still has to show a token.
    pub(in crate::server) fn is_unauthenticated(&self) -> bool {
        matches!(self, Access::Unauthenticated)
    }

    /// The number of the caller's token.
    pub(in crate::server) fn token(&self) -> Option<u32> {
        match self {
            Access::Granted(grant, _) => Some(grant.number),
            Access::Unrestricted | Access::Unauthenticated => None,
        }
    }

    /// When the caller's token expires, in milliseconds since 1970.
    pub(in crate::server) fn expiry_ms(&self) -> Option<u64> {
        match self {
            Access::Granted(grant, _) => grant.until.map(|minutes| u64::from(minutes) * 60_000),
            Access::Unrestricted | Access::Unauthenticated => None,
        }
    }

    /// Shortens a request's wait for a change, so that none reaches a caller whose token has
    /// expired.
    #[inline]
    pub(in crate::server) fn limit_wait(&self, request: &mut Request, now_ms: u64) {
        if let Some(expiry_ms) = self.expiry_ms() {
            request.limit_wait(expiry_ms.saturating_sub(now_ms));
        }
    }

    /// The secret that the caller's token was made from.
    pub(in crate::server) fn secret(&self) -> Option<SecretId> {
        match self {
            Access::Granted(_, secret) => Some(*secret),
            Access::Unrestricted | Access::Unauthenticated => None,
        }
    }

    /// Refuses a request that the caller may not make at this time, in milliseconds since 1970.
    pub(in crate::server) fn check(
        &self,
        spec: &RequestSpec<'_>,
        now_ms: u64,
    ) -> Result<(), Denial> {
        self.has(spec.role, spec.scope, now_ms)
    }

    /// Refuses a caller that may not see the state of the cluster.
    #[cfg(feature = "http")]
    pub(in crate::server) fn check_cluster_read(&self, now_ms: u64) -> Result<(), Denial> {
        self.has(RequiredRole::Read, Scope::Cluster, now_ms)
    }

    /// The check of the fast path: whether the caller has this role for a key. `key` returns the
    /// bytes of [`Key::as_bytes`](crate::key::Key::as_bytes), and is only called if the token is
    /// limited to some buckets.
    pub(in crate::server) fn allows_key<'a>(
        &self,
        role: RequiredRole,
        key: impl FnOnce() -> Option<&'a [u8]>,
        now_ms: u64,
    ) -> bool {
        let Access::Granted(grant, _) = self else { return matches!(self, Access::Unrestricted) };
        grant.role >= token_role(role)
            && !grant.is_over(now_ms)
            && (grant.buckets.are_all()
                || key().and_then(bucket_of).is_some_and(|bucket| grant.buckets.have(bucket)))
    }

    /// Refuses a caller that lacks this role for this data.
    pub(in crate::server) fn has(
        &self,
        needed: RequiredRole,
        scope: Scope<'_>,
        now_ms: u64,
    ) -> Result<(), Denial> {
        let grant = match self {
            Access::Unrestricted => return Ok(()),
            Access::Unauthenticated => return Err(Denial::NoToken),
            Access::Granted(grant, _) => grant,
        };
        if grant.is_over(now_ms) {
            return Err(Denial::TokenExpired);
        }
        let token = grant.number;
        if grant.role < token_role(needed) {
            return Err(Denial::MissingRole { needed, granted: wire_role(grant.role), token });
        }
        let bucket = match scope {
            Scope::Key(keyed) => Some(keyed.key.bucket()),
            Scope::Bucket(bucket) => Some(bucket),
            Scope::AllBuckets => None,
            Scope::Cluster => return Ok(()),
        };
        if bucket.map_or(grant.buckets.are_all(), |bucket| grant.buckets.have(bucket)) {
            return Ok(());
        }
        let (bucket, granted_buckets) = (bucket.map(str::to_owned), grant.buckets.to_string());
        Err(Denial::BucketNotCovered { needed, bucket, token, granted_buckets })
    }
}

/// Logs a ring change with the token and the address of its client. Other requests are not logged.
///
/// `from` may make a system call, so it is only called for a ring change.
pub(in crate::server) fn audit(
    access: &Access,
    from: impl FnOnce() -> Option<SocketAddr>,
    request: &Request,
) {
    let what = match request {
        Request::Question(question) => match question {
            Question::Change { changes, .. } => {
                format!("[{}]", changes.iter().map(change).collect::<Vec<_>>().join(", "))
            }
            Question::Force { left } => format!("force-epoch, left are {left:?}"),
            Question::Explain { .. }
            | Question::Siblings { .. }
            | Question::Keys { .. }
            | Question::Status
            | Question::Members
            | Question::Ring
            | Question::Plan { .. }
            | Question::Doctor => return,
        },
        Request::Cluster(ClusterRequest::Change(change)) => format!("[{change:?}]"),
        Request::Cluster(ClusterRequest::Apply { set, .. }) => {
            let copies = set.copies.iter().map(|copies| format!("Copies({:?})", copies.to_words()));
            format!("[{}]", Vec::from_iter(set.changes.iter().map(change).chain(copies)).join(", "))
        }
        Request::Put(_)
        | Request::Get(_)
        | Request::Operation(_)
        | Request::Cluster(
            ClusterRequest::Policies
            | ClusterRequest::Plan(_)
            | ClusterRequest::Placement
            | ClusterRequest::RedisSettings
            | ClusterRequest::KeyCache
            | ClusterRequest::EarliestClock
            | ClusterRequest::Delete(_)
            | ClusterRequest::HistoryBytes
            | ClusterRequest::Activity(_)
            | ClusterRequest::Keys(_)
            | ClusterRequest::SortedKeys { .. }
            | ClusterRequest::Changes(_),
        ) => return,
    };
    let who = match access.token() {
        Some(number) => format!("token {}", number_text(number)),
        None => "a client without a token".to_owned(),
    };
    let from = from().map_or("this machine".to_owned(), |from| canonical(from).to_string());
    log::info!(target: AUDIT_TARGET, "{who} at {from} asks for a ring change: {what}");
}

/// A change as the log shows it, with token numbers in the form that operators know.
fn change(change: &ProposedChange) -> String {
    let ProposedChange::Revoke { tokens, only } = change else { return format!("{change:?}") };
    let tokens: Vec<String> = tokens.iter().map(|number| number_text(*number)).collect();
    format!("Revoke {{ tokens: [{}], only: {only} }}", tokens.join(", "))
}

/// The log target of the audit lines. They are shown unless the log filter excludes them.
pub(crate) const AUDIT_TARGET: &str = "ringdove::audit";

/// The answer to a caller without TLS where a secret is in force.
pub(in crate::server) const NEEDS_TLS: &str = "this node has a secret, so nothing was read; connect by TLS, with a token from `ringdove token new --role write`";

fn bucket_of(key: &[u8]) -> Option<&str> {
    let (&len, rest) = key.split_first()?;
    std::str::from_utf8(rest.get(..usize::from(len))?).ok()
}

/// The role of a token that allows what the table of requests demands.
#[inline]
fn token_role(required: RequiredRole) -> Role {
    match required {
        RequiredRole::Read => Role::Read,
        RequiredRole::Write => Role::Write,
        RequiredRole::Admin => Role::Admin,
    }
}

fn wire_role(granted: Role) -> RequiredRole {
    match granted {
        Role::Read => RequiredRole::Read,
        Role::Write => RequiredRole::Write,
        Role::Admin => RequiredRole::Admin,
    }
}
