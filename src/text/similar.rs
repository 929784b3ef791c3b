//! Decides whether an unknown word is a slip for a name. A suggestion with another meaning is worse than none.

use strsim::damerau_levenshtein;

/// Options of other tools that are only a slip away from one of rlock's, but mean something else.
const OTHER_OPTIONS: [&str; 11] =
    ["except", "for", "fork", "net", "new", "repo", "shard", "shards", "time", "track", "tty"];
/// The endings that leave the meaning of a word alone, as in `failed` and `failures`.
const ENDINGS: [&str; 12] = ["", "e", "s", "es", "ed", "ing", "ion", "ions", "ity", "ly", "ure", "ures"];
const SHORTEST_STEM: usize = 3;
const SHORTEST_WITH_TWO_TYPOS: usize = 6;

/// Whether `typed` has each word of `name` and no other, whatever its dashes. So `--max_run` is a slip for
/// `--max-runtime`, but `--min-runtime` is not, and neither is `--skip-verify` for `--skip`.
pub(crate) fn is_slip_for(typed: &str, name: &str) -> bool {
    let typed = typed.trim_start_matches('-').to_lowercase();
    let parts: Vec<_> = typed.split(['-', '_']).collect();
    let words: Vec<_> = name.trim_start_matches('-').split('-').collect();
    // The bound spares a long argument the search.
    if typed.len() > 2 * name.len() || OTHER_OPTIONS.contains(&typed.as_str()) {
        false
    } else if parts.len() == words.len() {
        parts.iter().zip(words).all(|(part, word)| is_same_word(part, word))
    } else {
        spells(&parts.concat(), &words)
    }
}

/// Whether `letters` can be cut into one slip for each of `words`.
fn spells(letters: &str, words: &[&str]) -> bool {
    let Some((word, others)) = words.split_first() else { return letters.is_empty() };
    let mut cuts = (1..=letters.len()).filter_map(|at| letters.split_at_checked(at));
    cuts.any(|(start, rest)| is_same_word(start, word) && spells(rest, others))
}

fn is_same_word(typed: &str, word: &str) -> bool {
    is_mistyped(typed, word) || is_abbreviated(typed, word) || has_other_ending(typed, word)
}

/// A typo seldom brings in a letter that the word lacks, and another word mostly does: `realese`, but not `repeat` for
/// `report`. The first letter may only be missing or swapped.
fn is_mistyped(typed: &str, word: &str) -> bool {
    let begins_alike = typed.get(..1) == word.get(..1);
    let has_own_letters = typed.chars().all(|letter| word.contains(letter));
    let is_long = typed.len() >= SHORTEST_WITH_TWO_TYPOS && typed.len().abs_diff(word.len()) <= 1;
    match damerau_levenshtein(typed, word) {
        0 | 1 => begins_alike || has_own_letters && (typed.len() < word.len() || typed.get(1..2) == word.get(..1)),
        2 => begins_alike && has_own_letters && is_long,
        _ => false,
    }
}

/// Whether `typed` is the beginning of `word`, or some of its consonants, as `cmd` is.
fn is_abbreviated(typed: &str, word: &str) -> bool {
    let mut consonants = word.chars().filter(|letter| !"aeiou".contains(*letter));
    let is_skeleton = typed.get(..1) == word.get(..1) && typed.chars().all(|letter| consonants.any(|it| it == letter));
    typed.len() >= SHORTEST_STEM && (word.starts_with(typed) || is_skeleton)
}

fn has_other_ending(typed: &str, word: &str) -> bool {
    let mut stems = ENDINGS.iter().filter_map(|ending| word.strip_suffix(ending));
    stems.any(|stem| stem.len() >= SHORTEST_STEM && typed.strip_prefix(stem).is_some_and(|end| ENDINGS.contains(&end)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::{Index, select};

    use super::*;

    const NAMES: &[&str] = &["ttl", "wait-log", "max-runtime", "hold-at-least", "tls-ca", "nonblock"];

    proptest! {
        #[test]
        fn a_missing_or_doubled_letter_is_a_slip(name in select(NAMES), at: Index) {
            let (start, end) = name.split_at(at.index(name.len()));
            for typed in [[start, &end[1..]].concat(), [start, &end[..1], end].concat()] {
                prop_assert!(is_slip_for(&typed, name), "{}", typed);
            }
        }

        #[test]
        fn a_further_word_is_no_slip(name in select(NAMES), word in "[a-zé]{5,8}") {
            for typed in [format!("{name}-{word}"), format!("{word}-{name}")] {
                prop_assert!(!is_slip_for(&typed, name), "{}", typed);
            }
        }
    }
}
