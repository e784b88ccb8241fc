//! Fuzz targets for Ringdove's own parsers.
//!
//! Invariant: a check panics only if a parser breaks a promise. Random bytes hardly ever have a
//! valid checksum, so the checks correct the checksums first.
//!
//! Not here: libFuzzer (`main`).

mod cgroups;
mod contexts;
mod control;
mod copies;
mod credentials;
mod datagrams;
mod feed;
mod frames;
mod headers;
mod http;
mod index;
mod leases;
mod lua_patterns;
mod memory;
mod operations;
mod redis;
mod redis_source;
mod seeds;
mod segments;
mod socket_tables;
mod text;
mod tokens;
mod typed_requests;
mod types;

use std::fs;
use std::io;
use std::path::Path;

/// A parser to fuzz.
#[derive(Debug)]
pub struct Target {
    /// The target's name on the command line.
    pub name: &'static str,
    /// Panics if the parser breaks a promise on this input.
    pub check: fn(&[u8]),
    /// Valid inputs to begin with.
    pub seeds: fn() -> Vec<Vec<u8>>,
}

/// All fuzz targets.
pub const TARGETS: [Target; 26] = [
    Target { name: "frames", check: frames::check, seeds: seeds::frames },
    Target { name: "operations", check: operations::check, seeds: seeds::operations },
    Target { name: "control", check: control::check_message, seeds: seeds::control_messages },
    Target { name: "control-state", check: control::check_state, seeds: seeds::control_states },
    Target { name: "datagrams", check: datagrams::check, seeds: seeds::datagrams },
    Target { name: "contexts", check: contexts::check, seeds: seeds::contexts },
    Target { name: "redis", check: redis::check, seeds: seeds::redis },
    Target { name: "redis-source", check: redis_source::check, seeds: redis_source::seeds },
    Target { name: "lua-patterns", check: lua_patterns::check, seeds: lua_patterns::seeds },
    Target { name: "http", check: http::check, seeds: seeds::http },
    Target { name: "headers", check: headers::check, seeds: headers::seeds },
    Target { name: "cgroups", check: cgroups::check, seeds: cgroups::seeds },
    Target { name: "socket-tables", check: socket_tables::check, seeds: socket_tables::seeds },
    Target { name: "tokens", check: tokens::check, seeds: seeds::tokens },
    Target { name: "credentials", check: credentials::check, seeds: credentials::seeds },
    Target { name: "text", check: text::check, seeds: text::seeds },
    Target { name: "copies", check: copies::check, seeds: copies::seeds },
    Target { name: "segments", check: segments::check, seeds: seeds::segments },
    Target { name: "index", check: index::check, seeds: index::seeds },
    Target { name: "types", check: types::check, seeds: types::seeds },
    Target { name: "typed-requests", check: typed_requests::check, seeds: typed_requests::seeds },
    Target { name: "cursors", check: feed::check_cursor, seeds: feed::cursors },
    Target { name: "feed-requests", check: feed::check_request, seeds: feed::requests },
    Target { name: "journals", check: feed::check_journal, seeds: feed::journals },
    Target { name: "leases", check: leases::check, seeds: leases::seeds },
    Target { name: "documents", check: ringdove_core::document::fuzz, seeds: seeds::documents },
];

impl Target {
    /// The target of this name, or a message that lists all names.
    pub fn named(name: &str) -> Result<&'static Self, String> {
        let names = TARGETS.map(|target| target.name).join(", ");
        let target = TARGETS.iter().find(|target| target.name == name);
        target.ok_or_else(|| format!("no target is called {name:?}; choose one of {names}"))
    }

    /// Writes the valid inputs into a corpus.
    pub fn write_seeds(&self, corpus: &Path) -> io::Result<()> {
        let seeds = (self.seeds)().into_iter().enumerate();
        seeds
            .into_iter()
            .try_for_each(|(at, seed)| fs::write(corpus.join(format!("seed-{at}")), seed))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    // One test, because memory is counted for the whole process.
    #[test]
    fn valid_inputs_and_their_beginnings_pass_every_check() {
        for target in &TARGETS {
            let seeds = (target.seeds)();
            assert!(!seeds.is_empty(), "{}", target.name);
            for seed in seeds {
                (0..=seed.len()).step_by(7).for_each(|end| (target.check)(&seed[..end]));
                (target.check)(&seed);
            }
        }
        // The most commands, and the most words, that fit into an input of libFuzzer's default
        // size.
        for repeated in ["\n", "a\n", "a "] {
            redis::check((repeated.repeat(4096 / repeated.len()) + "\n").as_bytes());
        }
    }
}
