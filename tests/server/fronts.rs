//! One table of scenarios for all fronts. Each must have the same result for native, HTTP and Redis
//! clients, and when the three take turns.

use std::net::SocketAddr;

use data_encoding::BASE64URL_NOPAD;
use ringdove::client::{Client, RequestError};
use ringdove::key::Key;
use ringdove::rt;
use ringdove_protocol::wire::{FailureCode, Level};
use serde_json::Value as Json;

use super::Cluster;
use super::http::{Answer, Http};
use super::redis::{Redis, Reply};
use crate::tools::client_options;

/// The values that a write replaces.
#[derive(Debug, Clone, Copy)]
enum Over {
    /// All values that the coordinator can see (an overwrite).
    Seen,
    /// No value (a blind write).
    Nothing,
    /// The values of the last read.
    Read,
}

/// One request, and its expected result.
#[derive(Debug, Clone, Copy)]
enum Does {
    /// Writes a value, and expects this number of siblings afterwards.
    Put(&'static str, Over, Level, Result<u16, &'static str>),
    /// Deletes, and expects this number of values afterwards.
    Delete(Over, Result<u16, &'static str>),
    /// Reads, and expects these values, in order.
    Get(&'static [&'static str]),
}

use Does::{Delete, Get, Put};
use Over::{Nothing, Read, Seen};

const Q: Level = Level::Quorum;

const STORIES: [(&str, &[Does]); 8] = [
    (
        "a write replaces what can be seen",
        &[Put("a", Seen, Q, Ok(1)), Put("b", Seen, Q, Ok(1)), Get(&["b"])],
    ),
    ("a missing key has no value", &[Get(&[]), Delete(Seen, Ok(0)), Get(&[])]),
    (
        "a blind write stays beside the others, until one replaces both",
        &[
            Put("a", Nothing, Q, Ok(1)),
            Put("b", Nothing, Q, Ok(2)),
            Get(&["a", "b"]),
            Put("ab", Read, Q, Ok(1)),
            Get(&["ab"]),
        ],
    ),
    (
        "a context replaces what was read, and nothing newer",
        &[
            Put("a", Seen, Q, Ok(1)),
            Get(&["a"]),
            Put("b", Nothing, Q, Ok(2)),
            Put("c", Read, Q, Ok(2)),
            Get(&["b", "c"]),
        ],
    ),
    (
        "a delete with a context leaves what it had not seen",
        &[
            Put("a", Seen, Q, Ok(1)),
            Get(&["a"]),
            Put("b", Nothing, Q, Ok(2)),
            Delete(Read, Ok(1)),
            Get(&["b"]),
            Delete(Seen, Ok(0)),
            Get(&[]),
        ],
    ),
    (
        "a blind delete is refused, because it could delete nothing",
        &[Put("a", Seen, Q, Ok(1)), Delete(Nothing, Err("refused")), Get(&["a"])],
    ),
    (
        "a level that cannot be met has no effect",
        &[
            Put("a", Seen, Level::Count(7), Err("refused")),
            Get(&[]),
            Put("b", Seen, Level::All, Ok(1)),
            Get(&["b"]),
        ],
    ),
    (
        "an empty value is a value",
        &[Put("", Seen, Q, Ok(1)), Get(&[""]), Delete(Seen, Ok(0)), Get(&[])],
    ),
];

/// A client of some protocol. A write returns how many values the key has then, or the kind of
/// refusal.
trait Front {
    fn put(
        &mut self,
        key: &str,
        value: Option<&str>,
        over: Over,
        level: Level,
    ) -> Result<u16, String>;
    fn get(&mut self, key: &str) -> Vec<String>;
    /// The context of the last read, as text.
    fn context(&mut self) -> &mut String;
}

struct Native(Client, String);

impl Front for Native {
    fn put(
        &mut self,
        key: &str,
        value: Option<&str>,
        over: Over,
        level: Level,
    ) -> Result<u16, String> {
        let key = Key::new("db1", key.as_bytes()).unwrap();
        let put = match value {
            Some(value) => self.0.put(&key, value.to_owned()),
            None => self.0.delete(&key),
        };
        let put = match over {
            Over::Seen => put,
            Over::Nothing => put.blind(),
            Over::Read => put.context(BASE64URL_NOPAD.decode(self.1.as_bytes()).unwrap()),
        };
        match rt::block_on(put.level(level).send()) {
            Ok(done) => Ok(done.siblings),
            Err(RequestError::Refused(failure)) if failure.code() == FailureCode::Refused => {
                Err("refused".to_owned())
            }
            Err(other) => Err(other.to_string()),
        }
    }

    fn get(&mut self, key: &str) -> Vec<String> {
        let got =
            rt::block_on(self.0.get(&Key::new("db1", key.as_bytes()).unwrap()).send()).unwrap();
        self.1 = BASE64URL_NOPAD.encode(&got.context);
        super::values(&got)
    }

    fn context(&mut self) -> &mut String {
        &mut self.1
    }
}

struct ByHttp(Http, String);

impl ByHttp {
    fn ask(&mut self, line: &str, headers: &[(&str, &str)], body: &str) -> Answer {
        self.0.ask(line, headers, body.as_bytes())
    }
}

