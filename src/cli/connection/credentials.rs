//! The credentials that a command presents to a node: a token, or the cluster's secret, which
//! allows everything.
//!
//! Invariant: no error message contains a token or a secret.

use ringdove_io::security::{
    Credentials, PrivateFileError, Secrets, Token, read_private, token_in,
};

use crate::cli::args::Common;
use crate::cli::error::CliError;
use crate::cli::input::expand_tilde;

/// The environment variable that holds a token. There is no such flag, because other users can see
/// command lines.
const TOKEN: &str = "RINGDOVE_TOKEN";

/// The credentials for a cluster that has a secret: a token if there is one, or else the secret.
pub(crate) fn credentials(common: &Common) -> Result<Option<Credentials>, CliError> {
    if common.without_credentials {
        return Ok(None);
    }
    if let Some(token) = token(common)? {
        return Ok(Some(Credentials::from(token)));
    }
    Ok(common.secret_file.as_ref().map(|_| secrets(common)).transpose()?.map(Credentials::from))
}

/// The token from `--token-file`, or else from the environment; `None` if neither is set.
pub(crate) fn token(common: &Common) -> Result<Option<Token>, CliError> {
    let given = std::env::var(TOKEN).ok().filter(|token| !token.trim().is_empty());
    let (text, from) = match (&common.token_file, given) {
        (Some(path), _) => {
            let path = expand_tilde(path)?;
            (read_private(&path).map_err(private)?, path.display().to_string())
        }
        (None, Some(token)) => (token.into(), TOKEN.to_owned()),
        (None, None) => return Ok(None),
    };
    let token = token_in(&text);
    token.map(Some).map_err(|why| CliError::usage(format!("{from}: {why}"), "give another token"))
}

/// Reads the secrets from the file that `--secret-file` names.
pub(crate) fn secrets(common: &Common) -> Result<Secrets, CliError> {
    let Some(path) = &common.secret_file else {
        return Err(CliError::usage(
            "this needs the cluster's secret",
            "name its file with --secret-file, or in RINGDOVE_SECRET_FILE",
        ));
    };
    Secrets::read(&expand_tilde(path)?).map_err(private)
}

fn private(why: PrivateFileError) -> CliError {
    CliError::usage(why.to_string(), "correct the file, or name another")
}
