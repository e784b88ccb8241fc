//! One benchmark step of one engine, which runs in a separate process.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use clap::{Args, ValueEnum};
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};

use super::engine::{Engine, KEY, key, pair};
use super::others::{Fjall, Redb};
use super::ringdove::Ringdove;
use crate::table;

/// The field of `/proc/self/io` that counts the bytes of all write calls. The field `write_bytes`
/// counts a whole large page of the page cache whenever a part of it changes, which is several
/// times too much here.
const WRITTEN: &str = "wchar:";

/// The maximum bytes per fsync, unless a single write is larger.
const BATCH: usize = 128 << 10;
/// An engine in the comparison.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Name {
    Ringdove,
    Redb,
    Fjall,
}

/// A step of the benchmark.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub enum Step {
    /// Writes every key once.
    Load,
    /// Opens the database and reads a key.
    Open,
    /// Overwrites random keys, and counts the bytes of the second half.
    Overwrite,
}

/// The arguments of the process that runs one step of one engine.
#[derive(Debug, Args)]
pub struct Turn {
    pub name: Name,
    pub step: Step,
    pub dir: PathBuf,
    pub keys: u64,
    pub value: usize,
    pub overwrites: u64,
}

/// The measurements of one step.
#[derive(Debug, Clone, Copy)]
pub struct Measured {
    pub took: Duration,
    /// Resident memory that the step added, or bytes that it wrote to the disk.
    pub bytes: u64,
}

/// The number of writes per fsync, for values of this size.
pub fn together(value: usize) -> u64 {
    (BATCH / (KEY + value)).clamp(1, 1000) as u64
}

pub fn text(value: impl ValueEnum) -> String {
    value.to_possible_value().map_or_else(String::new, |it| it.get_name().to_owned())
}

impl Name {
    pub fn text(self) -> String {
        text(self)
    }

    /// The version that is built in, from the lock file.
    pub fn version(self) -> &'static str {
        let lock = include_str!("../../../../Cargo.lock");
        let package = format!("name = \"{}\"\nversion = \"", self.text());
        let rest = lock.split_once(&package).map(|(_, rest)| rest);
        rest.and_then(|rest| rest.split('"').next()).unwrap_or_default()
    }
}

impl Turn {
    /// Runs the step, and prints its duration in nanoseconds and its bytes.
    pub fn run(self) -> Result<bool, String> {
        let Measured { took, bytes } = match self.name {
            Name::Ringdove => self.of::<Ringdove>(),
            Name::Redb => self.of::<Redb>(),
            Name::Fjall => self.of::<Fjall>(),
        }?;
        table::line(&format!("{} {bytes}", took.as_nanos()));
        Ok(true)
    }

    fn of<E: Engine>(&self) -> Result<Measured, String> {
        let (memory, begun) = (number_in("status", "VmRSS:")? << 10, Instant::now());
        let mut engine = E::open(&self.dir)?;
        let mut rng = ChaCha8Rng::seed_from_u64(self.step as u64);
        let measured = |bytes| Measured { took: begun.elapsed(), bytes };
        match self.step {
            Step::Load => {
                self.write(&mut engine, self.keys, &mut rng, |number, _| number)?;
                Ok(measured(0))
            }
            Step::Open => {
                let found = engine.read(&key(self.keys / 2))?;
                let opened = measured(0);
                if found.is_none_or(|value| value.len() != self.value) {
                    return Err("a key that was written is missing".to_owned());
                }
                let bytes = (number_in("status", "VmRSS:")? << 10).saturating_sub(memory);
                Ok(Measured { bytes, ..opened })
            }
            Step::Overwrite => {
                let half = self.keys * self.overwrites / 2;
                let any = |_, rng: &mut ChaCha8Rng| rng.random_range(0..self.keys);
                self.write(&mut engine, half, &mut rng, any)?;
                let before = number_in("io", WRITTEN)?;
                self.write(&mut engine, half, &mut rng, any)?;
                Ok(measured(number_in("io", WRITTEN)? - before))
            }
        }
    }

    /// Does `count` writes to the keys that `choose` picks.
    fn write<E: Engine>(
        &self,
        engine: &mut E,
        count: u64,
        rng: &mut ChaCha8Rng,
        choose: impl Fn(u64, &mut ChaCha8Rng) -> u64,
    ) -> Result<(), String> {
        let batch = together(self.value);
        for first in (0..count).step_by(batch as usize) {
            let numbers = first..count.min(first + batch);
            let batch = numbers.map(|at| {
                let number = choose(at, rng);
                pair(number, self.value, rng)
            });
            engine.write(batch.collect())?;
        }
        Ok(())
    }
}

/// Reads a counter of this process from a file in `/proc/self`.
fn number_in(file: &str, field: &str) -> Result<u64, String> {
    let path = format!("/proc/self/{file}");
    let text = std::fs::read_to_string(&path).map_err(|why| format!("{path}: {why}"))?;
    let line = text.lines().find_map(|line| line.strip_prefix(field));
    let number = line.and_then(|line| line.split_whitespace().next()?.parse().ok());
    number.ok_or_else(|| format!("{path} has no {field}"))
}
