//! Recognises a call of `dropdb`, `pg_restore` or psql that would drop the store's own database or tables.
//! It says nothing about a call with an option that it does not know.

use std::fs::File;
use std::io::Read as _;
use std::path::Path;
use std::time::Duration;

use percent_encoding::{NON_ALPHANUMERIC, utf8_percent_encode};

use self::call::{PgTool, ToolCall};
use super::PostgresUrl;
use crate::file::read_within;

mod call;

/// How many bytes of a dump to search. DROP statements precede the data, so this is enough for thousands of tables.
const DUMP_HEAD: u64 = 4 << 20;
const READ_TIMEOUT: Duration = Duration::from_secs(1);

/// Returns the warning about the command of these `words`, whose stdin is the file `input`.
pub(super) fn about(store: &PostgresUrl, words: &[String], input: Option<&str>) -> Option<String> {
    let call = ToolCall::parse(words, input)?;
    let store = store.clone();
    read_within(READ_TIMEOUT, move || warning(&call, &store))?
}

fn warning(call: &ToolCall, store: &PostgresUrl) -> Option<String> {
    let target = target(call).filter(|target| target.shares_a_server_with(store))?;
    let is_own_database = target.database == store.database;
    let texts = statements(call);
    let drops = |kind: &str, name: &str| {
        let statements = [format!("DROP {kind} {name};"), format!("DROP {kind} IF EXISTS {name};")];
        // In an archive, the last byte of its length precedes a statement.
        let mut lines = texts.iter().flat_map(|text| text.split(['\n', '\0']));
        lines.any(|line| statements.iter().any(|statement| line.starts_with(statement)))
    };
    let drops_database = match call.program() {
        PgTool::Dropdb => is_own_database && !call.has("force"),
        PgTool::PgRestore => call.has("create") && drops("DATABASE", &store.database),
        PgTool::Psql => drops("DATABASE", &store.database),
    };
    if drops_database {
        return Some(format!(
            "the command cannot drop {store} while rlock keeps its lock there; give rlock a database of its own"
        ));
    }
    let schema = store.schema.name();
    (is_own_database && !call.has("create") && drops("TABLE", &format!("{schema}.rlock_claims"))).then(|| {
        format!(
            "the command restores rlock's own tables in {store}, which undoes records of --once and can cost it its \
             lock; leave them out with -N {schema}, or give rlock a database of its own"
        )
    })
}

/// Returns the server and the database that the call acts on.
fn target(call: &ToolCall) -> Option<PostgresUrl> {
    // A connection string there names another server.
    if call.value("maintenance-db").is_some_and(|name| name.contains(['=', ':'])) {
        return None;
    }
    let database = call.database().unwrap_or_default();
    let names = [("host", "host"), ("port", "port"), ("username", "user")];
    let mut parameters: Vec<_> = names.iter().filter_map(|(option, name)| Some((*name, call.value(option)?))).collect();
    // Only `dropdb` takes no connection string in place of the database.
    let is_plain = call.program() == PgTool::Dropdb;
    let url = ["postgres://", "postgresql://"].iter().find_map(|scheme| database.strip_prefix(scheme));
    if let Some(url) = url
        && !is_plain
    {
        return PostgresUrl::of_psql(url).ok().filter(|_| call.value("host").or(call.value("port")).is_none());
    }
    if is_plain || !database.contains('=') {
        parameters.extend(call.database().map(|name| ("dbname", name)));
    } else {
        for pair in database.split_whitespace() {
            if pair.contains(['\'', '\\']) {
                return None;
            }
            parameters.push(pair.split_once('=')?);
        }
    }
    let encoded = |(name, value)| format!("{name}={}", utf8_percent_encode(value, NON_ALPHANUMERIC));
    PostgresUrl::of_psql(&format!("?{}", parameters.into_iter().map(encoded).collect::<Vec<_>>().join("&"))).ok()
}

/// Returns the SQL that the call runs, as far as it may have a DROP.
fn statements(call: &ToolCall) -> Vec<String> {
    let commands = call.values("command").map(|text| format!("{text};"));
    call.files().into_iter().filter_map(head).chain(commands).collect()
}

