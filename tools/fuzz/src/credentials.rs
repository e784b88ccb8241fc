//! Files with certificates, keys, secrets and tokens.

use data_encoding::BASE64;
use rcgen::generate_simple_self_signed;
use ringdove::fuzzing::credential_refusals;

pub(crate) fn check(input: &[u8]) {
    let words = String::from_utf8_lossy(input);
    let words = words.split_whitespace().filter(|word| word.starts_with("rd") && word.len() > 40);
    let refusals = credential_refusals(input).concat();
    words.for_each(|word| assert!(!refusals.contains(word), "a refusal repeats a secret"));
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let made = generate_simple_self_signed(["db.example".to_owned()]).expect("a certificate");
    let (certificate, key) = (made.cert.der().to_vec(), made.signing_key.serialize_der());
    let pem = |label: &str, der: &[u8]| {
        format!("-----BEGIN {label}-----\n{}\n-----END {label}-----\n", BASE64.encode(der))
    };
    let both = pem("CERTIFICATE", &certificate) + &pem("PRIVATE KEY", &key);
    [vec![both.into_bytes(), certificate, key], crate::seeds::tokens()].concat()
}
