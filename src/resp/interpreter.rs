//! The interface to the language of scripts, which this crate does not depend on.

use bytes::Bytes;
use ringdove_protocol::types::Score;
use ringdove_protocol::wire::{ScriptBudget, ScriptFailure};

use super::parse::{Arguments, Parsed, Parser};
use super::reply::{Reply, Version, length};

/// A reply on its way to or from a script.
#[derive(Debug, Clone, PartialEq)]
pub enum ScriptValue {
    /// No value.
    Null,
    /// An integer.
    Integer(i64),
    /// A binary-safe string.
    Bulk(Bytes),
    /// A word such as `OK`.
    Status(String),
    /// An error: a code in capitals, then a message.
    Error(String),
    /// An error that Redis would not have. A script that ends with it writes nothing.
    Refusal(String),
    /// A list.
    Array(Vec<ScriptValue>),
    /// A double. RESP2 gets a string.
    Double(f64),
    /// Names and values, which alternate. RESP2 gets an array.
    Map(Vec<ScriptValue>),
    /// The members of a set. RESP2 gets an array.
    Set(Vec<ScriptValue>),
}

/// What a script is run with.
#[derive(Debug, Clone, Copy)]
pub struct Program<'a> {
    /// The bucket of the script's key.
    pub bucket: &'a str,
    /// The source.
    pub source: &'a [u8],
    /// The script's `KEYS`.
    pub keys: &'a [Bytes],
    /// The script's `ARGV`.
    pub arguments: &'a [Bytes],
}

/// Runs a Redis command that has at least its name. After a failure the script must end with it.
pub type RedisCall<'a> = dyn FnMut(Arguments) -> Result<ScriptValue, ScriptFailure> + 'a;

/// Compiles and runs scripts.
pub trait Interpreter: std::fmt::Debug + Send + Sync {
    /// The SHA-1 digest of a source, in lower-case hexadecimal digits.
    fn digest(&self, source: &[u8]) -> String;

    /// Compiles a source without running it, and takes the time from `budget`. Returns the error
    /// reply if the source is invalid.
    fn check(
        &self,
        source: &[u8],
        budget: &mut ScriptBudget,
    ) -> Result<Option<String>, ScriptFailure>;

    /// Runs a script, and takes what it uses from `budget`. An error that it raises is its value.
    fn run(
        &self,
        program: Program<'_>,
        budget: &mut ScriptBudget,
        call: &mut RedisCall<'_>,
    ) -> Result<ScriptValue, ScriptFailure>;
}

impl ScriptValue {
    /// The text of a number as an argument or a reply: the shortest that reads back the same.
    pub fn text_of(number: f64) -> String {
        Score::new(number).map_or_else(|| "nan".to_owned(), |score| score.to_string())
    }

    /// A command's reply in RESP2, as a script gets it.
    pub(super) fn of(reply: Reply) -> Self {
        let all = |replies: Vec<Reply>| Self::Array(replies.into_iter().map(Self::of).collect());
        match reply {
            Reply::Simple(word) => Self::Status(word.to_owned()),
            Reply::Error(line) => Self::Error(line),
            Reply::Number(number) => Self::Integer(number),
            Reply::Bulk(bytes) => Self::Bulk(bytes),
            Reply::Double(score) => Self::Bulk(score.to_string().into()),
            Reply::Null | Reply::NullArray => Self::Null,
            Reply::Array(replies) => all(replies),
            Reply::Map(fields) => all(fields.into_iter().flat_map(<[_; 2]>::from).collect()),
            // In RESP2 a list of members is an array of strings, like a command.
            Reply::Encoded(..) => {
                let mut bytes = Vec::new();
                reply.encode(Version::Two, &mut bytes);
                match Parser::default().parse(&bytes) {
                    Ok(Parsed::Command(items, _)) => {
                        Self::Array(items.into_iter().map(Self::Bulk).collect())
                    }
                    _ => Self::of(Reply::misfit()),
                }
            }
            // No command that a script may call has such a reply.
            _ => Self::of(Reply::misfit()),
        }
    }

    /// Appends the encoded reply to `out`.
    pub(super) fn encode(self, version: Version, out: &mut Vec<u8>) {
        let mut line = |kind, text: &str| {
            out.extend(format!("{kind}{}\r\n", text.replace(['\r', '\n'], " ")).bytes());
        };
        let (kind, len, items) = match (self, version) {
            (Self::Null, _) => return Reply::Null.encode(version, out),
            (Self::Integer(number), _) => return Reply::Number(number).encode(version, out),
            (Self::Bulk(bytes), _) => return Reply::Bulk(bytes).encode(version, out),
            (Self::Status(text), _) => return line('+', &text),
            (Self::Error(text) | Self::Refusal(text), _) => return line('-', &text),
            (Self::Double(number), Version::Three) => return line(',', &Self::text_of(number)),
            (Self::Double(number), Version::Two) => {
                return Reply::text(Self::text_of(number)).encode(version, out);
            }
            (Self::Map(items), Version::Three) => (b'%', items.len() / 2, items),
            (Self::Set(items), Version::Three) => (b'~', items.len(), items),
            (Self::Array(items) | Self::Map(items) | Self::Set(items), _) => {
                (b'*', items.len(), items)
            }
        };
        length(out, kind, len);
        items.into_iter().for_each(|item| item.encode(version, out));
    }
}
