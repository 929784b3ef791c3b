//! Text for people: escaping, truncation, quoting, durations and timestamps.

mod placeholder;
mod similar;
mod stray;

use std::fmt::Write as _;
use std::time::{Duration, UNIX_EPOCH};

use percent_encoding::percent_decode_str;
use unicode_width::UnicodeWidthChar as _;

pub(crate) use self::placeholder::placeholder;
pub(crate) use self::similar::is_slip_for;
pub use self::stray::unseen;
pub(crate) use self::stray::{
    is_quoted, is_typographic_dash, lookalike, needless_invisible, stray, without_wrapping, wrapping,
};

/// The last millisecond that RFC 3339 can represent, in the year 9999.
const LAST_INSTANT_MS: u64 = 253_402_300_799_999;

/// The kernel's limit for a path, in bytes.
pub(crate) const LONGEST_PATH: usize = 4095;

/// Escapes every character that could move the cursor, or hide or reorder nearby text. Idempotent.
pub fn escape(text: &str) -> String {
    shown(text, usize::MAX)
}

/// The longest text with which both `one` and `other` begin.
pub(crate) fn common_prefix<'a>(one: &'a str, other: &'a str) -> &'a str {
    let same = one.chars().zip(other.chars()).take_while(|(a, b)| a == b);
    &one[..same.map(|(c, _)| c.len_utf8()).sum()]
}

/// Escapes `text` and truncates it to `most` characters of the original.
pub fn shown(text: &str, most: usize) -> String {
    let mut out = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            _ if at == most => return out + "…",
            _ if c.is_ascii_control() => out.extend((c as u8).escape_ascii().map(char::from)),
            _ if is_unseen(c) => out.extend(c.escape_unicode()),
            _ => out.push(c),
        }
    }
    out
}

/// Like [`shown`], with invalid UTF-8 written as `\xff`. Truncates to about `most` characters.
pub fn shown_bytes(bytes: &[u8], most: usize) -> String {
    let mut text = String::new();
    for chunk in bytes.utf8_chunks() {
        text.push_str(chunk.valid());
        text.extend(chunk.invalid().escape_ascii().map(char::from));
    }
    shown(&text, most)
}

/// Whether `c` is invisible or alters the text around it: Unicode's default ignorables (soft hyphen, joiners, fillers,
/// bidi marks, zero widths, variation selectors, tags), line separators and the blank Braille cell.
fn is_deceptive(c: char) -> bool {
    matches!(c,
        '\u{ad}' | '\u{34f}' | '\u{61c}' | '\u{115f}' | '\u{1160}' | '\u{17b4}' | '\u{17b5}' | '\u{180b}'..='\u{180f}'
        | '\u{200b}' | '\u{200e}' | '\u{200f}' | '\u{2028}'..='\u{202e}' | '\u{2060}'..='\u{206f}' | '\u{2800}'
        | '\u{3164}' | '\u{fe00}'..='\u{fe0e}' | '\u{feff}' | '\u{ffa0}' | '\u{fff0}'..='\u{fffb}'
        | '\u{1bca0}'..='\u{1bca3}' | '\u{1d173}'..='\u{1d17a}' | '\u{e0000}'..='\u{e0fff}')
}

/// Applies JSON escapes to the characters that [`escape`] covers: safe on a terminal, and unchanged for a parser.
pub fn safe_json(json: &str) -> String {
    json_without(json, is_unseen)
}

/// Applies JSON escapes to all but printable ASCII.
pub(crate) fn ascii_json(json: &str) -> String {
    json_without(json, |c| c > '~')
}

fn json_without(json: &str, is_escaped: fn(char) -> bool) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        // Characters to escape occur only inside JSON strings. The serializer has already escaped those below U+0020.
        if is_escaped(c) {
            for unit in c.encode_utf16(&mut [0; 2]) {
                let _ = write!(out, "\\u{unit:04x}");
            }
        } else {
            out.push(c);
        }
    }
    out
}

