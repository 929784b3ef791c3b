//! The config file: TOML keyed by long option names. Errors, including unknown keys, name the file and line.

mod tables;

use std::collections::BTreeMap;
use std::io;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use toml::de::{DeTable, DeValue};

use self::tables::Table;
use crate::exit::{Error, ExitKind};
use crate::file::{HUNG, LoadError, read_text, read_within};
use crate::registry;
use crate::text::{abridged, lookalike, short};

/// The default location of the config file.
pub const DEFAULT_PATH: &str = "/etc/rlock/config.toml";

/// The largest file, in bytes. Parsing takes many times as much memory.
const LARGEST: u64 = 256 << 10;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Text,
    /// A string or a number of seconds.
    Duration,
    Number,
    Switch,
    /// A string or a list of strings.
    Url,
    /// Words with commas between them, or a list of them.
    List,
}

/// Every long option that can have a default, with an example value. That excludes `--key` (required), `--config`
/// (names this file), [`JOB_KEYS`] and [`PER_RUN`].
const KEYS: &[(&str, Kind, &str)] = &[
    ("accept", Kind::List, "[\"persistence\"]"),
    ("conflict-exit-code", Kind::Number, "75"),
    ("die-with-parent", Kind::Switch, "true"),
    ("hold-at-least", Kind::Duration, "\"50s\""),
    ("hold-tree", Kind::Switch, "true"),
    ("jitter", Kind::Duration, "\"10s\""),
    ("json", Kind::Switch, "true"),
    ("keep-stderr", Kind::Switch, "true"),
    ("kill-after", Kind::Duration, "\"5s\""),
    ("label", Kind::Text, "\"nightly\""),
    ("local-first", Kind::Switch, "true"),
    ("log-entries", Kind::Number, "1000"),
    ("log-max-age", Kind::Duration, "\"90d\""),
    ("max-queue", Kind::Number, "10"),
    ("max-runtime", Kind::Duration, "\"1h\""),
    ("metrics", Kind::Text, "\"/var/lib/prometheus/node-exporter/job.prom\""),
    ("no-forward", Kind::Switch, "true"),
    ("no-reenter", Kind::Switch, "true"),
    ("nonblock", Kind::Switch, "true"),
    ("on-lost", Kind::Text, "\"kill\""),
    ("password-command", Kind::Text, "\"gcloud auth print-access-token\""),
    ("password-file", Kind::Text, "\"/etc/rlock/password\""),
    ("pause-at-most", Kind::Duration, "\"1h\""),
    ("quiet", Kind::Switch, "true"),
    ("recovery-grace", Kind::Duration, "\"10s\""),
    ("report", Kind::Text, "\"/var/log/rlock\""),
    ("shell", Kind::Text, "\"/bin/bash\""),
    ("signal", Kind::Text, "\"TERM\""),
    ("store-timeout", Kind::Duration, "\"30s\""),
    ("tls-ca", Kind::Text, "\"/etc/rlock/ca.pem\""),
    ("tls-cert", Kind::Text, "\"/etc/rlock/client.pem\""),
    ("tls-insecure", Kind::Switch, "true"),
    ("tls-key", Kind::Text, "\"/etc/rlock/client.key\""),
    ("tls-server-name", Kind::Text, "\"db1\""),
    ("ttl", Kind::Duration, "\"30s\""),
    ("url", Kind::Url, "\"redis://db1\""),
    ("verbose", Kind::Switch, "true"),
    ("wait", Kind::Duration, "\"10m\""),
    ("wait-log", Kind::Duration, "\"30s\""),
    ("wait-replicas", Kind::Number, "1"),
    ("warn-held", Kind::Duration, "\"2h\""),
];

/// The options that only the table of a key takes, since no default suits all jobs.
const JOB_KEYS: &[(&str, Kind, &str)] = &[
    ("attempts", Kind::Number, "3"),
    ("expect", Kind::Duration, "\"26h\""),
    ("once-name", Kind::Text, "\"backup\""),
    ("once-per", Kind::Duration, "\"day\""),
    ("permits", Kind::Number, "4"),
    ("skip", Kind::Switch, "true"),
];

/// The options that differ between the runs on one key.
const PER_RUN: [&str; 6] = ["again", "exclusive", "next", "once", "shared", "supersede"];

