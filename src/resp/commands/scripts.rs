//! `EVAL`, `EVALSHA`, their read-only forms, and `SCRIPT`.
//!
//! A script travels to a replica of its key as one command. Not here: running it (`script_calls`).

use bytes::Bytes;
use ringdove_protocol::wire::{
    ActivityQuery, ClusterRequest, Command, CommandResult, Request, Script, ScriptFailure,
};

use crate::parse::Arguments;
use crate::plan::{Plan, PlanResult};
use crate::reply::{Reply, Version};
use crate::script_cache::Scripts;
use crate::step::{
    Settings, Step, StepResult, number, unknown_subcommand, use_serial_bucket, wrong_arity,
};

/// The flags of a script's first line that change nothing here.
const IDLE_FLAGS: [&[u8]; 5] =
    [b"", b"allow-oom", b"allow-stale", b"no-cluster", b"allow-cross-slot-keys"];

const HELP: [&str; 7] = [
    "SCRIPT <subcommand> [<arg> ...]. The nodes share their script caches. Subcommands are:",
    "LOAD <script>",
    "    Compile a script, add it to the cache, and return its SHA1 digest.",
    "EXISTS <sha1> [<sha1> ...]",
    "    Tell for each digest whether the cache has the script.",
    "FLUSH [ASYNC|SYNC]",
    "    Empty the cache.",
];

fn scripts(settings: &Settings) -> Result<&Scripts, Reply> {
    settings.scripts.as_deref().ok_or_else(|| Reply::error(ScriptFailure::NoEngine))
}

/// Whether a command compiles or runs a script.
#[inline]
pub fn is_script(arguments: &Arguments) -> bool {
    let start = arguments.first().and_then(|name| name.get(..4));
    start.is_some_and(|it| it.eq_ignore_ascii_case(b"EVAL") || it.eq_ignore_ascii_case(b"SCRI"))
}

/// Caches the script of an `EVAL` that has to wait, because an `EVALSHA` that follows it in the
/// pipeline may start first.
pub fn load_early(settings: &Settings, arguments: &Arguments) {
    let is_eval =
        |name: &[u8]| [&b"EVAL"[..], b"EVAL_RO"].iter().any(|it| name.eq_ignore_ascii_case(it));
    if let [name, source, _, ..] = &arguments[..]
        && is_eval(name)
        && settings.login.is_in()
    {
        // The command reports the error when it starts.
        let _ = load(settings, source);
    }
}

fn load(settings: &Settings, source: &[u8]) -> Result<String, Reply> {
    forbids_writes(source)?;
    scripts(settings)?.load_and_share(source, settings.now_ms)
}

/// Whether a first line such as `#!lua flags=no-writes` makes the script read-only.
fn forbids_writes(source: &[u8]) -> Result<bool, Reply> {
    let Some(rest) = source.strip_prefix(b"#!") else { return Ok(false) };
    let end = rest.iter().position(|byte| *byte == b'\n');
    let line = &rest[..end.ok_or_else(|| Reply::error("Invalid script shebang"))?];
    let wrong = |what: &str, word: &[u8]| {
        Err(Reply::error(format!("{what}: {:.64}", String::from_utf8_lossy(word))))
    };
    let mut words = line.split(u8::is_ascii_whitespace);
    if let Some(engine) = words.next().filter(|engine| *engine != b"lua") {
        return wrong("Unexpected engine in script shebang", &[b"#!", engine].concat());
    }
    let mut forbids = false;
    for option in words.filter(|word| !word.is_empty()) {
        let Some(flags) = option.strip_prefix(b"flags=") else {
            return wrong("Unknown lua shebang option", option);
        };
        for flag in flags.split(|byte| *byte == b',') {
            match flag {
                b"no-writes" => forbids = true,
                _ if IDLE_FLAGS.contains(&flag) => {}
                _ => return wrong("Unexpected flag in script shebang", flag),
            }
        }
    }
    Ok(forbids)
}

