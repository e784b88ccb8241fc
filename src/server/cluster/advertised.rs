//! Follows the DNS name that a node advertises. In a container the name may still resolve to the
//! previous address at the start.
//!
//! Invariant: a failed lookup changes nothing. Not here: informing the other members (`control`).

use std::net::{SocketAddr, UdpSocket};
use std::sync::Arc;
use std::time::Duration;

use crate::control::{Notice, Severity};
use crate::rt;
use crate::server::state::context::NodeContext;

/// The pause between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);
/// The code of the notice that the name does not resolve to this node.
const NOTICE: &str = "advertised-name";

/// Keeps resolving `name`, a `host:port`, if there is one. Never returns. `listen` is the address
/// of the node's sockets.
pub(in crate::server) async fn follow(
    context: Arc<NodeContext>,
    name: Option<String>,
    listen: SocketAddr,
) {
    let Some(name) = name else { return std::future::pending().await };
    loop {
        rt::sleep(LOOKUP_INTERVAL).await;
        let current = context.addr();
        let found = rt::resolve(&name).await.map_err(|error| error.to_string());
        let chosen =
            found.and_then(|found| choose(current, &found, |addr| reaches_listener(addr, listen)));
        let notice = chosen.as_ref().err().map(|why| {
            let fact = format!("The advertised name {name} does not lead to this node: {why}.");
            Notice::new(NOTICE, Severity::Note, fact)
                .effect(format!("Members go on using {current}."))
                .remedy("Correct the name's DNS record, or restart this node with the right --advertise.")
        });
        context.notices.replace(NOTICE, notice);
        if let Ok(addr) = chosen
            && addr != current
        {
            log::warn!(
                "{name} leads to {addr} now; this node advertises that instead of {current}"
            );
            context.set_addr(addr);
            context.secrets.add_address(addr.ip());
            context.control.address_changed(addr);
        }
    }
}

/// The address to advertise when the name resolves to `found`, or why none of those is used.
fn choose(
    current: SocketAddr,
    found: &[SocketAddr],
    reaches_listener: impl Fn(SocketAddr) -> bool,
) -> Result<SocketAddr, String> {
    // The order of DNS records may change, and that must not move the node.
    if found.contains(&current) {
        return Ok(current);
    }
    let preferred =
        |addr: &SocketAddr| (!reaches_listener(*addr), addr.is_ipv4() != current.is_ipv4());
    let best = found.iter().copied().min_by_key(preferred).ok_or("it has no address")?;
    // A name server with a stale cache must not move a node away from an address that is certainly
    // its own. Any other address may be behind NAT, so only the name can tell whether it is right.
    if reaches_listener(current) && !reaches_listener(best) {
        return Err(format!("its address is {best}"));
    }
    Ok(best)
}

/// Whether traffic to `addr` certainly arrives at a node that listens on `listen`.
fn reaches_listener(addr: SocketAddr, listen: SocketAddr) -> bool {
    // Only an address of this machine can be bound. Other machines cannot use a loopback address.
    let is_own = || !addr.ip().is_loopback() && UdpSocket::bind((addr.ip(), 0)).is_ok();
    let has_family = listen.is_ipv6() || addr.is_ipv4();
    addr == listen
        || listen.ip().is_unspecified() && addr.port() == listen.port() && has_family && is_own()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_follows_its_name_but_not_away_from_its_own_address() {
        let [own, stale, other] = [1, 2, 3].map(|last| SocketAddr::from(([10, 0, 0, last], 7400)));
        let v6 = SocketAddr::from(([0xfd00, 0, 0, 0, 0, 0, 0, 1], 7400));
        let choose =
            |current, found: &[_]| choose(current, found, |addr| reaches_listener(addr, own));
        assert_eq!(choose(stale, &[other, own]), Ok(own));
        assert_eq!(choose(stale, &[v6, other]), Ok(other), "it may be translated to this node");
        assert_eq!(choose(stale, &[other, stale]), Ok(stale), "the order of records may change");
        assert_eq!(choose(own, &[stale]), Err("its address is 10.0.0.2:7400".to_owned()));
        assert!(choose(stale, &[]).is_err());
    }
}
