//! The text of a script's errors, in the form that Redis gives them.

use mlua::{Error, Lua, Value};

/// The name of a script in its errors.
pub(super) const SCRIPT_NAME: &str = "user_script";
/// How many frames of the library can be above that of the script.
const LIBRARY_FRAMES_MAX: usize = 8;

/// An error reply that a function of `redis` raises. Unlike other errors, it has its code already.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Coded(String);

/// The error that raises this error reply.
pub(super) fn coded(line: impl Into<String>) -> Error {
    Error::external(Coded(line.into()))
}

/// An error that begins with the place in the script, like those of Lua's own functions.
pub(super) fn placed(lua: &Lua, message: &str) -> Error {
    let place = script_line(lua).map(|line| format!("{SCRIPT_NAME}:{line}: "));
    Error::RuntimeError(place.unwrap_or_default() + message)
}

/// The error of a library function with this name. Lua does not know the names of the functions
/// that the sandbox calls for a script, and writes `'?'`.
pub(super) fn of_function(lua: &Lua, message: &str, name: &str) -> Error {
    let parts = message.strip_prefix("bad argument #").and_then(|it| it.split_once(" to '?' "));
    let Some((Ok(at), why)) = parts.map(|(at, why)| (at.parse::<usize>(), why)) else {
        // These come from the virtual machine, which names no place inside a C function.
        let has_place = !message.starts_with("table index is");
        return if has_place { placed(lua, message) } else { Error::runtime(message) };
    };
    // The object of a method does not count as an argument.
    let is_method_at = |level| {
        let frame = lua.inspect_stack(level, |frame| {
            let is_script = frame.source().short_src.as_deref() == Some(SCRIPT_NAME);
            (!is_script).then(|| frame.names().name_what == Some("method"))
        });
        frame.flatten()
    };
    let is_method = (0..LIBRARY_FRAMES_MAX).map_while(is_method_at).last() == Some(true);
    placed(
        lua,
        &match at.saturating_sub(is_method.into()) {
            0 => format!("calling '{name}' on bad self {why}"),
            at => format!("bad argument #{at} to '{name}' {why}"),
        },
    )
}

/// The line of the script that is running.
pub(super) fn script_line(lua: &Lua) -> Option<usize> {
    let line_at = |level| {
        lua.inspect_stack(level, |frame| {
            frame
                .current_line()
                .filter(|_| frame.source().short_src.as_deref() == Some(SCRIPT_NAME))
        })
    };
    (0..LIBRARY_FRAMES_MAX).map_while(line_at).flatten().next()
}

/// An error without the wrappers that it has got on its way through Lua.
pub(super) fn cause(error: &Error) -> &Error {
    match error {
        Error::CallbackError { cause: inner, .. } => cause(inner),
        other => other,
    }
}

/// The message that `pcall` returns for an error of a function that is written in Rust.
pub(super) fn message(error: &Error) -> String {
    match cause(error) {
        Error::RuntimeError(message) | Error::SyntaxError { message, .. } => message.clone(),
        other => other.to_string(),
    }
}

/// Whether such an error is an error reply.
pub(super) fn is_coded(error: &Error) -> bool {
    cause(error).downcast_ref::<Coded>().is_some()
}

/// The error reply for such an error.
pub(super) fn line_of(error: &Error) -> String {
    let code = if is_coded(error) { "" } else { "ERR " };
    format!("{code}{}", message(error))
}

/// The error reply for a source that does not compile.
pub(super) fn of_compiler(error: &Error) -> String {
    format!("ERR Error compiling script (new function): {}", message(error))
}

/// The error reply for a value that a script has raised and not caught.
pub(super) fn raised(value: &Value) -> mlua::Result<String> {
    Ok(match value {
        Value::Error(error) => line_of(error),
        Value::Table(table) => match table.raw_get("err")? {
            Value::String(line) => line.to_string_lossy(),
            _ => "ERR unknown error".to_owned(),
        },
        Value::String(text) => format!("ERR {}", text.to_string_lossy()),
        other => format!("ERR {}", other.to_string()?),
    })
}
