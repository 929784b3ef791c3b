//! Recognises a command that would drop the store's own database or tables. It sees only what the command line shows.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use super::PostgresUrl;
use crate::file::read_within;

/// How many bytes of a dump to search. DROP statements precede the data, so this is enough for thousands of tables.
const DUMP_HEAD: u64 = 4 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) fn about(store: &PostgresUrl, command: &[OsString]) -> Option<String> {
    let line = Line::of(command);
    if !["dropdb", "pg_restore", "psql"].iter().any(|program| line.runs(program)) {
        return None;
    }
    let store = store.clone();
    read_within(READ_TIMEOUT, move || line.warning(&store))?
}

#[derive(Clone)]
struct Line {
    arguments: Vec<String>,
    words: Vec<String>,
}

impl Line {
    fn of(command: &[OsString]) -> Self {
        let arguments: Vec<String> = command.iter().map(|argument| argument.to_string_lossy().into()).collect();
        let words =
            arguments.iter().flat_map(|text| text.split(|c: char| c.is_whitespace() || ";|<>()'\"=".contains(c)));
        let value = |word: &str| std::env::var(word.strip_prefix('$')?.trim_matches(['{', '}'])).ok();
        let words = words.filter(|word| !word.is_empty()).map(|word| value(word).unwrap_or_else(|| word.into()));
        Self { words: words.collect(), arguments }
    }

    fn runs(&self, program: &str) -> bool {
        self.words.iter().any(|word| word.rsplit('/').next() == Some(program))
    }

    /// Whether the command line has the flag `-letter` or `long`. Short flags may be combined, as in `-cC`.
    fn has(&self, letter: char, long: &str) -> bool {
        let is_flag = |c: &char| "1acCeOsvwWx".contains(*c);
        let has_letter = |letters: &str| {
            letters.starts_with(letter) || letters.chars().take_while(is_flag).any(|flag| flag == letter)
        };
        self.words.iter().any(|word| word == long || word.strip_prefix('-').is_some_and(has_letter))
    }

    /// The value of an option, or of a parameter such as `host=`.
    fn value(&self, short: &str, name: &str) -> Option<&str> {
        let at = self.words.iter().position(|word| word.starts_with(short) || word.trim_start_matches('-') == name)?;
        let joined = self.words[at].strip_prefix(short).filter(|rest| !rest.is_empty());
        joined.or(self.words.get(at + 1).map(String::as_str))
    }

    /// Returns the server and database that the command connects to.
    fn target(&self) -> Option<PostgresUrl> {
        let is_url = |word: &&String| word.starts_with("postgres://") || word.starts_with("postgresql://");
        if let Some(url) = self.words.iter().find(is_url) {
            return PostgresUrl::parse(url.split_once("://")?.1.split('?').next()?).ok();
        }
        let parameter =
            |(short, name)| Some(format!("{name}={}", utf8_percent_encode(self.value(short, name)?, NON_ALPHANUMERIC)));
        let parameters = [("-h", "host"), ("-p", "port"), ("-d", "dbname")].into_iter().filter_map(parameter);
        PostgresUrl::parse(&format!("?{}", parameters.collect::<Vec<_>>().join("&"))).ok()
    }

    fn warning(&self, store: &PostgresUrl) -> Option<String> {
        let target = self.target()?;
        if !target.shares_a_server_with(store) {
            return None;
        }
        let is_named = target.database == store.database || self.words.contains(&store.database);
        let cleans = self.runs("pg_restore") && self.has('c', "--clean");
        let executes = self.runs("psql") || cleans;
        let texts = if executes { self.texts() } else { Vec::new() };
        let drops = |kind: &str, name: &str| {
            let statements = [format!("DROP {kind} {name};"), format!("DROP {kind} IF EXISTS {name};")];
            texts.iter().any(|text| statements.iter().any(|statement| text.contains(statement)))
        };
        let drops_database = (!cleans || self.has('C', "--create")) && drops("DATABASE", &store.database);
        if drops_database || self.runs("dropdb") && is_named && !self.has('f', "--force") {
            return Some(format!(
                "the command cannot drop {store} while rlock keeps its lock there; give rlock a database of its own"
            ));
        }
        let selections = [('N', "--exclude-schema"), ('n', "--schema"), ('t', "--table"), ('L', "--use-list")];
        let selects = cleans && selections.iter().any(|(letter, long)| self.has(*letter, long));
        (is_named && !selects && drops("TABLE", &format!("{}.rlock_claims", store.schema.name()))).then(|| {
            format!(
                "the command restores rlock's own tables in {store}, which undoes records of --once and can cost it its \
                 lock; leave them out with -N {}, or give rlock a database of its own",
                store.schema.name()
            )
        })
    }

    /// Returns the texts to search for DROP: the arguments, and the start of each regular file that they name.
    fn texts(&self) -> Vec<String> {
        let head = |name: &String| {
            let path = [Path::new(name).join("toc.dat"), name.into()].into_iter().find(|path| path.is_file())?;
            let mut head = Vec::new();
            File::open(path).ok()?.take(DUMP_HEAD).read_to_end(&mut head).ok()?;
            Some(String::from_utf8_lossy(&head).into_owned())
        };
        let names: BTreeSet<_> = self.arguments.iter().chain(&self.words).collect();
        names.into_iter().filter_map(head).chain(self.arguments.iter().map(|text| format!("{text};"))).collect()
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn warning(line: &str) -> Option<String> {
        Line::of(&[line.into()]).warning(&PostgresUrl::parse("jobs@db1:5432/app").unwrap())
    }

    #[test]
    fn only_what_drops_the_store_is_warned_of() {
        let dir = kit::tempdir();
        std::fs::write(dir.path().join("toc.dat"), "DROP DATABASE app;\0DROP TABLE rlock.rlock_claims;").unwrap();
        std::fs::write(dir.path().join("clean"), "DROP TABLE IF EXISTS rlock.rlock_claims;").unwrap();
        std::fs::write(dir.path().join("without"), "DROP TABLE public.orders;").unwrap();
        for (line, expected) in [
            ("dropdb -h db1 -p 5432 app", "cannot drop"),
            ("dropdb -h db1 -p 5432 --force app", ""),
            ("dropdb -h db1 -p 5432 other", ""),
            ("dropdb -h db2 -p 5432 app", ""),
            ("dropdb -h db1 -p 5433 app", ""),
            ("psql 'host=db1 port=5432' -c 'DROP DATABASE app;'", "cannot drop"),
            ("pg_restore -cC -d postgres://db1:5432/postgres DIR", "cannot drop"),
            ("/none/pg_restore -Oc -hdb1 -p5432 -dapp DIR", "restores"),
            ("pg_restore --clean --dbname=postgresql://db1:5432/app?sslmode=require DIR", "restores"),
            ("pg_restore --clean -N rlock -d postgres://db1:5432/app DIR", ""),
            ("pg_restore --clean -d postgres://db1:5432/copy DIR", ""),
            ("pg_restore -d postgres://db1:5432/app DIR", ""),
            ("psql postgres://db1:5432/app <DIR/clean", "restores"),
            ("psql postgres://db1:5432/app -f DIR/without", ""),
        ] {
            let said = warning(&line.replace("DIR", dir.path().to_str().unwrap())).unwrap_or_default();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{line}: {said}");
        }
    }

    proptest! {
        #[test]
        fn no_line_about_another_database_is_warned_of(rest in "( -[cChpdé]{0,2}| [é=:/'\"]{1,3}| postgres://){0,6}") {
            prop_assert_eq!(warning(&format!("dropdb -d other{rest}")), None);
        }
    }
}
