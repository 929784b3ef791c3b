//! The key of a lock.

use std::fmt;

/// The name of a lock: 1 to 512 bytes of UTF-8 without control characters and without `:rlock1:`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Key(String);

/// The maximum length of a key, in bytes.
const LONGEST_KEY: usize = 512;

impl Key {
    /// Validates `text`. The error completes the sentence "the key …".
    pub fn parse(text: &str) -> Result<Self, String> {
        if text.is_empty() {
            return Err("is empty; it must have 1 to 512 bytes".into());
        }
        if text.len() > LONGEST_KEY {
            return Err(format!("has {} bytes; at most {LONGEST_KEY} are allowed", text.len()));
        }
        if text.chars().any(char::is_control) {
            return Err("has a control character; only printable text is allowed".into());
        }
        if text.contains(":rlock1:") {
            return Err("contains `:rlock1:`, which rlock reserves for its own keys".into());
        }
        if text.contains(['{', '}']) && hash_tag(text).is_none() {
            return Err("has a brace but no usable Redis hash tag; write `{tag}` with something between the first \
                        braces, or no brace at all"
                .into());
        }
        Ok(Self(text.to_owned()))
    }

    /// The key as it was typed.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// The key's Redis hash tag, which alone decides its slot.
    pub fn hash_tag(&self) -> Option<&str> {
        hash_tag(&self.0)
    }
}

impl fmt::Display for Key {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The text between the first `{` and the next `}`, if not empty, as Redis Cluster reads it.
fn hash_tag(text: &str) -> Option<&str> {
    let open = text.find('{')?;
    let rest = &text[open + 1..];
    let close = rest.find('}')?;
    // Reject a `}` before the tag: a stray brace could change the hash tag of a derived Redis key.
    (close > 0 && !text[..open].contains('}')).then(|| &rest[..close])
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_are_checked() {
        for good in ["a", "job:backup", "with two spaces", "it's \"quoted\"", "café", "{tags}", "a{b}c", "a{b}{"] {
            assert!(Key::parse(good).is_ok(), "{good}");
        }
        assert!(Key::parse(&"x".repeat(512)).is_ok());
        for bad in ["", "a\nb", "a\u{7f}", "a\u{85}b", "x:rlock1:y", "a}b", "{}a", "a{b", "a{}b", "}{a}"] {
            assert!(Key::parse(bad).is_err(), "{bad:?}");
        }
        assert!(Key::parse(&"x".repeat(513)).unwrap_err().contains("513"));
    }
}