/// Reads the start of a dump, which may be a directory.
fn head(dump: &str) -> Option<String> {
    let path = [Path::new(dump).join("toc.dat"), dump.into()].into_iter().find(|path| path.is_file())?;
    let mut head = Vec::new();
    File::open(path).ok()?.take(DUMP_HEAD).read_to_end(&mut head).ok()?;
    Some(String::from_utf8_lossy(&head).into_owned())
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    /// A word that begins with `<` names the input. `+` stands for a blank, and `DIR` for `dir`.
    fn warning(line: &str, dir: &str) -> Option<String> {
        let expanded = |word: &str| word.replace('+', " ").replace("DIR", dir);
        let (line, input) = line.split_once(" <").map_or((line, None), |(line, input)| (line, Some(expanded(input))));
        let words: Vec<_> = line.split(' ').map(expanded).collect();
        super::warning(&ToolCall::parse(&words, input.as_deref())?, &PostgresUrl::parse("jobs@db1:5432/app").unwrap())
    }

    #[test]
    fn only_what_drops_the_store_is_warned_of() {
        kit::in_isolation(check_warnings);
    }

    fn check_warnings() {
        let dir = kit::tempdir();
        std::fs::write(dir.path().join("toc.dat"), "DROP DATABASE app;\0DROP TABLE rlock.rlock_claims;").unwrap();
        std::fs::write(dir.path().join("clean"), "DROP TABLE IF EXISTS rlock.rlock_claims;").unwrap();
        std::fs::write(dir.path().join("without"), "DROP TABLE public.orders;\n-- DROP DATABASE app;").unwrap();
        for (line, expected) in [
            ("dropdb -h db1 -p 5432 app", "cannot drop"),
            ("PGPASSWORD=x dropdb app --if-exists -ehdb1 --port=5432", "cannot drop"),
            ("PGHOSTADDR=10.0.0.1 dropdb -h db1 -p 5432 app", ""),
            ("dropdb -h db1 -p 5432 --force app", ""),
            ("dropdb -h db1 -p 5432 -U app staging", ""),
            ("dropdb -h db1 -p 5432 --maintenance-db app staging", ""),
            ("dropdb -h db1 -p 5432 --maintenance-db=postgres app", "cannot drop"),
            ("dropdb -h db1 -p 5432 --maintenance-db=host=db2 app", ""),
            ("nice timeout 60 env A=1 dropdb -h db1 -p 5432 app", "cannot drop"),
            ("env -i dropdb -h db1 -p 5432 app", ""),
            ("dropdb -h db2 -p 5432 app", ""),
            ("dropdb -h db1 -p 5433 app", ""),
            ("echo dropdb -h db1 -p 5432 app", ""),
            ("ssh web2 dropdb -h db1 -p 5432 app", ""),
            ("psql host=db1+port=5432 -c DROP+DATABASE+app;", "cannot drop"),
            ("psql host=db1+port=5432 -c SELECT+'DROP+DATABASE+app;'", ""),
            ("pg_restore -cC -d postgres://db1:5432/postgres DIR", "cannot drop"),
            ("/none/pg_restore -Oc -hdb1 -p5432 -dapp DIR", "restores"),
            ("pg_restore --clean --dbname=postgresql://db1:5432/app?sslmode=require DIR", "restores"),
            ("pg_restore --clean -N rlock -d postgres://db1:5432/app DIR", ""),
            ("pg_restore --clean -d postgres://db1:5432/copy DIR", ""),
            ("pg_restore --clean -d postgres://db1:5432/app?dbname=copy DIR", ""),
            ("pg_restore --clean -h db1 -p 5432 -U app -d copy DIR", ""),
            ("pg_restore --clean -h db1 -p 5432 -U app DIR", ""),
            ("pg_restore -d postgres://db1:5432/app DIR", ""),
            ("psql postgres://db1:5432/app <DIR/clean", "restores"),
            ("psql -h db1 -p 5432 -U app -f DIR/clean", "restores"),
            ("psql postgres://db1:5432/app -f DIR/without", ""),
            ("psql postgres://db1:5432/app -o DIR/clean -c SELECT", ""),
        ] {
            let said = warning(line, dir.path().to_str().unwrap()).unwrap_or_default();
            assert!(said.contains(expected) && said.is_empty() == expected.is_empty(), "{line}: {said}");
        }
    }

    proptest! {
        #[test]
        fn no_other_database_is_warned_of(rest in "( -[-efhpUé]{0,2}| [é=:/']{1,3}| app| postgres://){0,6}") {
            prop_assert_eq!(warning(&format!("dropdb -hdb1 -p5432 other{rest}"), ""), None);
        }
    }
}
