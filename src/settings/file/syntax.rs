//! Replaces the lines that are not valid TOML, so that the rest of the file can be read.

use std::collections::BTreeMap;

use toml::de::DeTable;

use super::command;
use crate::settings::table::{self, COMMAND, SettingSpec, URL};
use crate::text::{abridged, lookalike};

/// The maximum number of invalid lines to replace. Each costs another parse, and a file with more is probably not a
/// config file.
const MOST_BAD_LINES: usize = 20;

/// The lines that are not valid TOML, by line number.
pub(super) type BadLines = BTreeMap<usize, BadLine>;

pub(super) struct BadLine {
    text: String,
    why: String,
    /// The setting that the line begins with, or whose value it continues.
    subject: Option<&'static SettingSpec>,
}

impl BadLine {
    fn new(text: &str, subject: Option<&'static SettingSpec>, error: &toml::de::Error) -> Self {
        let why = error.message().split_whitespace().collect::<Vec<_>>().join(" ");
        Self { text: text.into(), why: abridged(&why, 200) + &remedy(text, subject, &why), subject }
    }

    pub(super) fn why(&self) -> &str {
        &self.why
    }

    /// Returns the setting that this line was probably meant to set. Returns `None` if the line may also contain the
    /// store's URL or a table header, as when a line break is missing.
    pub(super) fn setting(&self) -> Option<&'static SettingSpec> {
        let setting = self.subject.filter(|_| !self.text.contains("[keys"))?;
        let text = self.text.to_lowercase();
        let mut after_url = text.split(URL.name()).skip(1);
        // A command may well have these letters, as in `curl`.
        let has_url = after_url.any(|rest| setting.name() != COMMAND.name() || rest.starts_with(" ="));
        (setting.name() == URL.name() || !has_url).then_some(setting)
    }

    pub(super) fn begins_job(&self) -> bool {
        self.text.trim_start().starts_with("[keys")
    }

    /// Returns the table's name if this line is a valid table header that only duplicates an earlier one.
    pub(super) fn repeated_name(&self) -> Option<String> {
        let alone = DeTable::parse(&self.text).ok()?.into_inner();
        let (name, table) = alone.get("keys")?.get_ref().as_table()?.iter().next()?;
        table.get_ref().as_table()?.is_empty().then(|| name.get_ref().to_string())
    }

    /// Returns a valid TOML placeholder for this line. Parsing it shows which table the line belongs to.
    fn replacement(&self, line: usize) -> String {
        if self.subject.is_none() && self.text.trim_start().starts_with('[') {
            format!("[keys.'bad line {line}']")
        } else {
            format!("'bad line {line}' = 0")
        }
    }
}

/// Replaces the invalid lines of `text` with placeholders. Returns the new text, which may still be invalid, and the
/// replaced lines.
pub(super) fn replace_bad_lines(text: &str) -> (String, BadLines) {
    let mut lines: Vec<_> = text.split('\n').map(String::from).collect();
    let mut bad_lines = BadLines::new();
    loop {
        let repaired = lines.join("\n");
        let Err(error) = DeTable::parse(&repaired).map(drop) else { return (repaired, bad_lines) };
        // Trim trailing newlines, or an unterminated string would be reported past the last line.
        let line = error.span().map_or(1, |span| line_of(repaired.trim_end_matches('\n'), span.start));
        if bad_lines.contains_key(&line) || bad_lines.len() == MOST_BAD_LINES {
            return (repaired, bad_lines);
        }
        let text = lines[line - 1].trim_end_matches('\r');
        let of_command = command::lines_around(&lines, line - 1);
        let bad_line = BadLine::new(text, of_command.as_ref().map(|_| COMMAND.spec()).or(setting_in(text)), &error);
        // Drop all lines of a command. On their own, the others would be mistakes that concern every job.
        for index in of_command.into_iter().flatten() {
            lines[index].clear();
        }
        lines[line - 1] = bad_line.replacement(line);
        bad_lines.insert(line, bad_line);
    }
}

fn line_of(text: &str, at: usize) -> usize {
    text.bytes().take(at).filter(|byte| *byte == b'\n').count() + 1
}

fn setting_in(line: &str) -> Option<&'static SettingSpec> {
    // Ignore a shell's `export`, which would pass for a typo of `expect`.
    table::nearest(line.trim_start().split(['=', ':', ' ', '\t']).next().filter(|word| *word != "export")?)
}

/// Suggests a replacement for a line that is not valid TOML.
fn remedy(line: &str, subject: Option<&SettingSpec>, why: &str) -> String {
    let once = if why.contains("duplicate") { " it once" } else { "" };
    let example = match subject {
        Some(setting) => format!("at `{}`: write{once}, for example: {}", setting.name(), setting.example()),
        None if line.trim_start().starts_with("[keys") => {
            "write each section once, with its key in quotes: [keys.\"job:backup\"]".into()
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
