//! Text files in any encoding, their lines, and the times in exports. The first byte is the length
//! of the pieces in which the file arrives.

use ringdove::fuzzing::{decoded_text, expiry_time, lines_of_text};

pub(crate) fn check(input: &[u8]) {
    let Some((length, file)) = input.split_first() else { return };
    let (piece_bytes, all_bytes) = (usize::from(*length) + 1, input.len());
    let text = decoded_text(file, all_bytes);
    assert_eq!(decoded_text(file, piece_bytes), text);
    let Some(text) = text else { return };
    let lines = lines_of_text(&text, all_bytes);
    assert_eq!(lines_of_text(&text, piece_bytes), lines);
    for line in lines.iter().filter_map(|line| std::str::from_utf8(line).ok()) {
        if let Some((time, printed)) = expiry_time(line) {
            assert_eq!(expiry_time(&printed).map(|(again, _)| again), Some(time), "{printed}");
        }
    }
}

pub(crate) fn seeds() -> Vec<Vec<u8>> {
    let text =
        "\u{feff}née\t🕊\r\n2030-01-31T12:00:00+01:00\r+058692-11-03T12:00:00.000Z\n17 ms (no time)";
    let utf16 = |bytes: fn(u16) -> [u8; 2]| text.encode_utf16().flat_map(bytes).collect();
    let files =
        [text.into(), utf16(u16::to_le_bytes), utf16(u16::to_be_bytes), b"\xff\xfe\0\xd8".to_vec()];
    files.map(|file: Vec<u8>| [vec![2], file].concat()).into()
}
