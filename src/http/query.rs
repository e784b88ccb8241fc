//! The query parameters of a request.
//!
//! Invariant: an unknown or repeated parameter is an error.

use std::collections::BTreeMap;

use ringdove_protocol::switch;
use ringdove_protocol::wire::{Conditions, Consistency, Level, WAIT_MS_MAX};

use super::percent;
use super::problem::Problem;
use crate::render::parse_conditions;
use crate::render::words::{parse_moment, parse_time_span};

/// The read level that makes a read a serial operation.
const SERIAL: &str = "serial";
/// The name of `r` in the OpenAPI document. A generated client in Go cannot have a parameter `r`.
const READ_LEVEL: &str = "read_level";
/// The parameters that are keys or parts of keys.
const KEY_PARAMETERS: [&str; 3] = ["prefix", "start", "end"];

/// The parameters of a request that have not been consumed yet.
#[derive(Debug, Default)]
pub(crate) struct Query {
    texts: BTreeMap<String, String>,
    /// Those of [`KEY_PARAMETERS`] that are not UTF-8.
    keys: BTreeMap<String, Vec<u8>>,
}

impl Query {
    /// Parses a query string. As in HTML forms, `+` stands for a space.
    pub(crate) fn of(text: Option<&str>) -> Result<Self, Problem> {
        let mut query = Query::default();
        for pair in text.unwrap_or_default().split('&').filter(|pair| !pair.is_empty()) {
            let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
            let name = match plain(name)? {
                name if name == READ_LEVEL => "r".to_owned(),
                name => name,
            };
            if query.texts.contains_key(&name) || query.keys.contains_key(&name) {
                return Err(Problem::invalid(format!("?{name} came twice"), "give it once"));
            }
            match plain(value) {
                Ok(text) => _ = query.texts.insert(name, text),
                Err(problem) => {
                    let key = decoded(value).filter(|_| KEY_PARAMETERS.contains(&&*name));
                    query.keys.insert(name, key.ok_or(problem)?);
                }
            }
        }
        Ok(query)
    }

    /// All remaining parameters, ordered by name.
    #[cfg(feature = "fuzzing")]
    pub(crate) fn into_all(self) -> Vec<(String, String)> {
        self.texts.into_iter().collect()
    }

    /// Takes the value of a parameter.
    pub(crate) fn take(&mut self, name: &str) -> Option<String> {
        self.texts.remove(name)
    }

    /// Takes a key or a prefix, which may have any bytes.
    pub(crate) fn key(&mut self, name: &str) -> Option<Vec<u8>> {
        self.take(name).map(String::into_bytes).or_else(|| self.keys.remove(name))
    }

    /// Takes a boolean parameter. Its name alone turns it on.
    pub(crate) fn switch(&mut self, name: &str) -> Result<bool, Problem> {
        match self.take(name).as_deref() {
            None => Ok(false),
            Some("") => Ok(true),
            Some(word) => switch::parse(word).map_err(|why| wrong(name, &why)),
        }
    }

    /// Takes a consistency level. Without one, the bucket's policy applies.
    pub(crate) fn level(&mut self, name: &str) -> Result<Option<Level>, Problem> {
        match self.take(name).as_deref() {
            Some(level) if level.eq_ignore_ascii_case(SERIAL) => Err(Problem::invalid(
                format!("?{name} cannot be serial in this request; nothing was done"),
                "r=serial is for a GET of one key, and if-match or if-none-match makes a PUT or DELETE serial",
            )),
            text => text.map(str::parse).transpose().map_err(|why: String| wrong(name, &why)),
        }
    }

    /// Takes `r=serial`, and tells whether it was given. Call it before [`Query::reading`].
    pub(crate) fn serial(&mut self) -> Result<bool, Problem> {
        if self.texts.get("r").is_none_or(|level| !level.eq_ignore_ascii_case(SERIAL)) {
            return Ok(false);
        }
        self.take("r");
        if self.switch("local")? || self.switch("available")? {
            return Err(Problem::invalid(
                "a serial read always needs a majority of all replicas; nothing was read",
                "leave out ?local and ?available",
            ));
        }
        Ok(true)
    }

    /// Takes the level and the options of a read.
    pub(crate) fn reading(&mut self) -> Result<Consistency, Problem> {
        self.consistency("r", false)
    }

    /// Whether a parameter is there, and has not been taken.
    pub(crate) fn has(&self, name: &str) -> bool {
        self.texts.contains_key(name)
    }

    /// Takes the level and the options of a write.
    pub(crate) fn writing(&mut self) -> Result<Consistency, Problem> {
        let strict = self.switch("strict")?;
        self.consistency("w", strict)
    }

    fn consistency(&mut self, level: &str, strict: bool) -> Result<Consistency, Problem> {
        let (local, available) = (self.switch("local")?, self.switch("available")?);
        Ok(Consistency { level: self.level(level)?, strict, local, available })
    }

