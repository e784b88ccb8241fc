//! The requests about one key, and the options, versions and receipts that go with them. Not here:
//! commands on data types (`commands`), and serial operations (`serial`).

pub(super) mod operation;
pub(super) mod options;
pub(super) mod policy;
pub(super) mod read;
pub(super) mod receipt;
pub(super) mod renew;
pub(super) mod version;
pub(super) mod watch;
pub(super) mod write;
