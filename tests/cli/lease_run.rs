//! `lease run`: what its command gets, and how it ends when signals come or the lease is lost.
//!
//! No command here runs for more than ten minutes, even if `lease run` fails to stop it.

use std::io::Write;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::process::{Ended, Peer, Running, directory, ringdove};
use super::stable::Three;
use crate::tools::TIMEOUT;

/// Prints its process ID, that of a descendant in another session, and that of the watchdog. Both
/// of its processes outlive SIGTERM.
const STUBBORN: &str = r#"
    setsid sh -c 'trap "" TERM; echo $$; exec sleep 600' | {
        read descendant; echo $$ $descendant $PPID
    } &
    trap 'echo terminated' TERM
    for _ in $(seq 6000); do sleep 0.1 & wait $!; done"#;

/// `lease run job FLAGS -- sh -c SCRIPT`, outside of the terminal's foreground process group.
pub(super) fn lease_run(endpoint: &str, flags: &str, script: &str) -> Command {
    let mut command = ringdove(&["lease", "run", "job", "--endpoint", endpoint]);
    command.args(flags.split_whitespace()).args(["--", "sh", "-c", script]).process_group(0);
    command
}

/// `lease run` with [`STUBBORN`], once all its processes run.
struct Stubborn {
    holder: Running,
    processes: [Pid; 2],
    watchdog: Pid,
}

impl Stubborn {
    fn start(endpoint: &str, flags: &str) -> Self {
        let holder = Running::start(lease_run(endpoint, flags, STUBBORN));
        let line = holder.line();
        let ids = line.split(' ').filter_map(|id| Pid::from_raw(id.parse().ok()?));
        let [command, descendant, watchdog] = Vec::from_iter(ids)[..] else { panic!("{line}") };
        let stubborn = Stubborn { holder, processes: [command, descendant], watchdog };
        assert!(stubborn.processes.iter().all(runs));
        stubborn
    }

    fn is_gone(&self) -> bool {
        !self.processes.iter().any(runs)
    }

    /// Waits for `lease run`, and checks that none of the command's processes has outlived it.
    fn end(self) -> Ended {
        let ended = self.holder.end();
        assert!(!self.processes.iter().any(runs), "{}", ended.err);
        ended
    }
}

/// Whether a process exists, and is no zombie.
fn runs(process: &Pid) -> bool {
    let stat = std::fs::read_to_string(format!("/proc/{}/stat", process.as_raw_pid()));
    stat.is_ok_and(|stat| !stat.contains(") Z "))
}

pub(super) fn wait_until(what: &str, mut is_so: impl FnMut() -> bool) {
    let until = Instant::now() + TIMEOUT;
    while !is_so() {
        assert!(Instant::now() < until, "never: {what}");
        std::thread::sleep(Duration::from_millis(20));
    }
}

#[test]
fn the_command_gets_the_number_and_the_streams_and_decides_the_exit_code() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let script = format!(
        "echo $RINGDOVE_FENCE; cat; {} lease inspect job --endpoint {} >&2; exit 42",
        env!("CARGO_BIN_EXE_ringdove"),
        peer.addr
    );
    let mut command = lease_run(&peer.addr, "--ttl 1h", &script);
    let mut child = command.stdin(Stdio::piped()).spawn().expect("it runs");
    let id = child.id();
    child.stdin.take().expect("piped").write_all(b"input").expect("it reads");
    let told = Ended::of(child.wait_with_output().expect("it ends")).with(42);
    let (fence, input) = told.out.split_once('\n').expect("two lines");
    assert_eq!(input, "input");
    assert!(told.err.contains(&format!(":{id}\nfence      {fence}\n")), "{}", told.err);
    peer.typed("lease inspect job").with(3);

    let run = |program: &str| {
        let words = ["lease", "run", "job", "--ttl", "1h", "--endpoint", &peer.addr, "--", program];
        Ended::of(ringdove(&words).output().expect("it runs"))
    };
    assert!(run("/no/such/program").with(127).err.contains("cannot be started"));
    run(dir.path().to_str().expect("UTF-8")).with(126);
    Running::start(lease_run(&peer.addr, "--ttl 1h", "kill -KILL $$")).end().with(137);

    peer.typed("lease acquire job --ttl 1h").with(0);
    let held = Running::start(lease_run(&peer.addr, "-o json", "echo ran")).end().with(9);
    assert!(held.out.is_empty() && held.err.contains("the command did not run"), "{}", held.err);
}

#[test]
fn what_the_command_leaves_behind_is_stopped() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let script = "trap '' TERM; setsid sleep 600 & echo $!";
    let told = Running::start(lease_run(&peer.addr, "--grace 100ms", script)).end().with(0);
    assert!(!Path::new("/proc").join(told.out.trim()).exists(), "{}", told.out);
    assert!(told.err.contains("stopped 1 process that the command had left"), "{}", told.err);
    peer.typed("lease inspect job").with(3);
}

#[test]
fn signals_reach_the_command_and_the_lease_is_held_until_it_ends() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let script = r#"
        for signal in HUP INT QUIT TERM USR1; do trap "echo $signal" $signal; done
        trap 'exit 3' USR2
        echo ready
        for _ in $(seq 6000); do sleep 0.1 & wait $!; done"#;
    // A signal that this test has inherited as ignored would stay ignored.
    let status = std::fs::read_to_string("/proc/self/status").expect("Linux");
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).expect("a mask");
    let ignored = u64::from_str_radix(ignored.trim(), 16).expect("a mask");
    let holder = Running::start(lease_run(&peer.addr, "--ttl 1h", script));
    assert_eq!(holder.line(), "ready");
    let signals = [Signal::HUP, Signal::INT, Signal::QUIT, Signal::TERM, Signal::USR1];
    for (signal, name) in signals.into_iter().zip(["HUP", "INT", "QUIT", "TERM", "USR1"]) {
        if ignored & (1 << (signal.as_raw() - 1)) == 0 {
            holder.signal(signal);
            assert_eq!(holder.line(), name);
        }
    }
    peer.typed("lease inspect job").with(0);
    holder.signal(Signal::USR2);
    holder.end().with(3);
    peer.typed("lease inspect job").with(3);
}