    /// Takes the conditions for a change of a TTL.
    pub(crate) fn conditions(&mut self, name: &str) -> Result<Conditions, Problem> {
        let Some(text) = self.take(name) else { return Ok(Conditions::default()) };
        parse_conditions(&text).map_err(|why| wrong(name, &why))
    }

    /// Takes a number.
    pub(crate) fn number(&mut self, name: &str, standard: u32) -> Result<u32, Problem> {
        let Some(text) = self.take(name) else { return Ok(standard) };
        text.parse().map_err(|_| wrong(name, &format!("{text:?} is not a number from 0")))
    }

    /// Takes the request's timeout, in milliseconds. 0 stands for the node's default.
    pub(crate) fn timeout(&mut self) -> Result<u32, Problem> {
        let time = self.take("timeout").map(|text| parse_time_span(&text));
        let time = time.transpose().map_err(|why| wrong("timeout", &why))?.unwrap_or_default();
        Ok(u32::try_from(time.as_millis()).unwrap_or(u32::MAX))
    }

    /// Takes the timeout of a list or of the feed. Returns how long it waits for members in each of
    /// its at most two rounds, in milliseconds. 0 stands for the node's default.
    pub(crate) fn patience(&mut self) -> Result<u32, Problem> {
        Ok(self.timeout()?.div_ceil(2))
    }

    /// Takes a time of the past, in milliseconds since 1970.
    pub(crate) fn moment(&mut self, name: &str, now_ms: u64) -> Result<Option<u64>, Problem> {
        self.take(name)
            .map(|text| parse_moment(&text, now_ms).map_err(|why| wrong(name, &why)))
            .transpose()
    }

    /// Takes how long the request may wait for a change, in milliseconds.
    pub(crate) fn wait(&mut self) -> Result<Option<u32>, Problem> {
        let Some(text) = self.take("wait") else { return Ok(None) };
        let time = parse_time_span(&text).map_err(|why| wrong("wait", &why))?;
        let ms = u32::try_from(time.as_millis()).ok().filter(|ms| *ms <= WAIT_MS_MAX);
        let too_long = || wrong("wait", &format!("the limit is {} seconds", WAIT_MS_MAX / 1000));
        ms.map(Some).ok_or_else(too_long)
    }

    /// Fails if any parameter has not been consumed.
    pub(crate) fn end(self) -> Result<(), Problem> {
        if let Some(name) = self.keys.keys().next() {
            return Err(Problem::invalid(
                format!("?{name} is not text"),
                "percent-encode it as UTF-8",
            ));
        }
        match self.texts.keys().next() {
            Some(name) => Err(Problem::invalid(
                format!("unknown parameter ?{name}; nothing was done"),
                "GET /openapi.json lists the parameters of each path",
            )),
            None => Ok(()),
        }
    }
}

fn wrong(name: &str, why: &str) -> Problem {
    Problem::invalid(format!("invalid ?{name}: {why}"), "correct the parameter")
}

fn decoded(text: &str) -> Option<Vec<u8>> {
    percent::decode(text.replace('+', " ").as_bytes())
}

fn plain(text: &str) -> Result<String, Problem> {
    decoded(text).and_then(|bytes| String::from_utf8(bytes).ok()).ok_or_else(|| {
        Problem::invalid(format!("{text:?} is not text"), "percent-encode it as UTF-8")
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str) -> Query {
        Query::of(Some(text)).unwrap()
    }

    #[test]
    fn parameters_are_read_as_the_command_line_writes_them() {
        let mut read = query("w=all&strict&timeout=1m+30s&limit=7&blind=false");
        assert_eq!(read.level("w"), Ok(Some(Level::All)));
        assert_eq!(read.level("r"), Ok(None));
        assert_eq!((read.switch("strict"), read.switch("blind")), (Ok(true), Ok(false)));
        assert_eq!((read.timeout(), read.number("limit", 100)), (Ok(90_000), Ok(7)));
        assert_eq!(read.end(), Ok(()));
        assert_eq!(query("").timeout(), Ok(0));
        assert_eq!(query("read_level=all").level("r"), Ok(Some(Level::All)));
        let mut spelled = query("local=True&available=no%0D");
        assert_eq!((spelled.switch("local"), spelled.switch("available")), (Ok(true), Ok(false)));
    }

    #[test]
    fn what_is_wrong_is_told_and_never_guessed() {
        assert!(Query::of(Some("w=one&w=all")).is_err());
        assert!(Query::of(Some("r=one&read_level=all")).is_err());
        assert!(Query::of(Some("w=%f")).is_err());
        assert!(query("w=most").level("w").is_err());
        assert!(query("w=0").level("w").is_err());
        assert!(query("timeout=soon").timeout().is_err());
        assert!(query("strict=perhaps").switch("strict").is_err());
        assert!(query("token=x").end().unwrap_err().message.contains("?token"));
    }
}
