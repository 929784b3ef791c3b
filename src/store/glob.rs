//! The glob patterns of `list`, the same for every store.

/// Whether `text` matches `glob` in Redis syntax: `*`, `?`, `[a-c]`, `[^a]`, and `\` to escape. Unlike in Redis, `?`
/// matches a whole character rather than a byte.
pub(super) fn matches(mut glob: &[u8], mut text: &[u8]) -> bool {
    // The glob and text after the last star: only that star ever needs backtracking.
    let mut star: Option<(&[u8], &[u8])> = None;
    loop {
        let step = match glob.split_first() {
            Some((b'*', rest)) => {
                star = Some((rest, text));
                glob = rest;
                continue;
            }
            Some(_) if !text.is_empty() => one(glob, text),
            None if text.is_empty() => return true,
            Some(_) | None => None,
        };
        (glob, text) = match (step, star) {
            (Some(rest), _) => rest,
            (None, Some((after, taken))) if !taken.is_empty() => {
                star = Some((after, &taken[1..]));
                (after, &taken[1..])
            }
            (None, _) => return false,
        };
    }
}

/// Matches the glob's first element against the start of the text, and returns the rest of both.
fn one<'a, 'b>(glob: &'a [u8], text: &'b [u8]) -> Option<(&'a [u8], &'b [u8])> {
    let width = 1 + text[1..].iter().take_while(|byte| **byte & 0xc0 == 0x80).count();
    let (first, after) = text.split_at(width);
    match glob {
        [b'?', rest @ ..] => Some((rest, after)),
        [b'[', class @ ..] => {
            let (negated, class) = class.strip_prefix(b"^").map_or((false, class), |class| (true, class));
            let (hit, rest) = in_class(class, first);
            (hit != negated).then_some((rest, after))
        }
        [b'\\', plain, rest @ ..] | [plain, rest @ ..] => (*plain == text[0]).then_some((rest, &text[1..])),
        [] => None,
    }
}

/// Whether the class contains `character`, and the glob after the class. An unclosed class runs to the end.
fn in_class<'a>(mut rest: &'a [u8], character: &[u8]) -> (bool, &'a [u8]) {
    let mut hit = false;
    loop {
        rest = match rest {
            [] => return (hit, rest),
            [b']', after @ ..] => return (hit, after),
            [b'\\', plain, after @ ..] => {
                hit |= character == [*plain];
                after
            }
            [low, b'-', high, after @ ..] if *high != b']' => {
                let (low, high) = (low.min(high), low.max(high));
                hit |= matches!(character, [byte] if (low..=high).contains(&byte));
                after
            }
            _ => {
                let width = 1 + rest[1..].iter().take_while(|byte| **byte & 0xc0 == 0x80).count();
                hit |= rest[..width] == *character;
                &rest[width..]
            }
        };
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A brute-force reference implementation.
    fn slowly(glob: &[u8], text: &[u8]) -> bool {
        match glob {
            [] => text.is_empty(),
            [b'*', rest @ ..] => (0..=text.len()).any(|taken| slowly(rest, &text[taken..])),
            _ => !text.is_empty() && one(glob, text).is_some_and(|(glob, text)| slowly(glob, text)),
        }
    }

    proptest! {
        #[test]
        fn any_glob_agrees_with_brute_force(glob in r"[ab*?\[\]\\^-]{0,9}", text in "[ab^-]{0,7}", noise: Vec<u8>) {
            prop_assert_eq!(matches(glob.as_bytes(), text.as_bytes()), slowly(glob.as_bytes(), text.as_bytes()));
            let escaped: Vec<u8> = noise.iter().flat_map(|byte| [b'\\', *byte]).collect();
            prop_assert!(matches(&escaped, &noise) && matches(b"*", &noise));
            // Arbitrary bytes on either side must not panic.
            let _ = (matches(&noise, text.as_bytes()), matches(&noise, &noise));
        }

        #[test]
        fn a_glob_of_stars_takes_no_time(stars in 1..250_usize) {
            let glob = [&b"*a".repeat(stars)[..], b"b"].concat();
            prop_assert!(!matches(&glob, &b"a".repeat(512)));
        }
    }

    #[test]
    fn globs_match_as_in_redis() {
        for (glob, text, wanted) in [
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
            ("[\\]]", "]", true),
            ("[abc", "b", true),
            ("\\*", "*", true),
            ("\\*", "a", false),
            ("a\\", "a\\", true),
            ("[]", "]", false),
            ("*[b]", "ab", true),
        ] {
            assert_eq!(matches(glob.as_bytes(), text.as_bytes()), wanted, "{glob} {text}");
        }
    }
}
