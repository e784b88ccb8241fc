//! The file with a cluster's secrets, one per line and the newest first, and the file with a token.
//!
//! With two lines a cluster can rotate its secret without an outage, because nodes accept both. The
//! word `plain` as the last line also allows connections and datagrams without a secret, for the
//! time in which a running cluster turns its secret on.
//!
//! Invariant: no error quotes a line. Not here: permissions and encodings (`private_file`), and
//! reloading the file when it changes (`server`).

use std::path::Path;

use data_encoding::BASE64;

use super::private_file::{PrivateFileError, read_private};
use super::secret::{ClusterSecret, SECRET_PREFIX, SecretId};
use super::token::TOKEN_PREFIX;
#[cfg(any(feature = "cli", feature = "fuzzing", test))]
use super::token::Token;

/// The last line of a file that also allows nodes and clients without a secret.
const PLAIN: &str = "plain";
/// The most secrets in a file. Every datagram is sent once under each of them.
pub(super) const SECRETS_MAX: usize = 4;

/// The active secrets of a cluster.
#[derive(Debug, Clone)]
pub struct Secrets {
    /// The secrets, the newest first. Never empty.
    pub(super) all: Vec<ClusterSecret>,
    /// Whether nodes and clients without a secret are accepted, too.
    pub(super) plain: bool,
}

impl From<ClusterSecret> for Secrets {
    fn from(secret: ClusterSecret) -> Self {
        Secrets { all: vec![secret], plain: false }
    }
}

impl Secrets {
    /// Reads a secret file, and refuses it if other users can read it.
    pub fn read(path: &Path) -> Result<Self, PrivateFileError> {
        Secrets::parse(path, &read_private(path)?)
    }

    /// The newest secret, which signs new tokens.
    pub fn newest(&self) -> &ClusterSecret {
        &self.all[0]
    }

    /// Whether nodes and clients without a secret are accepted, too.
    pub fn accept_plain(&self) -> bool {
        self.plain
    }

    /// Whether both have the same secrets in the same order, and agree about `plain`.
    #[doc(hidden)]
    pub fn are_same(&self, other: &Secrets) -> bool {
        let same_ids = self.all.iter().map(SecretId::of).eq(other.all.iter().map(SecretId::of));
        same_ids && self.plain == other.plain
    }

    #[doc(hidden)]
    pub fn parse(path: &Path, text: &str) -> Result<Self, PrivateFileError> {
        let mut secrets = Secrets { all: Vec::new(), plain: false };
        for (number, line) in content_lines(text) {
            let wrong = |why| PrivateFileError::Line { path: path.to_owned(), line: number, why };
            if secrets.plain {
                return Err(wrong(format!("the word {PLAIN} must be the last line")));
            }
            if line == PLAIN {
                secrets.plain = true;
                continue;
            }
            let secret = ClusterSecret::parse(line)
                .map_err(|why| wrong(mistake(line, SECRET_PREFIX).unwrap_or(why.to_string())))?;
            // A repeated line would look like a secret rotation that never ends.
            if secrets.all.iter().any(|known| SecretId::of(known) == SecretId::of(&secret)) {
                continue;
            }
            if secrets.all.len() == SECRETS_MAX {
                let why = format!("a file has at most {SECRETS_MAX} secrets; remove the oldest");
                return Err(wrong(why));
            }
            secrets.all.push(secret);
        }
        if secrets.all.is_empty() {
            return Err(PrivateFileError::Empty(path.to_owned()));
        }
        Ok(secrets)
    }
}

/// Parses the single token in the text of a file or variable. The error gives the cause and the
/// remedy.
#[cfg(any(feature = "cli", feature = "fuzzing", test))]
pub fn token_in(text: &str) -> Result<Token, String> {
    let mut lines = content_lines(text).map(|(_, line)| line);
    let line =
        lines.next().ok_or("it has no token; `ringdove token new --role write` makes one")?;
    let next = lines.next();
    if next.is_some_and(|next| next.starts_with(TOKEN_PREFIX)) && line.starts_with(TOKEN_PREFIX) {
        return Err("it has more than one token; keep only the one to use".to_owned());
    }
    match (Token::parse(line), next) {
        (Ok(token), None) => Ok(token),
        (_, Some(_)) if line.starts_with(TOKEN_PREFIX) => {
            Err("further text follows the token's line; put the token alone on one line".to_owned())
        }
        (parsed, _) => parsed.map_err(|why| mistake(line, TOKEN_PREFIX).unwrap_or(why.to_string())),
    }
}