/// `EVAL script numkeys [key ...] [arg ...]`, `EVALSHA`, `EVAL_RO` and `EVALSHA_RO`
pub fn eval(settings: &Settings, arguments: &Arguments) -> PlanResult {
    let (scripts, name) = (scripts(settings)?, arguments[0].to_ascii_uppercase());
    let missing = || Reply::Error("NOSCRIPT No matching script. Please use EVAL.".to_owned());
    if name.starts_with(b"EVALSHA") && arguments[1].len() != 40 {
        return Err(missing());
    }
    let count = usize::try_from(number(&arguments[2])?)
        .map_err(|_| Reply::error("Number of keys can't be negative"))?;
    let (keys, rest) = arguments[3..]
        .split_at_checked(count)
        .ok_or_else(|| Reply::error("Number of keys can't be greater than number of args"))?;
    if !settings.is_serial() && keys.iter().any(|key| *key != keys[0]) {
        return Err(Reply::error(format!(
            "a script may use only one key, because other keys may have other replicas; keep its data \
             in one hash, or {}",
            use_serial_bucket(settings)
        )));
    }
    let count = u16::try_from(count)
        .map_err(|_| Reply::error(format!("a script may have at most {} keys", u16::MAX)))?;
    keys.iter().try_for_each(|key| settings.key(key).map(drop))?;
    let (source, digest) = if name.starts_with(b"EVALSHA") {
        (scripts.get(&arguments[1]).ok_or_else(missing)?, arguments[1].clone())
    } else {
        (arguments[1].clone(), Bytes::from(load(settings, &arguments[1])?))
    };
    let script = Script {
        is_read_only: name.ends_with(b"_RO")
            || keys.is_empty() && !settings.is_serial()
            || forbids_writes(&source)?,
        source,
        keys: count,
        arguments: rest.to_vec(),
        is_resp3: settings.version == Version::Three,
    };
    // A script without a key is routed by its digest, so that the same rights and limits apply.
    let key = keys.first().unwrap_or(&digest);
    let command = Command::Eval { script: Box::new(script), keys: keys.to_vec() };
    Plan::new(settings, key, command, |result, _| match result {
        CommandResult::Script(encoded) => Reply::Raw(encoded),
        _ => Reply::misfit(),
    })
}

/// `SCRIPT LOAD | EXISTS | FLUSH | KILL | HELP`
pub fn script(settings: &mut Settings, arguments: &Arguments) -> StepResult {
    let (scripts, what) = (scripts(settings)?, arguments[1].to_ascii_uppercase());
    let is_mode = |it: &[u8]| it.eq_ignore_ascii_case(b"SYNC") || it.eq_ignore_ascii_case(b"ASYNC");
    Ok(Step::Done(match (&what[..], &arguments[2..]) {
        (b"LOAD", [source]) => {
            forbids_writes(source)?;
            let digest = scripts.load(source, settings.now_ms)?;
            return Ok(after_sharing(Some(digest.clone()), Reply::text(digest)));
        }
        (b"EXISTS", digests @ [_, ..]) => {
            let exists = |digest: &Bytes| Reply::Number(scripts.get(digest).is_some().into());
            Reply::Array(digests.iter().map(exists).collect())
        }
        (b"FLUSH", modes) if modes.len() <= 1 && modes.iter().all(|mode| is_mode(mode)) => {
            scripts.flush(settings.now_ms);
            return Ok(after_sharing(None, Reply::OK));
        }
        (b"FLUSH", _) => Reply::error("SCRIPT FLUSH only support SYNC|ASYNC option"),
        // A script ends by its limits long before a client could ask for that.
        (b"KILL", []) => Reply::Error("NOTBUSY No scripts in execution right now.".to_owned()),
        (b"HELP", []) => Reply::Array(HELP.map(Reply::Simple).into()),
        (b"LOAD" | b"EXISTS" | b"KILL" | b"HELP", _) => {
            wrong_arity(&format!("script|{}", String::from_utf8_lossy(&what)))
        }
        _ => unknown_subcommand(arguments),
    }))
}

/// Replies once the other members have this node's last flush and the script with this digest, because
/// the client's next command may go to any of them. One that is late gets both when it is back.
fn after_sharing(digest: Option<String>, reply: Reply) -> Step {
    let request = Request::Cluster(ClusterRequest::Activity(ActivityQuery::ShareScript(digest)));
    Step::Ask(request, Box::new(|_, _| Ok(Step::Done(reply))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_without_an_interpreter_says_why_it_refuses_scripts() {
        let mut settings = Settings::new(1, 0);
        let words = |line: &'static str| Arguments::from_iter(line.split(' ').map(Bytes::from));
        let expected = Some(Reply::error(ScriptFailure::NoEngine));
        assert_eq!(eval(&settings, &words("EVAL return 0")).err(), expected);
        assert_eq!(script(&mut settings, &words("SCRIPT LOAD return")).err(), expected);
    }

    #[test]
    fn the_first_line_may_have_only_known_flags() {
        assert_eq!(forbids_writes(b"#!lua flags=allow-oom,no-writes\r\nreturn"), Ok(true));
        assert_eq!(forbids_writes(b"#!lua\n-- flags=no-writes"), Ok(false));
        for wrong in ["#!lua", "#!js\n", "#!lua name=a\n", "#!lua flags=no-write\n"] {
            assert!(forbids_writes(wrong.as_bytes()).is_err(), "{wrong}");
        }
    }
}
