//! The export file, as `docs/dev/formats.md` describes it: a header, a line for each key, and an end.
//!
//! An import cannot be undone, so each key has a checksum: one wrong digit in a build could block a key for a year.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind, Read};
use std::mem;

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::lines::{LONGEST_LINE, Lines};
use crate::exit::{Error, ExitKind};
use crate::job::Totals;
use crate::key::Key;
use crate::report::ticked;
use crate::store::policy::fnv1a;
use crate::store::transfer::Work;
use crate::text::{ascii_json, instant};

const FORMAT: u64 = 1;
/// The JSON field names that identify a header line, an end line and a key's line.
const HEADER: &str = "rlock_export";
const END: &str = "end_of_keys";
const SUM: &str = "sum";
/// The maximum number of consecutive lines that are neither JSON objects nor messages. With more, the input is
/// rejected as not an export.
const MOST_FOREIGN_LINES: usize = 1000;
/// The beginnings of the messages that are saved with an export, through a terminal or by `2>&1`: those of rlock, and
/// those of sudo, ssh and script around it.
const MESSAGES: [&str; 6] =
    ["rlock: ", "[sudo] ", "Connection to ", "Shared connection to ", "Script started", "Script done"];
/// How a terminal echoes a NUL byte. The inner of two terminals may get that byte at any moment after the outer's input
/// has ended, as with `script -c 'sudo rlock export'` under cron.
const ECHO: &str = "^@";

/// The exported data of one key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Exported {
    #[serde(flatten)]
    pub(super) work: Work,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) totals: Option<Totals>,
    /// The highest token in the key's recent log entries. An import warns if its store may issue lower tokens, or lacks
    /// the kinds of lock in `limits`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<u64>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) limits: BTreeSet<u32>,
    /// A warning that the key was held during the export, and that its lock does not move.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held: Option<String>,
    /// Why some of the key's records could not be read.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) unread: Option<String>,
}

pub(super) fn header(store: &str, now_ms: u64) -> String {
    line(&json!({HEADER: FORMAT, "store": store, "exported_at": instant(now_ms)}))
}

pub(super) fn key_line(key: &Key, exported: &Exported) -> String {
    let mut value = json!(exported);
    value["key"] = key.as_str().into();
    value[SUM] = checksum(&value).into();
    line(&value)
}

pub(super) fn end(keys: usize) -> String {
    line(&json!({END: keys}))
}

fn line(value: &Value) -> String {
    ascii_json(&value.to_string()) + "\n"
}

/// Hashes `value` as compact JSON with sorted fields, so that whitespace, escapes and field order do not matter.
fn checksum(value: &Value) -> String {
    format!("{:016x}", fnv1a(value.to_string().bytes().map(u64::from)))
}

/// Reads one export, or several concatenated exports. It continues after an error, since a damaged backup may be the
/// only copy, and the next export may be another host's.
pub(super) struct ExportReader<R> {
    name: String,
    lines: Lines<R>,
    /// A header found at the end of a truncated line, to be returned as the next line.
    glued_header: Option<Vec<u8>>,
    place: FilePosition,
    /// The source store that the last header named.
    source: Option<String>,
    /// The number of consecutive lines so far that were not JSON objects.
    foreign_lines: usize,
    /// Whether the input has had nothing but [`MESSAGES`] so far.
    is_empty: bool,
}

#[derive(Clone, Copy)]
enum FilePosition {
    BeforeExport,
    /// Inside an export, with the number of keys read so far.
    InExport(u64),
    /// Skipping unusable input until the next header.
    Skipping,
    AtEnd,
}

impl<R: Read> Iterator for ExportReader<R> {
    type Item = Result<(Key, Exported), Error>;

    fn next(&mut self) -> Option<Self::Item> {
        while !matches!(self.place, FilePosition::AtEnd) {
            let read = match self.next_line() {
                Ok(Some(line)) => self.read_line(&line),
                Ok(None) => self.read_end().map(|()| None),
                Err(error) => Err(self.unreadable(&error)),
            };
            if let Some(item) = read.transpose() {
                return Some(item);
            }
        }
        None
    }
}

impl<R: Read> ExportReader<R> {
    pub(super) fn new(name: String, input: R) -> Self {
        Self {
            name,
            lines: Lines::new(input),
            glued_header: None,
            place: FilePosition::BeforeExport,
            source: None,
            foreign_lines: 0,
            is_empty: true,
        }
    }

