//! Sizes and rates as people type them.

/// The bytes of each unit of size, also as Kubernetes writes it. `Mb` is left out, because people mean
/// either bits or bytes by it.
const SIZES: [(&str, f64); 10] = [
    ("kB", 1e3),
    ("KB", 1e3),
    ("MB", 1e6),
    ("GB", 1e9),
    ("KiB", 1024.0),
    ("Ki", 1024.0),
    ("MiB", 1_048_576.0),
    ("Mi", 1_048_576.0),
    ("GiB", 1_073_741_824.0),
    ("Gi", 1_073_741_824.0),
];
/// The bytes of each unit that only rates have.
const BITS: [(&str, f64); 9] = [
    ("kbit", 125.0),
    ("kbps", 125.0),
    ("Kbps", 125.0),
    ("Mbit", 125e3),
    ("mbit", 125e3),
    ("Mbps", 125e3),
    ("Gbit", 125e6),
    ("gbit", 125e6),
    ("Gbps", 125e6),
];

/// The bytes of a size such as `64MiB` or `1.5 GB`.
pub(super) fn bytes(text: &str) -> Option<u64> {
    amount(text, &SIZES)
}

/// The bytes per second of a rate such as `50MB`, `1.5 GiB/s` or `200Mbps`.
pub(super) fn bytes_per_second(text: &str) -> Option<u64> {
    let text = text.strip_suffix("/s").unwrap_or(text);
    bytes(text).or_else(|| amount(text, &BITS))
}

/// Parses an argument that is a size, or a number of bytes.
pub(super) fn size_argument(text: &str) -> Result<u64, &'static str> {
    text.parse().ok().or_else(|| bytes(text)).ok_or("write it like 4096, 500MB or 1GiB")
}

/// Parses an argument that is a rate above zero, or a number of bytes per second.
pub(super) fn rate_argument(text: &str) -> Result<u64, &'static str> {
    let rate = text.parse().ok().or_else(|| bytes_per_second(text));
    rate.filter(|rate| *rate > 0).ok_or("write a rate above zero, like 50MB, 64MiB or 200Mbps")
}

fn amount(text: &str, units: &[(&str, f64)]) -> Option<u64> {
    let in_unit = |(unit, bytes): &(&str, f64)| {
        Some(text.strip_suffix(unit)?.trim_end().parse::<f64>().ok()? * bytes)
    };
    let bytes = units.iter().find_map(in_unit).filter(|bytes| (0.0..1e15).contains(bytes))?;
    Some(bytes.round() as u64)
}