/// The lines that are neither empty nor comments, with their numbers.
fn content_lines(text: &str) -> impl Iterator<Item = (usize, &str)> {
    // Concatenated files have a byte order mark at each joint, copying from a web page may add
    // zero-width spaces, and `copy` on Windows appends Ctrl-Z.
    let invisible = |c: char| c.is_whitespace() || matches!(c, '\u{feff}' | '\u{200b}' | '\u{1a}');
    let lines = (1..).zip(text.lines().map(move |line| line.trim_matches(invisible)));
    lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'))
}

/// Describes what a line holds instead of a secret or token with this prefix, if it is a
/// recognisable mistake.
fn mistake(line: &str, prefix: &str) -> Option<String> {
    let wanted = if prefix == SECRET_PREFIX { "secret" } else { "token" };
    // Three bytes are four characters of base64, whatever follows them.
    let encoded = BASE64.encode(&prefix.as_bytes()[..3]);
    Some(if line.starts_with(prefix) {
        let has_more = line.contains(char::is_whitespace) || line.matches(prefix).count() > 1;
        let why =
            format!("the line has more than one {wanted}, or other text; put each on its own line");
        return has_more.then_some(why);
    } else if line.starts_with(TOKEN_PREFIX) {
        "this is a token, not a secret; give it to a client with --token-file".to_owned()
    } else if line.starts_with(SECRET_PREFIX) {
        "this is a cluster's secret, not a token; name its file with --secret-file".to_owned()
    } else if line.starts_with("-----BEGIN ") {
        format!("this is a certificate or key, not a {wanted}; name another file")
    } else if line.contains(prefix) {
        format!("other text surrounds the {wanted}; keep only the word that begins with {prefix}")
    } else if line.starts_with(&encoded) {
        format!("the {wanted} is encoded in base64; decode it with `base64 -d`")
    } else {
        return None;
    })
}

#[cfg(test)]
mod tests {
    use super::super::token::{Buckets, Grant, Role};
    use super::*;

    fn parse(text: &str) -> Result<Secrets, String> {
        Secrets::parse(Path::new("f"), text).map_err(|why| why.to_string())
    }

    #[test]
    fn a_file_has_secrets_the_newest_first_and_may_end_with_plain() {
        let [new, old] = [(); 2].map(|()| ClusterSecret::random().to_text());
        let read =
            parse(&format!("# ours\r\n{}\r\n\r\n {} \r\nplain\r\n", *new, *old)).expect("valid");
        assert!(read.accept_plain());
        assert_eq!(read.all.iter().map(|it| it.to_text()).collect::<Vec<_>>(), [new.clone(), old]);
        assert!(!parse(&new).expect("one line will do").accept_plain());
        assert_eq!(
            parse("plain\n").err().as_deref(),
            Some("f has no secret; `ringdove secret new` makes one")
        );
        let wrong = parse(&format!("{}\n{}x", *new, *new)).expect_err("a character too many");
        assert!(wrong.starts_with("f, line 2: ") && !wrong.contains("rds1_"), "{wrong}");
        assert!(parse(&format!("plain\n{}", *new)).expect_err("in front").contains("line 2"));
    }

    #[test]
    fn a_line_that_holds_something_else_is_refused_by_what_it_holds() {
        let secret = ClusterSecret::random();
        let token = Token::new(&secret, &Grant::new(Role::Read, Buckets::all(), None)).to_text();
        let (secret, token) = (secret.to_text().to_string(), token.to_string());
        for (text, cause) in [
            (token.clone(), "a token, not a secret"),
            (format!("{secret}{secret}"), "more than one secret"),
            (format!("{{\"secret\":\"{secret}\"}}"), "other text surrounds the secret"),
            (BASE64.encode(secret.as_bytes()), "encoded in base64"),
            ("-----BEGIN CERTIFICATE-----".to_owned(), "a certificate or key"),
        ] {
            let said = parse(&text).expect_err(cause);
            assert!(said.contains(cause) && !said.contains(&secret[5..]), "{said}");
        }
        for (text, cause) in [
            (secret.clone(), "secret, not a token"),
            (format!("Bearer {token}"), "other text surrounds the token"),
            (format!("{token}\n{token}"), "more than one token"),
            (format!("{}\n{}", &token[..76], &token[76..]), "alone on one line"),
            ("# none\n".to_owned(), "it has no token"),
        ] {
            let said = token_in(&text).expect_err(cause);
            assert!(said.contains(cause) && !said.contains(&token[5..]), "{said}");
        }
        assert_eq!(*token_in(&format!("# app\n{token}\n\n")).expect("one").to_text(), token);
        let joined = parse(&format!("{secret}\n\u{feff}{secret}\n\u{1a}")).expect("two files");
        assert_eq!(joined.all.len(), 1);
    }
}
