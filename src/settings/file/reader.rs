//! Parses the config file into sections, and builds an error message for each invalid line.

use std::path::Path;
use std::sync::Arc;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use super::command;
use super::section::{IntendedSetting, Mistake, Section, SectionLevel, Value};
use super::syntax::{self, BadLines};
use crate::exit::Error;
use crate::key::Key;
use crate::registry;
use crate::settings::table::{self, Kind, PER_RUN, SETTINGS, SettingScope, SettingSpec, WAITING};
use crate::store::glob;
use crate::text::{abridged, lookalike};

const MISNAMED: &str = "a section is named by a key or a glob in quotes, as in [keys.\"job:backup\"]";

/// The top level, and the tables in the order of the file.
type Sections = (Section, Vec<(Key, Section)>);

pub(super) fn read(path: &Path, text: &str) -> Result<Sections, Error> {
    // The parser would keep a carriage return in a string of several lines, where a shell takes it for part of a word.
    let text = &text.replace("\r\n", "\n");
    if let Ok(table) = DeTable::parse(text) {
        return Ok(ConfigReader::new(path, text, BadLines::new()).file(table.into_inner()));
    }
    let (text, bad_lines) = syntax::replace_bad_lines(text);
    let (line, why) = bad_lines.first_key_value().map_or((1, ""), |(line, bad_line)| (*line, bad_line.why()));
    let first = Mistake::new(path, line, IntendedSetting::Unknown, why);
    let mut reader = ConfigReader::new(path, &text, bad_lines);
    let sections = DeTable::parse(&text).ok().map(|table| reader.file(table.into_inner()));
    // Each invalid line was replaced by a placeholder. Fail if one was not parsed as such: it is then inside a value,
    // such as a multi-line string.
    sections.filter(|_| reader.bad_lines.is_empty()).ok_or_else(|| first.error())
}

struct ConfigReader {
    path: Arc<Path>,
    /// The byte offset of each newline in the file.
    newlines: Vec<usize>,
    /// The lines with syntax errors that have not been assigned to a section yet.
    bad_lines: BadLines,
    /// The mistakes that may concern any job.
    general: Section,
}

impl ConfigReader {
    fn new(path: &Path, text: &str, bad_lines: BadLines) -> Self {
        let newlines = text.match_indices('\n').map(|(offset, _)| offset).collect();
        Self { path: path.into(), newlines, bad_lines, general: Section::default() }
    }

    fn line_of<T>(&self, item: &Spanned<T>) -> usize {
        self.newlines.partition_point(|newline| *newline < item.span().start) + 1
    }

    fn file(&mut self, mut table: DeTable<'_>) -> Sections {
        let tables = table.remove("keys").map(|keys| self.tables(&keys)).unwrap_or_default();
        let mut top = self.section(&table, None);
        top.add_mistakes_of(std::mem::take(&mut self.general));
        (top, tables)
    }

    fn tables(&mut self, keys: &Spanned<DeValue<'_>>) -> Vec<(Key, Section)> {
        let Some(tables) = keys.get_ref().as_table() else {
            self.general.add(Mistake::new(&self.path, self.line_of(keys), IntendedSetting::Job, MISNAMED));
            return Vec::new();
        };
        let mut tables: Vec<_> = tables.iter().collect();
        tables.sort_by_cached_key(|(name, _)| name.span().start);
        let read = |(name, table): (&Spanned<_>, &Spanned<_>)| {
            self.table(AsRef::<str>::as_ref(name.get_ref()), self.line_of(name), table.get_ref())
        };
        tables.into_iter().filter_map(read).collect()
    }

