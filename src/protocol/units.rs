//! Amounts and lists in words, for the sentences of nodes and for the command line.

/// A size with a binary unit: `312 bytes`, `4.0 KiB`, `1.2 MiB`.
pub fn size(bytes: u64) -> String {
    const UNITS: [&str; 4] = ["KiB", "MiB", "GiB", "TiB"];
    match bytes {
        1 => return "1 byte".to_owned(),
        0 | 2..1000 => return format!("{bytes} bytes"),
        1000..1024 => return format!("1,{:03} bytes", bytes - 1000),
        _ => {}
    }
    let mut amount = bytes as f64 / 1024.0;
    let mut unit = 0;
    while amount >= 1024.0 && unit + 1 < UNITS.len() {
        amount /= 1024.0;
        unit += 1;
    }
    format!("{amount:.1} {}", UNITS[unit])
}

/// The end of a sentence about members that are catching up.
pub fn until_caught_up(members: &[String]) -> String {
    // A restart concerns all members that share keys with the node, so more than five are counted.
    let subject = match members {
        [only] => format!("{only} has"),
        [front @ .., last] if members.len() <= 5 => format!("{} and {last} have", front.join(", ")),
        _ => format!("{} members have", members.len()),
    };
    format!("until {subject} finished catching up with other replicas")
}
