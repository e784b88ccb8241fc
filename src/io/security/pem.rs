//! The certificates and keys in a file, whether it is PEM or binary DER.
//!
//! The PEM reader of rustls skips sections that it does not know, so it cannot say what a wrong
//! file holds instead. Not here: whether a certificate and a key match (`host_certificate`).

use std::path::Path;

use data_encoding::BASE64;
use yasna::Tag;
use yasna::tags::{TAG_BITSTRING, TAG_INTEGER, TAG_OCTETSTRING, TAG_OID, TAG_SEQUENCE};
use zeroize::Zeroizing;

use super::private_file::{FileProblem, decode};

/// What a section of a file holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Kind {
    Certificate,
    PrivateKey,
    /// A private key that needs a passphrase.
    EncryptedKey,
    /// Certificates and a key under a password, as in `.p12` and `.pfx` files.
    Pkcs12,
    /// Certificates as in `.p7b` files.
    Pkcs7,
    /// Anything else, by its label in PEM.
    Other(String),
}

/// One section of a PEM file, or a whole DER file.
pub(super) struct Section {
    pub(super) kind: Kind,
    /// The DER bytes. Empty unless the section is a certificate or a private key.
    pub(super) der: Zeroizing<Vec<u8>>,
    /// Whether the file is binary DER, in which case an advised `openssl` command needs `-inform`.
    pub(super) is_binary: bool,
}

/// The sections of a file. Text between them is ignored, as OpenSSL does.
pub(super) fn sections(path: &Path, bytes: &[u8]) -> Result<Vec<Section>, FileProblem> {
    if let Some(kind) = kind_of_der(bytes) {
        return Ok(vec![Section { kind, der: Zeroizing::new(bytes.to_vec()), is_binary: true }]);
    }
    let text = decode(path, bytes)?;
    let sections = text.split("-----BEGIN ").skip(1).map(section);
    sections.collect::<Result<_, _>>().map_err(|why| {
        FileProblem::new(
            format!("{} is invalid PEM: {why}", path.display()),
            "copy the whole file again",
        )
    })
}

/// Parses the section at the start of `text`, which begins with the section's label.
fn section(text: &str) -> Result<Section, &'static str> {
    let is_label = |label: &str| {
        label.len() <= 40
            && label.chars().all(|c| c.is_ascii_uppercase() || " 0123456789".contains(c))
    };
    let begun = text.split_once("-----").filter(|(label, _)| is_label(label));
    let (label, rest) = begun.ok_or("a BEGIN line is malformed")?;
    let ended = rest.split_once(&format!("-----END {label}-----"));
    let (body, _) = ended.ok_or("it is truncated, because a section has no END line")?;
    let kind = match label {
        "CERTIFICATE" | "X509 CERTIFICATE" => Kind::Certificate,
        "ENCRYPTED PRIVATE KEY" => Kind::EncryptedKey,
        _ if body.contains("Proc-Type: 4,ENCRYPTED") => Kind::EncryptedKey,
        "PRIVATE KEY" | "RSA PRIVATE KEY" | "EC PRIVATE KEY" => Kind::PrivateKey,
        "PKCS7" => Kind::Pkcs7,
        other => Kind::Other(other.to_owned()),
    };
    let mut der = Zeroizing::new(Vec::new());
    if matches!(kind, Kind::Certificate | Kind::PrivateKey) {
        let mut encoded = Zeroizing::new(Vec::with_capacity(body.len()));
        // A file that has passed through JSON or a variable may have `\n` for its line ends.
        let lines = body.split("\\n").flat_map(|line| line.split("\\r"));
        encoded.extend(lines.flat_map(str::split_whitespace).flat_map(str::bytes));
        *der = BASE64.decode(&encoded).map_err(|_| "a section is not valid base64")?;
    }
    Ok(Section { kind, der, is_binary: false })
}

/// Recognises the content of binary DER by the tags of the elements in its outer sequence.
fn kind_of_der(bytes: &[u8]) -> Option<Kind> {
    // Some programs write PKCS #12 as BER, which includes DER.
    let tags = yasna::parse_ber(bytes, |reader| {
        reader.collect_sequence_of(|element| {
            let tag = element.lookahead_tag()?;
            element.read_der().map(Zeroizing::new).map(|_| tag)
        })
    });
    let tags: Vec<Tag> = tags.ok()?;
    Some(match tags[..] {
        [TAG_SEQUENCE, TAG_SEQUENCE, TAG_BITSTRING] => Kind::Certificate,
        [TAG_SEQUENCE, TAG_OCTETSTRING] => Kind::EncryptedKey,
        [TAG_INTEGER, TAG_SEQUENCE] | [TAG_INTEGER, TAG_SEQUENCE, TAG_SEQUENCE] => Kind::Pkcs12,
        [TAG_INTEGER, _, ..] => Kind::PrivateKey,
        [TAG_OID, ..] => Kind::Pkcs7,
        [TAG_SEQUENCE, TAG_BITSTRING] => Kind::Other("PUBLIC KEY".to_owned()),
        _ => return None,
    })
}
