//! Percent-encoding of arbitrary bytes in paths, parameters and headers.
//!
//! Invariant: `decode(encode(bytes)) == bytes`. An incomplete escape is an error, and is never
//! passed through as text.

/// The bytes that a text stands for; `None` if a `%` is not followed by two hexadecimal digits.
pub(super) fn decode(text: &[u8]) -> Option<Vec<u8>> {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.iter();
    while let Some(byte) = rest.next() {
        bytes.push(match byte {
            b'%' => 16 * digit(*rest.next()?)? + digit(*rest.next()?)?,
            other => *other,
        });
    }
    Some(bytes)
}

fn digit(byte: u8) -> Option<u8> {
    char::from(byte).to_digit(16).map(|digit| digit as u8)
}

/// Whether [`encode`] leaves a byte as it is.
pub(super) fn is_plain(byte: u8) -> bool {
    byte.is_ascii_graphic() && byte != b'%'
}

/// Escapes `%` and every byte that is not visible ASCII.
pub(crate) fn encode(bytes: &[u8]) -> String {
    let mut text = String::with_capacity(bytes.len());
    for byte in bytes {
        match is_plain(*byte) {
            true => text.push(char::from(*byte)),
            false => text.push_str(&format!("%{byte:02X}")),
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::http::query::Query;

    proptest! {
        #[test]
        fn any_bytes_come_back(bytes in proptest::collection::vec(any::<u8>(), 0..60)) {
            prop_assert_eq!(decode(encode(&bytes).as_bytes()), Some(bytes));
        }

        #[test]
        fn any_text_behind_a_path_ends_in_a_result(text in "[%&=+0-9a-f\\PC]{0,60}") {
            let _ = Query::of(Some(&text));
            let _ = decode(text.as_bytes());
        }
    }

    #[test]
    fn every_byte_comes_back() {
        let all: Vec<u8> = (0..=255).collect();
        assert_eq!(decode(encode(&all).as_bytes()), Some(all));
        assert_eq!(decode(b"a%2fb%2F%25+"), Some(b"a/b/%+".to_vec()));
    }

    #[test]
    fn half_an_escape_is_no_text() {
        for wrong in ["%", "%2", "100%", "%zz", "%+1"] {
            assert_eq!(decode(wrong.as_bytes()), None, "{wrong}");
        }
    }
}
