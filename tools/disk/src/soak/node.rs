//! A `ringdove` process that is killed and started again.

use std::fs;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use crate::files::allocated;

/// A running node. It is killed when this is dropped.
pub struct Node {
    binary: PathBuf,
    place: PathBuf,
    listen: SocketAddr,
    process: Child,
}

impl Node {
    /// Starts a node with its files under the given directory.
    pub fn start(binary: &Path, place: &Path, listen: SocketAddr) -> Result<Self, String> {
        let process = spawn(binary, place, listen)?;
        let (binary, place) = (binary.to_owned(), place.to_owned());
        Ok(Node { binary, place, listen, process })
    }

    /// Kills the node with SIGKILL, and starts it again on the same directory.
    pub fn kill_and_start(&mut self) -> Result<(), String> {
        let ended = self.process.try_wait().map_err(|why| why.to_string())?;
        if let Some(status) = ended {
            return Err(format!("the node ended by itself, with {status}"));
        }
        self.end().map_err(|why| format!("the node cannot be killed: {why}"))?;
        self.process = spawn(&self.binary, &self.place, self.listen)?;
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        self.process.kill()?;
        self.process.wait().map(drop)
    }

    /// How many bytes the data directory takes on the disk.
    pub fn disk_use(&self) -> Result<u64, String> {
        allocated(&data(&self.place)).map_err(|why| format!("the data directory: {why}"))
    }
}

impl Drop for Node {
    fn drop(&mut self) {
        if let Err(why) = self.end() {
            eprintln!("the node still runs, as process {}: {why}", self.process.id());
        }
    }
}

fn data(place: &Path) -> PathBuf {
    place.join("data")
}

fn spawn(binary: &Path, place: &Path, listen: SocketAddr) -> Result<Child, String> {
    let pages = place.join("pages");
    fs::create_dir_all(&pages).map_err(|why| why.to_string())?;
    let mut command = Command::new(binary);
    command.args(["start", "--listen", &listen.to_string(), "--copies", "1", "--data"]);
    command.arg(data(place)).arg("--pages").arg(pages).stdout(Stdio::null());
    command.spawn().map_err(|why| {
        format!("{} cannot be started: {why}; build it, or name it with --binary", binary.display())
    })
}
