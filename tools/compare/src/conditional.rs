//! The load of conditional writes: clients increment counters, each with one request that must
//! find the value that it expects, or with a script.
//!
//! Invariant: a measurement has a result only if each counter ends at the number of increments that
//! the store has acknowledged. A store only has to implement [`Session`].

use std::cell::RefCell;
use std::net::SocketAddr;
use std::rc::Rc;
use std::time::{Duration, Instant};

use tokio::task::{JoinSet, LocalSet};
use tokio::time::{sleep, timeout};

use crate::Fallible;
use crate::load::REPLY_TIMEOUT;
use crate::options::Conditional;
use crate::process::check_interrupted;
use crate::window::{Contention, Run, Window};

/// A value begins with its counter, as this many decimal digits.
pub const DIGITS: usize = 12;
/// How many keys a client has to itself, unless its pipeline is deeper.
const OWN_KEYS: usize = 16;

/// What is done with a counter.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// Writes 0, without a condition.
    Create,
    /// A linearizable read.
    Read,
    /// Writes the next number if the counter has this one.
    CompareAndSet(u64),
    /// Lets the store compute the next number.
    Script,
}

/// One connection to a node.
pub trait Session: Sized + 'static {
    async fn connect(node: SocketAddr) -> Fallible<Self>;

    /// Sends all requests at once. Returns the number that each has found, or 0 for `Create`.
    async fn exchange(
        &mut self,
        requests: &[(&str, Action)],
        values: &Values,
    ) -> Fallible<Vec<u64>>;
}

/// The two keys in which the workloads on pairs keep a counter.
pub fn pair_of(key: &str) -> [String; 2] {
    [format!("{key}a"), format!("{key}b")]
}

/// The number that both keys of a pair have.
pub fn number_of_pair([first, second]: [u64; 2]) -> Fallible<u64> {
    match first == second {
        true => Ok(first),
        false => Err(format!("one key of a pair is {first}, and the other {second}").into()),
    }
}

/// Converts between numbers and values of the measured size.
#[derive(Clone)]
pub struct Values {
    padding: Rc<[u8]>,
}

impl Values {
    /// The values are as long as `model`, but have at least [`DIGITS`] bytes.
    pub fn like(model: &[u8]) -> Self {
        Values { padding: model.get(DIGITS..).unwrap_or_default().into() }
    }

    pub fn encode(&self, number: u64) -> Vec<u8> {
        [format!("{number:0DIGITS$}").as_bytes(), &self.padding].concat()
    }

    pub fn decode(&self, value: &[u8]) -> Fallible<u64> {
        match value.split_at_checked(DIGITS) {
            Some((digits, rest)) if *rest == *self.padding => Ok(str::from_utf8(digits)?.parse()?),
            _ => Err("the store answered with a value that nobody has written".into()),
        }
    }
}

/// What one measurement does.
pub struct Load<'a> {
    pub workload: Conditional,
    /// The connections are spread over these nodes.
    pub nodes: &'a [SocketAddr],
    pub connections: u16,
    pub pipe: u16,
    pub values: Values,
}

/// The type of [`measure`] for one kind of store.
pub type Measure = fn(&Load<'_>, &dyn Fn() -> Fallible<Window>) -> Fallible<Run>;

/// Runs one measurement on new keys, in the window that `begin` returns once they exist.
pub fn measure<S: Session>(load: &Load<'_>, begin: &dyn Fn() -> Fallible<Window>) -> Fallible<Run> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, async {
        let clients = prepare::<S>(load).await?;
        let window = Rc::new(RefCell::new(begin()?));
        let mut running = JoinSet::new();
        for client in clients {
            running.spawn_local(client.keep_busy(load.workload, load.pipe.into(), window.clone()));
        }
        let mut clients = Vec::new();
        while let Some(ended) = running.join_next().await {
            clients.push(ended??);
        }
        check_counters(&mut clients, load.workload).await?;
        let window = Rc::into_inner(window).ok_or("a connection did not end")?;
        let successes = || clients.iter().map(|it| it.successes);
        let contention = load.workload.is_hot().then(|| Contention {
            fewest: successes().min().unwrap_or(0),
            most: successes().max().unwrap_or(0),
            attempts: clients.iter().map(|it| it.attempts).sum(),
        });
        Ok(Run { contention, ..window.into_inner().finish()? })
    })
}

