//! Local quorum requests that belong to no session, and test whether a zone serves.

use ringdove_protocol::wire::{self, Level, Options};

use super::{Clients, Sent};
use crate::cluster::Cluster;
use crate::history::{Kind, Op, OpId};
use crate::value::{Origin, compose};

impl Clients {
    /// Starts a local quorum read of a key, or a strict local quorum write. The write is blind, so
    /// that it replaces nothing that the final checks look for.
    pub(crate) fn start_probe(
        &mut self,
        cluster: &mut Cluster,
        key: usize,
        node: usize,
        writes: bool,
    ) -> OpId {
        let (id, session) = (cluster.history.next_id(), usize::MAX);
        let mut op = Op::read(id, session, key, node, Level::Quorum, cluster.now);
        op.options = Options::NONE.with_local(true);
        if writes {
            let key = cluster.history.keys[key].name.clone();
            op.kind = Kind::Put(compose(&Origin { key, session, seq: id.0 }, 0));
            op.strict = true;
            self.sent.insert(id, Sent { basis: wire::Basis::Blind, strict: true, tries: 0 });
        }
        self.invoke(cluster, op);
        id
    }
}
