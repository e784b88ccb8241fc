//! The files with a node's secrets and its certificate: their active content, and the problems that
//! the operator must know about.
//!
//! Invariant: while one file cannot be used, its last valid content stays active, and changes to
//! the other file still take effect. Not here: when the files are read (`secrets`).

use std::path::{Path, PathBuf};

use ringdove_control::{Notice, Severity};
use ringdove_io::security::{FileProblem, HostCertificate, Secrets, is_readable_by_all};

/// A certificate is reported from this many seconds before it expires. ACME clients renew 90-day
/// certificates when 30 days are left, so this means that a renewal is overdue.
const EXPIRY_WARNING_S: i64 = 21 * 24 * 3600;

const SECRET_UNREADABLE: &str = "secret-unreadable";
const SECRET_EXPOSED: &str = "secret-world-readable";
const CERTIFICATE_UNREADABLE: &str = "certificate-unreadable";
const CERTIFICATE_EXPIRES: &str = "certificate-expires";
const CERTIFICATE_EXPIRED: &str = "certificate-expired";
const CERTIFICATE_EARLY: &str = "certificate-not-yet-valid";
/// The codes of all notices about these files.
pub(super) const CODES: [&str; 6] = [
    SECRET_UNREADABLE,
    SECRET_EXPOSED,
    CERTIFICATE_UNREADABLE,
    CERTIFICATE_EXPIRES,
    CERTIFICATE_EXPIRED,
    CERTIFICATE_EARLY,
];

/// The state of the files after one read.
#[derive(Debug, Clone, PartialEq)]
pub(super) struct CredentialFiles {
    secrets: Watched<SecretFile>,
    host: Option<Watched<HostFiles>>,
}

#[derive(Debug, Clone, PartialEq)]
struct Watched<T> {
    active: T,
    /// Why the last read failed, if it did.
    failure: Option<FileProblem>,
    /// A pipe gives its content only once, and opening it again could block for ever.
    is_pipe: bool,
}

#[derive(Debug, Clone)]
struct SecretFile {
    path: PathBuf,
    secrets: Secrets,
    is_exposed: bool,
}

#[derive(Debug, Clone, PartialEq)]
struct HostFiles {
    chain: PathBuf,
    key: PathBuf,
    certificate: HostCertificate,
    is_exposed: bool,
}

impl PartialEq for SecretFile {
    fn eq(&self, other: &Self) -> bool {
        self.secrets.are_same(&other.secrets) && self.is_exposed == other.is_exposed
    }
}

impl SecretFile {
    fn read(path: &Path) -> Result<Self, FileProblem> {
        let secrets = Secrets::read(path)?;
        Ok(SecretFile { path: path.to_owned(), secrets, is_exposed: is_readable_by_all(path) })
    }
}

impl HostFiles {
    fn read(chain: &Path, key: &Path) -> Result<Self, FileProblem> {
        let (certificate, is_exposed) =
            (HostCertificate::read(chain, key)?, is_readable_by_all(key));
        Ok(HostFiles { chain: chain.to_owned(), key: key.to_owned(), certificate, is_exposed })
    }
}

impl<T: Clone> Watched<T> {
    fn initial(
        paths: &[&Path],
        read: impl FnOnce() -> Result<T, FileProblem>,
    ) -> Result<Self, FileProblem> {
        let is_pipe = paths.iter().any(|path| path.metadata().is_ok_and(|it| !it.is_file()));
        Ok(Watched { active: read()?, failure: None, is_pipe })
    }

    fn reload(&self, read: impl FnOnce(&T) -> Result<T, FileProblem>) -> Self {
        if self.is_pipe {
            return self.clone();
        }
        match read(&self.active) {
            Ok(active) => Watched { active, failure: None, is_pipe: false },
            Err(failure) => Watched { failure: Some(failure), ..self.clone() },
        }
    }

    fn notice(&self, code: &'static str, kept: &str) -> Option<Notice> {
        let failure = self.failure.as_ref()?;
        let effect = format!(
            "The node keeps the {kept} that it had and tries again every few seconds, but a restart \
             would fail."
        );
        let notice = Notice::new(
            code,
            Severity::Bad,
            format!("Reloading the {kept} failed: {}.", failure.fact),
        );
        Some(notice.effect(effect).remedy(failure.remedy_sentence()))
    }
}

impl CredentialFiles {
    /// Reads a file of secrets, and the files of a certificate and its key. Blocks.
    pub(super) fn read(secrets: &Path, host: Option<(&Path, &Path)>) -> Result<Self, FileProblem> {
        let secrets = Watched::initial(&[secrets], || SecretFile::read(secrets))?;
        let host = host
            .map(|(chain, key)| Watched::initial(&[chain, key], || HostFiles::read(chain, key)));
        Ok(CredentialFiles { secrets, host: host.transpose()? })
    }

