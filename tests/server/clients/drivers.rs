//! The clients for Python and TypeScript, each in a process that takes calls as lines of JSON.

use std::io::{BufRead, BufReader, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::OnceLock;
use std::sync::mpsc::{Receiver, channel};

use serde_json::{Value, json};

use crate::programs::python;
use crate::tools::{TIMEOUT, installed, output_of};

/// A file of the repository.
pub fn source(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join(path)
}

/// A Node.js project in which the client's package is installed, with the driver and the compiled example.
pub fn node_project() -> &'static Path {
    static PROJECT: OnceLock<PathBuf> = OnceLock::new();
    PROJECT.get_or_init(|| {
        let project = Path::new(env!("CARGO_TARGET_TMPDIR")).join("typescript-client");
        install("typescript", &project);
        project
    })
}

/// Builds the package of a client, and installs it in a directory.
pub fn install(what: &str, directory: &Path) {
    let mut script = Command::new("bash");
    script.arg(source("tests/server/clients/install.sh")).arg(what).arg(directory);
    output_of(script.env("PROGRAMS", installed("")));
}

/// One client. Its process is killed when this is dropped.
pub struct Driver {
    /// The form of the client, which is also the bucket of its calls unless they name another.
    pub name: &'static str,
    child: Child,
    answers: Receiver<String>,
}

impl Driver {
    /// All forms of the clients, not yet connected. Node.js trusts the certificate in this file.
    pub fn all(ca: Option<&Path>) -> [Driver; 3] {
        ["blocking", "asyncio", "typescript"].map(|name| {
            let mut command = if name == "typescript" { Command::new("node") } else { python() };
            match name {
                "typescript" => command.arg(node_project().join("driver.mjs")),
                _ => command.arg(source("tests/server/clients/driver.py")).arg(name),
            };
            command.envs(ca.map(|ca| ("NODE_EXTRA_CA_CERTS", ca)));
            let mut child = command.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn().unwrap();
            let lines = BufReader::new(child.stdout.take().unwrap()).lines();
            let (sender, answers) = channel();
            std::thread::spawn(move || {
                lines.map_while(Result::ok).try_for_each(|it| sender.send(it))
            });
            Driver { name, child, answers }
        })
    }

    /// All forms of the clients, connected with one endpoint and these options.
    pub fn connected(endpoint: SocketAddr, options: &Value) -> [Driver; 3] {
        let mut all = Driver::all(None);
        all.iter_mut().for_each(|driver| driver.connect(endpoint, options));
        all
    }

    /// Replaces the client by a new one. Unless the options say otherwise, a busy machine causes no error.
    pub fn connect(&mut self, endpoint: SocketAddr, options: &Value) {
        let mut all = json!({"timeout_ms": 30_000, "retry_for_ms": TIMEOUT.as_millis()});
        all.as_object_mut().unwrap().extend(options.as_object().unwrap().clone());
        self.ok(json!({"op": "connect", "endpoints": [endpoint], "options": all}));
    }

    fn call(&mut self, mut call: Value) -> Value {
        call.as_object_mut().unwrap().entry("bucket").or_insert(self.name.into());
        // Node.js takes this character for the end of a line.
        let line = call.to_string().replace('\u{2028}', "\\u2028");
        writeln!(self.child.stdin.as_mut().unwrap(), "{line}").unwrap();
        let answer = self.answers.recv_timeout(TIMEOUT);
        let answer = answer.unwrap_or_else(|why| panic!("{}: {call}: {why}", self.name));
        serde_json::from_str(&answer).unwrap()
    }

    /// The result of a call that must succeed.
    pub fn ok(&mut self, call: Value) -> Value {
        let mut answer = self.call(call.clone());
        assert!(answer.get("ok").is_some(), "{}: {call}: {answer}", self.name);
        answer["ok"].take()
    }

    /// The error of a call that must fail with this class.
    pub fn fails(&mut self, class: &str, call: Value) -> Value {
        let answer = self.call(call.clone());
        assert_eq!(answer["error"], class, "{}: {call}: {answer}", self.name);
        answer
    }

    pub fn get(&mut self, key: &str) -> Value {
        self.ok(json!({"op": "get", "key": key}))
    }

    pub fn put(&mut self, key: &str, item: &str) {
        self.ok(json!({"op": "put", "key": key, "value": [item]}));
    }

    /// Adds an item to the list under a key, with an update.
    pub fn append(&mut self, key: &str, item: &str) {
        self.ok(json!({"op": "append", "key": key, "value": item}));
    }

    /// Takes steps of the mirror until its copy is this one and has caught up. Returns the last step.
    pub fn mirror_until(&mut self, copy: &Value) -> Value {
        crate::eventually(self.name, || match self.ok(json!({"op": "next"})) {
            step if step["copy"] == *copy && step["caught_up"] == true => Ok(step),
            step => Err(step.to_string()),
        })
    }
}

impl Drop for Driver {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
