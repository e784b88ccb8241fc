//! Helpers that run the command once, or a node in a process of its own.
//!
//! Invariant: every wait is for a condition, with a timeout. A node's process is ended when its
//! handle is dropped.

use std::io::{BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process, waitid};
use serde_json::Value;
use tempfile::TempDir;

use crate::tools::{TIMEOUT, environment, output_of};

pub fn ringdove(args: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_ringdove"));
    for (name, _) in std::env::vars().filter(|(name, _)| name.starts_with("RINGDOVE_")) {
        command.env_remove(name);
    }
    // Even a node that fails to start would leave its restore-detection file in /dev/shm.
    command.env("RINGDOVE_PAGES", env!("CARGO_TARGET_TMPDIR")).envs(environment());
    command.args(args).stdin(Stdio::null()).stdout(Stdio::piped()).stderr(Stdio::piped());
    command
}

/// How a command ended.
pub struct Ended {
    pub code: i32,
    pub out: String,
    pub err: String,
}

impl Ended {
    pub fn of(output: Output) -> Self {
        let text = |bytes: Vec<u8>| String::from_utf8(bytes).expect("text");
        let code = output.status.code().expect("it was not killed");
        Ended { code, out: text(output.stdout), err: text(output.stderr) }
    }

    /// Checks the exit code.
    pub fn with(self, code: i32) -> Self {
        assert_eq!(self.code, code, "out: {}\nerr: {}", self.out, self.err);
        self
    }

    pub fn json(&self) -> Value {
        serde_json::from_str(&self.out).unwrap_or_else(|error| panic!("{error}: {}", self.out))
    }

    /// The error object on standard error.
    pub fn error(&self) -> Value {
        let line = self.err.lines().last().unwrap_or_default();
        let value: Value =
            serde_json::from_str(line).unwrap_or_else(|error| panic!("{error}: {}", self.err));
        value["error"].clone()
    }
}

pub fn run(args: &[&str]) -> Ended {
    Ended::of(ringdove(args).output().expect("it runs"))
}

pub fn fed(args: &[&str], input: &[u8]) -> Ended {
    let mut child = ringdove(args).stdin(Stdio::piped()).spawn().expect("it runs");
    let mut stdin = child.stdin.take().expect("piped");
    let input = input.to_vec();
    let feeder = std::thread::spawn(move || drop(stdin.write_all(&input)));
    let ended = Ended::of(child.wait_with_output().expect("it ends"));
    feeder.join().expect("the input was written, or nobody wanted it");
    ended
}

/// Reads the lines of a stream on a thread, so that a wait for one can have a timeout.
fn lines_of(stream: impl Read + Send + 'static) -> Receiver<String> {
    let (sender, lines) = channel();
    std::thread::spawn(move || {
        for line in BufReader::new(stream).lines().map_while(Result::ok) {
            if sender.send(line).is_err() {
                return;
            }
        }
    });
    lines
}

/// A command that runs beside the test. It is killed when this is dropped.
pub struct Running {
    child: Child,
    out: Receiver<String>,
    err: Receiver<String>,
}

impl Running {
    pub fn start(mut command: Command) -> Self {
        let mut child = command.spawn().expect("it runs");
        let out = lines_of(child.stdout.take().expect("piped"));
        let err = lines_of(child.stderr.take().expect("piped"));
        Running { child, out, err }
    }

    pub fn id(&self) -> Pid {
        Pid::from_child(&self.child)
    }

    pub fn signal(&self, signal: Signal) {
        kill_process(self.id(), signal).expect("its child");
    }

    /// Waits for the next line of standard output.
    pub fn line(&self) -> String {
        let line = self.out.recv_timeout(TIMEOUT);
        line.unwrap_or_else(|error| panic!("{error}: {:?}", Vec::from_iter(self.err.try_iter())))
    }

    /// Waits for a line of standard error that contains `part`.
    pub fn notes(&self, part: &str) {
        let next = || self.err.recv_timeout(TIMEOUT).unwrap_or_else(|it| panic!("{part}: {it}"));
        while !next().contains(part) {}
    }

