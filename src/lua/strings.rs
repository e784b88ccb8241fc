//! The string functions that `sandbox.lua` gets from Rust. It has checked their arguments.

use std::ops::Range;

use mlua::{Lua, LuaString, MultiValue, Value};
use ringdove_protocol::wire::{SCRIPT_MEMORY_MAX, ScriptFailure};

use super::errors::placed;
use super::meter::Meter;
use super::patterns::{self, Capture, Failure, Found, Mode};

/// `string.find` takes a pattern without any of these bytes for plain text.
const SPECIAL: &[u8] = b"^$*+?.([%-";
const UNFINISHED: &str = "unfinished capture";

/// The string functions of one invocation.
#[derive(Clone, Copy)]
pub(super) struct Strings<'a> {
    pub(super) lua: &'a Lua,
    pub(super) meter: &'a Meter,
}

/// A pattern without its anchor.
#[derive(Clone, Copy)]
struct Pattern<'a> {
    bytes: &'a [u8],
    mode: Mode,
}

/// The part of a string that C sees. Patterns of Lua 5.1 end there, too.
fn before_zero(bytes: &[u8]) -> &[u8] {
    std::ffi::CStr::from_bytes_until_nul(bytes).map_or(bytes, |text| text.to_bytes())
}

impl<'a> Pattern<'a> {
    fn of(source: &'a [u8]) -> Self {
        match before_zero(source) {
            [b'^', bytes @ ..] => Pattern { bytes, mode: Mode::Anchored },
            bytes => Pattern { bytes, mode: Mode::Anywhere },
        }
    }
}

impl Strings<'_> {
    fn find(
        self,
        subject: &[u8],
        pattern: Pattern<'_>,
        from: usize,
    ) -> mlua::Result<Option<Found>> {
        let mut steps = self.meter.steps();
        let found = patterns::search(subject, pattern.bytes, from, pattern.mode, &mut steps);
        self.meter.take(self.meter.steps() - steps)?;
        found.map_err(|failure| match failure {
            Failure::Steps => self.meter.fail(ScriptFailure::Steps),
            Failure::Depth => {
                self.meter.note_refusal();
                placed(self.lua, "pattern too complex")
            }
            Failure::Pattern(text) => placed(self.lua, text),
        })
    }

    /// The results of `string.find`, from a position that is at least 1. The pattern is read as
    /// `usage` says: `plain`, `find`, `gmatch`, `match`, or `key` for only the first capture.
    pub(super) fn search(
        self,
        subject: LuaString,
        pattern: LuaString,
        from: usize,
        usage: LuaString,
    ) -> mlua::Result<MultiValue> {
        let subject = subject.as_bytes();
        let bytes = &*pattern.as_bytes();
        let usage = &*usage.as_bytes();
        let is_plain = || !SPECIAL.iter().any(|byte| before_zero(bytes).contains(byte));
        let pattern = match usage {
            b"plain" => Pattern { bytes, mode: Mode::Plain },
            b"find" if is_plain() => Pattern { bytes, mode: Mode::Plain },
            b"gmatch" => Pattern { bytes: before_zero(bytes), mode: Mode::Anywhere },
            _ => Pattern::of(bytes),
        };
        let Some((span, mut captures)) = self.find(&subject, pattern, from.saturating_sub(1))?
        else {
            return Ok(MultiValue::from_iter([Value::Nil]));
        };
        if usage == b"key" {
            captures.truncate(1);
        }
        let position = |at: usize| Ok(Value::Number(at as f64));
        let captures = captures.into_iter().map(|capture| match capture {
            Capture::Position(at) => position(at + 1),
            Capture::Text(span) => self.lua.create_string(&subject[span]).map(Value::String),
            Capture::Unfinished => Err(placed(self.lua, UNFINISHED)),
        });
        [position(span.start + 1), position(span.end)].into_iter().chain(captures).collect()
    }

    /// `string.gsub` with a string as the replacement.
    pub(super) fn substitute(
        self,
        subject: LuaString,
        pattern: LuaString,
        template: LuaString,
        most: usize,
    ) -> mlua::Result<(LuaString, usize)> {
        let subject = &*subject.as_bytes();
        let template = &*template.as_bytes();
        let source = pattern.as_bytes();
        let pattern = Pattern::of(&source);
        let mut out = Vec::new();
        let mut count = 0;
        let mut copied = 0;
        let mut from = 0;
        while count < most
            && let Some(found) = self.find(subject, pattern, from)?
        {
            let Range { start, end } = found.0;
            out.extend(&subject[copied..start]);
            self.expand(template, subject, &found, &mut out)?;
            count += 1;
            copied = end;
            from = end.max(start + 1);
        }
        out.extend(&subject[copied..]);
        Ok((self.lua.create_string(out)?, count))
    }

    /// Appends the replacement for one match to `out`.
    fn expand(
        self,
        mut template: &[u8],
        subject: &[u8],
        found: &Found,
        out: &mut Vec<u8>,
    ) -> mlua::Result<()> {
        let (span, captures) = found;
        while let Some(at) = template.iter().position(|byte| *byte == b'%') {
            self.meter.take(1)?;
            out.extend(&template[..at]);
            // After a final `%`, Lua reads the zero byte that ends the string.
            match template.get(at + 1).copied().unwrap_or(0) {
                b'0' => out.extend(&subject[span.clone()]),
                b'1' if captures.is_empty() => out.extend(&subject[span.clone()]),
                digit @ b'1'..=b'9' => match captures.get(usize::from(digit - b'1')) {
                    Some(Capture::Text(span)) => out.extend(&subject[span.clone()]),
                    Some(Capture::Position(at)) => out.extend((at + 1).to_string().bytes()),
                    Some(Capture::Unfinished) => return Err(placed(self.lua, UNFINISHED)),
                    None => return Err(placed(self.lua, "invalid capture index")),
                },
                other => out.push(other),
            }
            template = template.get(at + 2..).unwrap_or_default();
            self.check_size(out.len())?;
        }
        out.extend(template);
        self.check_size(out.len())
    }

    /// `string.rep`. Lua's own leaves garbage of several times the size of its result.
    pub(super) fn repeat(self, part: LuaString, count: usize) -> mlua::Result<LuaString> {
        let part = part.as_bytes();
        self.check_size(part.len().saturating_mul(count))?;
        self.lua.create_string(part.repeat(count))
    }

    /// The text of `redis.error_reply`: a code, and a message without line breaks at its ends.
    pub(super) fn error_line(self, text: LuaString) -> mlua::Result<LuaString> {
        let text = text.as_bytes();
        let text = before_zero(text.strip_prefix(b"-").unwrap_or(&text));
        let space = text.iter().position(|byte| *byte == b' ');
        let (code, mut message) = space.map_or((&b"ERR "[..], text), |at| text.split_at(at + 1));
        while let [b'\r' | b'\n', rest @ ..] | [rest @ .., b'\r' | b'\n'] = message {
            message = rest;
        }
        self.lua.create_string([code, message].concat())
    }

    /// Limits a string that is built outside Lua's memory.
    fn check_size(self, bytes: usize) -> mlua::Result<()> {
        if bytes > SCRIPT_MEMORY_MAX { Err(self.meter.fail(ScriptFailure::Memory)) } else { Ok(()) }
    }
}