    /// Reads one `[keys.NAME]` table. If the name is unusable, returns `None` and applies the table's errors to all
    /// jobs.
    fn table(&mut self, name: &str, line: usize, table: &DeValue<'_>) -> Option<(Key, Section)> {
        let bad_line = self.bad_lines.remove(&line);
        // Reject nested tables, which come from an unquoted dot in the key.
        let table = table.as_table().filter(|table| !table.values().any(|value| value.get_ref().is_table()));
        let mut section = table.map(|table| self.section(table, Some(name))).unwrap_or_default();
        let name = match &bad_line {
            Some(bad_line) => bad_line.repeated_name().and_then(|name| key(&name).ok()).ok_or(None),
            None if table.is_none() => Err(Some(MISNAMED.into())),
            None => key(name).map_err(Some),
        };
        if let Some(bad_line) = bad_line {
            let intent = if bad_line.begins_job() { IntendedSetting::Job } else { IntendedSetting::Unknown };
            section.add(Mistake::new(&self.path, line, intent, bad_line.why()));
        }
        let is_on = |name: &&str| section.values().get(name).is_some_and(Value::is_on);
        if let [one, other, ..] = WAITING.into_iter().filter(is_on).collect::<Vec<_>>()[..] {
            let why = format!("this section has both `{one}` and `{other}`; keep one");
            section.add(Mistake::new(&self.path, line, IntendedSetting::Job, &why));
        }
        match name {
            Ok(name) => return Some((name, section)),
            Err(Some(why)) => section.add(Mistake::new(&self.path, line, IntendedSetting::Job, &why)),
            Err(None) => {}
        }
        self.general.add_mistakes_of(section);
        None
    }

    /// Reads the table with this `heading`, or the top level.
    fn section(&mut self, table: &DeTable<'_>, heading: Option<&str>) -> Section {
        let level = match heading {
            None => SectionLevel::Top,
            Some(name) if glob::has_wildcard(name) => SectionLevel::Glob,
            Some(_) => SectionLevel::Key,
        };
        let mut section = Section::default();
        for (name, value) in table {
            let line = self.line_of(name);
            let name = name.get_ref().as_ref();
            if let Some(bad_line) = self.bad_lines.remove(&line) {
                let intent = bad_line.setting().map_or(IntendedSetting::Unknown, IntendedSetting::Setting);
                // A bad line that names no setting affects all jobs: it may be the broken header of another table.
                let owner = if matches!(intent, IntendedSetting::Unknown) { &mut self.general } else { &mut section };
                owner.add(Mistake::new(&self.path, line, intent, bad_line.why()));
                continue;
            }
            let read = |setting: &'static SettingSpec| {
                let text = text_at(level, setting, value.get_ref())?;
                let read = Value::new(setting, name, text, level, self.path.clone(), line);
                if setting.kind() != Kind::Command || !read.is_on() {
                    return Ok(read);
                }
                Ok(read.with_command(command::read(heading.unwrap_or_default(), value.get_ref())?))
            };
            match table::named(name).ok_or_else(|| unknown(name, level)).and_then(read) {
                Ok(value) if section.values().contains_key(value.setting().name()) => {
                    let why = format!("this section has `{}` in two spellings; keep one", value.setting().name());
                    section.add(Mistake::new(&self.path, line, IntendedSetting::Setting(value.setting()), &why));
                }
                Ok(value) => section.set(value),
                Err(why) => {
                    section.add(Mistake::new(&self.path, line, guess_intent(name, value.get_ref(), level), &why));
                }
            }
        }
        section
    }
}

fn key(name: &str) -> Result<Key, String> {
    let unusable = |why: String| format!("the name `{}` {why}", abridged(name, 60));
    if let Some(what) = lookalike(name) {
        return Err(unusable(format!("{what}; remove that, or write * in its place")));
    }
    Key::parse(name).map_err(unusable)
}

/// Guesses what an invalid line was meant to set. Even in a table, a string may be meant as the store's URL, because a
/// line appended to the file lands in the last table.
fn guess_intent(name: &str, value: &DeValue<'_>, level: SectionLevel) -> IntendedSetting {
    let otherwise = if (level == SectionLevel::Top || value.is_str()) && !PER_RUN.contains(&name) {
        IntendedSetting::Unknown
    } else {
        IntendedSetting::Job
    };
    table::nearest(name).map_or(otherwise, IntendedSetting::Setting)
}

