//! The URL of a Redis server: `redis[s]://[[USER]:PASSWORD@]HOST[:PORT][/DATABASE]`.
//!
//! Invariant: no text from here has the password, nor any part of a URL that could not be parsed.

use std::fmt;

const DEFAULT_PORT: u16 = 6379;
/// Each scheme, and whether it uses TLS.
const SCHEMES: [(&str, bool); 4] =
    [("redis", false), ("rediss", true), ("valkey", false), ("valkeys", true)];

/// A server, and how to log in there.
#[derive(Clone, PartialEq, Eq)]
pub struct RedisAddress {
    /// The name or the IP address of its machine.
    pub host: String,
    /// Its port.
    pub port: u16,
    /// Whether the connection uses TLS.
    pub uses_tls: bool,
    /// It is empty for the default user.
    pub user: Vec<u8>,
    /// The password, if the URL has one.
    pub password: Option<Vec<u8>>,
    /// The database, if the URL names one.
    pub database: Option<i64>,
}

impl RedisAddress {
    /// Whether a text begins like the URL of a Redis server.
    pub fn is_meant(text: &str) -> bool {
        text.split_once(':').is_some_and(|(scheme, _)| uses_tls(scheme).is_some())
    }

    /// Parses a URL. The error says what is wrong with it.
    pub fn parse(url: &str) -> Result<Self, &'static str> {
        let begins_wrongly = "it must begin with redis:// or rediss://";
        let (scheme, rest) = url.split_once("://").ok_or(begins_wrongly)?;
        let uses_tls = uses_tls(scheme).ok_or(begins_wrongly)?;
        // People paste passwords with `@` and `/` in them, so the login ends at the last `@`.
        let (login, rest) = rest.rsplit_once('@').unwrap_or(("", rest));
        let (user, password) = login.split_once(':').unwrap_or(("", login));
        let (server, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (host, port) = match server.strip_prefix('[').and_then(|it| it.split_once(']')) {
            Some(ipv6) => ipv6,
            None => server.split_at(server.find(':').unwrap_or(server.len())),
        };
        let is_host_char = |it: char| it.is_ascii_alphanumeric() || "-._:".contains(it);
        if host.is_empty() || !host.chars().all(is_host_char) {
            return Err("it has no valid host");
        }
        let port = match port {
            "" => Some(DEFAULT_PORT),
            port => port.strip_prefix(':').and_then(|it| it.parse().ok()),
        };
        let database = Some(database).filter(|it| !it.is_empty()).map(str::parse::<u32>);
        let database =
            database.transpose().map_err(|_| "only a database's number may follow the /")?;
        Ok(RedisAddress {
            host: host.to_owned(),
            port: port.ok_or("its port is not a number up to 65535")?,
            uses_tls,
            user: percent_decoded(user),
            password: (!password.is_empty()).then(|| percent_decoded(password)),
            database: database.map(i64::from),
        })
    }
}

impl fmt::Display for RedisAddress {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.host.contains(':') {
            true => write!(f, "[{}]:{}", self.host, self.port),
            false => write!(f, "{}:{}", self.host, self.port),
        }
    }
}

fn uses_tls(scheme: &str) -> Option<bool> {
    SCHEMES.iter().find(|(name, _)| name.eq_ignore_ascii_case(scheme)).map(|(_, tls)| *tls)
}

/// A `%` that no two hexadecimal digits follow stands for itself.
fn percent_decoded(text: &str) -> Vec<u8> {
    let mut bytes = Vec::new();
    let mut rest = text.as_bytes();
    while let Some((&first, after)) = rest.split_first() {
        let digits = after.get(..2).filter(|_| first == b'%');
        let digit = |byte: u8| char::from(byte).to_digit(16);
        let escaped = digits.and_then(|it| Some((digit(it[0])? * 16 + digit(it[1])?) as u8));
        bytes.push(escaped.unwrap_or(first));
        rest = if escaped.is_some() { &after[2..] } else { after };
    }
    bytes
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_its_parts() {
        let parts = |url: &str| {
            let it = RedisAddress::parse(url)?;
            let login = [&it.user, it.password.as_ref().unwrap_or(&Vec::new())]
                .map(|it| it.escape_ascii().to_string());
            Ok::<_, &str>(format!("{it} {} {login:?} {:?}", it.uses_tls, it.database))
        };
        for (url, expected) in [
            ("redis://db", r#"db:6379 false ["", ""] None"#),
            ("rediss://ann:p%40%ff@db:1/3", r#"db:1 true ["ann", "p@\\xff"] Some(3)"#),
            ("VALKEY://:a@/:b%@[::1]:2/", r#"[::1]:2 false ["", "a@/:b%"] None"#),
            ("redis://secret@db", r#"db:6379 false ["", "secret"] None"#),
        ] {
            assert_eq!(parts(url).as_deref(), Ok(expected));
        }
        for url in [
            "redis:/db",
            "redis://",
            "redis://db:",
            "redis://db:x",
            "redis://db/-1",
            "redis://db?db=1",
        ] {
            assert!(RedisAddress::is_meant(url) && parts(url).is_err(), "{url}");
        }
        assert!(!RedisAddress::is_meant("redis.jsonl"));
    }
}
