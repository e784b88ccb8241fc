//! Parses and formats sizes and durations.

use std::time::Duration;

/// Reads a size such as `1GiB`, `200MiB` or `4096`.
pub fn bytes(text: &str) -> Result<u64, String> {
    let digits = text.find(|it: char| !it.is_ascii_digit()).unwrap_or(text.len());
    let (number, unit) = text.split_at(digits);
    let shift = match unit {
        "" | "B" => 0,
        "KiB" => 10,
        "MiB" => 20,
        "GiB" => 30,
        _ => return Err(format!("{unit:?} is not a unit; use KiB, MiB or GiB")),
    };
    let number: u64 = number.parse().map_err(|_| "a size begins with a number".to_owned())?;
    number.checked_mul(1 << shift).ok_or_else(|| "that is too much".to_owned())
}

/// Formats a size in MiB, with two decimals below 10 MiB and none from there on.
pub fn in_mib(bytes: u64) -> String {
    let mib = bytes as f64 / f64::from(1 << 20);
    if mib < 10.0 { format!("{mib:.2} MiB") } else { format!("{mib:.0} MiB") }
}

/// Milliseconds with two decimals.
pub fn in_ms(time: Duration) -> String {
    format!("{:.2} ms", time.as_secs_f64() * 1e3)
}

/// Sorts the times, and returns their p50 and p99. `None` if there are none.
pub fn percentiles(times: &mut [Duration]) -> Option<[Duration; 2]> {
    times.sort_unstable();
    let at = |share: usize| times.get((times.len() * share / 100).min(times.len() - 1)).copied();
    if times.is_empty() { None } else { Some([at(50)?, at(99)?]) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_are_read_with_their_unit() {
        assert_eq!(bytes("3MiB"), Ok(3 << 20));
        assert_eq!(bytes("77"), Ok(77));
        assert!(bytes("3 apples").is_err() && bytes("GiB").is_err());
        assert!(bytes("99999999999GiB").is_err());
    }

    #[test]
    fn percentiles_are_times_that_were_measured() {
        let mut times: Vec<Duration> = (1..=200).rev().map(Duration::from_millis).collect();
        assert_eq!(percentiles(&mut times), Some([101, 199].map(Duration::from_millis)));
        assert_eq!(percentiles(&mut times[..1]), Some([Duration::from_millis(1); 2]));
        assert_eq!(percentiles(&mut []), None);
    }
}
