//! Generates the requests of a benchmark: chooses the key and the operation, and encodes the frame.
//!
//! Invariant: the same seed gives the same keys in the same order, however fast the nodes answer.

use std::fmt::Write as _;
use std::time::{Duration, Instant};

use bytes::Bytes;
use rand::distr::Distribution;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};
use rand_distr::Zipf;

use crate::cli::args::{BenchArgs, Common, OptionArgs};
use crate::key::Key;
use crate::ring::{Epoch, Token};
use crate::wire::{self, Basis, Frame, Get, Options, Put, WireError};

/// One request, from the moment when it is due.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request {
    /// When the request was due. Its latency is measured from this time, not from when it was sent.
    pub due: Instant,
    /// Whether the request is a read.
    pub reads: bool,
    /// Whether the request is measured. Requests of the warm-up are not.
    pub counts: bool,
    /// The number of the request's key.
    key: u64,
}

/// How keys are chosen.
enum KeyDistribution {
    Uniform,
    Zipfian(Zipf<f64>),
}

/// The generator of requests.
pub(super) struct Requests {
    args: BenchArgs,
    random: ChaCha8Rng,
    choice: KeyDistribution,
    value: Bytes,
    writer: String,
    timeout_ms: u32,
    /// A reusable buffer for the text of a key.
    text: String,
}

impl Requests {
    pub(super) fn new(common: &Common, args: &BenchArgs) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(args.seed);
        let mut value = vec![0; args.value_bytes as usize];
        random.fill_bytes(&mut value);
        let choice = match args.zipf {
            None => KeyDistribution::Uniform,
            Some(theta) => KeyDistribution::Zipfian(
                Zipf::new(args.keys as f64, theta).expect("both were checked when they were typed"),
            ),
        };
        Requests {
            args: args.clone(),
            random,
            choice,
            value: value.into(),
            writer: common.writer.clone(),
            timeout_ms: millis(common.timeout),
            text: String::new(),
        }
    }

    /// The next request.
    pub(super) fn next(&mut self, due: Instant, counts: bool) -> Request {
        let key = match &self.choice {
            KeyDistribution::Uniform => self.random.random_range(0..self.args.keys),
            // Samples start at 1, and rounding may give one beyond the last key.
            KeyDistribution::Zipfian(zipf) => {
                (zipf.sample(&mut self.random) as u64).clamp(1, self.args.keys) - 1
            }
        };
        Request { due, reads: self.random.random_bool(self.args.read_share), counts, key }
    }

    /// The key of a request, and its position in the ring.
    pub(super) fn key(&mut self, request: &Request) -> (Key, Token) {
        self.text.clear();
        write!(self.text, "key-{:010}", request.key).expect("a string takes any text");
        let key = Key::new(&self.args.bucket, self.text.as_bytes())
            .expect("the bucket was checked and the key is short");
        let token = Token::of(&key);
        (key, token)
    }

    /// Appends the frame of a request.
    pub(super) fn encode(
        &self,
        request: &Request,
        (key, token): (Key, Token),
        id: u64,
        out: &mut Vec<u8>,
    ) -> Result<(), WireError> {
        let timeout_ms = self.timeout_ms;
        let message = if request.reads {
            let level = self.args.read.read_level.unwrap_or_default();
            wire::Request::from(Get {
                key,
                floor: Bytes::new(),
                level,
                timeout_ms,
                forwarded: false,
            })
        } else {
            wire::Request::from(Put {
                key,
                value: Some(self.value.clone()),
                basis: Basis::Overwrite,
                level: self.args.write.write_level.unwrap_or_default(),
                strict: self.args.write.strict,
                // Not derived from the seed: nodes would take the writes of a second run for
                // retries.
                operation: rand::random(),
                again: false,
                writer: self.writer.clone(),
                timeout_ms,
                forwarded: false,
            })
        };
        let OptionArgs { local, available } = self.args.options;
        let message =
            message.with_options(Options::NONE.with_local(local).with_available(available));
        let frame = Frame { slot: token.slot(), epoch: Epoch(0), request: id, token, message };
        wire::encode(&frame, out)
    }
}

/// A duration as the protocol carries it: whole milliseconds, at least one.
pub(super) fn millis(wait: Duration) -> u32 {
    u32::try_from(wait.as_millis()).unwrap_or(u32::MAX).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::args::{Command, parse};

    /// The keys of a thousand requests of the benchmark with these flags.
    fn keys(flags: &[&str]) -> Vec<u64> {
        let words = ["ringdove", "bench", "--keys", "100"].iter().chain(flags);
        let cli = parse(words.map(Into::into)).expect("a command line");
        let Command::Bench(args) = &cli.command else { panic!("bench was typed") };
        let mut requests = Requests::new(&cli.common, args);
        let now = Instant::now();
        std::iter::repeat_with(|| requests.next(now, true).key).take(1_000).collect()
    }

    #[test]
    fn a_seed_gives_the_same_keys_and_zipf_prefers_the_first() {
        assert_eq!(keys(&[]), keys(&[]));
        assert_ne!(keys(&[]), keys(&["--seed", "2"]));
        let first = |keys: &[u64]| keys.iter().filter(|key| **key == 0).count();
        let (even, zipfian) = (keys(&[]), keys(&["--zipf"]));
        assert!(first(&even) < 30 && first(&zipfian) > 100, "a hundredth, and about a fifth");
        assert!(zipfian.iter().all(|key| *key < 100) && zipfian.contains(&99));
        assert_eq!(first(&keys(&["--zipf", "100"])), 1_000);
    }
}
