//! Answers what the commands of a Redis client ask of the node: its token's rights, and what the
//! drivers have recorded of their clients.

use std::sync::Arc;

use ringdove_protocol::wire::{Denial, Publish, RequiredRole, Scope};
use ringdove_resp::{Broker, ClientRecord, CommandCounts, SlowEntry};

use crate::server::auth::access::Access;
use crate::server::metrics::activity::DriverActivity;
use crate::server::queues::inbox::{Completion, Mailbox};
use crate::server::state::driver_context::DriverContext;

#[derive(Debug)]
struct ClientBroker {
    access: Access,
    drivers: Arc<[Mailbox]>,
    /// The number of the client's own driver.
    number: usize,
}

/// The broker for a client with these rights.
pub(super) fn broker(access: &Access, context: &DriverContext) -> Box<dyn Broker> {
    let drivers = Arc::clone(&context.drivers);
    Box::new(ClientBroker { access: access.clone(), drivers, number: context.number.into() })
}

impl ClientBroker {
    fn activities(&self) -> impl Iterator<Item = &DriverActivity> {
        self.drivers.iter().map(Mailbox::activity)
    }
}

impl Broker for ClientBroker {
    fn check(&self, role: RequiredRole, scope: Scope<'_>, now_ms: u64) -> Result<(), Denial> {
        self.access.has(role, scope, now_ms)
    }

    fn receivers(&self, publish: &Publish, now_ms: u64) -> usize {
        self.drivers.iter().map(|driver| driver.subscribers().count(publish, now_ms)).sum()
    }

    fn command_counts(&self) -> Vec<Arc<CommandCounts>> {
        self.activities().map(|it| Arc::clone(&it.commands)).collect()
    }

    fn clients(&self) -> Vec<Arc<ClientRecord>> {
        let of_driver = |it: &DriverActivity| Vec::from_iter(it.redis_clients().values().cloned());
        self.activities().flat_map(of_driver).collect()
    }

    fn disconnect(&self, ids: &[u64]) {
        for driver in self.drivers.iter() {
            let clients = driver.activity().redis_clients();
            let named = clients.iter().filter(|(_, it)| ids.binary_search(&it.id).is_ok());
            driver.complete(Completion::Disconnect(named.map(|(id, _)| *id).collect()));
        }
    }

    fn log_slow(&self, micros: u64, now_ms: u64, entry: &dyn Fn() -> SlowEntry) {
        let log = &self.drivers[self.number].activity().slow_log;
        if log.wants(micros, now_ms) {
            log.add(entry());
        }
    }

    fn slow_entries(&self, now_ms: u64) -> Vec<SlowEntry> {
        self.activities().flat_map(|it| it.slow_log.entries(now_ms)).collect()
    }

    fn forget_slow(&self, ids: &[u64]) {
        self.activities().for_each(|it| it.slow_log.forget(ids));
    }
}
