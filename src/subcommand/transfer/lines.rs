//! Splits an export into lines, however an editor, a terminal or Windows has saved it.

use std::io::{self, BufReader, Read};

use anstream::adapter::strip_str;
use encoding_rs_io::DecodeReaderBytes;

/// The maximum length of an export's line in bytes: twice what the records and totals of one key can take.
pub(super) const LONGEST_LINE: usize = 4 << 20;
/// What joining files leaves at the start of a line: a file's U+FEFF, padding, and the DOS end-of-file character.
/// After UTF-16, such a single byte is decoded as U+FFFD.
const IGNORED_AT_START: &[u8] = "\u{feff}\0\x1a\u{fffd}".as_bytes();
const ESCAPE: u8 = 0x1b;

pub(super) struct Lines<R> {
    bytes: io::Bytes<BufReader<DecodeReaderBytes<R, Vec<u8>>>>,
    previous: u8,
    ended: usize,
    number: usize,
}

impl<R: Read> Lines<R> {
    pub(super) fn new(input: R) -> Self {
        Self { bytes: BufReader::new(DecodeReaderBytes::new(input)).bytes(), previous: 0, ended: 0, number: 0 }
    }

    /// The number of the line that was read last, from 1.
    pub(super) fn number(&self) -> usize {
        self.number
    }

    /// Whether the last line read ended with a line break.
    pub(super) fn is_whole(&self) -> bool {
        matches!(self.previous, b'\r' | b'\n')
    }

    /// Returns the next non-blank line. Fails with [`io::ErrorKind::InvalidData`] if the line is too long.
    pub(super) fn next(&mut self) -> io::Result<Option<Vec<u8>>> {
        let mut line = Vec::new();
        for (count, byte) in self.bytes.by_ref().enumerate() {
            let byte = byte?;
            // Skipped bytes and blank lines count toward a limit too, so that endless input is rejected.
            if line.len() > LONGEST_LINE || count > 2 * LONGEST_LINE {
                self.number = self.ended + 1;
                return Err(io::ErrorKind::InvalidData.into());
            }
            let previous = std::mem::replace(&mut self.previous, byte);
            if matches!(byte, b'\r' | b'\n') {
                self.ended += usize::from([previous, byte] != *b"\r\n");
                line = without_escapes(line);
                if !line.is_empty() {
                    break;
                }
            } else if !line.is_empty() || !(IGNORED_AT_START.contains(&byte) || byte.is_ascii_whitespace()) {
                self.number = self.ended + 1;
                line.push(byte);
            }
        }
        Ok(Some(without_escapes(line)).filter(|line| !line.is_empty()))
    }
}

/// Removes a terminal's escape sequences, such as colours. An export itself has none, since JSON cannot.
fn without_escapes(line: Vec<u8>) -> Vec<u8> {
    if !line.contains(&ESCAPE) {
        return line;
    }
    strip_str(&String::from_utf8_lossy(&line)).to_string().trim_start().into()
}
