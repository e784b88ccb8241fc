//! The kernel's tables of TCP sockets, `/proc/net/tcp` and `tcp6`.

use std::net::SocketAddr;

use ringdove::fuzzing::socket_owner;

pub(crate) fn check(input: &[u8]) {
    let table = String::from_utf8_lossy(input);
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    if let Some(user) = socket_owner(&table, at(40_000), at(7480)) {
        let table = table.to_uppercase();
        assert!(table.contains("9C40") && table.contains(&user.to_string()), "no row has {user}");
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let row = |ip| format!("0: {ip}:9C40 {ip}:1D38 01 0:0 00:0 0 1000 0 71 1\n").into_bytes();
    ["0100007F", "0000000000000000FFFF00000100007F"].map(row).into()
}
