//! Finds a parameter that a wrong separator has put into another part of a URL, where messages would show it.

use super::pairs;

const MISPLACED: &str = "has a parameter in the wrong place; put `?` before the first, put `&` between parameters, and \
                         write a `=` that belongs to a name as %3D";

/// Refuses a parameter within one of the `names`, such as the user and the path, within the `password` of the login, or
/// within a value of the `query`. All are still percent-encoded. The error quotes nothing.
pub(crate) fn check_parameters(names: &[&str], password: &str, query: &str) -> Result<(), String> {
    // Secrets are never shown, and may have any separator. So only another secret's name counts in them.
    let values = pairs(query).map(|(name, value)| (value, is_secret(name)));
    let mut parts = names.iter().map(|name| (*name, false)).chain([(password, true)]).chain(values);
    let has_parameter = |(text, is_hidden): (&str, bool)| {
        text.match_indices('=').any(|(at, _)| {
            let before = text[..at].trim_end_matches(|c: char| c.is_ascii_alphanumeric() || "_-".contains(c));
            let name = &text[before.len()..at];
            let has_separator = before.ends_with(['&', ';', '?']) && !name.is_empty();
            if is_hidden { has_separator && is_secret(name) } else { has_separator || is_secret(name) }
        })
    };
    if parts.any(has_parameter) { Err(MISPLACED.into()) } else { Ok(()) }
}

fn is_secret(name: &str) -> bool {
    let name = name.to_ascii_lowercase();
    name == "pass" || ["password", "passwd", "pwd", "secret", "token"].iter().any(|end| name.ends_with(end))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_secret_is_found_behind_anything(
            start in "[a-zé/=%0-9]{0,6}",
            separator in "[&;?#,/: ]|&amp;|%3F",
            name in "password|PASSWORD|sentinel-password|token",
        ) {
            let text = format!("{start}{separator}{name}=x");
            prop_assert!(check_parameters(&[&text], "", "").is_err());
            let query = format!("dc={text}");
            prop_assert!(text.contains('&') || check_parameters(&[], "", &query).is_err());
        }

        #[test]
        fn a_plain_name_and_a_random_password_pass(name in "[^=]{0,12}", password in "[a-c=;?é]{0,12}") {
            let query = format!("password={password}");
            prop_assert!(check_parameters(&[&name], &password, &query).is_ok());
        }
    }
}