/// Truncates `text` to at most `most` bytes, at a character boundary.
pub fn cut(text: &str, most: usize) -> &str {
    let end = (0..=most.min(text.len())).rev().find(|at| text.is_char_boundary(*at));
    &text[..end.unwrap_or_default()]
}

/// Like [`cut`], but a text that is too long ends in an ellipsis, which counts towards `most`.
pub(crate) fn cut_with_ellipsis(text: &str, most: usize) -> String {
    if text.len() <= most {
        return text.to_owned();
    }
    most.checked_sub('…'.len_utf8()).map_or(String::new(), |room| format!("{}…", cut(text, room)))
}

/// Replaces the middle of `text` by an ellipsis if it has more than `most` characters.
pub(crate) fn abridged(text: &str, most: usize) -> String {
    let mut chars: Vec<char> = text.chars().collect();
    if chars.len() > most {
        chars.splice(most / 2..chars.len() - most / 2, ['…']);
    }
    String::from_iter(chars)
}

/// The width of `text` in columns, measured per character as terminals do.
pub fn columns(text: &str) -> usize {
    text.chars().filter_map(char::width).sum()
}

/// Truncates `text` to at most `most` columns, including the ellipsis.
pub fn fitted(text: &str, most: usize) -> String {
    if columns(text) <= most {
        return text.to_owned();
    }
    let prefixes = text.char_indices().map(|(end, _)| &text[..end]);
    prefixes.take_while(|prefix| columns(prefix) < most).last().map_or(String::new(), |prefix| format!("{prefix}…"))
}

/// Quotes `text`, which must not end in a newline, as one word for any POSIX shell and zsh. Characters that are
/// unsafe on a terminal go through printf, because not every shell supports `$'…'`.
pub fn quoted(text: &str) -> String {
    if text.chars().any(is_unseen) {
        return printed(text);
    }
    let plain = |b: u8| b.is_ascii_alphanumeric() || b"._:/@%+=,-".contains(&b);
    // Quote a leading `=` or `%`: zsh expands `=ls`, and fish expands `%self`.
    if !text.is_empty() && !text.starts_with(['-', '=', '%']) && text.bytes().all(plain) {
        return text.to_owned();
    }
    // Put backslashes outside the quotes too: in fish, a backslash escapes even between single quotes.
    let outside = |c| if matches!(c, '\'' | '\\') { format!(r"'\{c}'") } else { c.to_string() };
    format!("'{}'", text.chars().map(outside).collect::<String>())
}

/// Whether `word` has only what is usual in a program's path. Otherwise it may be a piece of shell, with a password.
pub(crate) fn is_plain_path(word: &str) -> bool {
    word.chars().all(|c| c.is_alphanumeric() || "_./+-~".contains(c))
}

fn printed(text: &str) -> String {
    let mut format = String::new();
    for (at, c) in text.chars().enumerate() {
        match c {
            '\'' => format.push_str(r"'\''"),
            '\\' => format.push_str(r"\\"),
            '%' => format.push_str("%%"),
            // Also escape a leading dash, which printf takes for an option, and `!`, which expands shell history.
            c if is_unseen(c) || c == '!' || c == '-' && at == 0 => {
                for byte in c.encode_utf8(&mut [0; 4]).bytes() {
                    let _ = write!(format, "\\{byte:03o}");
                }
            }
            c => format.push(c),
        }
    }
    format!("\"$(printf '{format}')\"")
}

fn is_unseen(c: char) -> bool {
    c.is_control() || is_deceptive(c)
}

