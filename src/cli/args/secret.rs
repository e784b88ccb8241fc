//! The arguments of `secret` and `token`.

use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use ringdove_io::security::{Buckets, Role, typed_number};

const SECRET_EXAMPLES: &str = "\
Examples:
  ringdove secret new > cluster.secret
  ringdove start --secret-file cluster.secret
  ringdove secret certificate --secret-file cluster.secret > ringdove.pem

Put the same file on every node. Nodes that have it are members; everything between them is
encrypted. Clients need a token: see `ringdove token`.

To change the secret without an outage, put a new line above the old one, in the file of each node.
A running node reads it within seconds, or at once on SIGHUP. When `ringdove status` shows that all
members have the new one, give clients new tokens and the new output of `secret certificate`. Then
take the old line out.
A last line `plain` lets in nodes and clients without a secret, while a cluster begins to use one.";

/// The arguments of `secret`.
#[derive(Debug, Clone, Args)]
#[command(after_help = SECRET_EXAMPLES)]
pub(crate) struct SecretArgs {
    #[command(subcommand)]
    pub command: SecretCommand,
}

/// What `secret` can do.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum SecretCommand {
    /// Print a new secret
    #[command(after_help = "Examples:\n  ringdove secret new > cluster.secret")]
    New,
    /// Print the certificates by which programs such as curl know the nodes, one for each secret
    #[command(after_help = "Examples:
  ringdove secret certificate --secret-file cluster.secret > ringdove.pem
  curl --cacert ringdove.pem https://127.0.0.1:7400/health/ready")]
    Certificate,
}

const TOKEN_EXAMPLES: &str = "\
Examples:
  ringdove token new --role write --bucket carts --secret-file cluster.secret > app.token
  ringdove get ann --bucket carts --token-file app.token
  ringdove token show --token-file app.token

A token says what its holder may do. The node needs no list of them, so this works without one.
HTTP clients send it as `authorization: Bearer TOKEN`, Redis clients as their password.";

/// The arguments of `token`.
#[derive(Debug, Clone, Args)]
#[command(after_help = TOKEN_EXAMPLES)]
pub(crate) struct TokenArgs {
    #[command(subcommand)]
    pub command: TokenCommand,
}

/// What `token` can do.
#[derive(Debug, Clone, Subcommand)]
pub(crate) enum TokenCommand {
    /// Print a new token
    New(NewTokenArgs),
    /// Accept tokens again after a restore, if none was revoked since the backup
    #[command(after_help = "Example:\n  ringdove token confirm --secret-file cluster.secret")]
    Confirm,
    /// End tokens before their time, by their numbers
    Revoke(RevokeArgs),
    /// Print what a token allows
    #[command(after_help = "Examples:\n  ringdove token show --token-file app.token")]
    Show,
}

const NEW_EXAMPLES: &str = "\
Examples:
  ringdove token new --role read > dashboard.token
  ringdove token new --role write --bucket 'carts*' --expires 30d > app.token
  ringdove token new --role admin --expires never > ops.token

Roles:
  read    reads keys and looks at the cluster
  write   the same, and writes, deletes and resolves
  admin   the same, and changes the ring, if it is for all buckets";

/// The arguments of `token new`.
#[derive(Debug, Clone, Args)]
#[command(after_help = NEW_EXAMPLES)]
pub(crate) struct NewTokenArgs {
    /// Role of its holder
    #[arg(long, value_enum, value_name = "read|write|admin", hide_possible_values = true)]
    pub role: RoleChoice,
    /// Buckets whose keys it may use: a name, or a beginning and *
    #[arg(long = "bucket", value_name = "BUCKET", default_value = "*")]
    pub buckets: Buckets,
    /// How long it lasts, or `never` for one that does not end
    #[arg(long, value_name = "TIME", default_value = "90d", value_parser = parse_validity)]
    pub expires: Validity,
}

const REVOKE_EXAMPLES: &str = "\
Examples:
  ringdove token revoke 5391696a
  ringdove token revoke 5391696a --only      forgets all others that were revoked

`ringdove token show` tells the number of a token. All members refuse a revoked one within seconds,
also over connections that are open. While the network is split, the smaller side still takes it.";

/// The arguments of `token revoke`.
#[derive(Debug, Clone, Args)]
#[command(after_help = REVOKE_EXAMPLES)]
pub(crate) struct RevokeArgs {
    /// Numbers of the tokens
    #[arg(value_name = "NUMBER", required = true, value_parser = typed_number)]
    pub tokens: Vec<u32>,
    /// Forget the tokens that were revoked before: their secret is gone, or they have expired
    #[arg(long)]
    pub only: bool,
}

/// How long a token is valid; `None` if it never expires.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Validity(pub Option<Duration>);

fn parse_validity(text: &str) -> Result<Validity, String> {
    if text == "never" {
        return Ok(Validity(None));
    }
    match crate::render::words::parse_duration(text) {
        Ok(time) if time >= Duration::from_secs(60) => Ok(Validity(Some(time))),
        Ok(_) => Err("a token lasts at least 1m".to_owned()),
        Err(error) => Err(format!("{error}; write it like 12h, 90d or never")),
    }
}

/// A token's role, as it is named on the command line.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum RoleChoice {
    /// Read keys, and look at the cluster
    Read,
    /// Write and delete, too
    Write,
    /// Change the ring, too
    Admin,
}

impl From<RoleChoice> for Role {
    fn from(choice: RoleChoice) -> Role {
        match choice {
            RoleChoice::Read => Role::Read,
            RoleChoice::Write => Role::Write,
            RoleChoice::Admin => Role::Admin,
        }
    }
}
