//! Names the characters that slip into a value unnoticed, from an editor, a web page or one level of quoting too many.
//!
//! Each description follows the name of the value, as in "the key ends in a space".

use super::{escape, is_deceptive};

const QUOTES: [char; 9] = ['"', '\'', '`', '‘', '’', '‚', '“', '”', '„'];
/// Invisible characters that some scripts and emoji need. They count as stray only in otherwise ASCII text.
const JOINERS: [char; 3] = ['\u{200c}', '\u{200d}', '\u{fe0f}'];
/// The zero-width space, the word joiner, the byte order mark and the soft hyphen, which are part of no word's spelling.
const BREAK_HINTS: [char; 4] = ['\u{200b}', '\u{2060}', '\u{feff}', '\u{ad}'];

/// Describes leading or trailing whitespace, or any control character, as a phrase such as "ends in a tab".
pub fn unseen(text: &str) -> Option<String> {
    let is_blank = |c: &char| c.is_whitespace() || c.is_control();
    let first = text.chars().next().filter(is_blank);
    let last = text.chars().next_back().filter(is_blank);
    let ends = last.map(|c| format!("ends in {}", named(c)));
    ends.or_else(|| first.map(|c| format!("begins with {}", named(c))))
        .or_else(|| text.chars().find(|c| c.is_control()).map(|c| format!("has {} in it", named(c))))
}

fn named(c: char) -> String {
    match c {
        ' ' => "a space".into(),
        '\n' => "a newline".into(),
        '\r' => "a carriage return (\\r), as in Windows line endings".into(),
        '\t' => "a tab".into(),
        c if c.is_control() => format!("the control character {}", escape(&c.to_string())),
        c => format!("the space {}", code_point(c)),
    }
}

/// Describes stray whitespace or control characters like [`unseen`], or else literal quotes around `text`. No URL, path
/// or duration is meant to have these.
pub(crate) fn wrapping(text: &str) -> Option<String> {
    let has_quotes = text.strip_prefix(QUOTES).is_some_and(|rest| rest.ends_with(QUOTES));
    unseen(text).or_else(|| has_quotes.then(|| "has a pair of literal quotes around it".into()))
}

/// Whether all of `text` is one quotation, as `"job"` is, and `"public"."users"` is not.
pub(crate) fn is_quoted(text: &str) -> bool {
    let mut inside = text.chars();
    let (Some(first), Some(last)) = (inside.next(), inside.next_back()) else { return false };
    QUOTES.contains(&first) && QUOTES.contains(&last) && !inside.as_str().contains([first, last])
}

/// Describes an invisible character that the rest of `text` has no use for. Persian and emoji need joiners, Hebrew
/// needs marks of direction, and Khmer has zero-width spaces between its words.
pub(crate) fn needless_invisible(text: &str) -> Option<String> {
    let is_invisible = |c: char| is_deceptive(c) || JOINERS.contains(&c);
    let is_ascii = text.chars().all(|c| c.is_ascii() || is_invisible(c));
    let is_needless =
        |c: &char| is_ascii && is_invisible(*c) || BREAK_HINTS.contains(c) && !text.contains(has_no_blanks);
    text.chars().find(is_needless).map(has_invisible)
}

/// Whether `c` is Thai, Lao, Burmese or Khmer, which are written without blanks.
fn has_no_blanks(c: char) -> bool {
    matches!(c, '\u{e00}'..='\u{eff}' | '\u{1000}'..='\u{109f}' | '\u{1780}'..='\u{17ff}')
}

fn has_invisible(c: char) -> String {
    format!("has the invisible character {}", code_point(c))
}

/// Removes what an env file leaves on a variable if no shell reads it: blanks, a carriage return, and a pair of quotes.
pub(crate) fn without_wrapping(text: &str) -> &str {
    let text = text.trim_ascii();
    ['"', '\''].into_iter().find_map(|quote| text.strip_prefix(quote)?.strip_suffix(quote)).unwrap_or(text)
}

/// Describes stray whitespace or quotes like [`wrapping`], or else an invisible character in `text`.
pub(crate) fn stray(text: &str) -> Option<String> {
    let is_ascii = text.chars().all(|c| c.is_ascii() || JOINERS.contains(&c));
    let invisible = text.chars().find(|c| is_deceptive(*c) || is_ascii && JOINERS.contains(c));
    wrapping(text).or_else(|| invisible.map(has_invisible))
}

/// Describes a stray character like [`stray`], or else a lookalike of a keyboard character, such as an en dash.
pub(crate) fn lookalike(text: &str) -> Option<String> {
    let describe = |c: char| match c {
        _ if c.is_whitespace() && c != ' ' => Some(format!("has {}", named(c))),
        _ if is_typographic_dash(c) => Some(format!("has the typographic dash {}", code_point(c))),
        '\u{300}'..='\u{36f}' => Some(format!("has the accent {} as a character of its own", code_point(c))),
        _ => None,
    };
    stray(text).or_else(|| text.chars().find_map(describe))
}

/// Whether `c` is one of the hyphens, dashes and minus signs that word processors put in place of `-` and `--`.
pub(crate) fn is_typographic_dash(c: char) -> bool {
    matches!(c, '\u{2010}'..='\u{2015}' | '\u{2212}')
}

fn code_point(c: char) -> String {
    format!("U+{:04X}", u32::from(c))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn each_kind_is_named() {
        for (text, what) in [
            ("job ", "ends in a space"),
            ("\u{a0}job", "begins with the space U+00A0"),
            ("a\u{a0}b", "has the space U+00A0"),
            ("jo\u{200b}b", "has the invisible character U+200B"),
            ("\u{feff}job", "has the invisible character U+FEFF"),
            ("jo\u{200d}b", "has the invisible character U+200D"),
            ("'job'", "has a pair of literal quotes around it"),
            ("“job”", "has a pair of literal quotes around it"),
            ("db–1", "has the typographic dash U+2013"),
            ("cafe\u{301}", "has the accent U+0301 as a character of its own"),
        ] {
            assert_eq!(lookalike(text).as_deref(), Some(what), "{text:?}");
        }
    }

    #[test]
    fn ordinary_text_of_any_script_passes() {
        for text in
            ["job", "a b", "'", "it's", "say \"a\"", "café", "鍵", "می\u{200c}خواهم", "👨\u{200d}👩", "❤\u{fe0f}"]
        {
            assert_eq!(lookalike(text), None, "{text:?}");
        }
    }

    proptest! {
        #[test]
        fn a_value_reads_back_from_an_env_file(value in "[a-z/](.{0,9}[a-z])?", quote in "['\"]?", end in " ?\r?") {
            prop_assert_eq!(without_wrapping(&format!("{quote}{value}{quote}{end}")).to_owned(), value);
        }

        #[test]
        fn a_description_can_be_printed(text: String) {
            prop_assert!(lookalike(&text).is_none_or(|what| what.is_ascii() && escape(&what) == what));
        }
    }
}
