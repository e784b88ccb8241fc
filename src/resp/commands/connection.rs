//! Commands about the connection and the node.

use ringdove_protocol::wire::{Answer, Response, Status};

use super::clients::{self, CommandNames};
use crate::parse::Arguments;
use crate::reply::{Reply, Version};
use crate::step::{
    Settings, Step, StepResult, number, refusal, syntax, unknown_subcommand, wrong_arity,
};

/// The Redis version that the node reports. Some clients choose their commands by it.
pub(super) const COMPATIBLE: &str = "7.2.0";

/// The maximum length of a client's name. It becomes the writer's name of its writes, and is short
/// enough that `Write::check` accepts it beside any TTL.
const CLIENT_NAME_BYTES: usize = 128;

const CLIENT_HELP: [&str; 17] = [
    "CLIENT <subcommand> [<arg> ...]. Subcommands are:",
    "ID",
    "    Return the number of this connection.",
    "INFO",
    "    Describe this connection.",
    "LIST [TYPE <type> | ID <id> [<id> ...]]",
    "    Describe the Redis connections of this node.",
    "KILL <address> | [ID <id>] [ADDR <address>] [LADDR <address>] [TYPE <type>] [MAXAGE <s>] [SKIPME YES|NO]",
    "    Close those of them that match.",
    "SETNAME <name>",
    "    Name this connection. The name is stored with the values that it writes.",
    "GETNAME",
    "    Return that name.",
    "SETINFO LIB-NAME|LIB-VER <value>",
    "    Name the client's library, for LIST.",
    "NO-EVICT ON|OFF | NO-TOUCH ON|OFF",
    "    Accepted, and without effect.",
];

/// `PING [message]`
pub fn ping(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if arguments.len() > 2 {
        return Err(wrong_arity("ping"));
    }
    let said = arguments.get(1).cloned().map(Reply::Bulk);
    if settings.channels.subscriptions.restrict(settings.version) {
        let said = said.unwrap_or_else(|| Reply::text(""));
        return Ok(Step::Done(Reply::Array(vec![Reply::text("pong"), said])));
    }
    Ok(Step::Done(said.unwrap_or(Reply::Simple("PONG"))))
}

/// `ECHO message`
pub fn echo(_: &mut Settings, arguments: &Arguments) -> StepResult {
    Ok(Step::Done(Reply::Bulk(arguments[1].clone())))
}

/// `QUIT`
pub fn quit(_: &mut Settings, _: &Arguments) -> StepResult {
    Ok(Step::Close(Reply::OK))
}

/// `RESET`
pub fn reset(settings: &mut Settings, _: &Arguments) -> StepResult {
    let (login, now_ms) = (settings.login.clone(), settings.now_ms);
    let discovery = std::mem::take(&mut settings.discovery);
    let mut channels = std::mem::take(&mut settings.channels);
    channels.subscriptions.clear();
    let (scripts, new) = (settings.scripts.take(), Settings::new(settings.id, settings.operation));
    let (record, is_non_atomic) = (settings.record.clone(), settings.is_non_atomic);
    *settings =
        Settings { record, login, now_ms, discovery, channels, scripts, is_non_atomic, ..new };
    Ok(Step::Done(Reply::Simple("RESET")))
}

/// `HELLO [version [AUTH name password] [SETNAME name]]`
pub fn hello(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let version = match arguments.get(1).map(|version| number(version)) {
        None => settings.version,
        Some(Ok(2)) => Version::Two,
        Some(Ok(3)) => Version::Three,
        Some(Ok(_)) => return Err(Reply::Error("NOPROTO unsupported protocol version".to_owned())),
        Some(Err(_)) => {
            return Err(Reply::error("Protocol version is not an integer or out of range"));
        }
    };
    let (mut rest, mut user, mut name) = (arguments.get(2..).unwrap_or_default(), None, None);
    while let Some(option) = rest.first() {
        rest = match (option.to_ascii_uppercase().as_slice(), rest) {
            (b"AUTH", [_, given, _, rest @ ..]) => {
                user = Some(&given[..]);
                rest
            }
            (b"SETNAME", [_, given, rest @ ..]) => {
                name = Some(client_name(given)?);
                rest
            }
            _ => {
                let option = String::from_utf8_lossy(option);
                return Err(Reply::error(format!("Syntax error in HELLO option '{option}'")));
            }
        };
    }
    if user.is_some() {
        settings.login.result(user)?;
    }
    if !settings.login.is_in() {
        return Err(Reply::Error(
            "NOAUTH HELLO must be called with the client already authenticated, otherwise the \
             HELLO AUTH <user> <pass> option can be used to authenticate the client and select the \
             RESP protocol version at the same time"
                .to_owned(),
        ));
    }
    if let Some(name) = name {
        settings.name = name;
    }
    settings.version = version;
    let proto = if version == Version::Three { 3 } else { 2 };
    Ok(Step::Done(Reply::map([
        ("server", Reply::text("ringdove")),
        ("version", Reply::text(COMPATIBLE)),
        ("proto", Reply::Number(proto)),
        ("id", Reply::Number(settings.id as i64)),
        ("mode", Reply::text("standalone")),
        ("role", Reply::text("master")),
        ("modules", Reply::Array(Vec::new())),
    ])))
}