#[test]
fn commands_under_one_lease_take_turns_with_growing_numbers() {
    let three = Three::start();
    let dir = directory();
    let log = dir.path().join("log");
    let script = "echo $RINGDOVE_FENCE >>log; sleep 0.2; echo $RINGDOVE_FENCE >>log";
    let racers = Vec::from_iter((0..5).map(|racer| {
        let mut command = lease_run(&three.at(racer % 3).addr, "--wait forever", script);
        command.current_dir(dir.path());
        Running::start(command)
    }));
    racers.into_iter().for_each(|racer| drop(racer.end().with(0)));
    let log = std::fs::read_to_string(log).expect("they wrote it");
    let mut fences = Vec::from_iter(log.lines().map(|it| it.parse::<u64>().expect("a number")));
    assert!(fences.len() == 10 && fences.is_sorted(), "{log}");
    fences.dedup();
    assert_eq!(fences.len(), 5, "{log}");
}

#[test]
fn the_lease_outlasts_a_dead_node_and_is_lost_without_a_majority() {
    let mut three = Three::start();
    // It knows only the node that dies.
    let stubborn = Stubborn::start(&three.at(0).addr, "--ttl 8s --holder ann");
    three.peers[0] = None;
    // The wait is longer than the TTL, so only renewals at another node can keep the lease.
    let rival = three.at(1).typed("lease acquire job --wait 9s --timeout 30s").with(9);
    assert!(rival.err.contains("is held by ann"), "{}", rival.err);
    assert!(stubborn.processes.iter().all(runs));

    three.at(2).freeze();
    let told = stubborn.end().with(10);
    assert_eq!(told.out, "terminated\n", "SIGTERM comes once, before SIGKILL");
    for part in ["job is lost: the lease was not renewed in time", "the command was stopped"] {
        assert!(told.err.contains(part), "{part}: {}", told.err);
    }
    let refused = Running::start(lease_run(&three.at(1).addr, "--timeout 1s", "echo ran")).end();
    assert_eq!(refused.with(5).out, "");
}

#[test]
fn the_command_of_a_paused_holder_is_gone_before_the_next_holder_begins() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let stubborn = Stubborn::start(&peer.addr, "--ttl 8s");
    stubborn.holder.signal(Signal::STOP);
    peer.typed("lease acquire job --wait 1m --ttl 1h --holder bob").with(0);
    assert!(stubborn.is_gone());
    stubborn.holder.signal(Signal::CONT);
    stubborn.end().with(10);
    assert_eq!(peer.typed("lease inspect job -o json").with(0).json()["holder"], "bob");
}

#[test]
fn a_job_that_is_suspended_as_a_whole_does_not_wake_up_without_its_lease() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let stubborn = Stubborn::start(&peer.addr, "--ttl 4s");
    // Ctrl-Z suspends the process group, which the watchdog leaves once the command has started.
    let left = || rustix::process::getpgid(Some(stubborn.watchdog)) == Ok(stubborn.watchdog);
    wait_until("the watchdog has a group of its own", left);
    kill_process_group(stubborn.holder.id(), Signal::STOP).expect("its child");
    wait_until("the command is killed", || stubborn.is_gone());
    stubborn.holder.signal(Signal::CONT);
    stubborn.end().with(10);
}

#[test]
fn the_command_does_not_outlive_a_killed_holder_or_watchdog() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let stubborn = Stubborn::start(&peer.addr, "--ttl 1h");
    kill_process(stubborn.watchdog, Signal::KILL).expect("its descendant");
    let told = stubborn.end().with(1);
    assert!(told.err.contains("the command was killed, and the lease is released"), "{}", told.err);

    let stubborn = Stubborn::start(&peer.addr, "--ttl 1h --grace 200ms");
    stubborn.holder.signal(Signal::KILL);
    wait_until("the command is killed", || stubborn.is_gone() && !runs(&stubborn.watchdog));
    peer.typed("lease inspect job").with(0);
}

#[test]
fn a_lease_that_was_taken_away_ends_the_command_without_a_grace_period() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let stubborn = Stubborn::start(&peer.addr, "--ttl 10s -o json");
    let fence = peer.typed("lease inspect job -o json").with(0).json()["fence"].clone();
    peer.typed(&format!("lease release job {fence}")).with(0);
    let told = stubborn.end().with(10);
    assert_eq!(told.out, "", "it got no SIGTERM");
    assert_eq!(told.error()["code"], "lease_lost");
    assert_eq!(told.error()["message"], "job is lost: the lease has ended");
}

#[test]
fn a_suspend_of_the_machine_counts_against_the_lease() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let mut command =
        lease_run(&peer.addr, "--ttl 50m", r#"touch "$SUSPEND_FILE"; exec sleep 600"#);
    command.env("LD_PRELOAD", super::process::preloaded("suspend", dir.path()));
    command.env("SUSPEND_FILE", dir.path().join("suspended"));
    let told = Running::start(command).end().with(10);
    assert!(told.err.contains("job is lost"), "{}", told.err);
}
