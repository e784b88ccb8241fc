//! Runs a script for a shard, and translates the Redis commands that it calls.
//!
//! A call goes through the same plan as the command of a client, so it has the same reply.
//!
//! Invariant: a script reaches only the key of its request or its serial bucket, and a read-only script writes nothing.
//! So it needs no right beyond those that its request was checked for.

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::ring::Token;
use ringdove_protocol::wire::{
    CommandError, CommandResult, MESSAGES_BYTES_MAX, RunCommand, SCRIPT_MEMORY_MAX, Script,
    ScriptBudget, ScriptEngine, ScriptFailure, ScriptInvocation, ScriptReply,
};

use super::scripts::is_script;
use super::table::{Footprint, find};
use super::unsupported::NOT_SUPPORTED;
use super::{command_flags, connection, unsupported};
use crate::interpreter::{Program, ScriptValue};
use crate::parse::Arguments;
use crate::plan::Plan;
use crate::publishing::check_message;
use crate::reply::{Reply, Version};
use crate::script_cache::Scripts;
use crate::step::{Settings, Step, excerpt, use_serial_bucket};

/// What a message counts besides its bytes.
const MESSAGE_OVERHEAD: usize = 32;

impl ScriptEngine for Scripts {
    fn run(
        &self,
        invocation: ScriptInvocation<'_>,
        budget: &mut ScriptBudget,
        run_command: &mut RunCommand<'_>,
    ) -> Result<ScriptReply, ScriptFailure> {
        let ScriptInvocation { script, key, keys, now_ms } = invocation;
        let mut settings = Settings {
            bucket: key.bucket().to_owned(),
            now_ms,
            is_in_script: true,
            ..Settings::new(0, 0)
        };
        let program = Program {
            bucket: key.bucket(),
            source: &script.source,
            keys,
            arguments: &script.arguments,
        };
        let mut has_written = false;
        let mut outbox = Outbox::default();
        let mut value = self.interpreter.run(program, budget, &mut |arguments| {
            if let [name, channel, message] = &arguments[..]
                && name.eq_ignore_ascii_case(b"PUBLISH")
            {
                return outbox.publish(channel, message);
            }
            let value = match plan(script, key, &mut settings, &arguments) {
                Ok(plan) => run_plan(plan, &settings, &mut |key, command| {
                    has_written |= command.writes();
                    run_command(key, command)
                })?,
                Err(value) => value,
            };
            Ok(if exceeds_decimals(&arguments, &value) { refusal(value) } else { value })
        })?;
        let messages =
            if matches!(value, ScriptValue::Refusal(_)) { Vec::new() } else { outbox.messages };
        let discards_writes = match &mut value {
            ScriptValue::Refusal(line) if has_written => {
                line.push_str(" (the script's writes were discarded)");
                true
            }
            _ => false,
        };
        let mut encoded = Vec::new();
        value.encode(if script.is_resp3 { Version::Three } else { Version::Two }, &mut encoded);
        Ok(ScriptReply { encoded: encoded.into(), discards_writes, messages })
    }
}

/// The messages that a script has published. They are sent after its writes are committed.
#[derive(Default)]
struct Outbox {
    messages: Vec<(Bytes, Bytes)>,
    bytes: usize,
}

impl Outbox {
    /// `PUBLISH`. Its reply is 0, because nobody has got the message yet.
    fn publish(&mut self, channel: &Bytes, message: &Bytes) -> Result<ScriptValue, ScriptFailure> {
        if let Err(error) = check_message(channel, message) {
            return Ok(refusal(ScriptValue::of(error)));
        }
        self.bytes += MESSAGE_OVERHEAD + channel.len() + message.len();
        if self.bytes > MESSAGES_BYTES_MAX {
            return Err(ScriptFailure::Messages);
        }
        self.messages.push((channel.clone(), message.clone()));
        Ok(ScriptValue::Integer(0))
    }
}

/// Marks an error as one that Redis would not have.
fn refusal(value: ScriptValue) -> ScriptValue {
    if let ScriptValue::Error(line) = value { ScriptValue::Refusal(line) } else { value }
}

