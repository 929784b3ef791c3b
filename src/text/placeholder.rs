//! Finds a variable or a template's expression that nothing has expanded.

/// How the placeholders of GitHub, of shells and Kubernetes, and of Helm begin and end. Single braces are missing,
/// since they make a hash tag of Redis.
const BRACKETS: [(&str, &str); 5] = [("${{", "}}"), ("${", "}"), ("$(", ")"), ("`", "`"), ("{{", "}}")];

/// Returns the first placeholder in `text`, such as `$TAG`, `$(TAG)` or `{{ .Values.tag }}`.
pub(crate) fn placeholder(text: &str) -> Option<&str> {
    text.char_indices().find_map(|(at, _)| {
        let rest = &text[at..];
        let length = bracketed_length(rest).or_else(|| variable_length(&text[..at], rest))?;
        Some(&rest[..length])
    })
}

fn bracketed_length(text: &str) -> Option<usize> {
    BRACKETS.iter().find_map(|(open, close)| {
        let inside = text.strip_prefix(open)?.find(close)?;
        (inside > 0).then_some(open.len() + inside + close.len())
    })
}

fn variable_length(before: &str, text: &str) -> Option<usize> {
    let name = text.strip_prefix('$')?.split(|c: char| !c.is_ascii_alphanumeric() && c != '_').next()?;
    let outer = before.rsplit(|c: char| !c.is_alphanumeric() && c != '$').next()?;
    // A shell's parameters have one digit. BigQuery names a partition `events$20270108`.
    let is_number = name.bytes().take_while(u8::is_ascii_digit).count() > 1;
    (!name.is_empty() && !is_number && !is_nested_class(outer, name)).then_some(1 + name.len())
}

/// Whether `outer$name` looks like `Billing$Nightly` or `Billing$1` in Java, and not like `v$TAG` or `db$name`.
fn is_nested_class(outer: &str, name: &str) -> bool {
    let is_capitalized = |word: &str| word.starts_with(char::is_uppercase) && word.contains(char::is_lowercase);
    !outer.is_empty() && is_capitalized(name) || is_capitalized(outer) && !name.contains(char::is_uppercase)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use proptest::sample::select;

    use super::*;

    const FORMS: &[&str] =
        &["$TAG", "$1", "${TAG:-x}", "$(date +%F)", "`date`", "{{ .Values.tag }}", "{{.Tag}}", "${{ github.sha }}"];

    #[test]
    fn hash_tags_and_lone_signs_are_no_placeholders() {
        for text in ["{job}:a", "{a}{b}", "a:{b:{c}}", "5$", "$-1", "$()", "${a", "{{}}", "it`s"] {
            assert_eq!(placeholder(text), None, "{text}");
        }
    }

    #[test]
    fn a_nested_class_is_no_placeholder() {
        for text in ["Billing$Nightly", "job:com.acme.Billing$1", "Billing$$anonfun$2", "API$Sync"] {
            assert_eq!(placeholder(text), None, "{text}");
        }
        for text in ["Billing$TAG", "v$1", "db$name", "job:$Name", "Billing$Nightly:$host"] {
            assert!(placeholder(text).is_some(), "{text}");
        }
    }

    #[test]
    fn a_number_of_several_digits_is_no_placeholder() {
        for text in ["events$20270108", "$10", "t$2027_eu"] {
            assert_eq!(placeholder(text), None, "{text}");
        }
        for (text, found) in [("v$1_2", "$1_2"), ("${10}", "${10}"), ("t$2027:$DAY", "$DAY"), ("t$D20", "$D20")] {
            assert_eq!(placeholder(text), Some(found));
        }
    }

    proptest! {
        #[test]
        fn each_form_is_found_whole(before in "([^$`{]{0,8}[:/-])?", form in select(FORMS), after in "([:/ü-].{0,8})?") {
            let text = format!("{before}{form}{after}");
            prop_assert_eq!(placeholder(&text), Some(form));
        }

        #[test]
        fn what_is_found_is_a_placeholder_by_itself(text in "[$`{}()aü ]{0,12}") {
            prop_assert!(placeholder(&text).is_none_or(|found| placeholder(found) == Some(found)));
        }
    }
}
