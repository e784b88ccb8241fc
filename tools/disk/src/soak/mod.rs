//! The soak test: runs a real node for minutes, replaces its live data several times over, kills it
//! at random moments, and checks every read.
//!
//! `writer` changes keys, and `model` knows what they must hold. `node` is the process. `record`
//! takes samples, and `plot` draws them.

mod model;
mod node;
mod plot;
mod record;
mod writer;

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

use clap::Args;
use rand::rngs::ChaCha8Rng;
use rand::{RngExt, SeedableRng};
use ringdove::client::{Client, ClientOptions};
use ringdove::rt::block_on;

use crate::files;
use crate::table;
use crate::units::{self, in_mib};
use model::{State, VALUE_MEAN};
use node::Node;
use record::Record;
use writer::{Shared, Writer, lock};

/// The number of writers, each of which has one request in flight.
const WRITERS: u32 = 32;

/// The options of the `soak` command.
#[derive(Debug, Args)]
pub struct Soak {
    /// How long to replace data, after the node was filled
    #[arg(long, default_value_t = 10.0)]
    minutes: f64,
    /// How much live data to keep
    #[arg(long, default_value = "1GiB", value_parser = units::bytes)]
    live: u64,
    /// Draw disk use, live data and latency over time into this file
    #[arg(long, value_name = "FILE")]
    svg: Option<PathBuf>,
    /// The ringdove binary; the one beside this tool unless given
    #[arg(long, value_name = "FILE")]
    binary: Option<PathBuf>,
    /// The address of the node
    #[arg(long, default_value = "127.0.0.1:17550")]
    listen: SocketAddr,
    /// Seconds between two kills, on average; 0 for none
    #[arg(long, default_value_t = 30.0)]
    kill_every: f64,
    /// The seed of the changes and the moments of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Where to make the temporary directory
    #[arg(long, default_value_os_t = std::env::temp_dir())]
    dir: PathBuf,
}

impl Soak {
    /// Runs the test and prints the result. Returns whether nothing was lost.
    pub fn run(&self) -> Result<bool, String> {
        let place = files::temporary(&self.dir)?;
        let mut node = Node::start(&self.binary()?, place.path(), self.listen)?;
        let (shared, mut record) = (Shared::default(), Record::default());
        let kills = self.soak(&mut node, &shared, &mut record)?;
        table::print(&record.rows(&shared, kills));
        if let Some(file) = &self.svg {
            let drawn = plot::draw(&record.samples);
            std::fs::write(file, drawn).map_err(|why| format!("{}: {why}", file.display()))?;
        }
        let lost = lock(&shared.lost);
        lost.iter().take(20).for_each(|what| eprintln!("LOST {what}"));
        Ok(lost.is_empty())
    }

    /// Lets all writers work until the time is over, kills the node once more, and lets them read
    /// everything. Returns the number of kills.
    fn soak(&self, node: &mut Node, shared: &Shared, record: &mut Record) -> Result<u64, String> {
        let client = self.connect(Duration::from_secs(30))?;
        let keys = u32::try_from(self.live / VALUE_MEAN).map_err(|_| "that is too much data")?;
        let each = keys.div_ceil(WRITERS);
        std::thread::scope(|scope| {
            let writers = (0..WRITERS).map(|number| {
                let rng = ChaCha8Rng::seed_from_u64(self.seed.rotate_left(32) ^ u64::from(number));
                let keys = vec![State::default(); each as usize];
                let (client, first) = (client.clone(), number * each);
                let writer = Writer { client, shared, rng, first, keys };
                scope.spawn(|| writer.run())
            });
            let writers: Vec<_> = writers.collect();
            let kills = self.watch(node, shared, u64::from(each * WRITERS), record);
            shared.stop.store(true, Relaxed);
            let kills = kills.and_then(|kills| node.kill_and_start().map(|()| kills + 1));
            let ended = writers.into_iter().map(|writer| writer.join().expect("no writer panics"));
            let ended: Result<Vec<()>, String> = ended.collect();
            kills.and_then(|kills| ended.map(|_| kills))
        })
    }

    fn binary(&self) -> Result<PathBuf, String> {
        if let Some(binary) = &self.binary {
            return Ok(binary.clone());
        }
        let tool = std::env::current_exe().map_err(|why| why.to_string())?;
        Ok(tool.parent().unwrap_or(Path::new(".")).join("ringdove"))
    }

    /// Connects as soon as the node listens.
    fn connect(&self, timeout: Duration) -> Result<Client, String> {
        let end = Instant::now() + Duration::from_secs(60);
        loop {
            let options = ClientOptions { timeout, ..ClientOptions::default() };
            match block_on(Client::connect(&[self.listen.to_string()], options)) {
                Ok(client) => return Ok(client),
                Err(why) if Instant::now() > end => return Err(why.what()),
                Err(_) => std::thread::sleep(Duration::from_millis(50)),
            }
        }
    }

    /// Samples once a second and kills the node now and then, until the time is over. Returns the
    /// number of kills.
    fn watch(
        &self,
        node: &mut Node,
        shared: &Shared,
        keys: u64,
        record: &mut Record,
    ) -> Result<u64, String> {
        let client = self.connect(Duration::from_millis(800))?;
        let mut rng = ChaCha8Rng::seed_from_u64(self.seed);
        let (begun, mut kills, mut filled) = (Instant::now(), 0, None);
        for second in 1.. {
            std::thread::sleep(Duration::from_secs(second).saturating_sub(begun.elapsed()));
            if filled.is_none() && shared.filled.load(Relaxed) == keys {
                filled = Some(begun.elapsed());
                let live = in_mib(shared.live.load(Relaxed).max(0) as u64);
                table::line(&format!(
                    "{live} in {keys} keys after {second} s; now they are replaced"
                ));
            }
            let killed = filled.is_some()
                && self.kill_every > 0.0
                && rng.random_bool((1.0 / self.kill_every).min(1.0));
            if killed {
                std::thread::sleep(Duration::from_millis(rng.random_range(0..500)));
                shared.away.store(true, Relaxed);
                node.kill_and_start()?;
                kills += 1;
            }
            let moment = (begun.elapsed(), filled.is_some(), killed);
            record.sample(&client, node, shared, moment)?;
            let over = filled.is_some_and(|at| begun.elapsed() - at >= self.time());
            if over || shared.stop.load(Relaxed) {
                break;
            }
        }
        Ok(kills)
    }

    fn time(&self) -> Duration {
        Duration::from_secs_f64(self.minutes * 60.0)
    }
}