/// `AUTH [name] password`
pub fn auth(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    if arguments.len() > 3 {
        return Err(syntax());
    }
    let user = (arguments.len() == 3).then(|| &arguments[1][..]);
    settings.login.result(user).map(|()| Step::Done(Reply::OK))
}

fn client_name(name: &[u8]) -> Result<String, Reply> {
    // Redis has the same rule. It also keeps out the zero byte, by which the end of a stored name
    // would be taken for a TTL.
    if !name.iter().all(u8::is_ascii_graphic) {
        return Err(Reply::error(
            "Client names cannot contain spaces, newlines or special characters.",
        ));
    }
    if name.len() > CLIENT_NAME_BYTES {
        return Err(Reply::error(format!("a client's name has at most {CLIENT_NAME_BYTES} bytes")));
    }
    Ok(String::from_utf8_lossy(name).into_owned())
}

/// Records the name or the version of a client's library. Libraries send them while they connect, so
/// nothing is refused, but only what fits into a line of `CLIENT LIST` is kept.
fn set_info(settings: &Settings, attribute: &[u8], value: &[u8]) {
    let shown = value.iter().filter(|it| it.is_ascii_graphic()).take(CLIENT_NAME_BYTES);
    let shown = String::from_iter(shown.map(|it| char::from(*it)));
    match attribute.to_ascii_uppercase().as_slice() {
        b"LIB-NAME" => settings.record.state().library = shown,
        b"LIB-VER" => settings.record.state().library_version = shown,
        _ => {}
    }
}

/// `CLIENT subcommand`
pub fn client(settings: &mut Settings, arguments: &Arguments, names: CommandNames) -> StepResult {
    let what = String::from_utf8_lossy(&arguments[1]).to_ascii_uppercase();
    let reply = match (what.as_str(), &arguments[2..]) {
        ("ID", []) => Reply::Number(settings.id as i64),
        ("GETNAME", []) if settings.name.is_empty() => Reply::Null,
        ("GETNAME", []) => Reply::text(settings.name.clone()),
        ("SETNAME", [name]) => {
            settings.name = client_name(name)?;
            Reply::OK
        }
        ("SETINFO", [attribute, value]) => {
            set_info(settings, attribute, value);
            Reply::OK
        }
        ("LIST", options) => clients::list(settings, options, names)?,
        ("KILL", [_, ..]) => return clients::kill(settings, arguments),
        ("NO-EVICT" | "NO-TOUCH", [switch]) => match switch.to_ascii_uppercase().as_slice() {
            b"ON" | b"OFF" => Reply::OK,
            _ => return Err(syntax()),
        },
        ("INFO", []) => Reply::text(clients::line(&settings.record, settings, names)),
        ("HELP", []) => Reply::Array(CLIENT_HELP.map(Reply::Simple).into()),
        (
            "HELP" | "ID" | "GETNAME" | "SETNAME" | "SETINFO" | "NO-EVICT" | "NO-TOUCH" | "INFO"
            | "KILL",
            _,
        ) => {
            return Err(wrong_arity(&format!("client|{what}")));
        }
        _ => return Err(unknown_subcommand(arguments)),
    };
    Ok(Step::Done(reply))
}

/// `TIME`
pub fn time(settings: &mut Settings, _: &Arguments) -> StepResult {
    let (seconds, micros) = (settings.now_ms / 1000, settings.now_ms % 1000 * 1000);
    Ok(Step::Done(Reply::Array(vec![
        Reply::text(seconds.to_string()),
        Reply::text(micros.to_string()),
    ])))
}

/// Extracts the status from the answer to a status request.
pub(super) fn status(answer: Response) -> Result<Status, Reply> {
    match answer {
        Response::Answer(Answer::Status(status)) => Ok(status),
        other => Err(refusal(other)),
    }
}
