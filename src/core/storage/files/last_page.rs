//! Appends to a segment in whole pages.
//!
//! Before the kernel writes a part of a page that is not cached, it reads the page, and the writer sleeps.
//! So an append is padded with the zeros that follow it anyway, and begins with the bytes that the last
//! append has left in its last page. The contents of the file are the same as without that.

use std::fs::File;
use std::io::{self, IoSlice};
use std::os::unix::fs::FileExt;

use super::names::FileName;
use super::zeros::ZEROS;

/// The block size of common file systems, which is the unit in which they read before a write.
const PAGE_BYTES: u64 = 4 << 10;

/// The end of the last append.
#[derive(Debug, Default)]
pub(super) struct LastPage {
    name: FileName,
    file_bytes: u64,
    end: u64,
    /// The bytes before `end` in its page, as far as they are known.
    bytes: Vec<u8>,
}

impl LastPage {
    /// Writes `bytes` at `offset`, after which the file has only zeros.
    pub(super) fn append(
        &mut self,
        file: &File,
        name: &str,
        offset: u64,
        bytes: &[u8],
    ) -> io::Result<()> {
        if self.name != name || self.end != offset {
            let file_bytes = file.metadata()?.len();
            *self = LastPage { name: name.to_owned(), file_bytes, end: offset, bytes: Vec::new() };
        }
        let end = offset + bytes.len() as u64;
        let padding = end.next_multiple_of(PAGE_BYTES).min(self.file_bytes).saturating_sub(end);
        let start = offset - self.bytes.len() as u64;
        write_all_at(file, [&self.bytes, bytes, &ZEROS[..padding as usize]], start)?;
        let in_last_page = (end % PAGE_BYTES) as usize;
        if bytes.len() >= in_last_page {
            self.bytes.clear();
        }
        self.bytes.extend_from_slice(&bytes[bytes.len().saturating_sub(in_last_page)..]);
        self.end = end;
        Ok(())
    }
}

/// Writes the parts with one call, unless that is cut short.
fn write_all_at(file: &File, parts: [&[u8]; 3], mut offset: u64) -> io::Result<()> {
    let mut written = rustix::io::pwritev(file, &parts.map(IoSlice::new), offset);
    if written == Err(rustix::io::Errno::INTR) {
        written = Ok(0);
    }
    let mut written = written?;
    for part in parts {
        let done = written.min(part.len());
        file.write_all_at(&part[done..], offset + done as u64)?;
        written -= done;
        offset += part.len() as u64;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn appends_of_any_size_leave_the_same_bytes_as_plain_writes() {
        const FILE_BYTES: usize = 40_000;
        let file = tempfile::tempfile().unwrap();
        let mut expected = vec![0; FILE_BYTES];
        // An earlier process has written the beginning.
        expected[..700].fill(0xee);
        file.write_all_at(&expected, 0).unwrap();
        let mut page = LastPage::default();
        let mut offset = 700;
        for (number, len) in (1..).zip([1, 99, 3_296, 4_096, 5, 4_091, 10_000, 8, 17_700]) {
            page.append(&file, "segment", offset as u64, &vec![number; len]).unwrap();
            expected[offset..offset + len].fill(number);
            offset += len;
            let mut found = vec![0; FILE_BYTES];
            file.read_exact_at(&mut found, 0).unwrap();
            assert!(found == expected, "after append {number}");
            assert_eq!(file.metadata().unwrap().len(), FILE_BYTES as u64);
        }
        assert_eq!(page.bytes.len(), offset % PAGE_BYTES as usize);
    }
}
