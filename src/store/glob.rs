//! The glob patterns of `list`, the same for every store.

mod set;

pub(crate) use self::set::GlobSet;

/// Whether a search for `pattern` reports `key`. Without a pattern it reports every key.
pub(crate) fn selects(pattern: Option<&str>, key: &str) -> bool {
    // Comparing the prefix is far quicker, which counts when many names are tried on many keys.
    key.starts_with(literal_prefix(pattern)) && pattern.is_none_or(|glob| matches(glob.as_bytes(), key.as_bytes()))
}

/// Whether `name` contains a glob wildcard.
pub(crate) fn has_wildcard(name: &str) -> bool {
    name.contains(['*', '?', '['])
}

/// Whether `text` has neither a wildcard nor a backslash, and so selects only itself.
pub(crate) fn is_plain(text: &str) -> bool {
    literal_prefix(Some(text)) == text
}

/// Returns the part of `pattern` before its first special character. Every matching key has this prefix.
pub(crate) fn literal_prefix(pattern: Option<&str>) -> &str {
    pattern.and_then(|pattern| pattern.split(['*', '?', '[', '\\']).next()).unwrap_or_default()
}

/// Returns a simpler glob for prefiltering on a server, which matches byte by byte. It selects at least every name that
/// begins with a match of `pattern`.
pub(crate) fn coarse(pattern: Option<&str>) -> String {
    let plain = pattern.and_then(|pattern| pattern.split(['[', '\\']).next()).unwrap_or_default();
    let longest_part = plain.split(['*', '?']).skip(1).max_by_key(|part| part.len()).unwrap_or_default();
    format!("{}*{longest_part}*", literal_prefix(pattern))
}

/// Makes a backslash before a letter or a digit stand for itself, as in the name of a PHP class.
pub(crate) fn with_plain_backslashes(pattern: &str) -> String {
    let mut result = String::new();
    let mut is_escaped = false;
    for character in pattern.chars() {
        if is_escaped && character.is_alphanumeric() {
            result.push('\\');
        }
        result.push(character);
        is_escaped = character == '\\' && !is_escaped;
    }
    result
}

/// The pattern that selects only `text`.
pub(crate) fn escaped(text: &str) -> String {
    text.chars().flat_map(|it| "*?[\\".contains(it).then_some('\\').into_iter().chain([it])).collect()
}

/// The only text that `pattern` selects; `None` if it has a wildcard.
pub(crate) fn literal(pattern: &str) -> Option<String> {
    let mut text = String::new();
    let mut characters = pattern.chars();
    while let Some(character) = characters.next() {
        match character {
            '*' | '?' | '[' => return None,
            '\\' => text.push(characters.next().unwrap_or(character)),
            _ => text.push(character),
        }
    }
    Some(text)
}

/// Whether `text` matches `glob` in Redis syntax: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape. Unlike in Redis, the
/// unit is a character rather than a byte, so no store may leave the matching to its server.
fn matches(glob: &[u8], text: &[u8]) -> bool {
    matches_characters(&characters(glob), &characters(text))
}

fn characters(bytes: &[u8]) -> Vec<char> {
    String::from_utf8_lossy(bytes).chars().collect()
}

fn matches_characters(mut glob: &[char], mut text: &[char]) -> bool {
    // The glob and text after the last star: only that star ever needs backtracking.
    let mut star: Option<(&[char], &[char])> = None;
    loop {
        let step = match glob.split_first() {
            Some(('*', rest)) => {
                star = Some((rest, text));
                glob = rest;
                continue;
            }
            Some(_) if !text.is_empty() => match_one(glob, text),
            None if text.is_empty() => return true,
            Some(_) | None => None,
        };
        match (step, star) {
            (Some(rest), _) => (glob, text) = rest,
            (None, Some((after, taken))) if !taken.is_empty() => {
                glob = after;
                text = &taken[1..];
                star = Some((glob, text));
            }
            (None, _) => return false,
        }
    }
}

/// Matches the glob's first element against the start of the text, and returns the rest of both.
fn match_one<'a, 'b>(glob: &'a [char], text: &'b [char]) -> Option<(&'a [char], &'b [char])> {
    let (first, after) = text.split_first()?;
    match glob {
        ['?', rest @ ..] => Some((rest, after)),
        ['[', class @ ..] => {
            let (negated, class) = class.strip_prefix(&['^']).map_or((false, class), |class| (true, class));
            let (hit, rest) = in_class(class, *first);
            (hit != negated).then_some((rest, after))
        }
        ['\\', plain, rest @ ..] | [plain, rest @ ..] => (plain == first).then_some((rest, after)),
        [] => None,
    }
}

