//! The addresses of `start`: resolving `--listen` and `--advertise`.
//!
//! Not here: picking among the addresses of an advertised name, and following it while the node runs
//! (`server`).

use std::io;
use std::net::{Ipv6Addr, SocketAddr};
use std::time::{Duration, Instant};

use ringdove_io::rt;

use crate::cli::connection::with_port;
use crate::cli::error::CliError;
use crate::cli::exit::Exit;
use crate::server::is_local;

/// For how long an advertised name is looked up again before the start fails, and the pause
/// before each attempt. Container platforms publish a name only after its container has started,
/// and name servers cache the negative answer.
const RETRY_TIME: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The `host:port` of a setting, if its host is a name.
pub(super) fn name_in(setting: &str) -> Option<String> {
    Some(with_port(setting)).filter(|text| text.parse::<SocketAddr>().is_err())
}

/// Resolves `--listen`.
pub(super) fn listen(text: &str) -> Result<SocketAddr, CliError> {
    check_brackets(text)?;
    look_up(text).map_err(|why| unusable("listen on", text, &why))
}

/// Resolves `--advertise`. Blocks while the name is unknown, and reports that
/// once through `tell`.
pub(super) fn advertise(text: &str, tell: impl FnOnce(&str)) -> Result<SocketAddr, CliError> {
    check_brackets(text)?;
    let mut tell = Some(tell);
    let began = Instant::now();
    let found = resolve_with_retries(text, look_up, |why| {
        if let Some(tell) = tell.take() {
            let seconds = RETRY_TIME.as_secs();
            tell(&format!(
                "waiting up to {seconds} s for the advertised name {text} to resolve: {why}"
            ));
        }
        std::thread::sleep(RETRY_INTERVAL);
        // A lookup takes many seconds if the name server is silent.
        began.elapsed()
    });
    found.map_err(|why| unusable("advertise", text, &why))
}

/// Refuses `ADDRESS:PORT` with an IPv6 address and no brackets, which reads as another address.
fn check_brackets(text: &str) -> Result<(), CliError> {
    let text = text.trim();
    let is_own = |text: &str| text.parse::<Ipv6Addr>().ok().map(|ip| is_local(ip.into()));
    match text.rsplit_once(':') {
        Some((host, port))
            if is_own(text) == Some(false)
                && is_own(host) == Some(true)
                && port.parse::<u16>().is_ok() =>
        {
            Err(CliError::new(
                Exit::Usage,
                format!("{text:?} is an IPv6 address that this machine does not have"),
                "the node did not start",
                format!("write '[{host}]:{port}': an IPv6 address needs brackets before a port"),
            ))
        }
        _ => Ok(()),
    }
}

/// The first address of a name, preferring those of this machine that other machines can reach.
fn look_up(text: &str) -> io::Result<SocketAddr> {
    let found = rt::block_on(rt::resolve(&with_port(text)))?;
    let order = |addr: &SocketAddr| (!is_local(addr.ip()), addr.ip().is_loopback());
    found.into_iter().min_by_key(order).ok_or_else(|| io::Error::other("the host is unknown"))
}

/// Looks a name up until it resolves, with a call of `wait` before each further attempt. That
/// returns how much time has passed in all.
fn resolve_with_retries(
    text: &str,
    mut look_up: impl FnMut(&str) -> io::Result<SocketAddr>,
    mut wait: impl FnMut(&io::Error) -> Duration,
) -> io::Result<SocketAddr> {
    loop {
        match look_up(text) {
            Err(why) if could_resolve(text) && wait(&why) < RETRY_TIME => {}
            result => return result,
        }
    }
}

/// Whether a setting has a valid port and a host that a name server could know. Otherwise it is a
/// typing error, and waiting does not help.
fn could_resolve(text: &str) -> bool {
    let letter = |c: char| c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_');
    with_port(text).rsplit_once(':').is_some_and(|(host, port)| {
        let is_name = host.chars().all(letter) && host.contains(|c: char| c.is_ascii_alphabetic());
        is_name && port.parse::<u16>().is_ok()
    })
}

fn unusable(purpose: &str, text: &str, why: &io::Error) -> CliError {
    // A service manager does not restart after an invalid setting, but the name server may only be late.
    let (exit, next) = match could_resolve(text) {
        true => (
            Exit::Error,
            "check the spelling and the DNS record of the name, or write an IP address, like 127.0.0.1:7400",
        ),
        false => (Exit::Usage, "write HOST:PORT, like 127.0.0.1:7400; port 0 takes any free port"),
    };
    CliError::new(exit, format!("cannot {purpose} {text:?}: {why}"), "the node did not start", next)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Whether a setting resolves when its first lookups fail, and how many times the start waited.
    /// Each attempt takes ten seconds.
    fn resolves(text: &str, mut failures: u32) -> (bool, u32) {
        let look_up = |_: &str| {
            let fails = failures > 0;
            failures -= u32::from(fails);
            let addr = SocketAddr::from(([10, 0, 0, 1], 7400));
            if fails { Err(io::Error::other("unknown")) } else { Ok(addr) }
        };
        let mut waits = 0;
        let found = resolve_with_retries(text, look_up, |_| {
            waits += 1;
            waits * Duration::from_secs(10)
        });
        (found.is_ok(), waits)
    }

    #[test]
    fn a_name_that_may_resolve_later_is_no_invalid_setting() {
        let exit = |text| unusable("listen on", text, &io::Error::other("unknown")).exit;
        assert_eq!([exit("db-0.db:7400"), exit("db:74000")], [Exit::Error, Exit::Usage]);
    }

    #[test]
    fn a_start_waits_for_a_late_name_but_not_for_a_typing_error() {
        assert_eq!(resolves("db-0.db:7400", 0), (true, 0));
        assert_eq!(resolves("db-0.db", 5), (true, 5));
        assert_eq!(resolves("db-0.db:7400", u32::MAX), (false, 6));
        for wrong in ["db:74000", "10.0.0.256:7400", "$(POD):7400", ":7400"] {
            assert_eq!(resolves(wrong, u32::MAX), (false, 0), "{wrong}");
        }
    }
}
