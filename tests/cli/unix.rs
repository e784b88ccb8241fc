//! `lease run` and `watch` as Unix programs: in process groups and pipes, as the first process of a
//! container, under limits, and before their cluster runs.

use std::io::{BufRead, BufReader};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, Stdio};

use rustix::process::{Pid, Signal, kill_process, kill_process_group};

use super::lease_run::{lease_run, wait_until};
use super::process::{Peer, Running, directory, ringdove};
use super::tools::free_addr;
use crate::tools::environment;

/// Reports each SIGUSR1, and ends at SIGUSR2.
const REPORTER: &str = r#"
    trap "echo got" USR1; trap "exit 3" USR2; echo ready
    i=0; while [ $((i += 1)) -lt 6000 ]; do sleep 0.1 & wait $!; done"#;

/// `WRAPPER… ringdove LINE`.
fn wrapped(wrapper: &[&str], line: &str) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).arg(env!("CARGO_BIN_EXE_ringdove")).args(line.split(' '));
    command.envs(environment()).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

fn children(parent: Pid) -> Vec<Pid> {
    let path = format!("/proc/{0}/task/{0}/children", parent.as_raw_pid());
    let ids = std::fs::read_to_string(path).expect("it runs");
    ids.split_whitespace().filter_map(|id| Pid::from_raw(id.parse().ok()?)).collect()
}

#[test]
fn a_signal_for_the_process_group_reaches_the_command_once() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for script in [REPORTER.to_owned(), format!("exec setsid sh -c '{REPORTER}'")] {
        let holder = Running::start(lease_run(&peer.addr, "--ttl 1h", &script));
        assert_eq!(holder.line(), "ready");
        wait_until("the witness runs", || children(holder.id()).len() == 2);
        let before = children(holder.id());
        kill_process_group(holder.id(), Signal::USR1).expect("its child");
        assert_eq!(holder.line(), "got");
        wait_until("the holder has handled the signal", || children(holder.id()) != before);
        holder.signal(Signal::USR1);
        assert_eq!(holder.line(), "got");
        holder.signal(Signal::USR2);
        assert_eq!(holder.end().with(3).out, "", "{script}");
    }
}

#[test]
fn the_holder_ends_by_sigint_only_if_its_command_does() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let status = |script| lease_run(&peer.addr, "--ttl 1h", script).status().expect("it runs");
    // A test in the background inherits SIGINT as ignored.
    let interrupted = status("exec env --default-signal=INT sh -c 'kill -INT $$'");
    assert_eq!(interrupted.signal(), Some(Signal::INT.as_raw()));
    assert_eq!(status("exit 130").code(), Some(130));
}

#[test]
fn descendants_finish_their_output_under_the_lease() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    let inspect =
        format!("{} lease inspect job --endpoint {}", env!("CARGO_BIN_EXE_ringdove"), peer.addr);
    let script = format!("(sleep 0.5; {inspect}) & exit 4");
    let told = Running::start(lease_run(&peer.addr, "--ttl 1h --grace 1m", &script)).end().with(4);
    assert!(told.out.starts_with("holder") && told.err.is_empty(), "{}{}", told.out, told.err);
}

#[test]
fn commands_that_wait_may_start_before_the_cluster() {
    let addr = free_addr().to_string();
    let start = |line: &str| {
        let mut command = ringdove(&["--endpoint", &addr]);
        command.args(line.split(' '));
        Running::start(command)
    };
    for line in ["lease run a -- true", "lease acquire a --wait 300ms", "watch k --for 300ms"] {
        start(line).end().with(6);
    }
    let waiting =
        ["lease run a --wait forever -- echo ran", "lease acquire b --wait 5m", "watch k -n 1"]
            .map(start);
    let feed = start("watch --prefix k");
    waiting.iter().chain([&feed]).for_each(|command| command.notes("keeps trying"));
    let dir = directory();
    let data = dir.path().to_str().expect("UTF-8");
    let _peer = Peer::serving(&["start", "--listen", &addr, "--data", data]);
    for command in waiting {
        assert_eq!(command.end().with(0).out.lines().count(), 1);
    }
    assert_eq!(feed.line(), "started");
}