    pub(super) fn source(&self) -> Option<&str> {
        self.source.as_deref()
    }

    fn next_line(&mut self) -> io::Result<Option<Vec<u8>>> {
        if let Some(header) = self.glued_header.take() {
            return Ok(Some(header));
        }
        let mut line = self.lines.next()?.map(without_echo);
        self.glued_header = line.as_mut().and_then(|line| Some(line.split_off(header_within(line)?)));
        Ok(line)
    }

    fn read_line(&mut self, line: &[u8]) -> Result<Option<(Key, Exported)>, Error> {
        // Messages have no limit, since a long search redraws its progress line thousands of times.
        if MESSAGES.iter().any(|start| line.starts_with(start.as_bytes())) {
            return Ok(None);
        }
        let value: Value = serde_json::from_slice(line).unwrap_or_default();
        self.foreign_lines = if value.is_object() { 0 } else { self.foreign_lines + 1 };
        if self.foreign_lines > MOST_FOREIGN_LINES {
            return Err(self.give_up(&format!("more than {MOST_FOREIGN_LINES} lines in a row are no records")));
        }
        // The line had only an echo.
        if line.is_empty() {
            return Ok(None);
        }

        self.is_empty = false;
        let number = |name| value.get(name).and_then(Value::as_u64);
        match (self.place, number(HEADER), number(END)) {
            (_, Some(format @ 1..), _) => self.read_header(format, value["store"].as_str()).map(|()| None),
            (FilePosition::InExport(keys), _, Some(all)) => {
                self.place = FilePosition::BeforeExport;
                let miscounted =
                    || self.error(&format!("the export should have {all} keys, but has {keys}; export again"));
                if keys == all { Ok(None) } else { Err(miscounted()) }
            }
            (FilePosition::InExport(_), ..)
                if !value.is_object() && (self.glued_header.is_some() || !self.lines.is_whole()) =>
            {
                self.place = FilePosition::Skipping;
                Err(self.error("the export is cut in this line; export again"))
            }
            (FilePosition::InExport(keys), ..) => {
                self.place = FilePosition::InExport(keys + 1);
                decode(value).map(Some).ok_or_else(|| self.damaged(line))
            }
            (FilePosition::BeforeExport, ..) => {
                self.place = FilePosition::Skipping;
                let advice = "give the output of `rlock export`, uncompressed and unchanged";
                Err(self.error(&format!("this line is not part of an export; {advice}")))
            }
            (FilePosition::Skipping | FilePosition::AtEnd, ..) => Ok(None),
        }
    }

    fn read_header(&mut self, format: u64, store: Option<&str>) -> Result<(), Error> {
        let is_cut = matches!(self.place, FilePosition::InExport(_));
        let mut faults = Vec::from_iter(is_cut.then(|| "the export before this line is cut; export again".to_owned()));
        if format == FORMAT {
            self.place = FilePosition::InExport(0);
            self.source = store.map(Into::into);
        } else {
            self.place = FilePosition::Skipping;
            faults.push(format!("format {format} needs a newer rlock; upgrade this host"));
        }
        if faults.is_empty() { Ok(()) } else { Err(self.error(&faults.join("; "))) }
    }

    fn read_end(&mut self) -> Result<(), Error> {
        match mem::replace(&mut self.place, FilePosition::AtEnd) {
            FilePosition::InExport(_) => Err(self.error("the export is cut after this line; export again")),
            _ if self.is_empty => {
                Err(ExitKind::Config.error(format!("{} is empty; check whether `rlock export` has failed", self.name)))
            }
            _ => Ok(()),
        }
    }

    fn unreadable(&mut self, error: &io::Error) -> Error {
        self.place = FilePosition::AtEnd;
        match error.kind() {
            ErrorKind::InvalidData => self.give_up(&format!("a line may have {} MiB at most", LONGEST_LINE >> 20)),
            ErrorKind::IsADirectory => ExitKind::Usage.error(format!("{} is a directory; name the files", self.name)),
            _ => ExitKind::Os.error(format!("cannot read {}: {error}", self.name)),
        }
    }

    /// Stops reading, since the input may be endless, and returns an error that says `why`.
    fn give_up(&mut self, why: &str) -> Error {
        self.place = FilePosition::AtEnd;
        self.error(&format!("{why}, so the rest is not read; give the output of `rlock export`"))
    }