fn unknown(name: &str, level: SectionLevel) -> String {
    if PER_RUN.contains(&name) {
        return format!("`{name}` differs between the runs on a key; pass --{name} on the command line");
    }
    // Print only a plain name. Anything else may be a URL with a password.
    let is_plain = name.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_ ".contains(&byte));
    let shown =
        if is_plain { &format!(" `{}`", abridged(name, 60)) } else { ", which is not shown since it may be a URL" };
    if let Some(setting) = table::nearest(name) {
        let place = misplaced(setting, level).map(|why| format!(", which {why}")).unwrap_or_default();
        return format!("unknown setting{shown}; write `{}`{place}", setting.name());
    }
    let (intro, known): (_, Vec<_>) = if level == SectionLevel::Top {
        ("the file takes sections such as [keys.\"KEY\"], and", table::file_keys().map(|(name, _)| name).collect())
    } else {
        ("a section takes", SETTINGS.iter().filter(|it| it.scope() != SettingScope::Top).map(|it| it.name()).collect())
    };
    format!("unknown setting{shown}; {intro} these long options: {}", known.join(", "))
}

fn misplaced(setting: &SettingSpec, level: SectionLevel) -> Option<&'static str> {
    match (setting.scope(), level) {
        (SettingScope::Table, SectionLevel::Top) => {
            Some("belongs to one job; put it in that job's section, below [keys.\"KEY\"]")
        }
        (SettingScope::Top, SectionLevel::Glob | SectionLevel::Key) => {
            Some("cannot be chosen by key; put it at the top, above the first section")
        }
        _ => None,
    }
}

/// The value as text, or `None` if it turns the setting off.
fn text_at(level: SectionLevel, setting: &SettingSpec, value: &DeValue<'_>) -> Result<Option<String>, String> {
    let name = setting.name();
    if let Some(why) = misplaced(setting, level) {
        return Err(format!("`{name}` {why}"));
    }
    // A template may put every value in quotes.
    let is_on = value.as_bool().or_else(|| value.as_str()?.parse().ok());
    if let (Kind::Switch, Some(is_on)) = (setting.kind(), is_on) {
        return Ok(is_on.then(|| "true".into()));
    }
    if matches!(value, DeValue::Boolean(false)) && level != SectionLevel::Top {
        return Ok(None);
    }
    let wrong = |want| format!("`{name}` must be {want}; write for example: {}", setting.example());
    text_of(setting.kind(), value).map(Some).map_err(wrong)
}

/// Converts a TOML value to text. If its type is wrong, the error describes the expected type.
fn text_of(kind: Kind, value: &DeValue<'_>) -> Result<String, &'static str> {
    match (kind, value) {
        // The arguments must not become text, which messages quote.
        (Kind::Command, _) => Ok(String::new()),
        (_, DeValue::String(text)) if kind != Kind::Switch => Ok(text.to_string()),
        (Kind::Duration | Kind::Number | Kind::Numbers, DeValue::Integer(number)) if number.radix() == 10 => {
            Ok(number.as_str().into())
        }
        (Kind::Duration, DeValue::Float(number)) => Ok(number.as_str().into()),
        (Kind::Url, DeValue::Array(urls)) => {
            let urls: Option<Vec<_>> = urls.iter().map(|url| url.get_ref().as_str()).collect();
            urls.and_then(|urls| registry::joined(&urls)).ok_or("one URL, or a list of them for a quorum")
        }
        (Kind::List, DeValue::Array(words)) => {
            let words: Option<Vec<_>> = words.iter().map(|word| word.get_ref().as_str()).collect();
            words.map(|words| words.join(",")).ok_or("a list of strings")
        }
        (Kind::Numbers, DeValue::Array(items)) => {
            let items: Result<Vec<_>, _> = items.iter().map(|item| text_of(kind, item.get_ref())).collect();
            Ok(items?.join(","))
        }
        (Kind::Numbers, _) => Err("a list of whole numbers"),
        (Kind::List, _) => Err("a list of strings"),
        (Kind::Text, _) => Err("a string in quotes"),
        (Kind::Duration, _) => Err("a duration, in quotes, or a number of seconds"),
        (Kind::Number, _) => Err("a whole number"),
        (Kind::Switch, _) => Err("true or false"),
        (Kind::Url, _) => Err("a URL in quotes"),
    }
}