/// Where in the file an option can stand.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scope {
    /// It concerns the store, or subcommands that take no lock.
    TopLevel,
    Table,
    Both,
}

pub(super) fn scope_of(name: &str) -> Option<Scope> {
    lookup(name)?;
    let starts = ["accept", "json", "log-", "password-", "recovery-grace", "store-", "tls-", "url", "wait-replicas"];
    Some(if JOB_KEYS.iter().any(|(known, ..)| *known == name) {
        Scope::Table
    } else if starts.iter().any(|start| name.starts_with(start)) {
        Scope::TopLevel
    } else {
        Scope::Both
    })
}

/// The options that the file accepts, each with an example value in TOML.
pub fn file_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    KEYS.iter().map(|(name, _, example)| (*name, *example))
}

fn lookup(name: &str) -> Option<(Kind, &'static str)> {
    KEYS.iter().chain(JOB_KEYS).find(|(known, ..)| *known == name).map(|(_, kind, example)| (*kind, *example))
}

/// Values as text, each with its line number.
type Values = BTreeMap<String, (String, usize)>;

/// The file's values: those of its top level, or those in force for a run.
#[derive(Debug, Default)]
pub(super) struct File {
    path: PathBuf,
    values: Values,
    tables: Vec<Table>,
}

impl From<LoadError> for Error {
    fn from(error: LoadError) -> Self {
        match error {
            LoadError::Unusable(why) => ExitKind::Config.error(why),
            LoadError::HostExhausted(why) => ExitKind::Os.error(why),
        }
    }
}

impl File {
    /// Reads the file within `limit`. The default file may be absent; a `chosen` one must exist.
    pub(super) fn load(chosen: Option<&Path>, limit: Duration) -> Result<Self, Error> {
        let path = chosen.unwrap_or(Path::new(DEFAULT_PATH));
        // Without a file no thread is needed. Unlike `stat`, `readlink` does not ask a file system that is mounted there.
        let is_missing = |folder: &Path| folder.read_link().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
        if path == Path::new("/dev/null") || chosen.is_none() && path.parent().is_some_and(is_missing) {
            return Self::read(chosen);
        }
        let chosen = chosen.map(Path::to_owned);
        read_within(limit, move || Self::read(chosen.as_deref())).ok_or_else(|| {
            ExitKind::Config.error(format!("cannot read {} within {}; {HUNG}", path.display(), short(limit)))
        })?
    }

    fn read(chosen: Option<&Path>) -> Result<Self, Error> {
        let path = chosen.unwrap_or(Path::new(DEFAULT_PATH));
        let error = match read(path) {
            Ok(text) if chosen.is_none() && text.is_empty() => {
                let advice = "rewrite it, with url = \"local:\" to lock on this host only";
                return Err(ExitKind::Config
                    .error(format!("{DEFAULT_PATH} is empty, perhaps because the disk was full; {advice}")));
            }
            Ok(text) => return Self::parse(path, decode(path, &text)?),
            Err(_) if chosen.is_none() && is_absent(path) => return Ok(Self::default()),
            Err(error) => error,
        };
        // Never advise removing the file: without it, this host would lock only locally.
        let advice = match chosen {
            Some(_) => "correct --config or RLOCK_CONFIG".into(),
            None => dangling(path).unwrap_or("let this user read it, or recreate it".into()),
        };
        Err(LoadError::unreadable(path.display(), &error, &advice).into())
    }

    /// Parses `text`, the contents of `path`.
    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, Error> {
        let at = |line: usize, why: &str| ExitKind::Config.error(format!("{}:{line}: {why}", path.display()));
        let table = DeTable::parse(text).map_err(|error| {
            // An open string is noticed at the very end, which is past the last line.
            let line = error.span().map_or(1, |span| line_of(text.trim_end_matches('\n'), span.start));
            let why = error.message().split_whitespace().collect::<Vec<_>>().join(" ");
            let remedy = remedy(text.lines().nth(line - 1).unwrap_or_default(), &why);
            at(line, &(abridged(&why, 200) + &remedy))
        })?;
        let mut table = table.into_inner();
        let located = |(offset, why): (usize, String)| at(line_of(text, offset), &why);
        let newlines: Vec<_> = text.match_indices('\n').map(|(offset, _)| offset).collect();
        let tables = table.remove("keys").map(|keys| tables::parse(&keys, &newlines)).transpose().map_err(located)?;
        let values = values_of(&table, Scope::TopLevel, &newlines).map_err(located)?;
        Ok(Self { path: path.to_owned(), values, tables: tables.unwrap_or_default() })
    }

