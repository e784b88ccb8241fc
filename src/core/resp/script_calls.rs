//! Runs a script for a shard, and translates the Redis commands that it calls.
//!
//! A call goes through the same plan as the command of a client, so it has the same reply.
//!
//! Invariant: a script reaches only the key of its request, and a read-only script writes nothing.
//! So it needs no right beyond those that its request was checked for.

use bytes::Bytes;

use super::interpreter::{Program, ScriptValue};
use super::parse::Arguments;
use super::reply::{Reply, Version};
use super::script_cache::Scripts;
use super::scripts::is_script;
use super::step::{Settings, Step, excerpt};
use super::table::{Footprint, find};
use super::types::PlanResult;
use super::{connection, unsupported};
use crate::key::Key;
use crate::wire::{RunCommand, Script, ScriptBudget, ScriptEngine, ScriptFailure};

impl ScriptEngine for Scripts {
    fn run(
        &self,
        script: &Script,
        key: &Key,
        now_ms: u64,
        budget: &mut ScriptBudget,
        run_command: &mut RunCommand<'_>,
    ) -> Result<Bytes, ScriptFailure> {
        let mut settings =
            Settings { bucket: key.bucket().to_owned(), now_ms, ..Settings::new(0, 0) };
        let keys = vec![Bytes::copy_from_slice(key.key()); script.keys.into()];
        let program = Program { source: &script.source, keys: &keys, arguments: &script.arguments };
        let value = self.interpreter.run(program, budget, &mut |arguments| {
            Ok(ScriptValue::of(match plan(script, key, &mut settings, &arguments) {
                Ok(plan) => plan.run_at_once(&settings, run_command)?,
                Err(reply) => reply,
            }))
        })?;
        let mut encoded = Vec::new();
        value.encode(if script.is_resp3 { Version::Three } else { Version::Two }, &mut encoded);
        Ok(encoded.into())
    }
}

/// The plan of a command that a script calls, or its reply if nothing has to run.
fn plan(script: &Script, key: &Key, settings: &mut Settings, arguments: &Arguments) -> PlanResult {
    let name = || String::from_utf8_lossy(excerpt(&arguments[0], 32)).to_ascii_uppercase();
    let command = find(&arguments[0]).ok_or_else(|| {
        unsupported::reason(&name())
            .unwrap_or_else(|| Reply::error("Unknown Redis command called from script"))
    })?;
    if !command.takes(arguments.len()) {
        return Err(Reply::error("Wrong number of args calling Redis command from script"));
    }
    let Some(translate) = command.plan.filter(|_| !is_script(arguments)) else {
        let step = match command.name {
            "PING" => connection::ping(settings, arguments)?,
            "ECHO" => connection::echo(settings, arguments)?,
            "TIME" => Step::Done(Reply::error(
                "TIME is not allowed from script: a script has no clock; pass the time in ARGV",
            )),
            _ => Step::Done(Reply::error("This Redis command is not allowed from script")),
        };
        return Err(if let Step::Done(reply) = step { reply } else { Reply::misfit() });
    };
    let writes = Footprint::of(arguments).writes;
    // A script without a key is read-only, but the undeclared key is the more useful error.
    if writes && script.is_read_only && script.keys > 0 {
        return Err(Reply::error("Write commands are not allowed from read-only scripts."));
    }
    let plan = translate(settings, arguments)?;
    if let Some(other) = plan.keys().find(|it| script.keys == 0 || *it != key) {
        return Err(Reply::error(format!(
            "a script may use only the key in KEYS[1], and not '{}', because other keys have other \
             replicas",
            String::from_utf8_lossy(excerpt(other.key(), 64))
        )));
    }
    Ok(plan)
}
