//! Generates the requests of a benchmark: chooses the key and the operation, and executes it.
//!
//! Invariant: the same seed gives the same keys in the same order, however fast the nodes answer.

use std::time::Instant;

use bytes::Bytes;
use rand::distr::Distribution;
use rand::rngs::ChaCha8Rng;
use rand::{Rng, RngExt, SeedableRng};
use rand_distr::Zipf;
use ringdove_client::RequestError;
use ringdove_protocol::key::Key;

use super::policy::Levels;
use crate::cli::args::BenchArgs;
use crate::cli::connection::Client;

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
}

impl Requests {
    pub(super) fn new(args: &BenchArgs) -> Self {
        let choice = match args.zipf {
            None => KeyDistribution::Uniform,
            Some(theta) => KeyDistribution::Zipfian(
                Zipf::new(args.keys as f64, theta).expect("both were checked when they were typed"),
            ),
        };
        Requests { args: args.clone(), random: ChaCha8Rng::seed_from_u64(args.seed), choice }
    }

    /// Random bytes for the values. In a bucket of documents they are the digits of a number.
    pub(super) fn value(&mut self) -> Bytes {
        let mut value = vec![0; self.args.value_bytes as usize];
        self.random.fill_bytes(&mut value);
        if ringdove_protocol::key::is_document_bucket(&self.args.bucket) {
            value.iter_mut().for_each(|byte| *byte = b'1' + *byte % 9);
        }
        value.into()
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
}

/// What all requests have in common.
pub(super) struct Workload {
    bucket: String,
    value: Bytes,
    levels: Levels,
}

impl Workload {
    pub(super) fn new(args: &BenchArgs, levels: Levels, value: Bytes) -> Self {
        Workload { bucket: args.bucket.clone(), value, levels }
    }

    /// Executes a request. Returns the number of values that a read has found, or 0 for a write.
    pub(super) async fn execute(
        &self,
        client: &Client,
        request: &Request,
    ) -> Result<usize, RequestError> {
        let key = Key::new(&self.bucket, format!("key-{:010}", request.key).as_bytes())
            .expect("the bucket was checked and the key is short");
        if request.reads {
            let got = client.get(&key).consistency(self.levels.read).send().await?;
            return Ok(got.values.len() + usize::from(got.omitted));
        }
        client.put(&key, self.value.clone()).consistency(self.levels.write).send().await.map(|_| 0)
    }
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
        let mut requests = Requests::new(args);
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
