//! The config file: TOML keyed by long option names. An error is stored with its table, so it affects only that table's
//! jobs. An error at the top level, or one whose table is unknown, affects all jobs.

mod command;
mod reader;
mod section;
mod syntax;
mod tables;

use std::ffi::OsStr;
use std::io;
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{FileTypeExt as _, MetadataExt as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub(super) use self::section::{Mistake, Section, SectionLevel, Value, Values};
use self::tables::Tables;
use super::table::URL;
use crate::exit::{Error, ExitKind};
use crate::file::{HUNG, LoadError, Text, read_text, read_within};
use crate::key::Key;
use crate::text::short;

/// The default location of the config file.
pub const DEFAULT_PATH: &str = "/etc/rlock/config.toml";

/// The maximum size of the config file, in bytes. Parsing takes many times as much memory.
const LARGEST: u64 = 256 << 10;

#[derive(Default)]
pub(super) struct File {
    path: PathBuf,
    top: Section,
    tables: Tables,
    /// Whether the file has nothing but white space. A full disk or a failed template leaves such a file.
    is_blank: bool,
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
        // Skip the timeout thread if there is no file to read. Test with `readlink`: unlike `stat`, it does not query a
        // file system that is mounted on the folder.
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
            Ok(None) => return Self::parse(path, ""),
            Ok(Some(text)) => {
                let is_blank = text.content.trim().is_empty();
                return Ok(Self { is_blank, ..Self::parse(path, ungarbled(path, &text)?)? });
            }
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

    /// Parses `text`, the contents of `path`. Fails only if a syntax error cannot be confined to single lines.
    pub(super) fn parse(path: &Path, text: &str) -> Result<Self, Error> {
        let (top, tables) = reader::read(path, text)?;
        Ok(Self { path: path.to_owned(), top, tables: Tables::new(tables), is_blank: false })
    }

    pub(super) fn path(&self) -> &Path {
        &self.path
    }

    /// The file's path; `None` if the default file is absent.
    pub(super) fn existing_path(&self) -> Option<&Path> {
        Some(self.path()).filter(|path| !path.as_os_str().is_empty())
    }

    /// Returns the top-level section. It includes the errors of tables with unreadable names, which may affect any job.
    pub(super) fn top(&self) -> &Section {
        &self.top
    }

    /// Each table with its name, which is a key or a glob.
    pub(super) fn tables(&self) -> impl Iterator<Item = (&Key, &Section)> {
        self.tables.all()
    }

    /// Returns the tables that apply to `key`, the most specific last.
    pub(super) fn tables_for(&self, key: &Key) -> Vec<&Section> {
        self.tables.for_key(key)
    }

    /// Whether `key` has a table of its own.
    pub(super) fn has_table(&self, key: &Key) -> bool {
        self.tables.has_own(key)
    }

    /// Renames each table to the store's canonical spelling of its key.
    pub(super) fn respelled(self, canonical: impl Fn(&Key) -> Option<Key>) -> Self {
        Self { tables: self.tables.respelled(canonical).with_one_command_each(&self.path), ..self }
    }

    pub(super) fn sections(&self) -> impl Iterator<Item = &Section> {
        [&self.top].into_iter().chain(self.tables().map(|(_, table)| table))
    }

    /// Fails if the file is blank, or if an invalid line may have been meant to set the store's URL. `chosen` is the URL
    /// from the command line or the environment.
    pub(super) fn check_store_is_certain(&self, chosen: Option<&OsStr>) -> Result<(), Error> {
        // The default file may have had the settings of jobs, so a server's URL does not make up for it.
        let is_settled = |url: &OsStr| self.path != Path::new(DEFAULT_PATH) || url.as_bytes().starts_with(b"local:");
        if self.is_blank && !chosen.is_some_and(is_settled) {
            let advice = "rewrite it, with url = \"local:\" to lock on this host only";
            let path = self.path.display();
            return Err(ExitKind::Config.error(format!("{path} is empty, perhaps because the disk was full; {advice}")));
        }
        if chosen.is_some() {
            return Ok(());
        }
        let has_url = self.top.values().contains_key(URL.name());
        let at_top = self.top.mistakes().iter().find(|mistake| mistake.is_about(URL));
        let anywhere =
            || self.sections().flat_map(Section::mistakes).find(|mistake| !has_url && mistake.may_name_store());
        at_top.or_else(anywhere).map_or(Ok(()), |mistake| Err(mistake.error()))
    }
}

/// Reads the file; `None` for /dev/null, which stands for no file.
fn read(path: &Path) -> io::Result<Option<Text>> {
    let is_null = path
        .metadata()
        .is_ok_and(|stat| stat.file_type().is_char_device() && stat.rdev() == crate::sys::fs::NULL_DEVICE);
    if is_null { Ok(None) } else { read_text(path, LARGEST).map(Some) }
}

fn ungarbled<'a>(path: &Path, text: &'a Text) -> Result<&'a str, Error> {
    let Some(index) = text.content.lines().position(|line| text.is_garbled(line)) else { return Ok(&text.content) };
    let place = format!("{}:{}", path.display(), index + 1);
    Err(ExitKind::Config.error(format!("{place}: this line is not in UTF-8; save the file as that")))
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

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::settings::file_keys;

    proptest! {
        #[test]
        fn any_text_parses_or_is_explained(text in prop_oneof![
            ".{0,60}",
            "((ttl|url|json|wait|x) ?= ?(true|[0-9]{1,4}|'[a-z]{0,3}'|\\[('a',?){0,2}\\]|\\{|.{0,4})(#.{0,3})?\n){0,5}",
            "(\\[[a-z.]{0,5}\\]\n|\"\"\"|'{3}|[a-z]=\\{[a-z]=1\\}|\n){0,8}",
        ]) {
            assert_each_mistake_names_its_line(&text);
        }

        #[test]
        fn any_table_parses_or_names_its_line(text in "((\\[{1,2}keys[.a'*]{0,5}\\]{1,2}|(keys|a|url|skip)=(1|true|\\{\\}))\n){0,4}") {
            assert_each_mistake_names_its_line(&text);
        }

        /// Whatever one line of a table is replaced by, another job keeps its settings or is refused.
        #[test]
        fn a_bad_line_never_changes_another_job_unseen(
            line in "(ttl|label|x|keys|\\[keys)[ =.]{0,2}[a1'\"\\[\\]{}=, ]{0,5}",
        ) {
            let text = format!("[keys.a]\n{line}\n[keys.b]\nttl = 5\n");
            if let Ok(file) = File::parse(Path::new("f"), &text) {
                let tables = file.tables_for(&Key::parse("b").unwrap());
                let has_ttl = tables.iter().any(|table| table.values().get("ttl").is_some_and(|ttl| ttl.text() == "5"));
                prop_assert!(has_ttl || !file.top.mistakes().is_empty());
            }
        }
    }

    fn mistakes(text: &str) -> Vec<Error> {
        let all = |file: File| file.sections().flat_map(Section::mistakes).map(Mistake::error).collect();
        File::parse(Path::new("/f.toml"), text).map_or_else(|error| vec![error], all)
    }

    fn assert_each_mistake_names_its_line(text: &str) {
        for message in mistakes(text).iter().map(ToString::to_string) {
            let line = message.strip_prefix("/f.toml:").and_then(|rest| rest.split(':').next()?.parse().ok());
            assert!(line.is_some_and(|line: usize| (1..=text.split('\n').count()).contains(&line)), "{message}");
        }
    }

    /// Parses a config file, and returns its top-level values or its first error.
    fn parse(text: &str) -> Result<Values, String> {
        if let Some(error) = mistakes(text).first() {
            assert_eq!(error.code, ExitKind::Config);
            return Err(error.to_string());
        }
        Ok(File::parse(Path::new("/f.toml"), text).unwrap().top.values().clone())
    }

    #[test]
    fn values_come_as_text_with_their_line() {
        let values =
            parse("# a comment\nurl = [\"redis://a\"]\nttl = 30\nwait = 0.5\nquiet = true\nlabel = 'x'\n").unwrap();
        assert_eq!(values["url"].given().unwrap().name, "/f.toml:2: `url`");
        assert_eq!(["url", "ttl", "wait"].map(|name| values[name].text()), ["redis://a", "30", "0.5"]);
        assert!(values["quiet"].is_on() && !values.contains_key("verbose"));
    }

    #[test]
    fn errors_name_the_file_and_the_line() {
        for (text, error) in [
            (
                "url = 'x'\n\nlease = 3\n",
                "/f.toml:3: unknown setting `lease`; the file takes sections such as [keys.\"KEY\"], and these long options: accept,",
            ),
            ("tll = 3\n", "/f.toml:1: unknown setting `tll`; write `ttl`"),
            ("store_timeout = 3\n", "/f.toml:1: unknown setting `store_timeout`; write `store-timeout`"),
            ("ttl = true\n", "/f.toml:1: `ttl` must be a duration"),
            ("ttl = 0x10\n", "/f.toml:1: `ttl` must be a duration"),
            ("\nquiet = 1\n", "/f.toml:2: `quiet` must be true or false"),
            ("\nquiet = 'yes'\n", "/f.toml:2: `quiet` must be true or false; write for example: quiet = true"),
            ("signal = 15\n", "/f.toml:1: `signal` must be a string"),
            ("conflict-exit-code = 7.5\n", "/f.toml:1: `conflict-exit-code` must be a whole number"),
            ("url = ['a', 'b', 'c']\n", "/f.toml:1: `url` must be one URL"),
            ("url = []\n", "/f.toml:1: `url` must be one URL"),
            ("ttl = 3\nttl = 4\n", "/f.toml:2: duplicate key"),
            ("ttl = \n", "/f.toml:1: "),
            ("[run]\nttl = 3\n", "/f.toml:1: unknown setting `run`"),
            ("key = 'a'\n", "/f.toml:1: unknown setting `key`"),
        ] {
            let message = parse(text).err().unwrap();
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
            let message = parse(text).err().unwrap();
            assert!(message.ends_with(end) && !message.contains('\n'), "{text:?}: {message}");
        }
        let examples: Vec<_> = file_keys().map(|(name, example)| format!("{name} = {example}")).collect();
        assert_eq!(parse(&examples.join("\n")).unwrap().len(), examples.len());
    }

    #[test]
    fn two_spellings_of_a_key_may_not_have_two_commands() {
        for (other, is_refused) in [("'a 1'", false), ("'a 2'", true)] {
            let text = format!("[keys.'a/b']\ncommand = 'a 1'\n[keys.'/a/b']\ncommand = {other}");
            let file = File::parse(Path::new("f"), &text).unwrap().respelled(|_| Key::parse("a/b").ok());
            let found = file.sections().flat_map(Section::mistakes).map(|it| it.error().to_string()).next();
            let expected = "f:4: line 2 has a `command` for another spelling of this key; keep one";
            assert_eq!(found.as_deref(), is_refused.then_some(expected));
        }
    }

    #[test]
    fn a_chosen_file_must_exist() {
        let error = File::read(Some(Path::new("/proc/nonexistent/rlock.toml"))).err().unwrap();
        assert!(error.to_string().contains("cannot read /proc/nonexistent/rlock.toml"));
    }
}
