//! `secret` and `token`. All but `token revoke` work without a node.
//!
//! Invariant: a secret or a token is printed only by the command that makes it, to standard output.

use std::fs::{File, Permissions};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use ringdove_io::security::{
    ClusterSecret, Grant, SecretId, Token, authority_pem, is_exposed, number_text,
};
use ringdove_protocol::wire::ProposedChange;
use serde::Serialize;

use crate::cli::args::{
    Common, Format, NewTokenArgs, SecretArgs, SecretCommand, TokenArgs, TokenCommand,
};
use crate::cli::connection::credentials::{secrets, token};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::cli::render::json_line;
use crate::cli::ring_change::send::change;
use crate::cli::words::time;

/// Runs `secret new` or `secret certificate`.
pub(crate) fn secret(
    common: &Common,
    args: &SecretArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match args.command {
        SecretCommand::New => {
            keep_private();
            let secret = ClusterSecret::random();
            let (text, id) = (secret.to_text(), SecretId::of(&secret).to_string());
            match output.format {
                Format::Table => output.print(format!("{}\n", *text)),
                Format::Json => {
                    #[derive(Serialize)]
                    struct New<'a> {
                        secret: &'a str,
                        id: &'a str,
                    }
                    output.print(json_line(&New { secret: &text, id: &id }));
                }
            }
            output.say(&format!(
                "Secret {id} is new. Keep it from everyone who must not read the data.\n"
            ));
        }
        SecretCommand::Certificate => output.print(authority_pem(&secrets(common)?)),
    }
    Ok(Exit::Ok)
}

/// Runs a subcommand of `token`.
pub(crate) async fn tokens(
    common: &Common,
    args: &TokenArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    match &args.command {
        TokenCommand::New(args) => new_token(common, args, output),
        TokenCommand::Confirm => revoke(common, Vec::new(), false, output).await,
        TokenCommand::Revoke(args) => revoke(common, args.tokens.clone(), args.only, output).await,
        TokenCommand::Show => {
            let Some(token) = token(common)? else {
                let next = "name its file with --token-file, or set RINGDOVE_TOKEN";
                return Err(CliError::usage("no token was given", next));
            };
            let grant =
                token.claims().map_err(|why| CliError::usage(why.to_string(), "copy it again"))?;
            match output.format {
                Format::Table => output.print(about(&grant, &token)),
                Format::Json => output.print(json_line(&GrantJson::of(&grant, &token, None))),
            }
            Ok(Exit::Ok)
        }
    }
}

/// Adds to the list of revoked tokens, which also confirms that list.
async fn revoke(
    common: &Common,
    tokens: Vec<u32>,
    only: bool,
    output: &mut Output,
) -> Result<Exit, CliError> {
    change(common, Default::default(), ProposedChange::Revoke { tokens, only }.into(), None, output)
        .await
}

fn new_token(common: &Common, args: &NewTokenArgs, output: &mut Output) -> Result<Exit, CliError> {
    let secrets = secrets(common)?;
    let until = args.expires.0.map(|lasting| {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        u32::try_from((now + lasting).as_secs().div_ceil(60)).unwrap_or(u32::MAX)
    });
    keep_private();
    let grant = Grant::new(args.role.into(), args.buckets.clone(), until);
    let token = Token::new(secrets.newest(), &grant);
    let text = token.to_text();
    match output.format {
        Format::Table => output.print(format!("{}\n", *text)),
        Format::Json => output.print(json_line(&GrantJson::of(&grant, &token, Some(&text)))),
    }
    output.say(&about(&grant, &token));
    Ok(Exit::Ok)
}

/// A token as JSON.
#[derive(Serialize)]
struct GrantJson<'a> {
    #[serde(skip_serializing_if = "Option::is_none")]
    token: Option<&'a str>,
    number: String,
    role: &'static str,
    bucket: String,
    expires: Option<String>,
    secret: String,
}

impl<'a> GrantJson<'a> {
    fn of(grant: &Grant, token: &Token, text: Option<&'a str>) -> Self {
        GrantJson {
            token: text,
            number: number_text(grant.number),
            role: grant.role.name(),
            bucket: grant.buckets.to_string(),
            expires: expiry(grant),
            secret: token.secret().to_string(),
        }
    }
}

fn expiry(grant: &Grant) -> Option<String> {
    grant.until.map(|minutes| time(u64::from(minutes) * 60_000))
}

fn about(grant: &Grant, token: &Token) -> String {
    let buckets = match grant.buckets.are_all() {
        true => "all buckets".to_owned(),
        false => format!("bucket {}", grant.buckets),
    };
    let until = expiry(grant).map_or("without end".to_owned(), |until| format!("until {until}"));
    let (number, secret) = (number_text(grant.number), token.secret());
    format!("Token {number}: role {} for {buckets}, {until}, with secret {secret}.\n", grant.role)
}

/// If standard output is a file that others can read, makes it readable by its owner alone. A file
/// that counts as private already keeps its mode, because a node may read it through its group.
fn keep_private() {
    let out = std::io::stdout();
    #[cfg(unix)]
    {
        use std::os::fd::AsFd;
        use std::os::unix::fs::PermissionsExt;
        let Ok(copy) = out.as_fd().try_clone_to_owned() else { return };
        let file = File::from(copy);
        if is_exposed(Path::new("/dev/stdout"), &file).unwrap_or(false) {
            // If this fails, the commands that read the file say what to do.
            let _ = file.set_permissions(Permissions::from_mode(0o600));
        }
    }
}
