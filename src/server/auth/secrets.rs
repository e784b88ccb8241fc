//! The credentials that a running node accepts: its secrets, its certificate, and the tokens that
//! are not revoked. The files are read at the start, every few seconds, and on request.
//!
//! Invariant: every task that waits in [`NodeSecrets::wait_until`] sees every change. Not here:
//! what is derived from secrets (`security`), and the state of the files (`credential_files`).

use std::convert::Infallible;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};
use std::time::Duration;

use async_channel::{Receiver, Sender};
use ringdove_control::Notice;
use ringdove_io::rt;
use ringdove_io::security::{Grant, NodeSecurity, SecretId, Stream, Token, TokenError};
use ringdove_protocol::ring::Ring;

use super::access::{AUDIT_TARGET, Access};
use super::auth_failures::AuthFailureLog;
#[cfg(feature = "http")]
use super::credential_files::FileGauges;
use super::credential_files::{CODES, CredentialFiles};
use super::revocations::{REVOCATIONS_UNDONE, Revocations};
use crate::server::data::config::{NodeConfig, StartError};
use crate::server::notices::Notices;

/// The interval at which the files are read.
const READ_INTERVAL: Duration = Duration::from_secs(2);
/// A change takes effect once the files have been the same for this long. A file that is being
/// written may lack its last line, and a certificate and its key are replaced one after the other.
const SETTLE_TIME: Duration = Duration::from_millis(250);

/// The node's active secrets, if it has any, and the revoked tokens.
#[derive(Debug)]
pub(in crate::server) struct NodeSecrets {
    files: Mutex<Option<CredentialFiles>>,
    /// The DNS names and IP addresses for the node's certificates.
    hosts: Vec<String>,
    /// One more address for the certificates, after the advertised name has resolved to a new one.
    extra_address: Mutex<Option<IpAddr>>,
    current: RwLock<Option<Arc<NodeSecurity>>>,
    revoked: RwLock<Revocations>,
    /// Replaced on each change, which closes the channel and wakes every task that waits on it.
    changed: Mutex<(Sender<Infallible>, Receiver<Infallible>)>,
    /// Requests to read the files at once.
    reloads: (Sender<()>, Receiver<()>),
    notices: Notices,
    /// The notices about the files that have been logged already.
    logged: Mutex<Vec<Notice>>,
    /// Callers that have none of the secrets.
    pub(in crate::server) auth_failures: AuthFailureLog,
}

