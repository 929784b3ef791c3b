//! The export file, as `docs/formats.md` describes it: a header, a line for each key, and an end.
//!
//! An import cannot be undone, so each key has a checksum: one wrong digit in a build could block a key for a year.

use std::collections::BTreeSet;
use std::io::{BufRead, ErrorKind};

use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::lines::{LONGEST_LINE, Lines};
use crate::exit::{Error, ExitKind};
use crate::history::Totals;
use crate::key::Key;
use crate::store::policy::fnv1a;
use crate::store::transfer::Work;
use crate::text::{ascii_json, instant};

const FORMAT: u64 = 1;
/// The members that tell the three kinds of line apart.
const HEADER: &str = "rlock_export";
const END: &str = "end_of_keys";
const SUM: &str = "sum";

/// All that an export has of one key.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Exported {
    #[serde(flatten)]
    pub(super) work: Work,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) totals: Option<Totals>,
    /// The highest token and the limits in the log's last entries, which an import compares with its store's.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) token: Option<u64>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub(super) limits: BTreeSet<u32>,
    /// What becomes of its holder, as a message.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) held: Option<String>,
    /// Why some of its records are missing.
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

/// Of compact JSON with sorted members, so that it outlasts other blanks, escapes and orders.
fn checksum(value: &Value) -> String {
    format!("{:016x}", fnv1a(value.to_string().bytes().map(u64::from)))
}

/// Reads one export, or several that follow each other.
pub(super) struct Reader<R> {
    name: String,
    lines: Lines<R>,
    /// How many keys the present export has had; `None` outside of an export.
    keys: Option<u64>,
    /// The store in the last header.
    source: Option<String>,
    /// The error for the first line that was passed over, and how many such lines there were.
    damage: Option<(Error, usize)>,
}

impl<R: BufRead> Reader<R> {
    pub(super) fn new(name: String, input: R) -> Self {
        Self { name, lines: Lines::new(input), keys: None, source: None, damage: None }
    }

    pub(super) fn source(&self) -> Option<&str> {
        self.source.as_deref()
    }

    /// `None` after the end of a whole export. A damaged line is reported last, since a backup may be all that is left.
    pub(super) fn next(&mut self) -> Result<Option<(Key, Exported)>, Error> {
        let next = self.next_sound();
        match self.damage.take_if(|_| !matches!(next, Ok(Some(_)))) {
            None => next,
            Some((first, 1)) => Err(first),
            Some((first, count)) => Err(ExitKind::Config.error(format!("{count} lines are damaged; {first}"))),
        }
    }

    fn next_sound(&mut self) -> Result<Option<(Key, Exported)>, Error> {
        while let Some(value) = self.next_value()? {
            let number = |name| value.get(name).and_then(Value::as_u64);
            self.keys = match (self.keys, number(HEADER), number(END)) {
                (None, Some(FORMAT), _) => {
                    self.source = value["store"].as_str().map(Into::into);
                    Some(0)
                }
                (None, Some(format @ 1..), _) => {
                    return Err(self.error(&format!("format {format} needs a newer rlock; upgrade this host")));
                }
                (None, ..) => {
                    return Err(self.error("no export begins here; give the unchanged output of `rlock export`"));
                }
                (Some(_), Some(_), _) => return Err(self.error("the export before this line is cut; export again")),
                (Some(keys), _, Some(all)) if keys == all => None,
                (Some(keys), _, Some(all)) => {
                    return Err(self.error(&format!("the export should have {all} keys, but has {keys}; export again")));
                }
                (Some(keys), ..) => {
                    self.keys = Some(keys + 1);
                    if let Some(found) = decode(value) {
                        return Ok(Some(found));
                    }
                    let error = self.error("this line is cut, damaged or edited; export again");
                    self.damage.get_or_insert((error, 0)).1 += 1;
                    continue;
                }
            };
        }
        match self.keys {
            Some(_) => Err(self.error("the export is cut after this line; export again")),
            None if self.lines.number() == 0 => {
                Err(ExitKind::Config.error(format!("{} is empty; check whether `rlock export` has failed", self.name)))
            }
            None => Ok(None),
        }
    }

    /// A line that is no JSON is null.
    fn next_value(&mut self) -> Result<Option<Value>, Error> {
        let line = self.lines.next().map_err(|error| match error.kind() {
            ErrorKind::InvalidData => self.error(&format!(
                "a line may have {} MiB at most; give the output of `rlock export`",
                LONGEST_LINE >> 20
            )),
            ErrorKind::IsADirectory => ExitKind::Usage.error(format!("{} is a directory; name the files", self.name)),
            _ => ExitKind::Os.error(format!("cannot read {}: {error}", self.name)),
        })?;
        Ok(line.map(|line| serde_json::from_slice(&line).unwrap_or_default()))
    }

    fn error(&self, text: &str) -> Error {
        ExitKind::Config.error(format!("{}, line {}: {text}", self.name, self.lines.number()))
    }
}

fn decode(mut value: Value) -> Option<(Key, Exported)> {
    let sum = value.as_object_mut()?.remove(SUM)?;
    let key = Key::parse(value["key"].as_str()?).ok().filter(|_| sum == checksum(&value))?;
    Some((key, serde_json::from_value(value).ok()?))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn sample(text: &str) -> (Key, Exported) {
        let work = Work { build: Some(text.into()), ..Work::default() };
        (Key::parse("job:é😀").unwrap(), Exported { work, token: Some(42), ..Exported::default() })
    }

    fn file_of((key, exported): &(Key, Exported)) -> String {
        header("local:", 0) + &key_line(key, exported) + &end(1)
    }

    fn read(bytes: &[u8]) -> Result<Vec<(Key, Exported)>, Error> {
        let mut reader = Reader::new("f".into(), bytes);
        std::iter::from_fn(|| reader.next().transpose()).collect()
    }

    #[test]
    fn an_error_names_its_line_whatever_ends_the_lines() {
        let file = file_of(&sample("x"));
        let lines: Vec<_> = file.split_inclusive('\n').collect();
        for (text, expected) in [
            ("\n".into(), "f is empty"),
            ("\n\nhello\n".into(), "line 3: no export begins"),
            (file.replace(r#"export":1"#, r#"export":2"#), "line 1: format 2 needs a newer rlock"),
            (file.replace(":42", ":92"), "line 2: this line is cut, damaged"),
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
    fn an_endless_input_is_refused() {
        for byte in [0, b'x'] {
            let mut reader = Reader::new("f".into(), std::io::BufReader::new(std::io::repeat(byte)));
            assert!(reader.next().unwrap_err().to_string().contains("line 1: a line may have 4 MiB"));
        }
    }

    proptest! {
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
            prop_assert!(read(&bytes).map_or(true, |keys| keys == [sample]));
        }
    }
}