/// Whether the class contains `character`, and the glob after the class. An unclosed class runs to the end.
fn in_class(mut rest: &[char], character: char) -> (bool, &[char]) {
    let mut hit = false;
    loop {
        rest = match rest {
            [] => return (hit, rest),
            [']', after @ ..] => return (hit, after),
            [low, '-', high, after @ ..] if *low != '\\' && *high != ']' => {
                hit |= (low.min(high)..=low.max(high)).contains(&&character);
                after
            }
            ['\\', plain, after @ ..] | [plain, after @ ..] => {
                hit |= *plain == character;
                after
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A brute-force reference implementation.
    fn brute_force(glob: &[char], text: &[char]) -> bool {
        match glob {
            [] => text.is_empty(),
            ['*', rest @ ..] => (0..=text.len()).any(|taken| brute_force(rest, &text[taken..])),
            _ => !text.is_empty() && match_one(glob, text).is_some_and(|(glob, text)| brute_force(glob, text)),
        }
    }

    proptest! {
        #[test]
        fn any_glob_agrees_with_brute_force(glob in r"[abé鍵*?\[\]\\^-]{0,9}", text in "[abé鍵^-]{0,7}", plain: String, noise: Vec<u8>) {
            let expected = brute_force(&characters(glob.as_bytes()), &characters(text.as_bytes()));
            prop_assert_eq!(matches(glob.as_bytes(), text.as_bytes()), expected);
            let escaped: String = plain.chars().flat_map(|character| ['\\', character]).collect();
            prop_assert!(matches(escaped.as_bytes(), plain.as_bytes()) && matches(b"*", &noise));
            // Arbitrary bytes on either side must not panic.
            matches(&noise, text.as_bytes());
            matches(&noise, &noise);
        }

        #[test]
        fn a_literal_selects_itself_and_nothing_else(glob in r"[abé*\]\\]{0,4}", text in r"[abé*\]\\]{0,3}") {
            prop_assert_eq!(literal(&escaped(&text)), Some(text.clone()));
            if let Some(literal) = literal(&glob) {
                prop_assert!(selects(Some(&glob), &literal));
                prop_assert_eq!(selects(Some(&glob), &text), text == literal);
            }
        }

        #[test]
        fn a_glob_of_stars_takes_no_time(stars in 1..250_usize) {
            let glob = [&b"*a".repeat(stars)[..], b"b"].concat();
            prop_assert!(!matches(&glob, &b"a".repeat(512)));
        }
    }

    #[test]
    fn a_search_without_a_pattern_selects_every_key() {
        assert!(selects(None, "job") && selects(Some("j*"), "job") && !selects(Some("j"), "job"));
        let patterns = [None, Some("job"), Some("job:*"), Some("j?b"), Some("j[o]b"), Some("j\\*")];
        assert_eq!(patterns.map(literal_prefix), ["", "job", "job:", "j", "j", "j"]);
    }

    proptest::proptest! {
        #[test]
        fn the_coarse_glob_misses_no_key_and_no_side_key(pattern in r"([aü*?]|\[aü\]|\\\*){0,5}") {
            let key = pattern.replace("[aü]", "ü").replace('?', "ü").replace('\\', "");
            let coarse = coarse(Some(&pattern));
            assert!(selects(Some(&pattern), &key) && !coarse.contains(['?', '[', '\\']));
            assert!(selects(Some(&coarse), &key) && selects(Some(&coarse), &(key + ":rlock1:token")));
        }
    }

    #[test]
    fn globs_match_as_in_redis() {
        for (glob, text, expected) in [
            ("", "", true),
            ("", "a", false),
            ("*", "", true),
            ("job:*", "job:backup", true),
            ("job:*", "job", false),
            ("*:b*p", "job:backup", true),
            ("*a*a*b", "aaaaaaaaaaaaaaaaaaaaaaaaac", false),
            ("j?b", "job", true),
            ("j?b", "jüb", true),
            ("j??b", "jüb", false),
            ("j[a-p]b", "job", true),
            ("j[p-a]b", "job", true),
            ("j[^o]b", "job", false),
            ("j[^a]b", "job", true),
            ("j[ü]b", "jüb", true),
            ("[à-ü]", "é", true),
            ("[ü-à]", "é", true),
            ("[^à-ü]", "é", false),
            ("[à-ü]", "-", false),
            ("[a-ü]", "é", true),
            ("[\\é]", "é", true),
            ("[a\\-z]", "b", false),
            ("*[^é]", "é", false),
            ("*??", "鍵", false),
            ("[\\]]", "]", true),
            ("[abc", "b", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("[]", "]", false),
            ("*[b]", "ab", true),
        ] {
            assert_eq!(matches(glob.as_bytes(), text.as_bytes()), expected, "{glob} {text}");
        }
    }
}
