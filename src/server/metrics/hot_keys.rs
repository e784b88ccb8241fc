//! Finds the keys that clients use most, from a sample of a driver's requests.
//!
//! The sample has about 100 requests a second, however many there are. Each stands for those that were
//! skipped. They are counted with the Space-Saving algorithm: a fixed number of counters, of which a
//! new key takes over the lowest.
//!
//! Invariant: memory is bounded, and a key is never credited with the count that it has taken over.

use std::time::Duration;

use bytes::Bytes;
use ringdove_protocol::key::Key;
use ringdove_protocol::wire::{HotKey, TOP_MAX};

const SAMPLES_PER_SECOND: u64 = 100;
/// Counts are kept for this period and the one before.
const PERIOD: Duration = Duration::from_secs(10);
/// Under a uniform load every sampled key would look hot, so a key must be sampled this often.
const SAMPLES_MIN: u64 = 3;

/// Chooses the requests of the sample.
#[derive(Debug)]
pub(in crate::server) struct Sampler {
    /// The requests until the next sample, including it.
    countdown: u64,
    /// The mean of that distance.
    stride: u64,
    /// When the stride was last fitted to the load, and the samples and requests since then.
    fitted_at: Duration,
    samples: u64,
    requests: u64,
}

impl Default for Sampler {
    fn default() -> Self {
        Sampler { countdown: 1, stride: 1, fitted_at: Duration::ZERO, samples: 0, requests: 0 }
    }
}

impl Sampler {
    /// Fits the stride to the load, once a second.
    #[inline]
    pub(in crate::server) fn tick(&mut self, now: Duration) {
        if now.as_secs() != self.fitted_at.as_secs() {
            let millis = now.saturating_sub(self.fitted_at).as_millis().max(1) as u64;
            self.stride = (self.requests * 1_000 / millis / SAMPLES_PER_SECOND).max(1);
            (self.fitted_at, self.samples, self.requests) = (now, 0, 0);
            self.draw();
        }
    }

    /// Counts a request. If it is sampled, returns the number of requests that it stands for.
    #[inline]
    pub(in crate::server) fn sample(&mut self) -> Option<u64> {
        self.countdown -= 1;
        (self.countdown == 0).then(|| self.take())
    }

    #[cold]
    fn take(&mut self) -> u64 {
        let weight = self.stride;
        self.requests += weight;
        self.samples += 1;
        // The load has risen since the stride was fitted.
        if self.samples > SAMPLES_PER_SECOND && self.samples.is_multiple_of(SAMPLES_PER_SECOND / 10)
        {
            self.stride *= 2;
        }
        self.draw();
        weight
    }

    /// A fixed distance would always meet the same request of a repeated sequence.
    fn draw(&mut self) {
        self.countdown = rand::random_range(1..2 * self.stride);
    }
}

#[derive(Debug)]
struct KeyCount {
    key: Key,
    /// The count that this key has taken over.
    inherited: u64,
    requests: u64,
    samples: u64,
}

/// The counts of the sampled keys.
#[derive(Debug, Default)]
pub(in crate::server) struct HotKeys {
    /// The number of the period of `current`.
    period: u64,
    current: Vec<KeyCount>,
    previous: Vec<KeyCount>,
}

impl HotKeys {
    fn advance(&mut self, now: Duration) {
        let period = (now.as_secs() / PERIOD.as_secs()).max(self.period);
        if period > self.period {
            let ended = std::mem::take(&mut self.current);
            self.previous = if period == self.period + 1 { ended } else { Vec::new() };
            self.period = period;
        }
    }

    /// Counts a sample of the key with these bytes, which stands for `weight` requests.
    pub(in crate::server) fn add(&mut self, now: Duration, key: &[u8], weight: u64) {
        self.advance(now);
        if let Some(count) = self.current.iter_mut().find(|it| it.key.as_bytes() == key) {
            count.requests += weight;
            count.samples += 1;
            return;
        }
        // A copy, because the request's bytes may be a part of a large buffer.
        let Ok(key) = Key::from_bytes(Bytes::copy_from_slice(key)) else { return };
        let new = KeyCount { key, inherited: 0, requests: weight, samples: 1 };
        if self.current.len() < TOP_MAX {
            return self.current.push(new);
        }
        if let Some(lowest) = self.current.iter_mut().min_by_key(|it| it.inherited + it.requests) {
            *lowest = KeyCount { inherited: lowest.inherited + lowest.requests, ..new };
        }
    }

    /// The rates of the keys in one bucket or in all. A key may be listed twice, with parts of its rate.
    pub(in crate::server) fn rates(&mut self, now: Duration, bucket: Option<&str>) -> Vec<HotKey> {
        self.advance(now);
        let began = Duration::from_secs(self.period.saturating_sub(1) * PERIOD.as_secs());
        let millis = now.saturating_sub(began).as_millis().max(1_000) as u64;
        let counts = self.current.iter().chain(&self.previous);
        let is_certain = |it: &&KeyCount| it.samples >= SAMPLES_MIN || it.samples == it.requests;
        let rate = |it: &KeyCount| HotKey {
            bucket: it.key.bucket().to_owned(),
            key: Bytes::copy_from_slice(it.key.key()),
            per_minute: it.requests * 60_000 / millis,
        };
        let is_wanted = |it: &&KeyCount| bucket.is_none_or(|name| it.key.bucket() == name);
        counts.filter(is_certain).filter(is_wanted).map(rate).collect()
    }
}

#[cfg(test)]
mod tests {
    use ringdove_protocol::wire::Activity;

    use super::*;

    /// Every fifth request is for one key, and all others for keys of their own.
    fn load(sampler: &mut Sampler, keys: &mut HotKeys, seconds: std::ops::Range<u64>) -> u64 {
        let mut samples = 0;
        for request in seconds.start * 50_000..seconds.end * 50_000 {
            let now = Duration::from_micros(request * 20);
            sampler.tick(now);
            if let Some(weight) = sampler.sample() {
                let name = if request % 5 == 0 { 0 } else { request };
                keys.add(now, Key::new("b", &name.to_be_bytes()).unwrap().as_bytes(), weight);
                samples += 1;
            }
        }
        samples
    }

    fn ranked(keys: &mut HotKeys, second: u64, bucket: Option<&str>) -> Vec<HotKey> {
        let mut activity = Activity::default();
        activity.hot_keys = keys.rates(Duration::from_secs(second), bucket);
        activity.rank(TOP_MAX);
        activity.hot_keys
    }

    #[test]
    fn a_hot_key_is_found_among_many_with_few_samples_and_then_forgotten() {
        let mut sampler = Sampler::default();
        let mut keys = HotKeys::default();
        assert!(load(&mut sampler, &mut keys, 0..29) < 4_000);
        assert!(keys.current.len() <= TOP_MAX && keys.previous.len() <= TOP_MAX);
        let [hot] = &ranked(&mut keys, 29, None)[..] else { panic!("only one key is hot") };
        assert_eq!(hot.key[..], [0; 8]);
        assert!((400_000..800_000).contains(&hot.per_minute), "{hot:?}");
        assert_eq!(ranked(&mut keys, 29, Some("other")), []);
        assert_eq!(ranked(&mut keys, 40, None), []);
    }

    #[test]
    fn every_request_is_sampled_after_a_load_has_ended() {
        let mut sampler = Sampler::default();
        load(&mut sampler, &mut HotKeys::default(), 0..2);
        sampler.tick(Duration::from_secs(3));
        sampler.tick(Duration::from_secs(4));
        assert_eq!([sampler.sample(), sampler.sample()], [Some(1); 2]);
    }
}
