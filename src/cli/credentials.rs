//! The credentials that commands show to a node: a token, or everything that the cluster's secret allows.
//!
//! Invariant: no error repeats any of them.

use super::args::Common;
use super::error::CliError;
use super::input::expand_tilde;
use crate::security::{Credentials, PrivateFileError, Secrets, Token, read_private, token_in};

/// The variable with a token itself. There is no flag for it, because other users can see command lines.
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

/// The token that was given, if one was.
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

/// The secrets in the file that was named.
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
