//! The words that turn a switch on or off, in every place where a user gives one as text.
//!
//! Invariant: an unknown word is an error, so a typing error turns nothing on or off.

const ON: [&str; 6] = ["true", "yes", "on", "1", "t", "y"];
const OFF: [&str; 6] = ["false", "no", "off", "0", "f", "n"];

/// Whether `text` turns a switch on. Letter case and surrounding whitespace are ignored.
pub fn parse(text: &str) -> Result<bool, String> {
    let is_among = |words: &[&str]| words.iter().any(|word| text.trim().eq_ignore_ascii_case(word));
    if is_among(&ON) {
        Ok(true)
    } else if is_among(&OFF) {
        Ok(false)
    } else {
        Err(format!(
            "{text:?} is neither true nor false; use true, yes, on or 1, or false, no, off or 0"
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_usual_words_are_accepted() {
        for on in ["true", "TRUE\r", " Yes ", "on\n", "1", "Y", "t"] {
            assert_eq!(parse(on), Ok(true), "{on:?}");
        }
        for off in ["false", "False\r\n", "\tNO", "oFF", "0 ", "n", "F"] {
            assert_eq!(parse(off), Ok(false), "{off:?}");
        }
        for other in ["", "\r", "\"false\"", "disabled", "flase", "2", "-1", "no no", "null"] {
            assert!(parse(other).is_err(), "{other:?}");
        }
    }
}