    fn damaged(&self, line: &[u8]) -> Error {
        let what = key_in(line).map_or("this line".into(), |key| format!("the line of {}", ticked(key.as_str())));
        self.error(&format!("{what} is cut, damaged or edited, and is left out; export again"))
    }

    fn error(&self, text: &str) -> Error {
        ExitKind::Config.error(format!("{}, line {}: {text}", self.name, self.lines.number()))
    }
}

/// Removes [`ECHO`] from `line`. Inside a key's line it may be the user's own text, so the checksum decides.
fn without_echo(line: Vec<u8>) -> Vec<u8> {
    let text = String::from_utf8_lossy(&line);
    if !text.contains(ECHO) {
        return line;
    }

    let trimmed = text.trim_start_matches(ECHO).trim_end_matches(ECHO);
    let stripped = trimmed.replace(ECHO, "");
    let is_mended = serde_json::from_str(&stripped).ok().and_then(decode).is_some();
    if is_mended || key_in(trimmed.as_bytes()).is_none() { stripped.into() } else { trimmed.into() }
}

/// Returns the offset of a header that starts in the middle of `line`.
fn header_within(line: &[u8]) -> Option<usize> {
    let start = line.iter().rposition(|byte| *byte == b'{').filter(|start| *start > 0)?;
    serde_json::from_slice::<Value>(&line[start..]).ok()?.get(HEADER).map(|_| start)
}