    /// A value's text, and its location for error messages.
    pub(super) fn get(&self, name: &str) -> Option<(&str, String)> {
        debug_assert!(lookup(name).is_some(), "{name} is not a config key");
        let (text, line) = self.values.get(name)?;
        Some((text, format!("{}:{line}: `{name}`", self.path.display())))
    }

    /// Whether a switch is on.
    pub(super) fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(|(text, _)| text == "true")
    }
}

/// The values of the top level or of a table. An error has its offset in the text.
fn values_of(table: &DeTable<'_>, scope: Scope, newlines: &[usize]) -> Result<Values, (usize, String)> {
    let mut values = Values::new();
    for (name, value) in table {
        let offset = name.span().start;
        let name = name.get_ref().as_ref();
        let (kind, example) = lookup(name).ok_or_else(|| (offset, unknown(name)))?;
        let misplaced = match scope_of(name).filter(|own| *own != scope) {
            Some(Scope::Table) => Some("belongs to one job; put it in that job's table, below [keys.\"KEY\"]"),
            Some(Scope::TopLevel) => Some("cannot be chosen by key; put it at the top, above the first table"),
            _ => None,
        };
        if let Some(why) = misplaced {
            return Err((offset, format!("`{name}` {why}")));
        }
        let wrong = |want| (offset, format!("`{name}` must be {want}; write for example: {name} = {example}"));
        let line = newlines.partition_point(|newline| *newline < offset) + 1;
        values.insert(name.to_owned(), (text_of(kind, value.get_ref()).map_err(wrong)?, line));
    }
    Ok(values)
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    let is_null = path
        .metadata()
        .is_ok_and(|stat| stat.file_type().is_char_device() && stat.rdev() == crate::sys::fs::NULL_DEVICE);
    if is_null { Ok(Vec::new()) } else { read_text(path, LARGEST) }
}

fn decode<'a>(path: &Path, bytes: &'a [u8]) -> Result<&'a str, Error> {
    str::from_utf8(bytes).map_err(|error| {
        let line = line_of(bytes, error.valid_up_to());
        ExitKind::Config.error(format!("{}:{line}: this line is not in UTF-8; save the file as that", path.display()))
    })
}

/// Whether the host is really unconfigured. A dangling link in place of the file or its directory does not count: an
/// unmounted volume would otherwise make the host lock only locally.
fn is_absent(path: &Path) -> bool {
    let is_missing = |path: &Path| path.symlink_metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound);
    is_missing(path) && path.parent().is_none_or(|parent| is_missing(parent) || parent.is_dir())
}

/// Advice if the file or its directory is a dangling link.
fn dangling(path: &Path) -> Option<String> {
    let mut paths = path.parent().into_iter().chain([path]);
    let link = paths.find(|path| path.metadata().is_err_and(|error| error.kind() == io::ErrorKind::NotFound))?;
    let target = link.read_link().ok()?;
    Some(format!("{} is a link to {}, which does not exist: mount or create it", link.display(), target.display()))
}

fn line_of(text: impl AsRef<[u8]>, at: usize) -> usize {
    text.as_ref().iter().take(at).filter(|byte| **byte == b'\n').count() + 1
}

/// Suggests a replacement for a line that is not valid TOML.
fn remedy(line: &str, why: &str) -> String {
    let name = line.split('=').next().unwrap_or_default().trim();
    let once = if why.contains("duplicate") { " it once" } else { "" };
    let example = match lookup(name) {
        Some((_, example)) => format!("at `{name}`: write{once}, for example: {name} = {example}"),
        None if name.starts_with("[keys") => {
            "give each table once, with its key in quotes: [keys.\"job:backup\"]".into()
        }
        None => "a line is a key and a value, for example: url = \"redis://db1\"".into(),
    };
    // The line itself is not shown, since it may have a password.
    let hidden = if line.contains(['“', '”', '„', '‘', '’']) {
        Some("has typographic quotes".into())
    } else {
        lookalike(line.replace('\t', " ").trim_matches(' '))
    };
    hidden.map_or(format!("; {example}"), |what| format!("; the line {what}; {example}"))
}

