//! The certificate that an operator gives a node, for callers that do not trust the cluster's own
//! authority.
//!
//! Invariant: an error names the file that is wrong, and the real cause. Not here: file formats
//! (`pem`), and which callers see the certificate (`tls`).

use std::path::{Path, PathBuf};
use std::sync::Arc;

use rustls::crypto::aws_lc_rs::sign::any_supported_type;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::sign::{CertifiedKey, SigningKey};
use yasna::tags::TAG_UTCTIME;
use yasna::{ASN1Result, BERReader, Tag};

use super::pem::{Kind, Section, sections};
use super::private_file::{FileProblem, read_private_bytes, read_public_bytes};
use ringdove_protocol::shell;

/// A certificate chain with its key.
#[derive(Debug, Clone)]
pub struct HostCertificate {
    pub(super) certified: Arc<CertifiedKey>,
    /// The validity of each certificate of the chain, the host's own first.
    pub validity: Vec<Validity>,
}

/// The first and the last second in which a certificate is valid.
#[derive(Debug, Clone)]
pub struct Validity {
    pub from: CertificateTime,
    pub until: CertificateTime,
}

/// A time in a certificate.
#[derive(Debug, Clone)]
pub struct CertificateTime {
    /// Seconds since 1970.
    pub seconds: i64,
    /// The date and time as shown in messages.
    pub text: String,
}

impl HostCertificate {
    /// Reads a certificate chain and its key. Both may be in one file.
    pub fn read(chain: &Path, key: &Path) -> Result<Self, FileProblem> {
        let certificates = certificates_in(chain, &read_public_bytes(chain)?)?;
        let signing_key = key_in(key, &read_private_bytes(key)?)?;
        HostCertificate::new((chain, certificates), (key, signing_key))
    }

    /// Reads a certificate chain and its key from memory.
    #[cfg(any(feature = "fuzzing", test))]
    pub fn parse(chain: &[u8], key: &[u8]) -> Result<Self, FileProblem> {
        let paths = (Path::new("host.pem"), Path::new("host.key"));
        let (certificates, key) = (certificates_in(paths.0, chain), key_in(paths.1, key));
        HostCertificate::new((paths.0, certificates?), (paths.1, key?))
    }

