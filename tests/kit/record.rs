//! Direct access to a key's record in a local store, to simulate elapsed time, a clock step or a reboot.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use rlock::claim::{Entry, Memory, State};
use serde_json::{Value, json};

/// The last token in a record of [`write_later`], far ahead of the clock.
pub const LATER_TOKEN: u64 = 9_000_000_000_000_000;
/// The size of a slot in the queue file.
const SLOT: usize = 4096;

/// A copy of the record, or a slot.
struct Frame {
    layout: String,
    turn: u64,
    text: String,
}

impl Frame {
    fn parse(all: &[u8]) -> Option<Self> {
        let head = std::str::from_utf8(all.get(..50)?).ok()?;
        let args: Vec<_> = head.trim_end().split(' ').collect();
        let [layout, turn, length, sum] = args[..] else { return None };
        let number = |text| u64::from_str_radix(text, 16).ok();
        let text = String::from_utf8(all.get(50..50 + usize::try_from(number(length)?).ok()?)?.to_vec()).ok()?;
        let turn = number(turn)?;
        (number(sum)? == sum_of(turn, &text)).then(|| Self { layout: layout.into(), turn, text })
    }

    fn write(&self, path: &Path, offset: usize) {
        let Self { layout, turn, text } = self;
        let all = format!("{layout} {turn:016x} {:08x} {:016x}\n{text}", text.len(), sum_of(*turn, text));
        File::options().write(true).open(path).unwrap().write_all_at(all.as_bytes(), offset as u64).unwrap();
    }

    fn write_copies(&self, folder: &Path) {
        self.write(&folder.join("a"), 0);
        self.write(&folder.join("b"), 0);
    }
}

/// The newest intact copy.
fn newest(folder: &Path) -> Option<Frame> {
    let read = |name| Frame::parse(&fs::read(folder.join(name)).ok()?);
    ["a", "b"].into_iter().filter_map(read).max_by_key(|frame| frame.turn)
}

/// The offset and content of each slot in use, in the order of the queue.
fn slots(folder: &Path) -> Vec<(usize, Frame)> {
    let runs = read(folder).unwrap_or_default()["backlog"]["runs"].clone();
    let runs: Vec<(usize, usize)> = serde_json::from_value(runs).unwrap_or_default();
    let all = fs::read(folder.join("queue")).unwrap_or_default();
    let offsets = runs.into_iter().flat_map(|(start, end)| start..end).map(|slot| slot * SLOT);
    offsets.map(|offset| (offset, Frame::parse(&all[offset..]).expect("an intact slot"))).collect()
}

fn sum_of(turn: u64, text: &str) -> u64 {
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let args = [turn, text.len() as u64].into_iter().chain(text.as_bytes().chunks(8).map(word));
    args.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x0100_0000_01b3))
}

/// The record's content, if there is a record.
pub fn read(folder: &Path) -> Option<Value> {
    newest(folder).map(|frame| serde_json::from_str(frame.text.lines().next().unwrap()).expect("JSON"))
}

/// The rule's state within the record and the queue file.
pub fn state(folder: &Path) -> State {
    let Some(mut record) = read(folder) else { return State::default() };
    let mut state: State = serde_json::from_value(record["state"].take()).expect("a state");
    state.queue.extend(slots(folder).iter().map(|(_, slot)| serde_json::from_str::<Entry>(&slot.text).unwrap()));
    state
}

/// What the record remembers of past claims.
pub fn memory(folder: &Path) -> Memory {
    read(folder).and_then(|mut record| serde_json::from_value(record["memory"].take()).ok()).unwrap_or_default()
}

/// Edits the record in place.
pub fn change(folder: &Path, change: impl FnOnce(&mut Value)) {
    let frame = newest(folder).expect("a record");
    let mut record = serde_json::from_str(&frame.text).expect("JSON");
    change(&mut record);
    Frame { text: record.to_string(), ..frame }.write_copies(folder);
}

/// Replaces the text of the record, and then that of each slot.
pub fn rewrite(folder: &Path, mut edit: impl FnMut(&str) -> String) {
    let frame = newest(folder).expect("a record");
    Frame { text: edit(&frame.text), ..frame }.write_copies(folder);
    for (offset, slot) in slots(folder) {
        Frame { text: edit(&slot.text), ..slot }.write(&folder.join("queue"), offset);
    }
}

/// Replaces the record by one of a later layout that expires in `left_ms`, or never.
pub fn write_later(folder: &Path, left_ms: Option<u64>) {
    let old = read(folder).expect("a record");
    let until_ms = left_ms.map(|ms| rlock::clock::wall_ms() + ms);
    let [key, boot, origin_us] = ["key", "boot", "origin_us"].map(|name| &old[name]);
    let envelope =
        json!({"key": key, "boot": boot, "origin_us": origin_us, "number": LATER_TOKEN, "until_ms": until_ms});
    let turn = newest(folder).unwrap().turn + 1;
    Frame { layout: "rlock3".into(), turn, text: format!("{envelope}\nanything") }.write_copies(folder);
}
