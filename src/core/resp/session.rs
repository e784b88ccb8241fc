//! One connection's commands under way, and their replies in order.
//!
//! Commands overlap as pipelined ones should: each begins as soon as it is read. A node handles the requests of one
//! connection for one key in order, so a command sees the effects of those before it. A command that first reads and
//! then writes runs alone: later ones wait until it is done.
//!
//! Invariant: each command has one reply, and replies leave in the order of the commands.

use std::collections::VecDeque;
use std::iter::Enumerate;
use std::vec::IntoIter;

use super::figures::Figures;
use super::group::Group;
use super::login::Login;
use super::parse::{Arguments, ProtocolError, first_argument};
use super::reply::{Reply, Version};
use super::step::{Begun, Settings, Step, Then};
use super::table::{begin, runs_alone};
use crate::key::KEY_BYTES_MAX;
use crate::ring::Token;
use crate::wire::Message;

/// The requests of one command that are under way at a time.
const REQUESTS: usize = 128;
/// A request's number is its command's number and, in these low bits, its place within the command.
const PLACE_BITS: u32 = 24;

/// One connection's state.
pub struct Session {
    settings: Settings,
    group: Group,
    /// Commands without a reply that has left, the oldest first.
    /// Each with the version of the protocol for its reply.
    commands: VecDeque<(Version, Command)>,
    /// The number of the oldest one.
    first: u64,
    /// Whether the last command runs alone and is under way.
    alone: bool,
    /// The bytes of replies that wait for earlier ones.
    held: usize,
    /// Whether a command asked to close the connection.
    closing: bool,
}

/// A command under way.
enum Command {
    /// Its reply waits for those before it.
    Done(Vec<u8>),
    One(Then<Message>),
    Many(Many),
}

/// A command with several requests.
struct Many {
    answers: Vec<Option<Message>>,
    missing: usize,
    /// Requests not sent yet, with their places.
    later: Enumerate<IntoIter<Message>>,
    then: Then<Vec<Message>>,
}

/// A request for the cluster; its answer is for [`Session::answer`], with the same number.
pub type Request = (u64, Message);

impl Session {
    /// A new connection.
    pub fn new(settings: Settings) -> Self {
        let commands = VecDeque::new();
        let group = Group::default();
        Session { settings, group, commands, first: 0, alone: false, held: 0, closing: false }
    }

    /// The client has logged in or out, or was refused.
    pub fn set_login(&mut self, login: Login) {
        self.settings.login = login;
    }

    /// For the next command that tells them.
    pub fn set_figures(&mut self, figures: Figures) {
        self.settings.figures = figures;
    }

    /// Whether the next command must wait.
    pub fn is_busy(&self) -> bool {
        self.alone || self.closing
    }

    /// Whether replies are still to come.
    pub fn has_commands(&self) -> bool {
        !self.commands.is_empty()
    }

    /// The client sends no more commands: the connection closes after the last reply.
    pub fn finish(&mut self) {
        self.closing = true;
    }

    /// Whether the connection closes once all replies are written.
    pub fn is_closing(&self) -> bool {
        self.closing && self.commands.is_empty()
    }

    /// The bytes of replies that cannot leave yet.
    pub fn held(&self) -> usize {
        self.held
    }

