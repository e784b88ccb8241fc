//! Redis Cluster: each third node leads an equal range of slots, and the next two replicate it.

use std::net::SocketAddr;

use super::{ask, connect};
use crate::Fallible;
use crate::process::{Process, wait_until};

const SLOTS: usize = 16_384;

/// Joins nodes into a cluster. Each comes with the port on which the others reach it.
pub fn form(nodes: &[(SocketAddr, u16)], servers: &mut [Process]) -> Fallible<()> {
    wait_until("all nodes of Redis listen", servers, || {
        Ok(nodes.iter().all(|(addr, _)| connect(*addr).is_ok()))
    })?;
    let run = |at: usize, line: &str| {
        let words = Vec::from_iter(line.split(' ').map(str::as_bytes));
        Fallible::Ok(String::from_utf8(ask(&mut connect(nodes[at].0)?, &words)?.1)?)
    };
    let first_slot = |leader: usize| (leader * SLOTS).div_ceil(nodes.len() / 3);
    for (at, (addr, bus)) in nodes.iter().enumerate() {
        run(at, &format!("CLUSTER SET-CONFIG-EPOCH {}", at + 1))?;
        if at % 3 == 0 {
            let (first, end) = (first_slot(at / 3), first_slot(at / 3 + 1));
            run(at, &format!("CLUSTER ADDSLOTSRANGE {first} {}", end - 1))?;
        }
        if at > 0 {
            run(0, &format!("CLUSTER MEET {} {} {bus}", addr.ip(), addr.port()))?;
        }
    }
    for at in (0..nodes.len()).filter(|at| at % 3 > 0) {
        let replicate = format!("CLUSTER REPLICATE {}", run(at / 3 * 3, "CLUSTER MYID")?);
        wait_until("a replica of Redis knows its leader", servers, || {
            Ok(run(at, &replicate).is_ok())
        })?;
    }
    Ok(())
}

/// Which of so many leaders has a key without a hash tag.
pub fn leader_of(key: &[u8], leaders: usize) -> usize {
    slot_of(key) * leaders / SLOTS
}

/// The slot of a key comes from its CRC-16/XMODEM.
fn slot_of(key: &[u8]) -> usize {
    let shift = |crc: u16, _| if crc & 0x8000 == 0 { crc << 1 } else { crc << 1 ^ 0x1021 };
    let crc = key.iter().fold(0, |crc, byte| (0..8).fold(crc ^ u16::from(*byte) << 8, shift));
    usize::from(crc) % SLOTS
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_key_has_the_slot_that_redis_gives_it() {
        assert_eq!(slot_of(b"123456789"), 0x31c3);
        assert_eq!([1, 2, 4].map(|leaders| leader_of(b"123456789", leaders)), [0, 1, 3]);
    }
}
