//! The arguments of `backup`, `verify` and `restore`.

use std::path::PathBuf;

use clap::Args;

/// The flags that name a node's data directory, in the same way as for `start`.
#[derive(Debug, Clone, Args)]
pub(crate) struct DataArgs {
    /// Data directory of the node [default: ringdove-data]
    #[arg(long, value_name = "DIR", env = "RINGDOVE_DATA", hide_env = true)]
    pub data: Option<PathBuf>,
    /// File with the settings of the node, which names its data directory
    #[arg(long, value_name = "FILE", env = "RINGDOVE_CONFIG", hide_env = true)]
    pub config: Option<PathBuf>,
}

const BACKUP_EXAMPLES: &str = "\
Examples:
  ringdove backup /srv/backups/monday
  ringdove backup /srv/backups/monday --data /var/lib/ringdove
  ringdove backup /srv/backups/monday --config /etc/ringdove.toml

The node may run, hang or be stopped: this reads its files and sends it nothing. Run it on the
machine of the node, as the user of the node.
On one file system a backup shares most files with the node, so at first it takes little space. What
the node deletes or replaces later stays on the disk until the backup is removed. For a backup that
survives the disk, name a directory on another one, or copy the backup there.
`ringdove restore` puts it back.";

/// The arguments of `backup`.
#[derive(Debug, Clone, Args)]
#[command(after_help = BACKUP_EXAMPLES, override_usage = "ringdove backup [OPTIONS] <DIR>")]
pub(crate) struct BackupArgs {
    /// Directory for the backup; must be missing or empty
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
    #[command(flatten)]
    pub data: DataArgs,
}

const VERIFY_EXAMPLES: &str = "\
Examples:
  ringdove verify /srv/backups/monday
  ringdove verify /var/lib/ringdove
  ringdove verify /srv/backups/monday -o json

Reads everything and changes nothing. The node may be running. Exits with 1 if anything is damaged,
and lists each damaged place with the keys that it concerns. An incomplete copy of a backup counts
as damaged.
It builds an index of the keys in the temporary directory, which TMPDIR selects.";

/// The arguments of `verify`.
#[derive(Debug, Clone, Args)]
#[command(after_help = VERIFY_EXAMPLES, override_usage = "ringdove verify [OPTIONS] <DIR>")]
pub(crate) struct VerifyArgs {
    /// Data directory of a node, or a backup
    #[arg(value_name = "DIR")]
    pub dir: PathBuf,
}

const RESTORE_EXAMPLES: &str = "\
Examples:
  ringdove restore /srv/backups/monday
  ringdove restore /srv/backups/monday --data /var/lib/ringdove
  ringdove restore /srv/backups/monday --config /etc/ringdove.toml
  ringdove restore /srv/backups/monday --data /tmp/trial --detach

Checks the backup, and copies it into a data directory that is missing or empty. Run it as the user
of the node, then start the node as usual: it rejoins its cluster with a new node ID and catches up.
One restored node gets everything newer from the others. To go back to old values, restore all
nodes before you start any.

To try a backup or to look at old values, add --detach: the node is then a separate cluster of one.
`ringdove import BACKUP` writes the values of a backup to a running cluster.";

/// The arguments of `restore`.
#[derive(Debug, Clone, Args)]
#[command(after_help = RESTORE_EXAMPLES, override_usage = "ringdove restore [OPTIONS] <BACKUP>")]
pub(crate) struct RestoreArgs {
    /// Backup made by `ringdove backup`
    #[arg(value_name = "BACKUP")]
    pub backup: PathBuf,
    /// Make a separate cluster of one, which never joins the cluster of the backup
    #[arg(long)]
    pub detach: bool,
    #[command(flatten)]
    pub data: DataArgs,
}
