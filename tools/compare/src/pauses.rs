//! Measures what the clients of a store notice while one of its three nodes pauses again and again.
//!
//! The load is an open loop: each request is due at a fixed time, and its latency counts from then.
//! A closed loop would send nothing during a pause, and so miss most of the requests that wait for it.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;
use std::time::{Duration, Instant};

use crate::Fallible;
use crate::load::{Protocol, REPLY_TIMEOUT, Work};
use crate::process::{Process, check_interrupted, is_interrupted};
use crate::stores::Cluster;
use crate::stores::victim::{Caller, Front, Victim};
use crate::window::Data;

/// The node pauses for this long in each [`PERIOD`].
const PAUSE: Duration = Duration::from_millis(200);
const PERIOD: Duration = Duration::from_secs(1);
/// The connections of each front. Half of them write, and half read.
const CONNECTIONS: u32 = 100;
/// The time between two requests of a connection. It exceeds a pause, so that a request which waits
/// does not delay the next one, and it does not divide the period.
const INTERVAL: Duration = Duration::from_millis(253);

const HEAD: &str = "\
| store | node that pauses | op | p50 ms | p99 ms | p99.9 ms | p99 ms before it has adapted |
|---|---|---|---|---|---|---|
";

/// The lengths of a measurement's two parts.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// The time that a store gets to adapt to the pauses.
    pub adapt: Duration,
    pub measured: Duration,
}

/// One answered request.
struct Sample {
    front: usize,
    write: bool,
    /// When it was due, from the beginning of the measurement.
    due: Duration,
    latency: Duration,
}

impl Front {
    /// The front at `addr` of a store whose protocol is written by hand.
    pub fn of<P: Protocol + 'static>(
        name: &'static str,
        addr: SocketAddr,
        protocol: impl Fn() -> P + Send + Sync + 'static,
    ) -> Self {
        let dial = move || {
            let mut protocol = protocol();
            let mut stream = TcpStream::connect(addr)?;
            stream.set_nodelay(true)?;
            stream.set_read_timeout(Some(REPLY_TIMEOUT))?;
            protocol.greet(&mut stream)?;
            let caller = move |work: &Work<'_>, key| call(&mut protocol, &mut stream, work, key);
            Ok(Box::new(caller) as Caller)
        };
        Front { name, dial: Arc::new(dial) }
    }
}

fn call(
    protocol: &mut impl Protocol,
    stream: &mut TcpStream,
    work: &Work<'_>,
    key: u32,
) -> Fallible<()> {
    let mut out = Vec::new();
    let mut awaited = protocol.requests(work, &[key], &mut out)?;
    stream.write_all(&out)?;
    let mut unread = Vec::new();
    let mut buffer = [0; 4096];
    while awaited > 0 {
        if let Some(bytes) = protocol.reply(work, &unread)? {
            unread.drain(..bytes);
            awaited -= 1;
            continue;
        }
        match stream.read(&mut buffer)? {
            0 => return Err("the store closed a connection".into()),
            read => unread.extend_from_slice(&buffer[..read]),
        }
    }
    Ok(())
}

/// Measures each store while it is healthy, and with each of its victims. Returns the table.
pub fn table(clusters: &[Cluster], data: &Data, timing: Timing) -> Fallible<String> {
    let mut table = HEAD.to_owned();
    for cluster in clusters {
        let victims = cluster.victims.as_ref().expect("other stores are left out")()?;
        let healthy = Timing { adapt: Duration::ZERO, ..timing };
        eprintln!("Measuring {} without pauses", cluster.store.name());
        let samples = measure(&victims[0].fronts, None, data, healthy)?;
        table += &rows(&victims[0].fronts, "none", &samples, healthy);
        for Victim { role, server, fronts } in victims {
            eprintln!("Measuring {} while {role} pauses", cluster.store.name());
            let samples = measure(&fronts, Some(&cluster.servers[server]), data, timing)?;
            table += &rows(&fronts, role, &samples, timing);
        }
    }
    Ok(table)
}

fn measure(
    fronts: &[Front],
    victim: Option<&Process>,
    data: &Data,
    timing: Timing,
) -> Fallible<Vec<Sample>> {
    // All connections are open by then.
    let began = Instant::now() + Duration::from_secs(1);
    let end = began + timing.adapt + timing.measured;
    let converse = |front: usize, number: u32| {
        let mut caller = (fronts[front].dial)()?;
        let write = number.is_multiple_of(2);
        let work = Work { write, command: None, value: &data.value };
        let mut samples = Vec::new();
        let mut due = began + INTERVAL * number / CONNECTIONS;
        while due < end && !is_interrupted() {
            sleep_until(due);
            caller(&work, rand::random_range(0..data.keys))?;
            samples.push(Sample { front, write, due: due - began, latency: due.elapsed() });
            due += INTERVAL;
        }
        Fallible::Ok(samples)
    };
    std::thread::scope(|scope| {
        let mut threads = Vec::new();
        for front in 0..fronts.len() {
            // An error cannot leave its thread, but its text can.
            let run = move |number| converse(front, number).map_err(|error| error.to_string());
            threads.extend((0..CONNECTIONS).map(|number| scope.spawn(move || run(number))));
        }
        let mut next_pause = began;
        while let Some(victim) = victim.filter(|_| next_pause < end && !is_interrupted()) {
            sleep_until(next_pause);
            victim.pause_for(PAUSE)?;
            next_pause += PERIOD;
        }
        let mut samples = Vec::new();
        for thread in threads {
            samples.extend(thread.join().map_err(|_| "a connection has panicked")??);
        }
        check_interrupted()?;
        Ok(samples)
    })
}

fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}

/// The rows of one measurement: the writes and the reads of each front.
fn rows(fronts: &[Front], role: &str, samples: &[Sample], timing: Timing) -> String {
    let mut rows = String::new();
    for (front, Front { name, .. }) in fronts.iter().enumerate() {
        for (write, op) in [(true, "put"), (false, "get")] {
            let own = samples.iter().filter(|it| it.front == front && it.write == write);
            let quantile = |quantile: f64, has_adapted: bool| {
                let part = own.clone().filter(|it| (it.due >= timing.adapt) == has_adapted);
                quantile_ms(part.map(|it| it.latency).collect(), quantile)
            };
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|it| quantile(it, true));
            let early = quantile(0.99, false);
            rows += &format!("| {name} | {role} | {op} | {p50} | {p99} | {p999} | {early} |\n");
        }
    }
    rows
}

/// A quantile in milliseconds, or a dash without any latency.
fn quantile_ms(mut latencies: Vec<Duration>, quantile: f64) -> String {
    latencies.sort_unstable();
    let rank = (latencies.len() as f64 * quantile).ceil() as usize;
    let found = rank.checked_sub(1).map(|at| latencies[at]);
    found.map_or_else(|| "–".to_owned(), |it| format!("{:.1}", it.as_secs_f64() * 1e3))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quantile_is_the_least_latency_that_its_share_does_not_exceed() {
        let latencies = || Vec::from_iter((1..=1_000).rev().map(Duration::from_millis));
        let found = [0.5, 0.99, 0.999].map(|it| quantile_ms(latencies(), it));
        assert_eq!(found, ["500.0", "990.0", "999.0"]);
        assert_eq!(quantile_ms(Vec::new(), 0.5), "–");
    }
}
