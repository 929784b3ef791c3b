//! Keeps the store's passwords and tokens out of what rlock prints and stores.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};

use percent_encoding::percent_decode;

pub(crate) const WITHHELD: &str = "its message is not shown, since it may contain the password";
const MASK: &[u8] = b"***";

/// The credentials that this process has read so far.
static KNOWN: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());

/// Returns a server's `message` as `show` formats it, or [`WITHHELD`] if it repeats `secret`. The search comes first,
/// since `show` may cut or escape the secret.
pub(crate) fn quote(message: &[u8], secret: Option<&str>, show: impl FnOnce() -> String) -> String {
    let starts_at = |at| secret.and_then(|secret| length_at(&message[at..], secret.as_bytes())).is_some();
    if (0..message.len()).any(starts_at) { WITHHELD.into() } else { show() }
}

/// Notes a credential, for [`masked`].
pub(crate) fn remember(secret: &str) {
    KNOWN.lock().unwrap_or_else(PoisonError::into_inner).insert(secret.into());
}

/// Replaces this process's credentials in `text`. If the text `is_cut`, it may begin within a credential.
pub(crate) fn masked(text: &[u8], is_cut: bool) -> Vec<u8> {
    without(&KNOWN.lock().unwrap_or_else(PoisonError::into_inner), text, is_cut)
}

fn without(secrets: &BTreeSet<String>, mut text: &[u8], is_cut: bool) -> Vec<u8> {
    if is_cut {
        // The cut may also have split a `%XX`.
        let ends = secrets.iter().flat_map(|secret| (1..secret.len()).map(|at| &secret.as_bytes()[at..]));
        let lengths = ends.flat_map(|end| (0..3).filter_map(move |at| Some(at + length_at(text.get(at..)?, end)?)));
        text = &text[lengths.max().unwrap_or(0)..];
    }
    let mut kept = Vec::new();
    while !text.is_empty() {
        let length = secrets.iter().filter_map(|secret| length_at(text, secret.as_bytes())).max();
        kept.extend_from_slice(if length.is_some() { MASK } else { &text[..1] });
        text = &text[length.unwrap_or(1)..];
    }
    kept
}

/// The length of `secret` at the start of `text`, which may have it percent-encoded, as a URL does.
fn length_at(text: &[u8], secret: &[u8]) -> Option<usize> {
    let after = |at: usize, byte: &u8| match text.get(at..at + 3) {
        Some(escape) if percent_decode(escape).eq([*byte]) => Some(at + 3),
        _ => (text.get(at) == Some(byte)).then_some(at + 1),
    };
    let length = if text.starts_with(secret) { Some(secret.len()) } else { secret.iter().try_fold(0, after) };
    length.filter(|length| *length > 0)
}

#[cfg(test)]
mod tests {
    use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_secret_is_found_in_any_spelling(secret in "[!-/é ]{0,4}[A-Z][!-/é ]{0,4}[A-Z]", is_encoded: bool) {
            let encoded = utf8_percent_encode(&secret, NON_ALPHANUMERIC).to_string();
            let spelled = if is_encoded { &encoded } else { &secret };
            let text = format!("redis://:{spelled}@db");
            let secrets = [secret.clone()].into();
            prop_assert_eq!(without(&secrets, text.as_bytes(), false), b"redis://:***@db");
            prop_assert_eq!(quote(text.as_bytes(), Some(&secret), String::new), WITHHELD);
            for at in text.len() - spelled.len() - 2..text.len() - 3 {
                prop_assert_eq!(without(&secrets, &text.as_bytes()[at..], true), b"@db");
            }
        }

        #[test]
        fn other_text_stays(text in "[a-z%0-9é\n ]{0,40}") {
            prop_assert_eq!(without(&[String::new(), "S3CRET".into()].into(), text.as_bytes(), false), text.as_bytes());
            prop_assert_eq!(quote(text.as_bytes(), Some(""), || text.clone()), text.clone());
        }
    }
}