/// Whether `INCRBYFLOAT` or `HINCRBYFLOAT` has left the range of 64 bits, which it may in Redis.
fn exceeds_decimals(arguments: &Arguments, value: &ScriptValue) -> bool {
    matches!(value, ScriptValue::Error(line) if line.ends_with("would overflow"))
        && arguments[0].to_ascii_uppercase().ends_with(b"FLOAT")
}

fn run_plan(
    plan: Plan,
    settings: &Settings,
    run_command: &mut RunCommand<'_>,
) -> Result<ScriptValue, ScriptFailure> {
    // If no command runs, a member or a value is beyond its limit.
    let mut is_refused = true;
    let mut bytes = 0;
    let reply = plan.run_at_once(settings, &mut |key, command| {
        let result = run_command(key, command)?;
        is_refused = matches!(
            result,
            CommandResult::Error(CommandError::SampleTooLarge(_) | CommandError::Siblings)
        );
        // `MGET` can name the key thousands of times, and reads its value for each.
        bytes += result.size();
        if bytes > SCRIPT_MEMORY_MAX { Err(ScriptFailure::Memory) } else { Ok(result) }
    })?;
    let value = ScriptValue::of(reply);
    Ok(if is_refused { refusal(value) } else { value })
}

/// The plan of a command that a script calls, or its reply if nothing has to run.
fn plan(
    script: &Script,
    key: &Key,
    settings: &mut Settings,
    arguments: &Arguments,
) -> Result<Plan, ScriptValue> {
    const NOT_ALLOWED: &str = "This Redis command is not allowed from script";
    let error = |text: &str| ScriptValue::of(Reply::error(text));
    let name = || String::from_utf8_lossy(excerpt(&arguments[0], 32)).to_ascii_uppercase();
    let command = find(&arguments[0]).filter(|it| it.is_available(settings));
    let command = command.ok_or_else(|| match unsupported::reason(&name(), settings) {
        Some(reason) => refusal(ScriptValue::of(reason)),
        None => error("Unknown Redis command called from script"),
    })?;
    if !command.takes(arguments.len()) {
        return Err(error("Wrong number of args calling Redis command from script"));
    }
    let Some(translate) = command.plan(settings).filter(|_| !is_script(arguments)) else {
        let reply = |step| match step {
            Ok(Step::Done(reply)) | Err(reply) => ScriptValue::of(reply),
            Ok(_) => ScriptValue::of(Reply::misfit()),
        };
        return Err(match command.name {
            "PING" => reply(connection::ping(settings, arguments)),
            "ECHO" => reply(connection::echo(settings, arguments)),
            "TIME" => reply(connection::time(settings, arguments)),
            name if command_flags::is_noscript(name) => error(NOT_ALLOWED),
            _ => refusal(error(NOT_ALLOWED)),
        });
    };
    let footprint = Footprint::of(arguments);
    // A script without a key is read-only, but the undeclared key is the more useful error.
    if footprint.writes && script.is_read_only && (script.keys > 0 || key.is_serial()) {
        return Err(error("Write commands are not allowed from read-only scripts."));
    }
    let plan = translate(settings, arguments).map_err(|reply| {
        let is_refused = footprint.keys(arguments).any(|key| settings.key(key).is_err())
            || matches!(&reply, Reply::Error(line) if line.contains(NOT_SUPPORTED));
        let value = ScriptValue::of(reply);
        if is_refused { refusal(value) } else { value }
    })?;
    if let Some(other) = plan.keys().find(|it| !key.is_serial() && (script.keys == 0 || *it != key))
    {
        return Err(refusal(error(&format!(
            "a script may use only the key in KEYS[1], and not '{}', because other keys may have other \
             replicas; {}",
            String::from_utf8_lossy(excerpt(other.key(), 64)),
            use_serial_bucket(settings)
        ))));
    }
    let mut names = plan.names();
    let slot = Token::of(key).slot();
    let is_elsewhere =
        |name: &&[u8]| script.keys == 0 || Token::of_parts(key.bucket(), name).slot() != slot;
    if let Some(other) = names.find(is_elsewhere).filter(|_| key.is_tagged()) {
        return Err(refusal(error(&format!(
            "in a tagged bucket a script may use only keys with the {{tag}} of KEYS[1], and not '{}'; {}",
            String::from_utf8_lossy(excerpt(other, 64)),
            use_serial_bucket(settings)
        ))));
    }
    drop(names);
    Ok(plan)
}
