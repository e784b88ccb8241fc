//! Picks the address that a node advertises among those of its DNS name, and follows that name. In a
//! container the name may still resolve to the previous address at the start.
//!
//! Invariant: a failed lookup changes nothing. Not here: informing the other members (`control`).

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ringdove_control::{ConfigError, Notice, Severity, unusable};
use ringdove_io::rt;

use crate::server::data::config::NodeConfig;
use crate::server::network::listen::{canonical, is_local};
use crate::server::state::context::NodeContext;

/// The pause between two lookups.
const LOOKUP_INTERVAL: Duration = Duration::from_secs(3);
/// The code of the notice that the name does not resolve to this node.
const NAME_NOTICE: &str = "advertised-name";
/// The code of the notice that the machine no longer has the address at which the node was reached.
const LISTEN_NOTICE: &str = "listen-address-gone";

/// The address of a node's sockets, against which the addresses of its name are judged.
#[derive(Debug, Clone, Copy)]
pub(in crate::server) struct Listener(pub(in crate::server) SocketAddr);

impl Listener {
    /// Whether the sockets take the IP family of `addr`. `[::]` takes both.
    fn has_family(self, addr: SocketAddr) -> bool {
        addr.is_ipv4() == canonical(self.0).is_ipv4()
            || self.0.is_ipv6() && self.0.ip().is_unspecified()
    }

    /// Whether traffic to `addr` certainly arrives at the sockets.
    fn is_reached_at(self, addr: SocketAddr) -> bool {
        // Other machines cannot use a loopback address.
        let is_own = || !addr.ip().is_loopback() && unusable(addr).is_none() && is_local(addr.ip());
        let takes_all = self.0.ip().is_unspecified() && addr.port() == self.0.port();
        addr == self.0 || takes_all && self.has_family(addr) && is_own()
    }

    /// How doubtful an address is. The lowest is the best.
    fn doubts(self, addr: SocketAddr) -> [bool; 3] {
        let is_useless = !self.has_family(addr) || unusable(addr).is_some();
        [!self.is_reached_at(addr), is_useless, addr.ip().is_loopback()]
    }

    /// The best of a name's addresses. Among equals, that is the one most like `previous`.
    fn best(self, found: &[SocketAddr], previous: Option<SocketAddr>) -> Option<SocketAddr> {
        let wants_ipv4 = previous.is_none_or(|previous| previous.is_ipv4());
        // The order of DNS records may change, and that must not move the node.
        let order = |addr: &SocketAddr| {
            (self.doubts(*addr), Some(*addr) != previous, addr.is_ipv4() != wants_ipv4)
        };
        found.iter().copied().min_by_key(order)
    }

    /// The address with which a node starts. `previous` is the one of its previous process. Blocks
    /// while `name` is looked up.
    pub(in crate::server) fn first_address(
        self,
        config: &NodeConfig,
        name: Option<&str>,
        previous: Option<SocketAddr>,
    ) -> Result<SocketAddr, ConfigError> {
        let given = canonical(config.advertise.unwrap_or(self.0));
        let found = name.and_then(|name| rt::block_on(resolve(name)).ok()).unwrap_or_default();
        let addr = self.best(&found, previous).filter(|_| found.contains(&given)).unwrap_or(given);
        // Debian's entry for the machine's own name may have come back since the last start.
        let is_machine_name = name.is_some_and(|name| !name.starts_with("localhost"));
        let is_better = |previous: &SocketAddr| {
            is_machine_name
                && addr.ip().is_loopback()
                && !self.is_reached_at(addr)
                && self.is_reached_at(*previous)
        };
        let addr = previous.filter(is_better).unwrap_or(addr);
        // A node that is alone may name a proxy of the other family to its clients.
        if self.has_family(addr) || config.seeds.is_empty() && !is_local(addr.ip()) {
            return Ok(addr);
        }
        let family = if self.0.is_ipv4() { "IPv4" } else { "IPv6" };
        Err(ConfigError(format!(
            "this node would advertise {addr}, but listens on {}, which takes only {family}; `--listen \
             '[::]:{}'` takes IPv4 and IPv6",
            self.0,
            self.0.port()
        )))
    }

    /// The address to advertise when the name resolves to `found`, or why none of those is used.
    fn choose(self, current: SocketAddr, found: &[SocketAddr]) -> Result<SocketAddr, String> {
        let best = self.best(found, Some(current)).ok_or("it has no address")?;
        // A name server with a stale cache must not move a node away from an address that is
        // certainly its own. Any other address may be behind NAT, so only the name can tell whether
        // it is right.
        if best != current
            && (self.is_reached_at(current) && !self.is_reached_at(best) || !self.has_family(best))
        {
            return Err(format!("its address is {best}"));
        }
        Ok(best)
    }

    /// The next of the addresses that are as good as `current`, in a cycle.
    fn alternative(self, current: SocketAddr, found: &[SocketAddr]) -> SocketAddr {
        let equals =
            found.iter().copied().filter(|addr| self.doubts(*addr) == self.doubts(current));
        equals.min_by_key(|addr| (*addr <= current, *addr)).unwrap_or(current)
    }

