//! The UDP socket of the control machine. Its datagrams are encrypted if the node has a secret.
//!
//! Not here: what the datagrams say (`control`).

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;

use crate::control::Secrecy;
use crate::rt::UdpSocket;
use crate::security::{Envelope, NodeSecurity, Opened};
use crate::server::auth::auth_failures::AuthFailureLog;
use crate::server::auth::secrets::NodeSecrets;

/// The size of the receive buffer. It is larger than any valid datagram, so a truncated one is
/// invalid.
const DATAGRAM_BYTES: usize = 2048;

/// Sends and receives datagrams under the active secrets.
pub(in crate::server) struct Datagrams {
    socket: UdpSocket,
    envelope: Envelope,
    /// The secrets that the envelope uses.
    security: Option<Arc<NodeSecurity>>,
}

/// A packet as it was received, still in its envelope.
pub(in crate::server) struct Packet {
    pub(in crate::server) from: SocketAddr,
    bytes: Vec<u8>,
}

impl Datagrams {
    pub(in crate::server) fn new(socket: UdpSocket, secrets: &NodeSecrets) -> Self {
        let security = secrets.current();
        let envelope = Envelope::new(security.as_ref().map(|security| security.secrets()));
        Datagrams { socket, envelope, security }
    }

    /// Switches to the current secrets. Returns whether they have changed.
    pub(in crate::server) fn renew(&mut self, secrets: &NodeSecrets) -> bool {
        let current = secrets.current();
        let same =
            |old: &Arc<NodeSecurity>| current.as_ref().is_some_and(|new| Arc::ptr_eq(old, new));
        let renews = !self.security.as_ref().is_none_or(same);
        if renews {
            self.envelope.set_secrets(current.as_ref().map(|security| security.secrets()));
            self.security = current;
        }
        renews
    }

    /// The state of the secrets, for the control machine.
    pub(in crate::server) fn secrecy(&self) -> Secrecy {
        let secrecy = self.security.as_ref().map(|security| Secrecy {
            newest: security.ids()[0].number(),
            older: security.ids().len() > 1,
            plain: security.accepts_plain(),
        });
        secrecy.unwrap_or_default()
    }

    /// Waits for the next packet. Cancelling the call loses no packet.
    pub(in crate::server) async fn receive(&self) -> io::Result<Packet> {
        let mut bytes = vec![0; DATAGRAM_BYTES];
        let (len, from) = self.socket.recv_from(&mut bytes).await?;
        bytes.truncate(len);
        Ok(Packet { from, bytes })
    }

    /// Opens a packet, and returns its datagram if the envelope accepts it.
    pub(in crate::server) async fn open(
        &mut self,
        packet: Packet,
        auth_failures: &AuthFailureLog,
    ) -> Option<Vec<u8>> {
        match self.envelope.open(packet.from, &packet.bytes) {
            Opened::Datagram(bytes) => return Some(bytes),
            Opened::Send(to, packets) => self.send_all(to, packets).await,
            Opened::Foreign => auth_failures.record(packet.from),
            Opened::Nothing => {}
        }
        None
    }

    pub(in crate::server) async fn send(&mut self, to: SocketAddr, datagram: Vec<u8>) {
        let packets = self.envelope.seal(to, datagram);
        self.send_all(to, packets).await;
    }

    async fn send_all(&self, to: SocketAddr, packets: Vec<Vec<u8>>) {
        for packet in packets {
            if let Err(error) = self.socket.send_to(&packet, to).await {
                log::debug!("a datagram to {to} was not sent: {error}");
            }
        }
    }
}
