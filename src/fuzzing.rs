//! Entrances to parsers that are not public, for `tools/fuzz`.

use crate::http::query::Query;
use crate::http::route::Route;
use crate::security::{HostCertificate, Secrets, token_in};

/// The refusals of a file as a certificate with its key, as secrets, and as a token.
pub fn credential_refusals(file: &[u8]) -> Vec<String> {
    let mut refusals =
        Vec::from_iter(HostCertificate::parse(file, file).err().map(|why| why.to_string()));
    if let Ok(text) = crate::text::decode(file) {
        refusals.extend(Secrets::parse("secret".as_ref(), &text).err().map(|why| why.to_string()));
        refusals.extend(token_in(&text).err());
    }
    refusals
}

/// The key that a path of HTTP names, as [`Key::as_bytes`](crate::key::Key::as_bytes). `None` if it names none.
pub fn key_of_path(path: &str) -> Option<Vec<u8>> {
    match Route::of(path).ok()? {
        Route::Key(key) => Some(key.as_bytes().to_vec()),
        _ => None,
    }
}

/// Bytes as they stand in a path.
pub fn percent_encoded(bytes: &[u8]) -> String {
    crate::http::percent::encode(bytes)
}

/// The parameters of a request, by name. `None` if they are refused.
pub fn parameters(query: &str) -> Option<Vec<(String, String)>> {
    Query::of(Some(query)).ok().map(Query::into_all)
}