    fn new(
        (chain_path, mut chain): (&Path, Vec<(CertificateDer<'static>, Validity)>),
        (key_path, key): (&Path, Arc<dyn SigningKey>),
    ) -> Result<Self, FileProblem> {
        let (chain_name, key_name) = (chain_path.display(), key_path.display());
        let check = |certificate: &CertificateDer<'static>| {
            CertifiedKey::new(vec![certificate.clone()], Arc::clone(&key)).keys_match()
        };
        let Some(own) = chain.iter().position(|(certificate, _)| check(certificate).is_ok()) else {
            return Err(match check(&chain[0].0) {
                Err(rustls::Error::InvalidCertificate(_)) => FileProblem::new(
                    format!(
                        "the certificate in {chain_name} is of X.509 version 1, or has an extension that TLS clients refuse"
                    ),
                    "make one of version 3, with the host's name as subjectAltName",
                ),
                _ => FileProblem::new(
                    format!(
                        "the key in {key_name} belongs to another certificate than {chain_name}"
                    ),
                    "name the key that this certificate was made for",
                ),
            });
        };
        // TLS needs the host's own certificate first, and some files begin with the issuer's.
        chain[..=own].rotate_right(1);
        let (chain, validity) = chain.into_iter().unzip();
        Ok(HostCertificate { certified: Arc::new(CertifiedKey::new(chain, key)), validity })
    }

    /// The certificate of the chain that expires first, with its index.
    pub fn first_to_expire(&self) -> (usize, &Validity) {
        let first = self.validity.iter().enumerate().min_by_key(|(_, it)| it.until.seconds);
        first.expect("a chain has a certificate")
    }
}

/// Compares only the chains: a private key matches just one public key, so equal chains have equal
/// keys.
impl PartialEq for HostCertificate {
    fn eq(&self, other: &Self) -> bool {
        self.certified.cert == other.certified.cert
    }
}

/// The certificates in a file. A file without any is an error.
fn certificates_in(
    path: &Path,
    bytes: &[u8],
) -> Result<Vec<(CertificateDer<'static>, Validity)>, FileProblem> {
    let sections = sections(path, bytes)?;
    let mut chain = Vec::new();
    for section in sections.iter().filter(|section| section.kind == Kind::Certificate) {
        let validity = validity_of(&section.der).map_err(|_| {
            let (number, path) = (chain.len() + 1, path.display());
            let fact = format!("certificate {number} in {path} is corrupt, or not X.509");
            FileProblem::new(fact, "copy the whole file again")
        })?;
        chain.push((CertificateDer::from(section.der.to_vec()), validity));
    }
    if chain.is_empty() { Err(wrong_file(path, &sections, Kind::Certificate)) } else { Ok(chain) }
}

fn key_in(path: &Path, bytes: &[u8]) -> Result<Arc<dyn SigningKey>, FileProblem> {
    let sections = sections(path, bytes)?;
    let Some(section) = sections.iter().find(|section| section.kind == Kind::PrivateKey) else {
        return Err(wrong_file(path, &sections, Kind::PrivateKey));
    };
    let key = PrivateKeyDer::try_from(&section.der[..]).ok();
    key.and_then(|key| any_supported_type(&key).ok()).ok_or_else(|| {
        FileProblem::new(
            format!("the key in {} is corrupt, or of an unsupported type", path.display()),
            "use RSA with 2048 bits or more, ECDSA with P-256, P-384 or P-521, or Ed25519",
        )
    })
}

/// Says what a file holds instead of the certificate or key that is wanted.
fn wrong_file(path: &Path, sections: &[Section], wanted: Kind) -> FileProblem {
    let wants_key = wanted == Kind::PrivateKey;
    let (what, flag) =
        if wants_key { ("private key", "--tls-key") } else { ("certificate", "--tls-cert") };
    let name_another = format!("name the file with the {what} in {flag}");
    // `openssl ecparam` writes the curve in front of the key.
    let is_telling = |section: &&Section| section.kind != Kind::Other("EC PARAMETERS".to_owned());
    let encrypted = sections.iter().find(|it| wants_key && it.kind == Kind::EncryptedKey);
    let Some(found) = encrypted.or(sections.iter().find(is_telling)) else {
        return FileProblem::new(
            format!("{} has no {what} in PEM or DER", path.display()),
            name_another,
        );
    };
    let convert = |words: &str, command: &str| {
        let form = if found.is_binary && found.kind != Kind::Pkcs12 { " -inform DER" } else { "" };
        let (old, new) = (shell::path(path), shell::path(unused_name(path, wants_key)));
        let run = format!("(umask 077; openssl {command}{form} -in {old} -out {new})");
        format!("{words}, and name the new file in {flag}:\n{run}")
    };
    let (holds, remedy) = match &found.kind {
        Kind::EncryptedKey if wants_key => (
            "an encrypted key, and a node cannot ask for the passphrase",
            convert("decrypt it", "pkey"),
        ),
        Kind::Pkcs12 => {
            let command = if wants_key { "pkcs12 -nocerts -nodes" } else { "pkcs12 -nokeys" };
            ("a PKCS #12 bundle", convert(&format!("extract the {what}"), command))
        }
        Kind::Pkcs7 if !wants_key => {
            ("a PKCS #7 bundle", convert("convert it", "pkcs7 -print_certs"))
        }
        Kind::Certificate | Kind::Pkcs7 => ("a certificate, but no private key", name_another),
        Kind::PrivateKey | Kind::EncryptedKey => {
            ("a private key, but no certificate", name_another)
        }
        Kind::Other(label) if label == "TRUSTED CERTIFICATE" && !wants_key => {
            ("a certificate with OpenSSL's trust settings", convert("convert it", "x509"))
        }
        Kind::Other(label) => (&*format!("no {what} for TLS, but a section {label}"), name_another),
    };
    FileProblem::new(format!("{} has {holds}", path.display()), remedy)
}

/// An unused file name for a converted copy, so that the advised command overwrites nothing.
fn unused_name(path: &Path, is_key: bool) -> PathBuf {
    let (mut name, suffix) = (path.as_os_str().to_owned(), if is_key { ".key" } else { ".pem" });
    name.push(suffix);
    while Path::new(&name).symlink_metadata().is_ok() {
        name.push(suffix);
    }
    name.into()
}

/// Reads the validity of an X.509 certificate (RFC 5280, section 4.1).
fn validity_of(certificate: &[u8]) -> ASN1Result<Validity> {
    yasna::parse_der(certificate, |reader| {
        reader.read_sequence(|outer| {
            let validity = outer.next().read_sequence(|fields| {
                fields.read_optional(|it| it.read_tagged(Tag::context(0), |it| it.read_u8()))?;
                // The serial number, the signature algorithm and the issuer come first.
                (0..3).try_for_each(|_| fields.next().read_der().map(drop))?;
                let validity = fields.next().read_sequence(|times| {
                    Ok(Validity { from: read_time(times.next())?, until: read_time(times.next())? })
                })?;
                while fields.read_optional(|it| it.read_der())?.is_some() {}
                Ok(validity)
            })?;
            while outer.read_optional(|it| it.read_der())?.is_some() {}
            Ok(validity)
        })
    })
}

fn read_time(reader: BERReader<'_, '_>) -> ASN1Result<CertificateTime> {
    let time = match reader.lookahead_tag()? {
        TAG_UTCTIME => *reader.read_utctime()?.datetime(),
        _ => *reader.read_generalized_time()?.datetime(),
    };
    let text = format!("{} at {:02}:{:02} UTC", time.date(), time.hour(), time.minute());
    Ok(CertificateTime { seconds: time.unix_timestamp(), text })
}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, KeyPair, date_time_ymd};

    use super::super::authority::pem_of;
    use super::*;

    /// A certificate that is valid from 2020 until the start of `year`, and its key, as DER.
    fn certificate(year: i32) -> (Vec<u8>, Vec<u8>) {
        let key = KeyPair::generate().expect("a key");
        let mut params = CertificateParams::new(["db.example".to_owned()]).expect("a name");
        (params.not_before, params.not_after) =
            (date_time_ymd(2020, 1, 1), date_time_ymd(year, 1, 1));
        (params.self_signed(&key).expect("signed").der().to_vec(), key.serialize_der())
    }

    #[test]
    fn a_chain_is_read_however_it_was_saved() {
        // X.509 writes the years from 2050 on in another way.
        let ((own, key), (issuer, _)) = (certificate(2060), certificate(2040));
        let [own_pem, issuer_pem] = [&own, &issuer].map(|der| pem_of("CERTIFICATE", der));
        let key_pem = pem_of("PRIVATE KEY", &key);
        let all = format!("subject=db\n{own_pem}{issuer_pem}{key_pem}");
        let utf16 = format!("\u{feff}{all}").encode_utf16().flat_map(u16::to_le_bytes).collect();
        let saved = [
            format!("\u{feff}{own_pem}\u{feff}{issuer_pem}{key_pem}"),
            format!("{key_pem}{issuer_pem}{own_pem}"),
            format!("{}{issuer_pem}{key_pem}", own_pem.trim_end()),
            all.replace('\n', "\r"),
            all.replace('\n', "\r\n    "),
            all.replace('\n', "\\n"),
        ];
        for file in saved.map(String::into_bytes).into_iter().chain([utf16]) {
            let read = HostCertificate::parse(&file, &file).expect("a chain and its key");
            assert_eq!(read.certified.cert, [&own, &issuer].map(|der| der.clone().into()));
            let Validity { from, until } = &read.validity[0];
            assert_eq!((from.seconds, until.seconds), (1_577_836_800, 2_840_140_800));
            let (index, first) = read.first_to_expire();
            assert_eq!((index, first.until.text.as_str()), (1, "2040-01-01 at 00:00 UTC"));
        }
        assert_eq!(HostCertificate::parse(&own, &key).expect("DER").certified.cert, [own.into()]);
    }

    #[test]
    fn a_refusal_names_the_wrong_file_and_the_cause() {
        let ((own, key), (_, other_key)) = (certificate(2040), certificate(2040));
        let pem = |label, der: &[u8]| pem_of(label, der).into_bytes();
        let (chain, key) = (pem("CERTIFICATE", &own), pem("PRIVATE KEY", &key));
        for (chain, key, cause) in [
            (&key[..], &chain[..], "host.pem has a private key, but no certificate"),
            (&chain, &chain, "host.key has a certificate, but no private key"),
            (&chain, &other_key, "host.key belongs to another certificate than host.pem"),
            (&chain[..200], &key, "host.pem is invalid PEM: it is truncated"),
            (b"", &key, "host.pem has no certificate"),
            (b"\x1f\x8b\x08\0", &key, "host.pem cannot be read: line 1 is not UTF-8 text"),
            (&pem("CERTIFICATE", &own[..99]), &key, "certificate 1 in host.pem is corrupt"),
            (&pem("CERTIFICATE REQUEST", &own), &key, "but a section CERTIFICATE REQUEST"),
            (&chain, &pem("ENCRYPTED PRIVATE KEY", &own), "host.key has an encrypted key"),
            (&chain, &pem("PRIVATE KEY", &own), "host.key is corrupt, or of an unsupported type"),
        ] {
            let said = HostCertificate::parse(chain, key).expect_err(cause).to_string();
            assert!(said.contains(cause), "{said}");
        }
    }
}