    /// Keeps checking the node's own addresses. `name` is the `host:port` that it advertises, if that
    /// is a name. Never returns.
    pub(in crate::server) async fn follow(self, context: Arc<NodeContext>, name: Option<String>) {
        if name.is_none() && self.0.ip().is_loopback() {
            return std::future::pending().await;
        }
        // Behind NAT the advertised address never was the machine's own.
        let mut last_own = None;
        loop {
            let ip = if self.0.ip().is_unspecified() { context.addr().ip() } else { self.0.ip() };
            let is_own = is_local(ip);
            if is_own {
                last_own = Some(ip);
            }
            let notice = (!is_own && last_own == Some(ip)).then(|| {
                let fact = format!("This machine no longer has the address {ip}.");
                let remedy = match (&name, self.0.ip().is_unspecified()) {
                    (Some(name), true) => format!("Update the DNS record of {name}; the node follows it."),
                    _ => "Restart it. With `--listen '[::]:PORT' --advertise NAME` it follows changes by itself.".to_owned(),
                };
                Notice::new(LISTEN_NOTICE, Severity::Bad, fact)
                    .effect("Other nodes look for this node there, and do not reach it.")
                    .remedy(remedy)
            });
            if let Some(notice) = notice.as_ref().filter(|_| !context.notices.has(LISTEN_NOTICE)) {
                log::warn!("{} {} {}", notice.fact, notice.effect, notice.remedy);
            }
            context.notices.replace(LISTEN_NOTICE, notice);
            rt::sleep(LOOKUP_INTERVAL).await;
            if let Some(name) = &name {
                self.follow_name(&context, name).await;
            }
        }
    }

    async fn follow_name(self, context: &NodeContext, name: &str) {
        let current = context.addr();
        let chosen = resolve(name).await.and_then(|found| match self.choose(current, &found)? {
            addr if addr == current && context.is_unreached.load(Ordering::Relaxed) => {
                Ok(self.alternative(current, &found))
            }
            addr => Ok(addr),
        });
        let notice = chosen.as_ref().err().map(|why| {
            let fact = format!("The advertised name {name} does not lead to this node: {why}.");
            Notice::new(NAME_NOTICE, Severity::Note, fact)
                .effect(format!("Members go on using {current}."))
                .remedy("Correct the name's DNS record, or restart this node with the right --advertise.")
        });
        context.notices.replace(NAME_NOTICE, notice);
        if let Ok(addr) = chosen
            && addr != current
        {
            log::warn!("{name} leads to {addr}; this node advertises that instead of {current}");
            context.set_addr(addr);
            context.secrets.add_address(addr.ip());
            context.control.address_changed(addr);
        }
    }
}

async fn resolve(name: &str) -> Result<Vec<SocketAddr>, String> {
    let found = rt::resolve(name).await.map_err(|error| error.to_string())?;
    Ok(found.into_iter().map(canonical).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn addr(text: &str) -> SocketAddr {
        SocketAddr::new(text.parse().unwrap(), 7400)
    }

    #[test]
    fn a_node_follows_its_name_but_not_away_from_its_own_address() {
        let [own, stale, other, v6] =
            ["192.0.2.1", "192.0.2.2", "192.0.2.3", "2001:db8::1"].map(addr);
        let choose = |current, found: &[_]| Listener(own).choose(current, found);
        assert_eq!(choose(stale, &[other, own]), Ok(own));
        assert_eq!(choose(stale, &[stale, own]), Ok(own));
        assert_eq!(choose(stale, &[v6, other]), Ok(other), "it may be translated to this node");
        assert_eq!(choose(stale, &[other, stale]), Ok(stale), "the order of records may change");
        assert_eq!(choose(own, &[stale]), Err("its address is 192.0.2.2:7400".to_owned()));
        assert!(choose(stale, &[v6]).is_err() && choose(stale, &[]).is_err());
    }

    #[test]
    fn of_several_addresses_a_node_picks_one_that_can_work() {
        let [v4, v6, loopback, link_local] =
            ["192.0.2.1", "2001:db8::1", "127.0.1.1", "fe80::1"].map(addr);
        let [only_v4, both] = ["0.0.0.0", "::"].map(addr).map(Listener);
        assert_eq!(only_v4.best(&[v6, loopback, v4], Some(v6)), Some(v4));
        assert_eq!(both.best(&[v6, v4], None), Some(v4));
        assert_eq!(
            both.best(&[v4, v6], Some(addr("2001:db8::2"))),
            Some(v6),
            "as at its last start"
        );
        assert_eq!(both.best(&[link_local, loopback, v6], None), Some(v6));
        let found = [loopback, v6, v4];
        assert_eq!([v4, v6].map(|it| both.alternative(it, &found)), [v6, v4]);
        assert_eq!(only_v4.alternative(v4, &found), v4);
    }
}