/// Extracts the key from a line that may be invalid JSON. `"key":` cannot match inside a string, where quotes are
/// escaped.
fn key_in(line: &[u8]) -> Option<Key> {
    let line = String::from_utf8_lossy(line);
    let (_, rest) = line.split_once(r#""key":"#)?;
    let key = serde_json::Deserializer::from_str(rest).into_iter::<String>().next()?.ok()?;
    Key::parse(&key).ok()
}

fn decode(mut value: Value) -> Option<(Key, Exported)> {
    let sum = value.as_object_mut()?.remove(SUM)?;
    let key = Key::parse(value["key"].as_str()?).ok().filter(|_| sum == checksum(&value))?;
    // Parse the text, since `from_value` would compile a second parser for every stored type.
    Some((key, serde_json::from_slice(value.to_string().as_bytes()).ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::testing::stored::assert_stored_as;

    fn sample(text: &str) -> (Key, Exported) {
        let work = Work { build: Some(text.into()), ..Work::default() };
        (Key::parse("job:é😀").unwrap(), Exported { work, token: Some(42), ..Exported::default() })
    }

    fn file_of((key, exported): &(Key, Exported)) -> String {
        header("local:", 0) + &key_line(key, exported) + &end(1)
    }

    fn read(bytes: &[u8]) -> Result<Vec<(Key, Exported)>, Error> {
        ExportReader::new("f".into(), bytes).collect()
    }

    #[test]
    fn an_error_names_its_line_whatever_ends_the_lines() {
        let file = file_of(&sample("x"));
        let lines: Vec<_> = file.split_inclusive('\n').collect();
        for (text, expected) in [
            ("\n".into(), "f is empty"),
            ("\n\nhello\n".into(), "line 3: this line is not part of an export"),
            (file.replace(r#"export":1"#, r#"export":2"#), "line 1: format 2 needs a newer rlock"),
            (file.replace(":42", ":92"), "line 2: the line of `job:é😀` is cut, damaged"),
            (lines[..2].concat(), "line 2: the export is cut"),
            (lines[..2].concat() + &file, "line 3: the export before this line is cut"),
            ([lines[0], lines[2]].concat(), "line 2: the export should have 1 keys, but has 0"),
        ] {
            for ending in ["\n", "\r\n", "\r"] {
                let error = read(text.replace('\n', ending).as_bytes()).unwrap_err().to_string();
                assert!(error.contains(expected), "{error}");
            }
        }
    }

    #[test]
    fn a_stray_byte_after_an_export_is_ignored() {
        let text = format!("\u{feff}{}", file_of(&sample("x")));
        for saved in [text.clone().into_bytes(), text.encode_utf16().flat_map(u16::to_le_bytes).collect()] {
            for stray in [b"\0", b"\n", b"\x1a"] {
                assert_eq!(read(&[&saved[..], stray].concat()), Ok(vec![sample("x")]));
            }
        }
    }

    #[test]
    fn an_endless_input_is_refused() {
        for byte in [0, b'x'] {
            let last = ExportReader::new("f".into(), io::repeat(byte)).last();
            assert!(last.unwrap().unwrap_err().to_string().contains("line 1: a line may have 4 MiB"));
        }
        let last = ExportReader::new("f".into(), "y\n".repeat(5000).as_bytes()).last();
        assert!(last.unwrap().unwrap_err().to_string().contains("line 1001: more than 1000 lines"));
    }

    #[test]
    fn a_long_search_on_a_terminal_is_no_endless_input() {
        let wipe = "\r\x1b[K\x1b[C\x1b[J\r";
        let progress = format!("\x1b[?7l\x1b[33mrlock:\x1b[0m searching\x1b[?7h\r{wipe}").repeat(5000);
        assert_eq!(read((progress + &file_of(&sample("x"))).as_bytes()), Ok(vec![sample("x")]));
    }

    #[test]
    fn an_export_is_read_wherever_a_terminal_echoes_the_end_of_its_input() {
        let keys = vec![sample("x"), sample("^")];
        let files: String = keys.iter().map(file_of).collect();
        let saved = format!("rlock: searching\n{files}rlock: exported\nScript done.\n").replace('\n', "\r\n");
        for at in 0..=saved.len() {
            let echoed = format!("{}^@{}", &saved[..at], &saved[at..]);
            assert_eq!(read(echoed.as_bytes()).as_ref(), Ok(&keys), "{echoed:?}");
        }
    }

    #[test]
    fn text_that_looks_like_an_echo_is_kept_or_its_key_is_named() {
        let file = file_of(&sample("a^@b"));
        assert_eq!(read(file.as_bytes()), Ok(vec![sample("a^@b")]));
        assert_eq!(read(file.replace('\n', "^@\n^@^@").as_bytes()), Ok(vec![sample("a^@b")]));

        let file = file_of(&(Key::parse("k^@y").unwrap(), sample("x").1));
        let error = read(file.replace("build", "bu^@ild").as_bytes()).unwrap_err().to_string();
        assert!(error.contains("line 2: the line of `k^@y` is cut, damaged"), "{error}");
    }

    proptest! {
        #[test]
        fn an_export_is_read_whatever_a_terminal_puts_between_its_lines(
            text in "(?s).{0,20}|\x1b\\[0m",
            between in "(\r{1,2}\n(\x1b\\[33mrlock:\x1b\\[0m [a-z{}é]{1,9}\r\n|\x1b\\[[?0-9]{0,1}[Klh])?){1,3}",
        ) {
            let saved = format!("\n{}", file_of(&sample(&text))).replace('\n', &between);
            prop_assert_eq!(read(saved.as_bytes()), Ok(vec![sample(&text)]));
        }

        #[test]
        fn a_file_that_was_saved_again_is_read(text in ".{0,20}", ending in " ?(\n|\r\n|\r){1,2}", encoding in 0..3) {
            let sample = sample(&text);
            prop_assert!(file_of(&sample).is_ascii());
            let saved = format!("\u{feff}{}", file_of(&sample).replace('\n', &ending)).repeat(2);
            let bytes: Vec<u8> = match encoding {
                0 => saved.trim_end().into(),
                1 => saved.encode_utf16().flat_map(u16::to_le_bytes).collect(),
                _ => saved.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            };
            prop_assert_eq!(read(&bytes), Ok(vec![sample; 2]));
        }

        #[test]
        fn damage_is_refused_or_harmless(at: prop::sample::Index, byte: u8) {
            let sample = sample("x");
            let mut bytes = file_of(&sample).trim_end().as_bytes().to_vec();
            let at = at.index(bytes.len());
            prop_assert!(read(&bytes[..at]).is_err());
            bytes[at] = byte;
            prop_assert!(ExportReader::new("f".into(), &bytes[..]).flatten().all(|found| found == sample));
            prop_assert!(read(&bytes).map_or(true, |keys| keys == [sample]));
        }

        #[test]
        fn an_export_is_read_wherever_the_one_before_it_is_cut(at: prop::sample::Index) {
            let (cut, whole) = (file_of(&sample("x")), sample("y"));
            let stream = format!("{}{}", &cut[..at.index(cut.len())], file_of(&whole));
            prop_assert_eq!(ExportReader::new("f".into(), stream.as_bytes()).flatten().last(), Some(whole));
        }
    }

    #[test]
    fn a_line_keeps_its_stored_form() {
        assert_stored_as::<Exported>(
            r#"{"build":"r","totals":$TOTALS,"token":7,"limits":[1],"held":"h","unread":"u"}"#,
        );
    }
}
