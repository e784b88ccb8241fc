//! The operation IDs that a client draws. Each holds its time, so that a retry can state the age of its
//! first attempt, even from another process.

use std::time::{SystemTime, UNIX_EPOCH};

/// The first 16 bits of such an ID. The next 48 are milliseconds since 1970, and the rest is random.
const MARK: u128 = 0xd07e;

pub(super) fn now_ms() -> u64 {
    SystemTime::now().duration_since(UNIX_EPOCH).map_or(0, |it| it.as_millis() as u64)
}

pub(super) fn draw() -> u128 {
    MARK << 112 | u128::from(now_ms()) << 64 | u128::from(rand::random::<u64>())
}

/// How many milliseconds ago an ID was drawn, unless a program has chosen it.
pub(super) fn age_ms(operation: u128) -> Option<u64> {
    let drawn_at = (operation >> 64) as u64 & ((1 << 48) - 1);
    (operation >> 112 == MARK).then(|| now_ms().saturating_sub(drawn_at))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_drawn_id_has_an_age() {
        let before = now_ms();
        let age = age_ms(draw() - (60_000 << 64)).expect("it was drawn");
        assert!((60_000..=60_000 + now_ms() - before).contains(&age));
        assert_eq!(age_ms(7), None);
    }
}
