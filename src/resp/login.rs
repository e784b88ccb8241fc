//! Authentication with `AUTH` and `HELLO`. The password is a Ringdove access token.
//!
//! The server verifies the token, because only it knows the secret. The command then just reports
//! the result.
//!
//! Invariant: until a client that must log in has done so, every command except `AUTH`, `HELLO`,
//! `QUIT` and `RESET` is refused.

use super::parse::Arguments;
use super::reply::Reply;

/// Whether a client must log in, and whether it has.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Login {
    /// The node requires no authentication.
    #[default]
    NotNeeded,
    /// The client must present a token first.
    Needed,
    /// The client's last token was refused, for this reason.
    Refused(String),
    /// The client has presented a valid token.
    Done,
}

/// A command that changes what a client may do.
#[derive(Debug, PartialEq, Eq)]
pub enum Change<'a> {
    /// The client presents this token.
    LogIn(&'a [u8]),
    /// The client resets the connection.
    LogOut,
}

impl<'a> Change<'a> {
    /// The change that a command asks for.
    pub fn of(arguments: &'a Arguments) -> Option<Self> {
        let is = |at: usize, word: &str| {
            arguments.get(at).is_some_and(|it| it.eq_ignore_ascii_case(word.as_bytes()))
        };
        // As in Redis, the user name is optional in `AUTH` and required in `HELLO`. It does not
        // select the token.
        if is(0, "AUTH") && (2..=3).contains(&arguments.len()) {
            return arguments.last().map(|token| Change::LogIn(token));
        }
        if is(0, "RESET") {
            return Some(Change::LogOut);
        }
        let auth = (2..arguments.len()).find(|at| is(0, "HELLO") && is(*at, "AUTH"))?;
        arguments.get(auth + 2).map(|token| Change::LogIn(token))
    }
}

impl Login {
    /// Whether the client may send all commands.
    pub fn is_in(&self) -> bool {
        matches!(self, Login::NotNeeded | Login::Done)
    }

    /// Refuses a command of a client that has yet to log in.
    pub fn check(&self, command: &str) -> Result<(), Reply> {
        let is_free = || ["AUTH", "HELLO", "QUIT", "RESET"].contains(&command);
        if self.is_in() || is_free() { Ok(()) } else { Err(needed()) }
    }

    /// The result of a login, with or without a user name.
    pub fn result(&self, user: Option<&[u8]>) -> Result<(), Reply> {
        match (self, user) {
            // If no password is set, Redis accepts any password for its default user.
            (Login::Done, _) | (Login::NotNeeded, Some(b"default")) => Ok(()),
            (Login::Refused(why), _) => Err(Reply::Error(format!("{WRONG} Cause: {why}"))),
            (Login::Needed, _) => Err(needed()),
            (Login::NotNeeded, Some(_)) => Err(Reply::Error(WRONG.to_owned())),
            (Login::NotNeeded, None) => Err(Reply::error(
                "AUTH <password> called without any password configured for the default user. \
                 Are you sure your configuration is correct?",
            )),
        }
    }
}

const WRONG: &str = "WRONGPASS invalid username-password pair or user is disabled.";

fn needed() -> Reply {
    Reply::Error("NOAUTH Authentication required.".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;

    #[test]
    fn a_token_is_found_wherever_clients_put_it() {
        let typed = |line: &'static str| -> Arguments {
            line.split(' ').map(|word| Bytes::from_static(word.as_bytes())).collect()
        };
        for line in
            ["AUTH t", "auth default t", "HELLO 3 AUTH default t", "hello 2 SETNAME x auth u t"]
        {
            assert_eq!(Change::of(&typed(line)), Some(Change::LogIn(b"t")), "{line}");
        }
        for line in
            ["AUTH", "AUTH a b c", "HELLO 3", "HELLO 3 AUTH default", "SET AUTH t", "PING AUTH x t"]
        {
            assert_eq!(Change::of(&typed(line)), None, "{line}");
        }
        assert_eq!(Change::of(&typed("reset")), Some(Change::LogOut));
    }
}
