//! The sockets of the HTTP front, so that those of vanished clients can be closed from outside their
//! tasks.

use std::collections::BTreeMap;
use std::net::Shutdown;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringdove_io::rt::TcpStream;

use crate::server::network::sock_diag::SocketId;
use crate::server::network::unresponsive::{Verdict, Verdicts, discard_unsent};

/// The open HTTP connections of a node.
#[derive(Debug, Default)]
pub(in crate::server) struct HttpSockets {
    open: Mutex<BTreeMap<SocketId, TcpStream>>,
    is_watched: AtomicBool,
    verdicts: Mutex<Arc<Verdicts>>,
}

/// Keeps a socket among the [`HttpSockets`] until it is dropped.
pub(in crate::server) struct Registration<'a> {
    sockets: &'a HttpSockets,
    id: SocketId,
}

impl HttpSockets {
    fn open(&self) -> MutexGuard<'_, BTreeMap<SocketId, TcpStream>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::server) fn register(&self, socket: &TcpStream) -> Option<Registration<'_>> {
        let id = SocketId::of(socket)?;
        self.open().insert(id, socket.clone());
        Some(Registration { sockets: self, id })
    }

    /// Records whether vanished clients can be found.
    pub(in crate::server) fn set_watched(&self, is_watched: bool) {
        self.is_watched.store(is_watched, Ordering::Relaxed);
    }

    /// Whether vanished clients are found without the kernel's timeout.
    pub(in crate::server) fn is_watched(&self) -> bool {
        self.is_watched.load(Ordering::Relaxed)
    }

    /// Takes the latest verdicts, and shuts the sockets of vanished clients down, which ends their tasks.
    pub(in crate::server) fn on_verdicts(&self, verdicts: &Arc<Verdicts>) {
        *self.verdicts.lock().unwrap_or_else(PoisonError::into_inner) = Arc::clone(verdicts);
        let open = self.open();
        let vanished = verdicts.iter().filter(|(_, verdict)| **verdict == Verdict::Vanished);
        for socket in vanished.filter_map(|(id, _)| open.get(id)) {
            discard_unsent(socket);
            // This fails only if the connection has ended already.
            let _ = socket.shutdown(Shutdown::Both);
        }
    }
}

impl Registration<'_> {
    /// Whether the data for the client waits for the network, and not for the client.
    pub(in crate::server) fn is_congested(&self) -> bool {
        let verdicts = self.sockets.verdicts.lock().unwrap_or_else(PoisonError::into_inner);
        verdicts.get(&self.id) == Some(&Verdict::Congested)
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        self.sockets.open().remove(&self.id);
    }
}