/// Connects the clients, and creates their keys.
async fn prepare<S: Session>(load: &Load<'_>) -> Fallible<Vec<Client<S>>> {
    let (prefix, mut clients) = (rand::random::<u32>(), Vec::new());
    let is_hot = load.workload.is_hot();
    let count = if is_hot { 1 } else { OWN_KEYS.max(load.pipe.into()) };
    for (at, node) in load.nodes.iter().cycle().take(load.connections.into()).enumerate() {
        check_interrupted()?;
        let first = if is_hot { 0 } else { at * count };
        let keys = (first..first + count).map(|number| format!("{prefix:08x}{number:08}"));
        let mut client = Client {
            session: timeout(REPLY_TIMEOUT, S::connect(*node)).await??,
            values: load.values.clone(),
            keys: keys.collect(),
            increments: vec![0; count],
            successes: 0,
            attempts: 0,
        };
        if at == 0 || !is_hot {
            client.for_all_keys(Action::Create).await?;
        }
        clients.push(client);
    }
    Ok(clients)
}

async fn check_counters<S: Session>(
    clients: &mut [Client<S>],
    workload: Conditional,
) -> Fallible<()> {
    let total = clients.iter().flat_map(|it| &it.increments).sum();
    for client in clients {
        let found = client.for_all_keys(Action::Read).await?;
        for ((key, found), own) in client.keys.iter().zip(found).zip(&client.increments) {
            let successes = if workload.is_hot() { total } else { *own };
            if found != successes {
                return Err(
                    format!("the counter {key} is {found} after {successes} successes").into()
                );
            }
        }
    }
    Ok(())
}

struct Client<S> {
    session: S,
    values: Values,
    keys: Vec<String>,
    /// For each key, all acknowledged increments of this client, also those outside the window.
    increments: Vec<u64>,
    /// The increments and the attempted writes within the window.
    successes: u64,
    attempts: u64,
}

impl<S: Session> Client<S> {
    async fn exchange(&mut self, requests: &[(usize, Action)]) -> Fallible<Vec<u64>> {
        check_interrupted()?;
        let requests = Vec::from_iter(requests.iter().map(|(at, it)| (&*self.keys[*at], *it)));
        timeout(REPLY_TIMEOUT, self.session.exchange(&requests, &self.values)).await?
    }

    async fn for_all_keys(&mut self, action: Action) -> Fallible<Vec<u64>> {
        self.exchange(&Vec::from_iter((0..self.keys.len()).map(|at| (at, action)))).await
    }