    /// Waits for its end. The result has the lines that were not read before.
    pub fn end(mut self) -> Ended {
        let rest = |lines: &Receiver<String>| {
            let mut text = String::new();
            loop {
                match lines.recv_timeout(TIMEOUT) {
                    Ok(line) => text += &format!("{line}\n"),
                    Err(RecvTimeoutError::Disconnected) => return text,
                    Err(RecvTimeoutError::Timeout) => panic!("it does not end: {text}"),
                }
            }
        };
        let (out, err) = (rest(&self.out), rest(&self.err));
        let code = self.child.wait().expect("it ends").code().expect("it was not killed");
        Ended { code, out, err }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

/// A node in a process of its own.
pub struct Peer {
    pub child: Child,
    _pages: TempDir,
    lines: Receiver<String>,
    pub addr: String,
}

impl Peer {
    pub fn start(data: &Path) -> Self {
        let data = data.to_str().expect("a path in UTF-8");
        Peer::serving(&["start", "--listen", "127.0.0.1:0", "--data", data, "--name", "ann"])
    }

    /// Starts a node, and waits until it serves a cluster.
    pub fn serving(args: &[&str]) -> Self {
        let peer = Peer::listening(args);
        peer.says("serving cluster ");
        peer
    }

    /// Starts a node, and waits only until it listens. It may still be waiting for other nodes.
    pub fn listening(args: &[&str]) -> Self {
        Peer::run_by(ringdove(args))
    }

    /// Starts a node with this command.
    pub fn run_by(mut command: Command) -> Self {
        let pages = tempfile::tempdir().expect("a temporary directory");
        let mut child = command.env("RINGDOVE_PAGES", pages.path()).spawn().expect("it runs");
        let lines = lines_of(child.stdout.take().expect("piped"));
        let mut peer = Peer { child, _pages: pages, lines, addr: String::new() };
        let listening = peer.says("listening on ");
        let words: Vec<&str> = listening.split([' ', ',', ';']).collect();
        peer.addr = words[2].to_owned();
        peer
    }

    /// Waits for a line of the node's output that begins with `front`.
    pub fn says(&self, front: &str) -> String {
        loop {
            let line = self.lines.recv_timeout(TIMEOUT);
            let line = line.unwrap_or_else(|error| panic!("it never said {front:?}: {error}"));
            if line.starts_with(front) {
                return line;
            }
        }
    }

    pub fn run(&self, args: &[&str]) -> Ended {
        run(&[args, &["--endpoint", &self.addr]].concat())
    }

    /// Runs a command whose words have no blanks.
    pub fn typed(&self, line: &str) -> Ended {
        self.run(&Vec::from_iter(line.split(' ')))
    }

    /// Repeats a command while it reports a state that will pass, and returns its next result.
    /// `is_pending` must name that state exactly, so that no other error is hidden.
    pub fn wait_while(&self, line: &str, is_pending: impl Fn(&Ended) -> bool) -> Ended {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let ended = self.typed(line);
            if !is_pending(&ended) {
                return ended;
            }
            assert!(Instant::now() < deadline, "{line}: {}{}", ended.out, ended.err);
            std::thread::sleep(Duration::from_millis(50));
        }
    }

    /// Repeats a command that must succeed each time, until it shows what is wanted.
    pub fn eventually(&self, line: &str, is_done: impl Fn(&Ended) -> bool) -> Ended {
        self.wait_while(line, |it| it.code == 0 && !is_done(it)).with(0)
    }

    /// Waits until a key that is being written can be read with these arguments of `get`.
    pub fn wait_for_key(&self, arguments: &str) {
        self.wait_while(&format!("get {arguments}"), |it| it.code == 3).with(0);
    }

    pub fn fed(&self, args: &[&str], input: &[u8]) -> Ended {
        fed(&[args, &["--endpoint", &self.addr]].concat(), input)
    }

    /// Suspends the process with SIGSTOP, and returns once none of its threads runs.
    pub fn freeze(&self) {
        let id = Pid::from_child(&self.child);
        kill_process(id, Signal::STOP).expect("its child");
        // On a busy machine the signal reaches the threads later than this call returns.
        let stopped = waitid(WaitId::Pid(id), WaitIdOptions::STOPPED).expect("its child");
        assert!(stopped.is_some_and(|status| status.stopped()));
    }

    /// Lets a frozen process go on.
    pub fn thaw(&self) {
        kill_process(Pid::from_child(&self.child), Signal::CONT).expect("its child");
    }

    /// Asks the node to stop, as a service manager does, and returns its exit code.
    pub fn stop(mut self) -> i32 {
        kill_process(Pid::from_child(&self.child), Signal::TERM).expect("its child");
        self.says("stopped; ");
        self.child.wait().expect("it ends").code().expect("it ended by itself")
    }
}

impl Drop for Peer {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

pub fn directory() -> TempDir {
    tempfile::tempdir().expect("a temporary directory")
}

/// Builds the library `programs/NAME.c` in a directory, for `LD_PRELOAD`.
pub fn preloaded(name: &str, dir: &Path) -> PathBuf {
    let source = format!("{}/tests/cli/programs/{name}.c", env!("CARGO_MANIFEST_DIR"));
    let library = dir.join(format!("{name}.so"));
    output_of(Command::new("cc").args(["-shared", "-fPIC", &source, "-o"]).arg(&library));
    library
}
