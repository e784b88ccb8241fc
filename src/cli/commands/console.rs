//! `console`: serves the browser console on loopback, with this command's credentials.

use crate::cli::args::{Common, ConsoleArgs};
use crate::cli::commands::console_port;
use crate::cli::connection::credentials::credentials;
use crate::cli::connection::{connect_with, proxy_timeouts, with_port};
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::cli::output::Output;
use crate::server::Upstream;

/// Serves the console until the process is stopped.
pub(super) async fn console(
    common: &Common,
    args: &ConsoleArgs,
    output: &mut Output,
) -> Result<Exit, CliError> {
    if !args.listen.ip().is_loopback() {
        return Err(CliError::usage(
            format!("{} is not on loopback, and this console has your credentials", args.listen),
            "use 127.0.0.1:PORT, and reach it from another machine through `ssh -L`",
        ));
    }
    let credentials = credentials(common)?;
    // A wrong endpoint or token is reported here, with the usual advice, and not in the browser.
    let id = connect_with(common, credentials.clone()).await?.node().and_then(|node| node.cluster);
    let proxy = console_port::open(args.listen).await?;
    console_port::announce(&proxy, output);
    let endpoints = common.endpoint.iter().map(|endpoint| with_port(endpoint)).collect();
    proxy.serve(Upstream::Cluster { endpoints, credentials, id }, proxy_timeouts(common)).await;
    Ok(Exit::Ok)
}
