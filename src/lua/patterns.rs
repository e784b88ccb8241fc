//! Matches Lua's patterns, and counts each step.
//!
//! Lua's own matcher cannot be interrupted, takes exponential time for some patterns, and overflows
//! the stack for others. This one gives the same results, which a test compares.

use std::ops::Range;

/// The most captures of a pattern, as in Lua.
const CAPTURES_MAX: usize = 32;
/// The most repetitions and captures that can be in progress at once.
const DEPTH_MAX: usize = 200;
/// How many bytes one step compares or searches.
const BYTES_PER_STEP: usize = 16;

/// Where and how a pattern may match.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    /// The pattern is ordinary text.
    Plain,
    /// Only at the first position.
    Anchored,
    /// At the first position or any later one.
    Anywhere,
}

/// What a pair of parentheses has captured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Capture {
    /// The offset of `()`.
    Position(usize),
    /// A part of the subject.
    Text(Range<usize>),
    /// The closing parenthesis is missing. That is an error only if the capture is used.
    Unfinished,
}

/// Why a search has no result.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Failure {
    /// The steps are used up.
    Steps,
    /// Too many repetitions and captures are in progress.
    Depth,
    /// The pattern is invalid.
    Pattern(&'static str),
}

/// The part of the subject that matches, and the captures.
pub(super) type Found = (Range<usize>, Vec<Capture>);

/// The offset in the subject after a match, if there is one.
type End = Result<Option<usize>, Failure>;

/// Finds the first match at or after the offset `from`.
pub(super) fn search(
    subject: &[u8],
    pattern: &[u8],
    from: usize,
    mode: Mode,
    steps: &mut u64,
) -> Result<Option<Found>, Failure> {
    let mut matcher = Matcher { subject, steps, captures: Vec::new(), open: Vec::new() };
    let last = if mode == Mode::Anchored { from.min(subject.len()) } else { subject.len() };
    for start in from..=last {
        let end = match mode {
            Mode::Plain => matcher.text(start, pattern)?,
            Mode::Anchored | Mode::Anywhere => matcher.rest(start, pattern, 0)?,
        };
        if let Some(end) = end {
            matcher.open.iter().for_each(|at| matcher.captures[*at] = Capture::Unfinished);
            return Ok(Some((start..end, matcher.captures)));
        }
    }
    Ok(None)
}

struct Matcher<'a> {
    subject: &'a [u8],
    steps: &'a mut u64,
    captures: Vec<Capture>,
    /// The indexes of the captures whose closing parenthesis is still to come.
    open: Vec<usize>,
}

