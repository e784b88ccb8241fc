//! MessagePack with named fields, for data that are rarely sent or stored. The names let later
//! releases add fields.
//!
//! Invariant: all such data go through this one encoder and decoder. Trailing bytes are an error,
//! and so is nesting deeper than `DEPTH_MAX`. Not here: which messages use MessagePack (`wire`).

use serde::Serialize;
use serde::de::DeserializeOwned;

/// The nesting limit. Ringdove's own data nest 8 levels deep.
const DEPTH_MAX: usize = 32;

/// Encodes a value.
pub fn pack<T: Serialize>(value: &T) -> Vec<u8> {
    let mut out = Vec::new();
    pack_into(value, &mut out);
    out
}

/// Appends the encoding of a value to `out`.
pub fn pack_into<T: Serialize>(value: &T, out: &mut Vec<u8>) {
    let mut serializer = rmp_serde::Serializer::new(out).with_struct_map();
    value.serialize(&mut serializer).expect("plain data goes into a growing buffer");
}

/// Decodes a value, or says why the bytes are invalid.
pub fn unpack<T: DeserializeOwned>(bytes: &[u8]) -> Result<T, String> {
    let mut deserializer = rmp_serde::Deserializer::new(bytes);
    deserializer.set_max_depth(DEPTH_MAX);
    let value = T::deserialize(&mut deserializer).map_err(|error| error.to_string())?;
    if deserializer.get_ref().is_empty() {
        Ok(value)
    } else {
        Err("bytes left over at the end".to_owned())
    }
}

/// For `skip_serializing_if`: leaves a number out of the encoding if it is 0.
pub fn is_zero<N: Copy + Into<i128>>(number: &N) -> bool {
    (*number).into() == 0
}