    /// Reads the files again. Blocks.
    ///
    /// File sizes and modification times cannot tell whether that is needed: all secrets have the
    /// same length, some tools preserve times, and a fix may change only the permissions of the
    /// file or of a parent directory.
    pub(super) fn read_again(&self) -> Self {
        let host = self.host.as_ref();
        CredentialFiles {
            secrets: self.secrets.reload(|file| SecretFile::read(&file.path)),
            host: host.map(|host| host.reload(|files| HostFiles::read(&files.chain, &files.key))),
        }
    }

    /// The active secrets.
    pub(super) fn secrets(&self) -> &Secrets {
        &self.secrets.active.secrets
    }

    /// The active host certificate, if the node has one.
    pub(super) fn certificate(&self) -> Option<&HostCertificate> {
        self.host.as_ref().map(|host| &host.active.certificate)
    }

    /// The problems of the files at `now_s`, in seconds since 1970.
    pub(super) fn notices(&self, now_s: i64) -> Vec<Notice> {
        let secrets = &self.secrets.active;
        let mut notices = Vec::from_iter(self.secrets.notice(SECRET_UNREADABLE, "secrets"));
        notices.extend(secrets.is_exposed.then(|| exposed(&secrets.path)));
        if let Some(host) = &self.host {
            notices.extend(host.notice(CERTIFICATE_UNREADABLE, "certificate"));
            notices.extend(host.active.is_exposed.then(|| exposed(&host.active.key)));
            notices.extend(validity(&host.active, now_s));
        }
        notices
    }

    /// The state of the files for `/metrics`.
    #[cfg(feature = "http")]
    pub(super) fn gauges(&self) -> FileGauges {
        let host = self.host.as_ref();
        FileGauges {
            secrets_load: self.secrets.failure.is_none(),
            certificate_loads: host.map(|host| host.failure.is_none()),
            certificate_expiry_s: self.certificate().map(|it| it.first_to_expire().1.until.seconds),
        }
    }
}

/// The state of the files as gauges. The certificate's gauges are `None` if the node has no host
/// certificate.
#[cfg(feature = "http")]
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct FileGauges {
    pub(in crate::server) secrets_load: bool,
    pub(in crate::server) certificate_loads: Option<bool>,
    /// When the active certificate expires, in seconds since 1970.
    pub(in crate::server) certificate_expiry_s: Option<i64>,
}

fn exposed(path: &Path) -> Notice {
    let fact = format!("Every user in this container can read {}.", path.display());
    Notice::new(SECRET_EXPOSED, Severity::Note, fact).about(path.to_string_lossy()).remedy(
        "In Kubernetes, set `defaultMode: 0440` and `fsGroup`; in Docker Swarm, `mode: 0400` and `uid`.",
    )
}

/// A notice if a certificate of the chain is not valid now, or expires soon.
fn validity(host: &HostFiles, now_s: i64) -> Option<Notice> {
    const RENEW: &str = "Renew it, and replace the file: the node reads it within seconds.";
    const REFUSED: &str = "Clients that check it cannot connect.";
    let named = |index: usize| match index {
        0 => format!("The certificate in {}", host.chain.display()),
        _ => format!("The issuer's certificate (number {}) in {}", index + 1, host.chain.display()),
    };
    let (index, first) = host.certificate.first_to_expire();
    let until = &first.until;
    if now_s > until.seconds {
        let fact = format!("{} expired on {}.", named(index), until.text);
        return Some(
            Notice::new(CERTIFICATE_EXPIRED, Severity::Bad, fact).effect(REFUSED).remedy(RENEW),
        );
    }
    let mut chain = host.certificate.validity.iter().enumerate();
    if let Some((index, early)) = chain.find(|(_, validity)| now_s < validity.from.seconds) {
        let fact = format!("{} is not valid before {}.", named(index), early.from.text);
        let notice = Notice::new(CERTIFICATE_EARLY, Severity::Bad, fact).effect(REFUSED);
        return Some(
            notice.remedy("Check this node's clock, or use a certificate that is valid now."),
        );
    }
    (until.seconds - now_s <= EXPIRY_WARNING_S).then(|| {
        let fact = format!("{} expires on {}.", named(index), until.text);
        let notice = Notice::new(CERTIFICATE_EXPIRES, Severity::Note, fact);
        notice.effect("After that, clients that check it cannot connect.").remedy(RENEW)
    })
}
