//! Benchmarks Ringdove's store and other engines on the same data. The engines take turns, and each
//! step runs in a separate process.

mod engine;
mod others;
mod ringdove;
mod turn;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use clap::{Args, ValueEnum};

use crate::files;
use crate::table;
use crate::units::percentiles;
use engine::KEY;
pub use turn::Turn;
use turn::{Measured, Name, Step, text, together};

/// How often each engine is opened.
const OPENINGS: usize = 5;

/// The options of the `compare` command.
#[derive(Debug, Args)]
pub struct Compare {
    /// How many keys
    #[arg(long, default_value_t = 1_000_000)]
    keys: u64,
    /// How many bytes each value has
    #[arg(long, default_value_t = 100)]
    value: usize,
    /// How many times the data to overwrite; the second half of it is measured
    #[arg(long, default_value_t = 4)]
    overwrites: u64,
    /// Where to make the temporary directory
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
}

/// The measurements of one engine.
#[derive(Debug, Default)]
struct Row {
    load: Duration,
    openings: Vec<Duration>,
    memory: u64,
    written: u64,
    disk: u64,
}

impl Compare {
    /// Prints the table.
    pub fn run(&self) -> Result<bool, String> {
        let place = files::temporary(&self.dir)?;
        let names = Name::value_variants();
        let mut rows: Vec<Row> = names.iter().map(|_| Row::default()).collect();
        let turns = |step: Step| names.iter().map(move |name| (*name, step));
        for ((name, step), row) in turns(Step::Load).zip(&mut rows) {
            row.load = self.turn(name, step, place.path())?.took;
        }
        for _ in 0..OPENINGS {
            for ((name, step), row) in turns(Step::Open).zip(&mut rows) {
                let opened = self.turn(name, step, place.path())?;
                row.openings.push(opened.took);
                row.memory = opened.bytes;
            }
        }
        for ((name, step), row) in turns(Step::Overwrite).zip(&mut rows) {
            row.written = self.turn(name, step, place.path())?.bytes;
            let dir = place.path().join(name.text());
            row.disk = files::allocated(&dir).map_err(|why| format!("{}: {why}", dir.display()))?;
        }
        self.print(names, rows);
        Ok(true)
    }

    /// Runs a step in another process.
    fn turn(&self, name: Name, step: Step, place: &Path) -> Result<Measured, String> {
        let tool = std::env::current_exe().map_err(|why| why.to_string())?;
        let mut command = Command::new(tool);
        command.args(["turn", &name.text(), &text(step)]).arg(place.join(name.text()));
        command.args([self.keys, self.value as u64, self.overwrites].map(|it| it.to_string()));
        let run = command.output().map_err(|why| why.to_string())?;
        let [said, trouble] = [&run.stdout, &run.stderr].map(|it| String::from_utf8_lossy(it));
        let mut numbers = said.split_whitespace().map(str::parse::<u64>);
        match (run.status.success(), numbers.next(), numbers.next()) {
            (true, Some(Ok(nanos)), Some(Ok(bytes))) => {
                Ok(Measured { took: Duration::from_nanos(nanos), bytes })
            }
            _ => Err(format!("{} {}: {trouble}", name.text(), text(step))),
        }
    }

    fn print(&self, names: &[Name], rows: Vec<Row>) {
        let Compare { keys, value, overwrites, .. } = self;
        let data = (keys * (KEY + value) as u64) as f64;
        let heading = ["engine", "load", "open", "memory per key", "write ampl.", "space ampl."];
        let mut lines = vec![heading.map(str::to_owned).to_vec()];
        for (name, mut row) in names.iter().zip(rows) {
            let [open, _] = percentiles(&mut row.openings).expect("it was opened");
            let counted = data * *overwrites as f64 / 2.0;
            lines.push(vec![
                format!("{} {}", name.text(), name.version()),
                format!("{:.1} s", row.load.as_secs_f64()),
                format!("{:.3} s", open.as_secs_f64()),
                format!("{:.0} B", row.memory as f64 / *keys as f64),
                format!("{:.1}", row.written as f64 / counted),
                format!("{:.1}", row.disk as f64 / data),
            ]);
        }
        table::print(&lines);
        table::line(&format!(
            "\n{keys} keys of {KEY} bytes with values of {value}; {} writes share a sync.\n\
             open: until a key is read, with the files in the page cache; median of {OPENINGS}.\n\
             memory: resident after opening. Ringdove keeps the index of all keys there, the others read theirs from the disk.\n\
             write ampl.: bytes that reach the files (wchar of /proc/self/io) for each byte of a random overwrite, after as many before.\n\
             space ampl.: allocated bytes after that for each byte of keys and values.",
            together(*value)
        ));
    }
}
