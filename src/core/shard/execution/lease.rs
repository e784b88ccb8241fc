//! The commands for leases. They run only in serial requests.
//!
//! Invariant: a renewal writes a new value. An expiry in progress covers only the old one, so
//! it cannot end a lease that was renewed in time.

use ringdove_protocol::types::DataType;
use ringdove_protocol::wire::{
    CommandError, CommandResult, Expiry, LeaseCommand, StoredLease, literal,
};

use super::{Execution, Progress, Stop};

impl Execution<'_> {
    pub(super) fn lease(&mut self, command: &LeaseCommand) -> Result<CommandResult, Stop> {
        let held = self.stored_lease()?;
        let is_done = match (command, held) {
            (LeaseCommand::Acquire { holder, ttl_ms, id }, None) => {
                // A turn has one fencing number, so a second acquisition waits for the next turn.
                let fence = self.draft.fence.take().ok_or(Stop::TooLarge)?;
                self.hold(&StoredLease { fence, id: *id, holder: holder.clone() }, *ttl_ms)?
            }
            (&LeaseCommand::Acquire { ttl_ms, id, .. }, Some(held)) if id != 0 && id == held.id => {
                self.hold(&held, ttl_ms)?
            }
            (&LeaseCommand::Renew { fence, ttl_ms }, Some(held)) if fence == held.fence => {
                self.hold(&held, ttl_ms)?
            }
            (&LeaseCommand::Release { fence }, Some(held)) if fence == held.fence => {
                self.delete(&mut Progress::default())?;
                true
            }
            (command, _) => *command == LeaseCommand::Inspect,
        };
        let now_ms = self.core.now.wall_ms;
        let remaining_ms = self.deadline()?.flatten().map(|at| at.saturating_sub(now_ms));
        let lease = self.stored_lease()?;
        let lease = lease.map(|it| {
            literal::LeaseInfo { fence: it.fence, holder: it.holder, remaining_ms }.build()
        });
        Ok(CommandResult::Lease { is_done, lease })
    }

    fn hold(&mut self, lease: &StoredLease, ttl_ms: u64) -> Result<bool, Stop> {
        let mut progress = Progress { is_lease: true, ..Progress::default() };
        self.set(&lease.encode(), Expiry::In(ttl_ms), false, &mut progress)?;
        Ok(true)
    }

    /// The lease that the key is. After a loss of data it can have several values, of which the one
    /// with the highest fencing number counts.
    fn stored_lease(&mut self) -> Result<Option<StoredLease>, Stop> {
        if self.data_type().is_none() {
            return Ok(None);
        }
        if self.collection().is_some_and(|it| it.is_live()) {
            return Err(CommandError::NotALease.into());
        }
        let values = self.cell(DataType::String, b"")?.values;
        // A text that another command has written has an operation ID.
        let leases = values
            .iter()
            .map(|(_, it)| StoredLease::decode(&it.bytes).filter(|_| it.meta.operation == 0));
        let leases = leases.collect::<Option<Vec<_>>>().ok_or(CommandError::NotALease)?;
        Ok(leases.into_iter().max_by_key(|it| it.fence))
    }
}
