//! The two forms in which a line of JSON holds bytes.

use serde_json::value::RawValue;

use super::entry::RecordError;

/// The contents of a JSON string, or the JSON text of any other value.
pub(super) fn bytes(value: &RawValue) -> Vec<u8> {
    match serde_json::from_str::<String>(value.get()) {
        Ok(text) => text.into_bytes(),
        Err(_) => value.get().as_bytes().to_vec(),
    }
}

/// Decodes a field whose name ends in `_base64`.
pub(super) fn base64(text: &str) -> Result<Vec<u8>, RecordError> {
    let decoded = data_encoding::BASE64.decode(text.as_bytes());
    decoded.map_err(|error| RecordError::Record(format!("its base64 is invalid: {error}")))
}
