//! The patterns of Lua scripts. An input is a pattern, a line feed, and the subject.

// The matcher needs nothing of Lua, so the fuzzer is built without the interpreter.
#[path = "../../../src/lua/patterns.rs"]
mod patterns;

use patterns::{Capture, Mode, search};

pub fn check(input: &[u8]) {
    let mut parts = input.splitn(2, |byte| *byte == b'\n');
    let (pattern, subject) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
    for mode in [Mode::Plain, Mode::Anchored, Mode::Anywhere] {
        let Ok(Some((whole, captures))) = search(subject, pattern, 0, mode, &mut 100_000) else {
            continue;
        };
        assert!(whole.start <= whole.end && whole.end <= subject.len());
        assert!(mode != Mode::Plain || subject[whole.clone()] == *pattern);
        for capture in captures {
            let part = match capture {
                Capture::Position(at) => at..at,
                Capture::Text(part) => part,
                Capture::Unfinished => continue,
            };
            assert!(whole.start <= part.start && part.start <= part.end && part.end <= whole.end);
        }
    }
}

pub fn seeds() -> Vec<Vec<u8>> {
    ["(%a+)=()([^,%s]-),?$\ntea=2", "%f[%w](%w)%1%b()\n aa(b(c))", "[]a-c]*.\n]b-"]
        .map(Vec::from)
        .into()
}