/// Formats a duration in at most two units, rounding down: `300ms`, `3.3s`, `21s`, `2m10s`, `12m`, `1h2m`, `3d4h`.
pub fn short(duration: Duration) -> String {
    let ms = duration.as_millis();
    let s = duration.as_secs();
    let two = |big: u64, big_unit: &str, small: u64, small_unit: &str| {
        if small == 0 { format!("{big}{big_unit}") } else { format!("{big}{big_unit}{small}{small_unit}") }
    };
    match s {
        0 if ms == 0 => "0s".into(),
        0 => format!("{ms}ms"),
        1..10 if ms % 1000 >= 100 => format!("{s}.{}s", ms % 1000 / 100),
        1..60 => format!("{s}s"),
        60..600 => two(s / 60, "m", s % 60, "s"),
        600..3600 => format!("{}m", s / 60),
        3600..86_400 => two(s / 3600, "h", s / 60 % 60, "m"),
        _ => two(s / 86_400, "d", s / 3600 % 24, "h"),
    }
}

/// [`short`] for milliseconds.
pub fn short_ms(ms: u64) -> String {
    short(Duration::from_millis(ms))
}

/// Formats a number of bytes, rounding down: `900 B`, `1536 KiB`, `12 MiB`.
pub fn size(bytes: u64) -> String {
    let (shift, unit) =
        [(30, "GiB"), (20, "MiB"), (10, "KiB")].into_iter().find(|(shift, _)| bytes >> shift >= 10).unwrap_or((0, "B"));
    format!("{} {unit}", bytes >> shift)
}

/// Formats milliseconds since 1970 as an RFC 3339 timestamp in UTC.
pub fn instant(ms: u64) -> String {
    let at = UNIX_EPOCH + Duration::from_millis(ms.min(LAST_INSTANT_MS));
    humantime::format_rfc3339_millis(at).to_string()
}

/// Like [`instant`], for messages: without milliseconds.
pub(crate) fn instant_in_seconds(ms: u64) -> String {
    humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_millis(ms.min(LAST_INSTANT_MS))).to_string()
}

/// Decodes the path of a URL. The error completes the sentence "the URL …".
pub fn decode_path(text: &str) -> Result<std::path::PathBuf, String> {
    let path = decode(text).ok_or("has a path with a bad percent-encoding")?;
    if path.len() > LONGEST_PATH {
        return Err(format!("has a path of {} bytes; a path has at most {LONGEST_PATH}", path.len()));
    }
    if path.chars().any(char::is_control) {
        return Err("has a path with a control character, such as %0A".into());
    }
    Ok(path.into())
}