fn unknown(name: &str) -> String {
    if PER_RUN.contains(&name) {
        return format!("`{name}` differs between the runs on a key; give --{name} on the command line");
    }
    let hyphens = name.replace('_', "-");
    if lookup(&hyphens).is_some() {
        return format!("unknown key `{name}`; write `{hyphens}`");
    }
    let known = file_keys().map(|(known, _)| known).collect::<Vec<_>>().join(", ");
    // A URL may contain a password.
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_ ".contains(&byte));
    let name =
        if is_plain { &format!(" `{}`", abridged(name, 60)) } else { ", which is not shown since it may be a URL" };
    format!("unknown key{name}; the file takes tables such as [keys.\"KEY\"], and these long options: {known}")
}

/// The value as text, or a description of the expected type.
fn text_of(kind: Kind, value: &DeValue<'_>) -> Result<String, &'static str> {
    match (kind, value) {
        (Kind::Text | Kind::Duration | Kind::Url | Kind::List, DeValue::String(text)) => Ok(text.to_string()),
        (Kind::Duration | Kind::Number, DeValue::Integer(number)) if number.radix() == 10 => Ok(number.as_str().into()),
        (Kind::Duration, DeValue::Float(number)) => Ok(number.as_str().into()),
        (Kind::Switch, DeValue::Boolean(on)) => Ok(on.to_string()),
        (Kind::Url, DeValue::Array(urls)) => {
            let urls: Option<Vec<_>> = urls.iter().map(|url| url.get_ref().as_str()).collect();
            urls.and_then(|urls| registry::joined(&urls)).ok_or("one URL, or a list of them for a quorum")
        }
        (Kind::List, DeValue::Array(words)) => {
            let words: Option<Vec<_>> = words.iter().map(|word| word.get_ref().as_str()).collect();
            words.map(|words| words.join(",")).ok_or("a list of strings")
        }
        (Kind::List, _) => Err("a list of strings"),
        (Kind::Text, _) => Err("a string in quotes"),
        (Kind::Duration, _) => Err("a duration, in quotes, or a number of seconds"),
        (Kind::Number, _) => Err("a whole number"),
        (Kind::Switch, _) => Err("true or false"),
        (Kind::Url, _) => Err("a URL in quotes"),
    }
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory as _;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn any_text_parses_or_is_explained(text in prop_oneof![
            ".{0,60}",
            "((ttl|url|json|wait|x) ?= ?(true|[0-9]{1,4}|'[a-z]{0,3}'|\\[('a',?){0,2}\\]|\\{|.{0,4})(#.{0,3})?\n){0,5}",
            "(\\[[a-z.]{0,5}\\]\n|\"\"\"|'{3}|[a-z]=\\{[a-z]=1\\}|\n){0,8}",
        ]) {
            match File::parse(Path::new("/f.toml"), &text) {
                Ok(file) => prop_assert!(file.values.keys().all(|name| KEYS.iter().any(|(known, ..)| known == name))),
                Err(error) => {
                    let message = error.to_string();
                    let line = message.strip_prefix("/f.toml:").and_then(|rest| rest.split(':').next()?.parse().ok());
                    let lines = text.split('\n').count();
                    prop_assert!(line.is_some_and(|line: usize| (1..=lines).contains(&line)), "{}", message);
                }
            }
        }
    }

    fn parse(text: &str) -> Result<File, String> {
        File::parse(Path::new("/f.toml"), text).map_err(|error| {
            assert_eq!(error.code, ExitKind::Config);
            error.to_string()
        })
    }

    #[test]
    fn values_come_as_text_with_their_line() {
        let file =
            parse("# a comment\nurl = [\"redis://a\"]\nttl = 30\nwait = 0.5\nquiet = true\nlabel = 'x'\n").unwrap();
        assert_eq!(file.get("url"), Some(("redis://a", "/f.toml:2: `url`".into())));
        assert_eq!(file.get("ttl").unwrap().0, "30");
        assert_eq!(file.get("wait").unwrap().0, "0.5");
        assert!(file.is_on("quiet") && !file.is_on("verbose"));
        assert_eq!(file.get("signal"), None);
    }

    #[test]
    fn errors_name_the_file_and_the_line() {
        for (text, error) in [
            (
                "url = 'x'\n\ntll = 3\n",
                "/f.toml:3: unknown key `tll`; the file takes tables such as [keys.\"KEY\"], and these long options: accept,",
            ),
            ("store_timeout = 3\n", "/f.toml:1: unknown key `store_timeout`; write `store-timeout`"),
            ("ttl = true\n", "/f.toml:1: `ttl` must be a duration"),
            ("ttl = 0x10\n", "/f.toml:1: `ttl` must be a duration"),
            ("\nquiet = 1\n", "/f.toml:2: `quiet` must be true or false"),
            ("\nquiet = 'yes'\n", "/f.toml:2: `quiet` must be true or false; write for example: quiet = true"),
            ("signal = 15\n", "/f.toml:1: `signal` must be a string"),
            ("conflict-exit-code = '7'\n", "/f.toml:1: `conflict-exit-code` must be a whole number"),
            ("url = ['a', 'b', 'c']\n", "/f.toml:1: `url` must be one URL"),
            ("url = []\n", "/f.toml:1: `url` must be one URL"),
            ("ttl = 3\nttl = 4\n", "/f.toml:2: duplicate key"),
            ("ttl = \n", "/f.toml:1: "),
            ("[run]\nttl = 3\n", "/f.toml:1: unknown key `run`"),
            ("key = 'a'\n", "/f.toml:1: unknown key `key`"),
        ] {
            let message = parse(text).unwrap_err();
            assert!(message.starts_with(error) && !message.contains('\n'), "{text:?}: {message}");
        }
    }

    #[test]
    fn a_syntax_error_comes_with_an_example() {
        for (text, end) in [
            ("url = redis://h\n", "at `url`: write, for example: url = \"redis://db1\""),
            ("ttl = 3\nttl = 4\n", "at `ttl`: write it once, for example: ttl = \"30s\""),
            ("<url>\n", "; a line is a key and a value, for example: url = \"redis://db1\""),
        ] {
            let message = parse(text).unwrap_err();
            assert!(message.ends_with(end) && !message.contains('\n'), "{text:?}: {message}");
        }
        let examples: Vec<String> = KEYS.iter().map(|(name, _, example)| format!("{name} = {example}")).collect();
        assert_eq!(parse(&examples.join("\n")).unwrap().values.len(), KEYS.len());
    }

    #[test]
    fn the_keys_are_the_long_options_that_can_have_a_default() {
        let command = crate::cli::Cli::command();
        let run = command.find_subcommand("run").unwrap();
        let options = command.get_arguments().chain(run.get_arguments()).filter_map(clap::Arg::get_long);
        let has_none = [
            "expect",
            "unset",
            "again",
            "attempts",
            "config",
            "exclusive",
            "key",
            "next",
            "once",
            "once-name",
            "once-per",
            "permits",
            "shared",
            "skip",
            "supersede",
        ];
        let mut wanted: Vec<_> = options.filter(|name| !has_none.contains(name)).chain(["accept"]).collect();
        wanted.sort_unstable();
        assert_eq!(KEYS.iter().map(|(name, ..)| *name).collect::<Vec<_>>(), wanted);
    }

    #[test]
    fn the_help_of_config_lists_the_keys() {
        let command = crate::cli::Cli::command();
        let config = command.get_arguments().find(|arg| arg.get_id() == "config").unwrap();
        let help = config.get_long_help().unwrap().to_string();
        let listed = help.split("these long options: ").nth(1).unwrap().split('.').next().unwrap();
        let listed: Vec<_> = listed.split(',').map(|name| name.trim().trim_start_matches("and ")).collect();
        assert_eq!(listed, KEYS.iter().map(|(name, ..)| *name).collect::<Vec<_>>());
    }

    #[test]
    fn a_chosen_file_must_exist() {
        let error = File::read(Some(Path::new("/proc/nonexistent/rlock.toml"))).unwrap_err();
        assert!(error.to_string().contains("cannot read /proc/nonexistent/rlock.toml"));
    }
}