impl Front for ByHttp {
    fn put(
        &mut self,
        key: &str,
        value: Option<&str>,
        over: Over,
        level: Level,
    ) -> Result<u16, String> {
        let method = if value.is_some() { "PUT" } else { "DELETE" };
        let blind = if matches!(over, Over::Nothing) { "&blind" } else { "" };
        let line = format!("{method} /v1/kv/db1/{key}?w={level}{blind}");
        let context = self.1.clone();
        let headers = [("ringdove-context", context.as_str())];
        let headers = if matches!(over, Over::Read) { &headers[..] } else { &[] };
        let answer = self.ask(&line, headers, value.unwrap_or_default());
        match answer.status {
            200 => Ok(answer.header("ringdove-siblings").unwrap().parse().unwrap()),
            400 => Err("refused".to_owned()),
            _ => Err(answer.text()),
        }
    }

    fn get(&mut self, key: &str) -> Vec<String> {
        let answer =
            self.ask(&format!("GET /v1/kv/db1/{key}"), &[("accept", "application/json")], "");
        self.1 = answer.header("ringdove-context").unwrap_or_default().to_owned();
        let is_json = answer.header("content-type").is_some_and(|kind| kind.contains("json"));
        match answer.status {
            404 => Vec::new(),
            _ if !is_json => vec![answer.text()],
            _ => {
                let json = answer.json();
                let values = json["values"].as_array().unwrap().iter();
                let mut values: Vec<_> =
                    values.map(|it| it["value"].as_str().unwrap().to_owned()).collect();
                values.sort();
                if let Json::String(context) = &json["context"] {
                    self.1.clone_from(context);
                }
                values
            }
        }
    }

    fn context(&mut self) -> &mut String {
        &mut self.1
    }
}

struct ByRedis(Redis, String);

impl Front for ByRedis {
    fn put(
        &mut self,
        key: &str,
        value: Option<&str>,
        over: Over,
        level: Level,
    ) -> Result<u16, String> {
        let (level, context) = (level.to_string(), self.1.clone());
        let mut command = match value {
            Some(value) => vec!["RD.SET", key, value],
            None => vec!["RD.DEL", key],
        };
        command.extend(["LEVEL", &level]);
        match over {
            Over::Seen => {}
            Over::Nothing => command.push("BLIND"),
            Over::Read => command.extend(["CONTEXT", &context]),
        }
        let command: Vec<&[u8]> = command.into_iter().map(str::as_bytes).collect();
        self.0.send(&command);
        match self.0.reply() {
            Reply::Error(words) if words.starts_with("ERR ") => Err("refused".to_owned()),
            Reply::Error(words) => Err(words),
            done => match done.field("siblings") {
                Reply::Number(count) => Ok(*count as u16),
                other => panic!("{other:?}"),
            },
        }
    }

    fn get(&mut self, key: &str) -> Vec<String> {
        let got = self.0.ask(&format!("RD.GET {key}"));
        self.1 = got.field("context").text();
        let values = got.field("values").items().iter();
        let mut values: Vec<_> = values.map(|value| value.field("value").text()).collect();
        values.sort();
        values
    }

    fn context(&mut self) -> &mut String {
        &mut self.1
    }
}

fn fronts(addr: SocketAddr) -> [(&'static str, Box<dyn Front>); 3] {
    let endpoint = [addr.to_string()];
    let native = Client::open(&endpoint, client_options(), None);
    let mut redis = Redis::to(addr);
    assert_eq!(redis.ask("SELECT 1").text(), "OK");
    [
        ("native", Box::new(Native(rt::block_on(native).unwrap(), String::new()))),
        ("http", Box::new(ByHttp(Http::to(addr), String::new()))),
        ("redis", Box::new(ByRedis(redis, String::new()))),
    ]
}

/// Runs one step of a scenario.
fn play(front: &mut dyn Front, key: &str, does: Does) {
    let told = |result: Result<u16, &str>| result.map_err(str::to_owned);
    match does {
        Does::Put(value, over, level, expected) => {
            assert_eq!(front.put(key, Some(value), over, level), told(expected), "{does:?}");
        }
        Does::Delete(over, expected) => {
            assert_eq!(front.put(key, None, over, Q), told(expected), "{does:?}");
        }
        Does::Get(expected) => assert_eq!(front.get(key), expected, "{does:?}"),
    }
}

#[test]
fn all_fronts_tell_the_same_stories() {
    let cluster = Cluster::start(&[1, 2, 1]);
    let mut fronts = fronts(cluster.addrs[1]);
    for (story, (title, steps)) in STORIES.iter().enumerate() {
        for (name, front) in &mut fronts {
            println!("{name}: {title}");
            steps.iter().for_each(|does| play(&mut **front, &format!("{name}{story}"), *does));
        }
        // Each request goes through the next front, which takes over the causal context.
        for first in 0..fronts.len() {
            println!("in turns from {first}: {title}");
            let (key, mut context) = (format!("turns{first}-{story}"), String::new());
            for (turn, does) in steps.iter().enumerate() {
                let front = &mut *fronts[(first + turn) % 3].1;
                front.context().clone_from(&context);
                play(front, &key, *does);
                context.clone_from(front.context());
            }
        }
    }
}
