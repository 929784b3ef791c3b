//! Reads `synchronous_standby_names`, since only a privileged role sees which standby is synchronous. No I/O.

/// A query for the names of the connected replication clients that are not known to lag.
pub(super) const RECEIVERS: &str = "SELECT application_name FROM pg_stat_replication \
    WHERE coalesce(state = 'streaming', application_name <> 'pg_basebackup')";

/// Whether enough of the standbys named in `setting` are `connected` for a commit to complete.
pub(super) fn suffice(setting: &str, connected: &[String]) -> bool {
    let (needed, names) = parse(setting);
    let is_named = |receiver: &&String| names.iter().any(|name| name == "*" || name.eq_ignore_ascii_case(receiver));
    names.is_empty() || connected.iter().filter(is_named).count() >= needed
}

/// Parses `[FIRST|ANY] N (NAME, …)` or `NAME, …` into a count and names. The server has already validated the syntax.
fn parse(setting: &str) -> (usize, Vec<String>) {
    let mut needed = 1;
    let mut names = Vec::new();
    let mut word = String::new();
    let mut is_quoted = false;
    let mut characters = setting.chars().chain([' ']).peekable();
    while let Some(character) = characters.next() {
        if character == '"' && !(is_quoted && characters.next_if_eq(&'"').is_some()) {
            is_quoted = !is_quoted;
        } else if is_quoted || !(character.is_ascii_whitespace() || ",()".contains(character)) {
            word.push(character);
        } else {
            names.extend(Some(std::mem::take(&mut word)).filter(|word| !word.is_empty()));
            if character == '(' {
                needed = names.last().and_then(|count| count.parse().ok()).unwrap_or(1);
                names.clear();
            }
        }
    }
    (needed, names)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_named_standbys_count() {
        for (setting, connected, expected) in [
            ("", "", true),
            ("*", "", false),
            ("*", "a", true),
            ("a", "b", false),
            ("a, B", "b", true),
            ("2(a,b)", "a c", false),
            ("FIRST 2 (a, b, c)", "c a", true),
            ("any 2 (*)", "a", false),
            ("ANY 1 (a)", "any 1", false),
        ] {
            let connected: Vec<_> = connected.split_whitespace().map(String::from).collect();
            assert_eq!(suffice(setting, &connected), expected, "{setting} with {connected:?}");
        }
    }

    proptest! {
        #[test]
        fn quoted_names_are_read_back(needed in 1..9_usize, names in prop::collection::vec("[a1 ,()\"é]{1,6}", 1..4)) {
            let quoted: Vec<_> = names.iter().map(|name| format!("\"{}\"", name.replace('"', "\"\""))).collect();
            prop_assert_eq!(parse(&format!("ANY {needed} ({})", quoted.join(","))), (needed, names));
        }
    }
}