impl Matcher<'_> {
    /// Takes the steps for looking at this many bytes.
    fn step(&mut self, bytes: usize) -> Result<(), Failure> {
        let steps = 1 + (bytes / BYTES_PER_STEP) as u64;
        *self.steps = self.steps.checked_sub(steps).ok_or(Failure::Steps)?;
        Ok(())
    }

    fn text(&mut self, at: usize, text: &[u8]) -> End {
        let same = self.subject[at..].iter().zip(text).take_while(|(a, b)| a == b).count();
        self.step(same)?;
        Ok((same == text.len()).then_some(at + same))
    }

    /// Matches what is left of the pattern. Without a match, the captures are as before.
    fn rest(&mut self, mut at: usize, mut pattern: &[u8], depth: usize) -> End {
        if depth > DEPTH_MAX {
            return Err(Failure::Depth);
        }
        loop {
            self.step(0)?;
            let end;
            (end, pattern) = match pattern {
                [] => return Ok(Some(at)),
                [b'$'] => return Ok((at == self.subject.len()).then_some(at)),
                [b'(', b')', rest @ ..] => {
                    return self.capture(Capture::Position(at), at, rest, depth);
                }
                [b'(', rest @ ..] => return self.capture(Capture::Text(at..at), at, rest, depth),
                [b')', rest @ ..] => return self.close(at, rest, depth),
                [b'%', b'b', open, close, rest @ ..] => (self.balanced(at, *open, *close)?, rest),
                [b'%', b'b', ..] => return Err(Failure::Pattern("unbalanced pattern")),
                [b'%', b'f', rest @ ..] => {
                    if rest.first() != Some(&b'[') {
                        return Err(Failure::Pattern("missing '[' after '%f' in pattern"));
                    }
                    let (set, rest) = self.split_class(rest)?;
                    let before = at.checked_sub(1).map_or(0, |at| self.subject[at]);
                    let here = self.subject.get(at).copied().unwrap_or(0);
                    ((!has(set, before) && has(set, here)).then_some(at), rest)
                }
                [b'%', digit @ b'0'..=b'9', rest @ ..] => (self.repeated(at, *digit)?, rest),
                _ => match self.split_class(pattern)? {
                    (class, [repeat @ (b'?' | b'*' | b'+' | b'-'), rest @ ..]) => {
                        return self.repetition(at, class, *repeat, rest, depth + 1);
                    }
                    (class, rest) => (self.accepts(class, at)?.then_some(at + 1), rest),
                },
            };
            let Some(end) = end else { return Ok(None) };
            at = end;
        }
    }

    /// Splits off the first item of a pattern: a byte, a class such as `%d`, or a set.
    fn split_class<'p>(&mut self, pattern: &'p [u8]) -> Result<(&'p [u8], &'p [u8]), Failure> {
        let len = match pattern {
            [b'%'] => return Err(Failure::Pattern("malformed pattern (ends with '%')")),
            [b'%', ..] => 2,
            [b'[', rest @ ..] => {
                // The first byte of a set does not end it, even if it is a bracket.
                let mut end = if rest.first() == Some(&b'^') { 2 } else { 1 };
                loop {
                    let missing = Failure::Pattern("malformed pattern (missing ']')");
                    end += if *pattern.get(end).ok_or(missing)? == b'%' { 2 } else { 1 };
                    if pattern.get(end) == Some(&b']') {
                        self.step(end)?;
                        break end + 1;
                    }
                }
            }
            _ => 1,
        };
        Ok(pattern.split_at(len))
    }

    fn accepts(&mut self, class: &[u8], at: usize) -> Result<bool, Failure> {
        self.step(class.len())?;
        Ok(self.subject.get(at).is_some_and(|byte| has(class, *byte)))
    }

    fn repetition(
        &mut self,
        at: usize,
        class: &[u8],
        repeat: u8,
        rest: &[u8],
        depth: usize,
    ) -> End {
        let mut end = at;
        if repeat == b'-' {
            loop {
                let found = self.rest(end, rest, depth)?;
                if found.is_some() || !self.accepts(class, end)? {
                    return Ok(found);
                }
                end += 1;
            }
        }
        while (repeat != b'?' || end == at) && self.accepts(class, end)? {
            end += 1;
        }
        for end in (at + usize::from(repeat == b'+')..=end).rev() {
            if let found @ Some(_) = self.rest(end, rest, depth)? {
                return Ok(found);
            }
        }
        Ok(None)
    }

    fn capture(&mut self, capture: Capture, at: usize, rest: &[u8], depth: usize) -> End {
        let (index, open) = (self.captures.len(), self.open.len());
        if index == CAPTURES_MAX {
            return Err(Failure::Pattern("too many captures"));
        }
        self.open.extend(matches!(capture, Capture::Text(_)).then_some(index));
        self.captures.push(capture);
        let found = self.rest(at, rest, depth + 1)?;
        if found.is_none() {
            self.captures.truncate(index);
            self.open.truncate(open);
        }
        Ok(found)
    }

    fn close(&mut self, at: usize, rest: &[u8], depth: usize) -> End {
        let index = self.open.pop().ok_or(Failure::Pattern("invalid pattern capture"))?;
        if let Capture::Text(span) = &mut self.captures[index] {
            span.end = at;
        }
        let found = self.rest(at, rest, depth + 1)?;
        self.open.extend(found.is_none().then_some(index));
        Ok(found)
    }

    /// Matches `%b` with these two bytes.
    fn balanced(&mut self, at: usize, open: u8, close: u8) -> End {
        let Some(inside) = self.subject[at..].strip_prefix(&[open]) else { return Ok(None) };
        let mut level = 1_usize;
        let end = inside.iter().position(|byte| {
            level = if *byte == close { level - 1 } else { level + usize::from(*byte == open) };
            level == 0
        });
        self.step(end.unwrap_or(inside.len()))?;
        Ok(end.map(|end| at + end + 2))
    }

    /// Matches the text of an earlier capture again.
    fn repeated(&mut self, at: usize, digit: u8) -> End {
        let index = digit.checked_sub(b'1').map(usize::from).filter(|it| !self.open.contains(it));
        match index.and_then(|index| self.captures.get(index)).cloned() {
            Some(Capture::Text(span)) => self.text(at, &self.subject[span]),
            Some(Capture::Position(_)) => Ok(None),
            Some(Capture::Unfinished) | None => Err(Failure::Pattern("invalid capture index")),
        }
    }
}

/// Whether an item of a pattern accepts a byte.
fn has(class: &[u8], byte: u8) -> bool {
    match class {
        [b'.'] => true,
        [b'%', letter] => is_of(*letter, byte),
        [b'[', b'^', set @ .., b']'] => !is_in(set, byte),
        [b'[', set @ .., b']'] => is_in(set, byte),
        _ => class == [byte],
    }
}

fn is_in(mut set: &[u8], byte: u8) -> bool {
    loop {
        let is_found;
        (is_found, set) = match set {
            [] => return false,
            [b'%', letter, rest @ ..] => (is_of(*letter, byte), rest),
            // A range has ended with the `%` of `%%`, so Lua reads the bracket as escaped.
            [b'%'] => return byte == b']',
            [low, b'-', high, rest @ ..] => ((*low..=*high).contains(&byte), rest),
            [only, rest @ ..] => (*only == byte, rest),
        };
        if is_found {
            return true;
        }
    }
}

/// Whether a byte is of the class that `%` and this letter name.
fn is_of(letter: u8, byte: u8) -> bool {
    let is = match letter.to_ascii_lowercase() {
        b'a' => byte.is_ascii_alphabetic(),
        b'c' => byte.is_ascii_control(),
        b'd' => byte.is_ascii_digit(),
        b'l' => byte.is_ascii_lowercase(),
        b'p' => byte.is_ascii_punctuation(),
        b's' => byte.is_ascii_whitespace() || byte == 0x0b,
        b'u' => byte.is_ascii_uppercase(),
        b'w' => byte.is_ascii_alphanumeric(),
        b'x' => byte.is_ascii_hexdigit(),
        b'z' => byte == 0,
        _ => return letter == byte,
    };
    is == letter.is_ascii_lowercase()
}