/// Percent-decodes `text`. Returns `None` for invalid UTF-8, a NUL, or a `%` without two hex digits.
pub fn decode(text: &str) -> Option<String> {
    let is_pair = |pair: &[u8]| pair.iter().all(u8::is_ascii_hexdigit);
    let mut signs = text.match_indices('%');
    if !signs.all(|(at, _)| text.as_bytes().get(at + 1..at + 3).is_some_and(is_pair)) {
        return None;
    }
    let decoded = percent_decode_str(text).decode_utf8().ok()?;
    (!decoded.contains('\0')).then(|| decoded.into_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn safe_json_is_printable_and_round_trips() {
        let text = "a\u{1b}[31m\u{9b}2J\u{202e}b\u{7f}\u{e0041}ü\n";
        let safe = safe_json(&serde_json::to_string(text).unwrap());
        assert!(!safe.chars().any(|c| c.is_control() || is_deceptive(c)) && safe.contains('ü'), "{safe}");
        assert_eq!(serde_json::from_str::<String>(&safe).unwrap(), text);
    }

    #[test]
    fn nothing_reaches_a_terminal_raw() {
        assert_eq!(escape("a\x1b[2Jb\n\t\r\x7f"), r"a\x1b[2Jb\n\t\r\x7f");
        assert_eq!(escape("\u{85}\u{9b}"), r"\u{85}\u{9b}");
        assert_eq!(escape("x\u{202e}y\u{2066}z\u{feff}\u{200b}"), r"x\u{202e}y\u{2066}z\u{feff}\u{200b}");
        for c in "\u{ad}\u{34f}\u{115f}\u{1160}\u{3164}\u{ffa0}\u{2800}\u{e0100}\u{180b}\u{fe00}".chars() {
            assert_eq!(escape(&c.to_string()), format!("\\u{{{:x}}}", u32::from(c)));
        }
        // Emoji keep their colour selector and their joiners.
        let emoji = "\u{2764}\u{fe0f} \u{1f468}\u{200d}\u{1f469}";
        assert_eq!(escape(emoji), emoji);
        assert_eq!(escape("schlüssel 鍵 'a' \\"), "schlüssel 鍵 'a' \\");
        assert_eq!(escape(&escape("\x1b")), escape("\x1b"));
        assert_eq!(shown_bytes(b"ok\xff\xfe\x1b", 80), r"ok\xff\xfe\x1b");
        assert_eq!(shown_bytes(b"\xe9\x8d", 80), r"\xe9\x8d");
    }

    #[test]
    fn text_over_the_limit_is_truncated() {
        assert_eq!(shown("abcdef", 6), "abcdef");
        assert_eq!(shown("abcdefg", 6), "abcdef…");
        assert_eq!(shown("\x1b\x1b\x1b", 2), r"\x1b\x1b…");
        assert_eq!(cut("aüb", 2), "a");
        assert_eq!(cut("aüb", 9), "aüb");
        assert_eq!([6, 5, 4, 2].map(|most| cut_with_ellipsis("aübcd", most)), ["aübcd", "a…", "a…", ""]);
        assert_eq!([6, 4].map(|most| abridged("aübcde", most)), ["aübcde", "aü…de"]);
    }

    #[test]
    fn text_is_fitted_by_terminal_columns() {
        assert_eq!((columns("job"), columns("鍵:備份"), columns("e\u{301}")), (3, 7, 1));
        for (text, most, cut) in [
            ("abcdef", 6, "abcdef"),
            ("abcdefg", 6, "abcde…"),
            ("鍵備份", 6, "鍵備份"),
            ("鍵備份", 5, "鍵備…"),
            ("鍵備份", 4, "鍵…"),
            ("鍵備份", 2, "…"),
            ("鍵備份", 1, "…"),
            ("鍵備份", 0, ""),
            ("e\u{301}e\u{301}e", 2, "e\u{301}…"),
        ] {
            assert_eq!(fitted(text, most), cut, "{text} in {most}");
            assert!(columns(&fitted(text, most)) <= most);
        }
    }

    #[test]
    fn words_survive_a_shell() {
        assert_eq!(quoted("job:backup"), "job:backup");
        assert_eq!(quoted("it's"), r"'it'\''s'");
        assert_eq!(quoted("a b"), "'a b'");
        assert_eq!(quoted("{tag}"), "'{tag}'");
        assert_eq!(quoted("-n"), "'-n'");
        assert_eq!(quoted(""), "''");
        assert_eq!(["=ls", "%self", "a=b%", r"a\b"].map(quoted), ["'=ls'", "'%self'", "a=b%", r"'a'\\'b'"]);
        assert_eq!(quoted("a\tit's\\é\u{202e}9"), r#""$(printf 'a\011it'\''s\\é\342\200\2569')""#);
        assert_eq!(quoted("-5%\u{200b}"), r#""$(printf '\0555%%\342\200\213')""#);
    }

    #[test]
    fn durations_are_short() {
        for (ms, text) in [
            (0, "0s"),
            (300, "300ms"),
            (1000, "1s"),
            (3333, "3.3s"),
            (21_900, "21s"),
            (60_000, "1m"),
            (130_000, "2m10s"),
            (725_000, "12m"),
            (3_600_000, "1h"),
            (3_720_000, "1h2m"),
            (86_400_000, "1d"),
            (273_600_000, "3d4h"),
        ] {
            assert_eq!(short_ms(ms), text, "{ms}");
        }
        assert!(!short(Duration::MAX).is_empty());
    }

    #[test]
    fn instants_never_fail() {
        assert_eq!(instant(0), "1970-01-01T00:00:00.000Z");
        assert_eq!(instant(1_764_535_213_007), "2025-11-30T20:40:13.007Z");
        assert_eq!(instant(u64::MAX), "9999-12-31T23:59:59.999Z");
    }
}