    async fn keep_busy(
        mut self,
        workload: Conditional,
        pipe: usize,
        window: Rc<RefCell<Window>>,
    ) -> Fallible<Self> {
        let mut expected = vec![0; self.keys.len()];
        let mut places = (0..self.keys.len()).cycle();
        // The latency of an increment includes its failed attempts.
        let mut began = Instant::now();
        let mut attempt_took = Duration::ZERO;
        while !window.borrow().is_closed() {
            if workload == Conditional::HotJitter {
                // Without a pause the clients keep their order, and the first one always wins.
                sleep(attempt_took.mul_f64(rand::random())).await;
            }
            let attempt_began = Instant::now();
            if workload == Conditional::HotJitter {
                expected = self.for_all_keys(Action::Read).await?;
            }
            let action = |at: usize| match workload {
                Conditional::HotScript => Action::Script,
                _ => Action::CompareAndSet(expected[at]),
            };
            let requests = Vec::from_iter(places.by_ref().take(pipe).map(|at| (at, action(at))));
            let mut done = 0;
            for ((at, _), found) in requests.iter().zip(self.exchange(&requests).await?) {
                let is_done = workload == Conditional::HotScript || found == expected[*at];
                if !is_done && !workload.is_hot() {
                    return Err(
                        format!("a write to {} failed without a rival", self.keys[*at]).into()
                    );
                }
                expected[*at] = found + u64::from(is_done);
                self.increments[*at] += u64::from(is_done);
                done += u64::from(is_done);
            }
            attempt_took = attempt_began.elapsed();
            let mut window = window.borrow_mut();
            if window.is_open() {
                self.successes += done;
                self.attempts += requests.len() as u64;
            }
            if done > 0 {
                window.count(done, began)?;
                began = Instant::now();
            }
        }
        Ok(self)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashMap;

    use super::*;

    /// The port of a fake node says how it behaves.
    const CORRECT: u16 = 1;
    const IGNORES_CONDITIONS: u16 = 2;
    const LOSES_WRITES: u16 = 3;
    const IS_ALWAYS_LATE: u16 = 4;

    thread_local! {
        static COUNTERS: RefCell<HashMap<String, u64>> = RefCell::default();
    }

    struct Fake(u16);

    impl Fake {
        fn apply(&self, counter: &mut u64, action: Action) -> u64 {
            let found = *counter;
            match (action, self.0) {
                (Action::Create | Action::Read, _) => {}
                (Action::CompareAndSet(expected), IGNORES_CONDITIONS) => {
                    *counter = expected + 1;
                    return expected;
                }
                (Action::CompareAndSet(expected), IS_ALWAYS_LATE) => return expected + 1,
                (Action::CompareAndSet(expected), _) if expected != found => {}
                (_, LOSES_WRITES) => {}
                _ => *counter += 1,
            }
            found
        }
    }

    impl Session for Fake {
        async fn connect(node: SocketAddr) -> Fallible<Self> {
            Ok(Fake(node.port()))
        }

        async fn exchange(
            &mut self,
            requests: &[(&str, Action)],
            _: &Values,
        ) -> Fallible<Vec<u64>> {
            tokio::task::yield_now().await;
            let apply = |(key, action): &(&str, Action)| {
                COUNTERS
                    .with_borrow_mut(|it| self.apply(it.entry((*key).into()).or_default(), *action))
            };
            Ok(requests.iter().map(apply).collect())
        }
    }

    fn run(workload: Conditional, ports: [u16; 2], pipe: u16) -> Result<Run, String> {
        let nodes = &ports.map(|port| SocketAddr::from(([127, 0, 0, 1], port)));
        let load = Load { workload, nodes, connections: 2, pipe, values: Values::like(b"") };
        measure::<Fake>(&load, &|| Window::new(&[], 0.02)).map_err(|error| error.to_string())
    }

    #[test]
    fn counts_the_successes_of_each_client() {
        for pipe in [1, 3, 40] {
            let own = run(Conditional::Cas, [CORRECT; 2], pipe).unwrap();
            assert!(own.operations > 0 && own.contention.is_none());
        }
        for workload in [Conditional::HotCas, Conditional::HotJitter, Conditional::HotScript] {
            let hot = run(workload, [CORRECT; 2], 1).unwrap();
            let Contention { fewest, most, attempts } = hot.contention.unwrap();
            assert_eq!(fewest + most, hot.operations);
            assert!(attempts >= hot.operations);
        }
    }

    #[test]
    fn shows_a_client_that_never_succeeds() {
        let run = run(Conditional::HotCas, [CORRECT, IS_ALWAYS_LATE], 1).unwrap();
        let contention = run.contention.unwrap();
        assert_eq!((contention.fewest, contention.most), (0, run.operations));
    }

    #[test]
    fn fails_if_a_counter_differs_from_the_successes() {
        let cases = [
            (Conditional::HotCas, IGNORES_CONDITIONS, "successes"),
            (Conditional::HotScript, LOSES_WRITES, "is 0 after"),
            (Conditional::Cas, IS_ALWAYS_LATE, "without a rival"),
        ];
        for (workload, port, words) in cases {
            let error = run(workload, [port; 2], 1).unwrap_err();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn values_have_the_measured_size() {
        let values = Values::like(&[7; 100]);
        assert_eq!(values.encode(42).len(), 100);
        assert_eq!(values.decode(&values.encode(42)).unwrap(), 42);
        assert!(values.decode(&values.encode(42)[..99]).is_err());
        assert!(values.decode(&[7; 100]).is_err());
    }
}
