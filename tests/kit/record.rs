//! Direct access to a key's record in a local store, to simulate elapsed time, a clock step or a reboot.

use std::fs;
use std::path::Path;

use rlock::claim::State;
use serde_json::Value;

/// The write count and text of the newest intact copy.
fn newest(folder: &Path) -> Option<(u64, String)> {
    let read = |name: &str| {
        let all = fs::read(folder.join(name)).ok()?;
        let head = std::str::from_utf8(all.get(..50)?).ok()?;
        let words: Vec<_> = head.trim_end().split(' ').collect();
        let [_, turn, length, sum] = words[..] else { return None };
        let number = |text| u64::from_str_radix(text, 16).ok();
        let text = String::from_utf8(all.get(50..50 + usize::try_from(number(length)?).ok()?)?.to_vec()).ok()?;
        (number(sum)? == sum_of(number(turn)?, &text)).then_some((number(turn)?, text))
    };
    ["a", "b"].into_iter().filter_map(read).max_by_key(|(turn, _)| *turn)
}

fn sum_of(turn: u64, text: &str) -> u64 {
    let word = |bytes: &[u8]| bytes.iter().rev().fold(0, |word, byte| word << 8 | u64::from(*byte));
    let words = [turn, text.len() as u64].into_iter().chain(text.as_bytes().chunks(8).map(word));
    words.fold(0xcbf2_9ce4_8422_2325, |sum, word| (sum ^ word).wrapping_mul(0x0100_0000_01b3))
}

/// The record's content, if there is a record.
pub fn read(folder: &Path) -> Option<Value> {
    newest(folder).map(|(_, text)| serde_json::from_str(&text).expect("JSON"))
}

/// The rule's state within the record.
pub fn state(folder: &Path) -> State {
    read(folder).map(|record| serde_json::from_value(record["state"].clone()).expect("a state")).unwrap_or_default()
}

/// Edits the record in place.
pub fn change(folder: &Path, change: impl FnOnce(&mut Value)) {
    let (turn, text) = newest(folder).expect("a record");
    let mut record = serde_json::from_str(&text).expect("JSON");
    change(&mut record);
    let text = record.to_string();
    let all = format!("rlock1 {turn:016x} {:08x} {:016x}\n{text}", text.len(), sum_of(turn, &text));
    for name in ["a", "b"] {
        fs::write(folder.join(name), &all).expect("the record");
    }
}
