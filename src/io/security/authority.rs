//! The cluster's certificate authority (CA), which every holder of the secret can derive, and the
//! certificates that it signs.
//!
//! The CA's key is derived from the secret alone, and Ed25519 signatures are deterministic, so the
//! CA certificate has the same bytes on every node. Each node generates its own key and certificate
//! when it starts. Nothing is stored or distributed.
//!
//! Not here: how connections use the certificates (`tls`).

use std::net::IpAddr;

use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, PKCS_ED25519, SanType, SerialNumber, date_time_ymd,
};
use rustls::pki_types::{
    CertificateDer, Der, PrivateKeyDer, PrivatePkcs8KeyDer, ServerName, TrustAnchor,
};

use super::secret::{ClusterSecret, SecretId};
use super::secret_file::SECRETS_MAX;

/// The subject of every authority, as X.501 encodes it: the common name `Ringdove`.
const SUBJECT: &[u8] = b"\x31\x11\x30\x0f\x06\x03\x55\x04\x03\x0c\x08Ringdove";
const COMMON_NAME: &str = "Ringdove";
/// The DER bytes that precede the 32 bytes of an Ed25519 key in a certificate (RFC 8410).
const ED25519: &[u8] = b"\x30\x05\x06\x03\x2b\x65\x70\x03\x21\x00";

/// The trust anchor for the authority with this public key.
pub(super) fn anchor(public_key: &[u8; 32]) -> TrustAnchor<'static> {
    TrustAnchor {
        subject: Der::from_slice(SUBJECT),
        subject_public_key_info: Der::from([ED25519, public_key].concat()),
        name_constraints: None,
    }
}

/// The server name in the certificates of all members that have the secret `id`.
pub(super) fn member_name(id: SecretId) -> ServerName<'static> {
    ServerName::try_from(member_host(id)).expect("hex digits and two words are a name")
}

/// The name of [`member_name`] as a string.
pub(super) fn member_host(id: SecretId) -> String {
    format!("{id}{MEMBER_SUFFIX}")
}

/// The ID of the secret that a caller's TLS server name (SNI) refers to.
pub(super) fn secret_named(host: &str) -> Option<SecretId> {
    let digits = host.strip_suffix(MEMBER_SUFFIX)?;
    let bytes = data_encoding::HEXLOWER.decode(digits.as_bytes()).ok()?;
    bytes.try_into().ok().map(SecretId)
}

/// The suffix of members' server names. The domain `internal` is reserved, so no public DNS has it.
pub(super) const MEMBER_SUFFIX: &str = ".ringdove.internal";

/// A node's certificate and key.
pub(super) struct NodeCertificate {
    /// The certificate.
    pub(super) certificate: CertificateDer<'static>,
    /// The certificate's private key.
    pub(super) key: PrivateKeyDer<'static>,
}

fn params(name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name = DistinguishedName::new();
    params.distinguished_name.push(DnType::CommonName, name);
    // A machine without a battery-backed clock may boot in 1970.
    params.not_before = date_time_ymd(1970, 1, 1);
    params
}

fn authority(secret: &ClusterSecret) -> Result<(CertificateParams, KeyPair), rcgen::Error> {
    let key = secret.authority_key().to_pkcs8v1().expect("a key that was just made");
    let key = KeyPair::from_pkcs8_der_and_sign_algo(
        &PrivatePkcs8KeyDer::from(key.as_ref()),
        &PKCS_ED25519,
    )?;
    let mut params = params(COMMON_NAME);
    // The path length must allow for the cross certificates of all other secrets. Go's TLS library
    // counts them, although they have the authority's own name.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(SECRETS_MAX as u8 - 1));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::DigitalSignature];
    params.serial_number = Some(SerialNumber::from_slice(&[1]));
    Ok((params, key))
}

/// The authority's certificate, for programs that are told to trust it.
pub(super) fn authority_certificate(
    secret: &ClusterSecret,
) -> Result<CertificateDer<'static>, rcgen::Error> {
    let (params, key) = authority(secret)?;
    Ok(params.self_signed(&key)?.der().clone())
}

/// A certificate by which the authority of `signer` vouches for the authority of `subject`. With
/// it, a client that trusts only `signer` also accepts certificates issued under `subject`.
pub(super) fn cross_certificate(
    subject: &ClusterSecret,
    signer: &ClusterSecret,
) -> Result<CertificateDer<'static>, rcgen::Error> {
    let ((mut params, key), (issuer, issuer_key)) = (authority(subject)?, authority(signer)?);
    // All authorities have the same name, so clients tell them apart by the key identifier and the
    // serial number.
    params.use_authority_key_identifier_extension = true;
    params.serial_number = None;
    Ok(params.signed_by(&key, &Issuer::new(issuer, issuer_key))?.der().clone())
}

/// Encodes DER bytes as one section of a PEM file.
pub(super) fn pem_of(label: &str, der: &[u8]) -> String {
    let lines: Vec<String> =
        der.chunks(48).map(|line| data_encoding::BASE64.encode(line)).collect();
    format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", lines.join("\n"))
}

/// Issues a new certificate for this node. It is valid for the member name and for `hosts`, which
/// are DNS names or IP addresses.
pub(super) fn certify(
    secret: &ClusterSecret,
    id: SecretId,
    hosts: &[String],
) -> Result<NodeCertificate, rcgen::Error> {
    let (authority, authority_key) = authority(secret)?;
    let key = KeyPair::generate()?;
    let mut params = params(&member_host(id));
    let names = hosts.iter().filter_map(|host| match host.parse::<IpAddr>() {
        Ok(address) => Some(SanType::IpAddress(address)),
        // A name that is invalid in a certificate cannot be dialled over TLS, so it is left out.
        Err(_) => Some(SanType::DnsName(host.as_str().try_into().ok()?)),
    });
    params.subject_alt_names = vec![SanType::DnsName(member_host(id).try_into()?)];
    params.subject_alt_names.extend(names);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages =
        vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
    params.use_authority_key_identifier_extension = true;
    let certificate = params.signed_by(&key, &Issuer::new(authority, authority_key))?;
    let key = PrivateKeyDer::Pkcs8(key.serialize_der().into());
    Ok(NodeCertificate { certificate: certificate.der().clone(), key })
}
