//! The kernel's tables of TCP sockets, `/proc/net/tcp` and `tcp6`, and its answers to `sock_diag`.

use std::net::SocketAddr;

use ringdove::fuzzing::{socket_owner, socket_report_count};

/// The size of the shortest report on a socket.
const REPORT_BYTES: usize = 152;

pub(crate) fn check(input: &[u8]) {
    let reports = socket_report_count(input).unwrap_or(0);
    assert!(reports * REPORT_BYTES <= input.len(), "{reports} reports cannot fit");
    let table = String::from_utf8_lossy(input);
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    if let Some(user) = socket_owner(&table, at(40_000), at(7480)) {
        let table = table.to_uppercase();
        assert!(table.contains("9C40") && table.contains(&user.to_string()), "no row has {user}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let row = |ip| format!("0: {ip}:9C40 {ip}:1D38 01 0:0 00:0 0 1000 0 71 1\n").into_bytes();
    let mut report = vec![0; REPORT_BYTES];
    report[..4].copy_from_slice(&(REPORT_BYTES as u32).to_ne_bytes());
    // The type of the message, and the length and type of its attribute.
    for (at, number) in [(4, 20_u16), (88, 64), (90, 2)] {
        report[at..at + 2].copy_from_slice(&number.to_ne_bytes());
    }
    vec![row("0100007F"), row("0000000000000000FFFF00000100007F"), report]
}
