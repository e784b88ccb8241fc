//! Line ends: LF as on Unix, CR LF as on Windows, and CR alone as old Macs and some spreadsheets save them.

/// The number of line ends of any kind.
pub(super) fn count_ends(bytes: &[u8]) -> u64 {
    let ends = bytes.iter().filter(|byte| matches!(byte, b'\n' | b'\r')).count();
    (ends - bytes.windows(2).filter(|pair| pair == b"\r\n").count()) as u64
}

/// A copy of a text in which line ends of every kind are LF.
pub(super) fn with_line_feeds(text: &str) -> String {
    let mut copy = String::with_capacity(text.len());
    for (index, piece) in text.split('\r').enumerate() {
        if index > 0 && !piece.starts_with('\n') {
            copy.push('\n');
        }
        copy.push_str(piece);
    }
    copy
}
