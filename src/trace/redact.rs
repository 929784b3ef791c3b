//! Makes a message fit for the trace, which people paste into bug reports.
//!
//! No message has a password. But a message may name the store's user, which can be a misplaced password.

use std::collections::BTreeSet;
use std::sync::Mutex;

use super::{is_on, locked};
use crate::text::{cut, escape};

/// How many bytes of a user's name identify it. Servers cut a long name when they quote it.
const DISTINCT_BYTES: usize = 32;
const PLACEHOLDER: &str = "USER";

static USERS: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
/// The texts that [`hide_after`] hides, each with the text before it.
static IN_NAMES: Mutex<Vec<(String, String)>> = Mutex::new(Vec::new());

/// Keeps the `user` of a login out of the trace.
pub(crate) fn hide_user(user: Option<&str>) {
    if let Some(user) = user.filter(|user| is_on() && !user.is_empty()) {
        locked(&USERS).insert(escape(user));
    }
}

/// Hides `user` wherever it follows `prefix`, for a store that is named after its user.
pub(crate) fn hide_after(prefix: String, user: String) {
    if is_on() {
        locked(&IN_NAMES).push((prefix, user));
    }
}

/// Applies [`hide_after`] to a line.
pub(super) fn names(line: String) -> String {
    let hide = |line: String, (prefix, user): &(String, String)| {
        line.replace(&format!("{prefix}{user}"), &format!("{prefix}{PLACEHOLDER}"))
    };
    locked(&IN_NAMES).iter().fold(line, hide)
}

/// Returns the cause that `message` gives, without the store's user. The advice is left out, since a suggested command
/// may have the whole URL.
pub(crate) fn cause(message: &str) -> String {
    let message = locked(&USERS).iter().fold(escape(message), |message, user| without_user(&message, user));
    without_advice(&message).into()
}

/// Cuts `message` where its advice begins. A key in backticks may contain anything.
fn without_advice(message: &str) -> &str {
    let is_unquoted = |at: &usize| message[..*at].matches('`').count().is_multiple_of(2);
    let starts = ["; ", " (see: "].into_iter().flat_map(|mark| message.match_indices(mark)).map(|(at, _)| at);
    let cause = &message[..starts.filter(is_unquoted).min().unwrap_or(message.len())];
    cause.rsplit_once(" (").filter(|(_, rest)| !rest.contains([')', '`'])).map_or(cause, |(before, _)| before)
}

/// Replaces `user` where it is a word of its own, and not part of a key, a path or an address. A long name is
/// replaced anywhere.
fn without_user(message: &str, user: &str) -> String {
    let mut shown = String::new();
    let mut rest = message;
    while let Some(start) = rest.find(cut(user, DISTINCT_BYTES)) {
        let same = rest[start..].chars().zip(user.chars()).take_while(|(a, b)| a == b);
        let end = start + same.map(|(c, _)| c.len_utf8()).sum::<usize>();
        let (before, name, after) = (&rest[..start], &rest[start..end], &rest[end..]);

        shown.push_str(before);
        let is_joined = shown.ends_with(|c: char| c.is_ascii_graphic() && !matches!(c, '"' | '\''))
            || after.starts_with(|c: char| c.is_ascii_alphanumeric() || matches!(c, '@' | '-' | '_'))
            || after.starts_with("://");
        shown.push_str(if is_joined && name.len() < DISTINCT_BYTES { name } else { PLACEHOLDER });
        rest = after;
    }
    shown + rest
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_quoted_user_is_hidden_even_if_the_server_has_cut_it(user in "[A-Zé%][ -~é]{7,90}", rest in "[a-z :]*") {
            for (open, close) in [("user ", ": "), ("role \"", "\""), ("Benutzer »", "«")] {
                let message = format!("{open}{}{close}{rest}", cut(&user, 63));
                let shown = without_user(&message, &user);
                prop_assert!(shown.starts_with(&format!("{open}USER")) && !shown.contains(cut(&user, 8)), "{shown}");
            }
        }
    }

    #[test]
    fn a_name_that_only_looks_like_the_user_stays() {
        for (user, message) in [
            ("postgres", "cannot connect to postgres://db1:5432/postgres: refused"),
            ("backup", "`backup` is held by backup@web1 (backup, rlock pid 7)"),
            ("app", "an application named app-1"),
        ] {
            assert_eq!(without_user(message, user), message);
        }
    }

    #[test]
    fn advice_is_cut() {
        assert_eq!(without_advice("`a; b` is held by x; gave up (see: rlock inspect)"), "`a; b` is held by x");
        assert_eq!(without_advice("no vote for 2m (wait; or do that)"), "no vote for 2m");
        assert_eq!(without_advice("`a`: removed (see: rlock inspect --url redis://u@h a)"), "`a`: removed");
    }
}