/// A node without a secret.
impl Default for NodeSecrets {
    fn default() -> Self {
        NodeSecrets {
            files: Mutex::default(),
            hosts: Vec::new(),
            extra_address: Mutex::default(),
            current: RwLock::default(),
            revoked: RwLock::default(),
            changed: Mutex::new(async_channel::bounded(1)),
            reloads: async_channel::bounded(1),
            notices: Notices::default(),
            logged: Mutex::default(),
            auth_failures: AuthFailureLog::default(),
        }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The names and addresses by which clients may call a node.
fn hosts_of(config: &NodeConfig) -> Vec<String> {
    let here = [IpAddr::from([127, 0, 0, 1]), IpAddr::from([0, 0, 0, 0, 0, 0, 0, 1])];
    let own_ips = config.advertise.into_iter().chain([config.listen]).map(|addr| addr.ip());
    let addresses = own_ips.chain(here);
    let addresses = addresses.filter(|ip| !ip.is_unspecified()).map(|ip| ip.to_string());
    let mut hosts: Vec<String> = addresses.chain(["localhost".to_owned()]).collect();
    // An IPv6 address in brackets would become a DNS name.
    let named = config.hosts.iter().map(|host| host.trim_matches(['[', ']']));
    let is_wildcard = |host: &&str| host.parse::<IpAddr>().is_ok_and(|ip| ip.is_unspecified());
    hosts.extend(named.filter(|host| !is_wildcard(host)).map(str::to_owned));
    hosts.sort_unstable();
    hosts.dedup();
    hosts
}

impl NodeSecrets {
    /// Reads the files that the configuration names.
    pub(in crate::server) fn open(
        config: &NodeConfig,
        notices: &Notices,
    ) -> Result<Self, StartError> {
        let host = config.tls_cert.as_deref().zip(config.tls_key.as_deref());
        if config.tls_cert.is_some() != config.tls_key.is_some() {
            let words = "a certificate and its key come together: name both files, or neither; if one \
                         file has both, name it twice";
            return Err(StartError::Secret(words.to_owned()));
        }
        let Some(path) = &config.secret_file else {
            if host.is_some() {
                let words =
                    "a certificate needs a secret beside it; `ringdove secret new` makes one";
                return Err(StartError::Secret(words.to_owned()));
            }
            return Ok(NodeSecrets::default());
        };
        let files = CredentialFiles::read(path, host);
        let files = files.map_err(|why| StartError::Secret(why.to_string()))?;
        let (hosts, notices) = (hosts_of(config), notices.clone());
        let secrets = NodeSecrets { hosts, notices, ..NodeSecrets::default() };
        secrets.activate(&files).map_err(StartError::Secret)?;
        secrets.report(files);
        Ok(secrets)
    }

    /// The active secrets, ready for use. `None` if the node has none.
    pub(in crate::server) fn current(&self) -> Option<Arc<NodeSecurity>> {
        self.current.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The newest secret; `None` if the node has none.
    pub(in crate::server) fn newest(&self) -> Option<SecretId> {
        self.current()?.ids().first().copied()
    }

    /// Verifies a token, and returns the rights that it grants at `now_ms` (milliseconds since
    /// 1970).
    pub(in crate::server) fn grant(&self, token: &str, now_ms: u64) -> Result<Access, TokenError> {
        let token = Token::parse(token)?;
        let Some(security) = self.current() else { return Ok(Access::Unrestricted) };
        let grant = security.check(&token, now_ms)?;
        if self.is_revoked(grant.number) {
            return Err(if self.doubts_revocations() {
                TokenError::Unconfirmed
            } else {
                TokenError::Revoked
            });
        }
        Ok(Access::Granted(Arc::new(grant), token.secret()))
    }

    /// Whether a token is revoked, or may have been.
    pub(in crate::server) fn is_revoked(&self, number: u32) -> bool {
        let is_listed =
            || self.revoked.read().unwrap_or_else(PoisonError::into_inner).contains(number);
        number != Grant::OF_SECRET && (is_listed() || self.doubts_revocations())
    }

    /// Whether revocations may be missing. That does not matter while callers need no token.
    pub(in crate::server) fn doubts_revocations(&self) -> bool {
        let is_in_doubt = self.revoked.read().unwrap_or_else(PoisonError::into_inner).is_in_doubt;
        is_in_doubt && !self.accepts_plaintext()
    }

    /// Whether `secret` is one of the active secrets.
    #[cfg(feature = "http")]
    pub(in crate::server) fn has(&self, secret: SecretId) -> bool {
        self.current().is_some_and(|security| security.ids().contains(&secret))
    }

    /// Whether callers without TLS are currently accepted.
    pub(in crate::server) fn accepts_plaintext(&self) -> bool {
        self.current().is_none_or(|security| security.accepts_plain())
    }

    /// Whether a member's connection under this secret, or without one, would still be accepted.
    pub(in crate::server) fn accepts_member(&self, secret: Option<SecretId>) -> bool {
        self.current().is_none_or(|it| it.still_accepts(secret.is_some(), [secret, None]))
    }

    /// Waits until `ended` returns a value. `ended` is called now, and after each change of the
    /// secrets or the revoked tokens.
    pub(in crate::server) async fn wait_until<T>(&self, ended: impl Fn(&Self) -> Option<T>) -> T {
        loop {
            // Taken before the check, so that a change right after the check is not missed.
            let changed = lock(&self.changed).1.clone();
            if let Some(value) = ended(self) {
                return value;
            }
            let _ = changed.recv().await;
        }
    }

    fn announce_change(&self) {
        *lock(&self.changed) = async_channel::bounded(1);
    }

    /// Records that no revocation was lost when the lineage of `ring` began.
    pub(in crate::server) fn trust_lineage(&self, ring: &Ring) {
        self.revoked.write().unwrap_or_else(PoisonError::into_inner).trust_lineage(ring);
    }

    /// Adopts the revoked tokens that `ring` lists.
    pub(in crate::server) fn follow_ring(&self, ring: &Ring) {
        let needs_tokens = !self.accepts_plaintext();
        let mut revoked = self.revoked.write().unwrap_or_else(PoisonError::into_inner);
        if !revoked.update_from_ring(ring) {
            return;
        }
        if revoked.is_in_doubt && needs_tokens {
            log_notice(&revoked.undone_notice());
            self.notices.set(revoked.undone_notice());
        } else {
            self.notices.clear(REVOCATIONS_UNDONE, "");
        }
        drop(revoked);
        self.announce_change();
    }

    /// Fails once a connection between members that was opened under this secret, or without one, is
    /// no longer allowed.
    pub(in crate::server) async fn wait_until_removed(
        &self,
        secret: Option<SecretId>,
    ) -> io::Result<()> {
        let error = || Err(io::Error::other("the secret that it was opened with has been removed"));
        self.wait_until(|secrets| (!secrets.accepts_member(secret)).then(error)).await
    }

    /// Dials another node, over TLS if this node has a secret.
    pub(in crate::server) async fn connect(
        &self,
        addr: SocketAddr,
        limit: Duration,
    ) -> io::Result<Stream> {
        match self.current() {
            Some(security) => security.connect(addr, limit).await,
            None => Ok(rt::connect(addr, limit).await?.into()),
        }
    }

    /// The state of the files for `/metrics`; `None` if the node has no secret.
    #[cfg(feature = "http")]
    pub(in crate::server) fn gauges(&self) -> Option<FileGauges> {
        lock(&self.files).as_ref().map(CredentialFiles::gauges)
    }

    /// Triggers a reload of the files, without waiting for the result.
    pub(in crate::server) fn reload(&self) {
        // If the channel is full, a pending request already covers this one.
        let _ = self.reloads.0.try_send(());
    }

    /// Has the node's certificates reissued, so that they also cover `address`.
    pub(in crate::server) fn add_address(&self, address: IpAddr) {
        *lock(&self.extra_address) = Some(address);
        self.reload();
    }

    /// Keeps reading the files, and activates their changes. Never returns.
    pub(in crate::server) async fn watch(&self) {
        let Some(mut files) = lock(&self.files).clone() else {
            return std::future::pending().await;
        };
        let mut named = None;
        loop {
            if rt::timeout(READ_INTERVAL, self.reloads.1.recv()).await.is_ok() {
                // An operator who asks for a reload expects any remaining problems to be logged
                // again.
                lock(&self.logged).clear();
            }
            let read = read_until_stable(&files).await;
            let changes = [
                (!read.secrets().are_same(files.secrets())).then_some("secrets"),
                (read.certificate() != files.certificate()).then_some("certificate"),
            ];
            let extra_address = *lock(&self.extra_address);
            if (changes != [None, None] || extra_address != named)
                && let Err(why) = self.activate(&read)
            {
                log::error!("the changed secrets or certificate cannot be used: {why}");
                continue;
            }
            for what in changes.into_iter().flatten() {
                log::info!(target: AUDIT_TARGET, "reloaded the {what}");
            }
            (files, named) = (read, extra_address);
            self.report(files.clone());
        }
    }

    fn activate(&self, files: &CredentialFiles) -> Result<(), String> {
        let extra_address = lock(&self.extra_address).map(|address| address.to_string());
        let extra_address = extra_address.filter(|address| !self.hosts.contains(address));
        let hosts: Vec<String> = self.hosts.iter().cloned().chain(extra_address).collect();
        let loaded = NodeSecurity::new(files.secrets(), &hosts, files.certificate())?;
        log::info!("the secrets in force are {:?}", loaded.ids());
        let mut current = self.current.write().unwrap_or_else(PoisonError::into_inner);
        if let Some(earlier) = current.as_ref() {
            loaded.inherit_tls_peers(earlier);
        }
        *current = Some(Arc::new(loaded));
        drop(current);
        self.announce_change();
        Ok(())
    }

    /// Shows the problems of the files in `status`, `doctor` and the metrics, and logs new ones.
    fn report(&self, files: CredentialFiles) {
        let since_1970 = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
        let notices = files.notices(i64::try_from(since_1970.as_secs()).unwrap_or(i64::MAX));
        *lock(&self.files) = Some(files);
        for code in CODES {
            self.notices.replace(code, notices.iter().filter(|it| it.code == code).cloned());
        }
        let mut logged = lock(&self.logged);
        notices.iter().filter(|notice| !logged.contains(notice)).for_each(log_notice);
        *logged = notices;
    }
}

fn log_notice(notice: &Notice) {
    let parts = [&*notice.fact, &notice.effect, &notice.remedy];
    log::warn!("{}", Vec::from_iter(parts.into_iter().filter(|it| !it.is_empty())).join(" "));
}

/// Reads the files until they are unchanged from `before`, or two reads in a row agree.
async fn read_until_stable(before: &CredentialFiles) -> CredentialFiles {
    let read = || {
        let before = before.clone();
        rt::blocking(move || before.read_again())
    };
    let mut last = read().await;
    while last != *before {
        rt::sleep(SETTLE_TIME).await;
        let next = read().await;
        if next == last {
            break;
        }
        last = next;
    }
    last
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_certificate_names_ipv6_addresses_without_brackets_and_no_wildcard() {
        let hosts = ["[::]", "0.0.0.0", "[fd00::2]", "db"].map(str::to_owned).to_vec();
        let config = NodeConfig { hosts, ..NodeConfig::new("data") };
        assert_eq!(hosts_of(&config), ["127.0.0.1", "::1", "db", "fd00::2", "localhost"]);
    }
}