    /// Fills `tokens` with those of the keys that the next commands probably name. Returns the filled part, and the length of
    /// these commands.
    pub fn tokens_ahead<'a>(&self, bytes: &[u8], tokens: &'a mut [Token]) -> (&'a [Token], usize) {
        let (mut count, mut end) = (0, 0);
        while count < tokens.len()
            && let Some((key, len)) = first_argument(&bytes[end..])
            && key.len() <= KEY_BYTES_MAX
        {
            tokens[count] = Token::of_parts(&self.settings.bucket, key);
            (count, end) = (count + 1, end + len);
        }
        (&tokens[..count], end)
    }

    /// Begins a command. Replies that can leave are appended to `out`, requests to `ask`.
    pub fn command(
        &mut self,
        arguments: Arguments,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Vec<u8>,
    ) {
        // Redis ignores an empty line.
        if arguments.is_empty() {
            return;
        }
        self.settings.now_ms = now_ms;
        let refused = self.group.refuse(&arguments[0], now_ms);
        self.alone = refused.is_none() && runs_alone(&arguments);
        let begun = match refused {
            Some(reply) => Ok(Step::Done(reply)),
            None => begin(&mut self.settings, &arguments),
        };
        let number = self.first + self.commands.len() as u64;
        self.commands.push_back((self.settings.version, Command::Done(Vec::new())));
        self.go_on(number, begun, ask, out);
    }

    /// Ends the connection with this reply, once the commands before have theirs: what follows are no commands.
    pub fn end(&mut self, error: &ProtocolError, out: &mut Vec<u8>) {
        let number = self.first + self.commands.len() as u64;
        self.commands.push_back((self.settings.version, Command::Done(Vec::new())));
        let reply = Reply::error(format!("Protocol error: {}", error.0));
        self.go_on(number, Ok(Step::Close(reply)), &mut Vec::new(), out);
    }

    /// Takes the answer to a request.
    pub fn answer(
        &mut self,
        request: u64,
        answer: Message,
        now_ms: u64,
        ask: &mut Vec<Request>,
        out: &mut Vec<u8>,
    ) {
        let number = request >> PLACE_BITS;
        let at = (number - self.first) as usize;
        let Some((_, command)) = self.commands.get_mut(at) else { return };
        self.settings.now_ms = now_ms;
        let next = match std::mem::replace(command, Command::Done(Vec::new())) {
            Command::Done(_) => unreachable!("a command that is done has no request under way"),
            Command::One(then) => then(answer, &mut self.settings),
            Command::Many(mut many) => {
                many.answers[(request & ((1 << PLACE_BITS) - 1)) as usize] = Some(answer);
                many.missing -= 1;
                if let Some((place, message)) = many.later.next() {
                    ask.push((number << PLACE_BITS | place as u64, message));
                }
                if many.missing > 0 {
                    *command = Command::Many(many);
                    return;
                }
                (many.then)(many.answers.into_iter().flatten().collect(), &mut self.settings)
            }
        };
        self.go_on(number, next, ask, out);
    }

    fn go_on(&mut self, number: u64, begun: Begun, ask: &mut Vec<Request>, out: &mut Vec<u8>) {
        let at = (number - self.first) as usize;
        match begun.unwrap_or_else(Step::Done) {
            Step::Ask(message, then) => {
                self.commands[at].1 = Command::One(then);
                ask.push((number << PLACE_BITS, message));
            }
            Step::AskAll(messages, then) if !messages.is_empty() => {
                let answers = messages.iter().map(|_| None).collect();
                let missing = messages.len();
                let mut later = messages.into_iter().enumerate();
                let now = later.by_ref().take(REQUESTS);
                ask.extend(
                    now.map(|(place, message)| (number << PLACE_BITS | place as u64, message)),
                );
                self.commands[at].1 = Command::Many(Many { answers, missing, later, then });
            }
            Step::AskAll(_, then) => {
                let next = then(Vec::new(), &mut self.settings);
                self.go_on(number, next, ask, out);
            }
            Step::Done(reply) => self.done(at, &reply, out),
            Step::Close(reply) => {
                self.closing = true;
                self.done(at, &reply, out);
            }
        }
    }

    fn done(&mut self, at: usize, reply: &Reply, out: &mut Vec<u8>) {
        if at + 1 == self.commands.len() {
            self.alone = false;
        }
        let version = self.commands[at].0;
        if at > 0 {
            let mut bytes = Vec::new();
            reply.encode(version, &mut bytes);
            self.held += bytes.len();
            self.commands[at].1 = Command::Done(bytes);
            return;
        }
        reply.encode(version, out);
        self.commands.pop_front();
        self.first += 1;
        while let Some((_, Command::Done(bytes))) = self.commands.front() {
            out.extend_from_slice(bytes);
            self.held -= bytes.len();
            self.commands.pop_front();
            self.first += 1;
        }
    }
}

impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let under_way = self.commands.len();
        f.debug_struct("Session")
            .field("settings", &self.settings)
            .field("commands", &under_way)
            .finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::key::Key;

    #[test]
    fn the_keys_of_whole_commands_are_seen_ahead_and_no_bytes_are_too_strange() {
        let session = Session::new(Settings::new(1, 1));
        let get = b"*2\r\n$3\r\nGET\r\n$3\r\nann\r\n";
        let both = [get, &b"*3\r\n$3\r\nSET\r\n$3\r\nbob\r\n$1\r\nv\r\n"[..]].concat();
        let all = [b"ann", b"bob"].map(|key| Token::of(&Key::new("default", key).expect("a key")));
        let mut tokens = [Token(0); 4];
        assert_eq!(session.tokens_ahead(&both, &mut tokens), (&all[..], both.len()));
        for at in 0..both.len() {
            let whole = usize::from(at >= get.len());
            let expected = (&all[..whole], whole * get.len());
            assert_eq!(session.tokens_ahead(&both[..at], &mut tokens), expected);
            let mut other = both.clone();
            for byte in 0..=u8::MAX {
                other[at] = byte;
                assert!(session.tokens_ahead(&other, &mut tokens).1 <= other.len());
            }
        }
    }
}
