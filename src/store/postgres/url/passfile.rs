//! `~/.pgpass`, whose lines are `host:port:database:user:password`.

use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use crate::file::{Text, read_text};

/// The maximum size of a password file, in bytes.
const LARGEST: u64 = 1 << 20;

#[derive(Clone)]
pub(in crate::store::postgres) enum Passfile {
    /// The password file's content, which is empty if the file cannot be read.
    Text(Text),
    /// The password file is ignored, because its group or others have access to it.
    Exposed,
}

pub(in crate::store::postgres) fn read(path: &Path) -> Passfile {
    if path.metadata().is_ok_and(|file| file.mode() & 0o077 != 0) {
        return Passfile::Exposed;
    }
    Passfile::Text(read_text(path, LARGEST).unwrap_or_default())
}

/// The password of the first line that matches.
pub(in crate::store::postgres) fn find(text: &str, wanted: &[String; 4]) -> Option<String> {
    let password = text.lines().filter(|line| !line.starts_with('#')).find_map(|line| {
        let rest = wanted.iter().try_fold(line, |rest, wanted| {
            let (value, after) = field(rest);
            if rest.starts_with("*:") || value == *wanted { after } else { None }
        });
        Some(field(rest?.trim_end_matches('\r')).0)
    });
    password.filter(|password| !password.is_empty())
}

/// The first field, and what follows its colon. A backslash escapes the next character.
fn field(text: &str) -> (String, Option<&str>) {
    let mut value = String::new();
    let mut characters = text.chars();
    loop {
        match characters.next() {
            None => return (value, None),
            Some(':') => return (value, Some(characters.as_str())),
            Some('\\') => value.push(characters.next().unwrap_or('\\')),
            Some(other) => value.push(other),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn escaped_fields_match_only_themselves(name in "[a*:\\\\é ]{1,6}", password in "[a*:\\\\é #]{1,9}") {
            let escaped = |text: &str| text.replace('\\', "\\\\").replace(':', "\\:").replace('*', "\\*");
            let text = format!("#*:*:*:*:no\nh:*:{}:u:{}\r\n*:*:*:*:other", escaped(&name), escaped(&password));
            let found = |database: &str| find(&text, &["h", "1", database, "u"].map(String::from));
            prop_assert_eq!([found(&name), found("b")], [Some(password), Some("other".into())]);
        }
    }
}
