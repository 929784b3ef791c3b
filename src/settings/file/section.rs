//! The top level of the config file, or one of its tables: the values that could be read, and the mistakes.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use crate::exit::{Error, ExitKind};
use crate::settings::Command;
use crate::settings::given::Given;
use crate::settings::table::{SettingSpec, URL};

/// Values by the name of their setting.
pub(in crate::settings) type Values = BTreeMap<&'static str, Value>;

/// Where a value is set: at the top level, in a glob's table, or in a key's own table.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::settings) enum SectionLevel {
    Top,
    Glob,
    Key,
}

#[derive(Clone)]
pub(in crate::settings) struct Value {
    setting: &'static SettingSpec,
    /// The setting's name as the file has it.
    spelling: String,
    /// The value as text, or `None` for `false`, which turns the setting off. That of `command` lacks the arguments.
    text: Option<String>,
    /// The whole value of `command`.
    command: Option<Command>,
    level: SectionLevel,
    path: Arc<Path>,
    line: usize,
}

impl Value {
    pub(super) fn new(
        setting: &'static SettingSpec,
        spelling: &str,
        text: Option<String>,
        level: SectionLevel,
        path: Arc<Path>,
        line: usize,
    ) -> Self {
        Self { setting, spelling: spelling.into(), text, command: None, level, path, line }
    }

    pub(super) fn with_command(self, command: Command) -> Self {
        Self { text: Some(command.without_arguments()), command: Some(command), ..self }
    }

    pub(in crate::settings) fn command(&self) -> Option<&Command> {
        self.command.as_ref()
    }

    /// Whether `other` gives the same setting the same value.
    pub(in crate::settings) fn agrees_with(&self, other: &Self) -> bool {
        self.setting.name() == other.setting.name() && self.text() == other.text() && self.command == other.command
    }

    pub(in crate::settings) fn setting(&self) -> &'static SettingSpec {
        self.setting
    }

    pub(in crate::settings) fn spelling(&self) -> &str {
        &self.spelling
    }

    pub(in crate::settings) fn is_on(&self) -> bool {
        self.text.is_some()
    }

    pub(in crate::settings) fn text(&self) -> &str {
        self.text.as_deref().unwrap_or("false")
    }

    pub(in crate::settings) fn level(&self) -> SectionLevel {
        self.level
    }

    pub(in crate::settings) fn line(&self) -> usize {
        self.line
    }

    pub(in crate::settings) fn place(&self) -> String {
        format!("{}:{}", self.path.display(), self.line)
    }

    /// Returns the value with its file and line, or `None` if the setting is turned off.
    pub(in crate::settings) fn given(&self) -> Option<Given<'_>> {
        let name = format!("{}: `{}`", self.place(), self.spelling);
        Some(Given { text: self.text.as_ref()?.as_ref(), name, code: ExitKind::Config })
    }

    /// Validates the value, and returns the error if it is invalid.
    pub(in crate::settings) fn error(&self) -> Option<Error> {
        self.setting.check(&self.given()?).err().map(|error| self.explained(error))
    }

    /// Appends a hint to write `false` to `error`, if a table's value looks like an attempt to turn the setting off.
    pub(in crate::settings) fn explained(&self, error: Error) -> Error {
        let means_off = ["", "0", "false", "never", "no", "none", "off"].contains(&self.text().to_lowercase().as_str());
        if self.level == SectionLevel::Top || !means_off {
            return error;
        }
        error.code.error(format!("{error}; to turn it off, write {} = false", self.setting.name()))
    }
}

/// What an invalid config line was probably meant to set.
#[derive(Clone, Copy)]
pub(super) enum IntendedSetting {
    Setting(&'static SettingSpec),
    /// The line concerns a job, so it was not meant to choose the store.
    Job,
    Unknown,
}

/// A config line that could not be read as a setting.
pub(in crate::settings) struct Mistake {
    line: usize,
    intent: IntendedSetting,
    /// The error message, starting with `FILE:LINE:`.
    message: String,
}

impl Mistake {
    pub(super) fn new(path: &Path, line: usize, intent: IntendedSetting, why: &str) -> Self {
        Self { line, intent, message: format!("{}:{line}: {why}", path.display()) }
    }

    pub(in crate::settings) fn error(&self) -> Error {
        ExitKind::Config.error(&self.message)
    }

    pub(in crate::settings) fn is_about(&self, setting: &SettingSpec) -> bool {
        matches!(self.intent, IntendedSetting::Setting(intent) if intent.name() == setting.name())
    }

    pub(super) fn may_name_store(&self) -> bool {
        self.is_about(URL) || matches!(self.intent, IntendedSetting::Unknown)
    }
}

#[derive(Default)]
pub(in crate::settings) struct Section {
    values: Values,
    /// The section's invalid lines, in file order.
    mistakes: Vec<Mistake>,
}

impl Section {
    pub(in crate::settings) fn values(&self) -> &Values {
        &self.values
    }

    pub(in crate::settings) fn mistakes(&self) -> &[Mistake] {
        &self.mistakes
    }

    pub(super) fn set(&mut self, value: Value) {
        self.values.insert(value.setting.name(), value);
    }

    pub(super) fn add(&mut self, mistake: Mistake) {
        self.mistakes.insert(self.mistakes.partition_point(|other| other.line <= mistake.line), mistake);
    }

    pub(super) fn add_mistakes_of(&mut self, other: Self) {
        for mistake in other.mistakes {
            self.add(mistake);
        }
    }
}