#[test]
fn a_watch_ends_with_its_reader_although_nothing_changes() {
    let dir = directory();
    let peer = Peer::start(dir.path());
    for what in ["k", "--prefix=k"] {
        let mut command = ringdove(&["watch", what, "--for", "5m", "--endpoint", &peer.addr]);
        let mut watch = command.spawn().expect("it runs");
        let out = watch.stdout.take().expect("piped");
        BufReader::new(out).read_line(&mut String::new()).expect("a line");
        wait_until("the watch ends", || watch.try_wait().expect("its child").is_some());
        assert!(watch.wait().expect("its child").success());
    }
}

#[test]
#[ignore = "needs root"]
fn sigterm_ends_the_first_process_of_a_container() {
    let start = |line: String| {
        Running::start(wrapped(&["unshare", "--kill-child", "--pid", "--mount-proc"], &line))
    };
    let terminate = |container: Running| {
        kill_process(children(container.id())[0], Signal::TERM).expect("its descendant");
        container.end().with(143);
    };
    for line in ["watch k", "lease acquire a --wait 5m", "lease run a --wait 5m -- true"] {
        let container = start(format!("--endpoint {} {line}", free_addr()));
        container.notes("keeps trying");
        terminate(container);
    }
    let dir = directory();
    let peer = Peer::start(dir.path());
    let line = "lease run a --ttl 1h -- tail -f /proc/version";
    let container = start(format!("--endpoint {} {line}", peer.addr));
    container.line();
    terminate(container);
    peer.typed("lease inspect a").with(3);
}

#[test]
fn the_allocator_fits_a_limit_and_its_settings_stay_in_ringdove() {
    // Just above the gibibyte that the allocator reserves by default.
    let limited = ["sh", "-c", r#"ulimit -d 1060864; exec "$0" "$@""#];
    let dir = directory();
    let start = format!("start --shards 1 --listen 127.0.0.1:0 --data {}", dir.path().display());
    let peer = Peer::run_by(wrapped(&limited, &start));
    peer.says("serving cluster ");
    let status = std::fs::read_to_string(format!("/proc/{}/status", peer.child.id()));
    assert!(status.expect("it runs").contains("THP_enabled:\t0"));

    let script = "env | grep MIMALLOC; grep -E 'THP_enabled|SigBlk' /proc/self/status";
    let alone = Command::new("sh").args(["-c", script]).output().expect("it runs");
    let mut command = wrapped(&limited, &format!("lease run a --endpoint {} -- sh -c", peer.addr));
    command.arg(script);
    assert_eq!(Running::start(command).end().with(0).out.as_bytes(), alone.stdout);
}

#[test]
fn a_node_of_256_mib_with_several_shards_serves_a_burst_of_the_largest_reads() {
    use std::io::{self, Read, Write};
    use std::net::TcpStream;

    const VALUE_BYTES: u64 = 8 << 20;
    let limited = ["sh", "-c", r#"ulimit -d 262144; exec "$0" "$@""#];
    let dir = directory();
    let start = format!("start --shards 4 --listen 127.0.0.1:0 --data {}", dir.path().display());
    let peer = Peer::run_by(wrapped(&limited, &start));
    peer.says("serving cluster ");
    let connect = || TcpStream::connect(&peer.addr).unwrap();
    let mut writer = connect();
    write!(writer, "*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${VALUE_BYTES}\r\n").unwrap();
    writer.write_all(&[&vec![b'v'; VALUE_BYTES as usize][..], b"\r\n"].concat()).unwrap();
    let mut reply = [0; 5];
    writer.read_exact(&mut reply).unwrap();
    assert_eq!(&reply, b"+OK\r\n");

    // Together the replies are larger than the node's memory.
    let readers = Vec::from_iter((0..60).map(|_| connect()));
    std::thread::scope(|scope| {
        for mut reader in readers {
            scope.spawn(move || {
                reader.write_all(b"GET k\r\n").unwrap();
                let mut head = [0; 10];
                reader.read_exact(&mut head).unwrap();
                assert_eq!(&head, b"$8388608\r\n");
                let read = io::copy(&mut reader.take(VALUE_BYTES), &mut io::sink());
                assert_eq!(read.unwrap(), VALUE_BYTES);
            });
        }
    });
}
