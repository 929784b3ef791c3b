//! Looks a setting up on the command line, and then among the values of the config file that are in force.

use std::ffi::OsStr;

use super::Command;
use super::file::{Section, SectionLevel, Value, Values};
use super::given::Given;
use super::table::{self, SETTINGS, Setting, SettingScope, SettingSpec, SubcommandGroup};
use crate::exit::Error;
use crate::registry::Url;

#[derive(Default)]
pub(super) struct Sources {
    values: Values,
    /// The config values that would apply to a run, but that this subcommand ignores.
    not_taken: Values,
    /// The errors of the invalid values that were dropped so that the subcommand can continue.
    mistakes: Vec<Error>,
    /// The names of the settings that the config file probably meant to set, but on an invalid line.
    invalid: Vec<&'static str>,
}

impl Sources {
    pub(super) fn new(values: Values, not_taken: Values) -> Self {
        Self { values, not_taken, ..Self::default() }
    }

    /// Drops invalid values instead of failing, if the subcommand takes no lock: it may be needed in an emergency.
    pub(super) fn dropping_invalid(mut self, top: &Section, group: SubcommandGroup) -> Self {
        if group.takes_lock() {
            return self;
        }
        let is_meant = |setting: &&&SettingSpec| top.mistakes().iter().any(|mistake| mistake.is_about(setting));
        self.invalid = SETTINGS.iter().filter(is_meant).map(|setting| setting.name()).collect();
        let invalid: Vec<_> = self.values.iter().filter_map(|(name, value)| Some((*name, value.error()?))).collect();
        for (name, error) in invalid {
            self.values.remove(name);
            self.invalid.push(name);
            self.mistakes.push(error);
        }
        self
    }

    pub(super) fn get<'a>(&'a self, setting: &SettingSpec, on_cli: Option<&'a impl AsRef<OsStr>>) -> Option<Given<'a>> {
        on_cli.map(|text| Given::from_cli(&format!("--{}", setting.name()), text)).or_else(|| self.in_file(setting))
    }

    pub(super) fn in_file(&self, setting: &SettingSpec) -> Option<Given<'_>> {
        self.values.get(setting.name())?.given()
    }

    pub(super) fn value<T>(
        &self,
        setting: &Setting<T>,
        on_cli: Option<&impl AsRef<OsStr>>,
    ) -> Result<Option<T>, Error> {
        if on_cli.is_none() {
            return self.value_in_file(setting);
        }
        self.get(setting, on_cli).map(|given| setting.read(&given)).transpose()
    }

    pub(super) fn value_in_file<T>(&self, setting: &Setting<T>) -> Result<Option<T>, Error> {
        let Some(value) = self.values.get(setting.name()) else { return Ok(None) };
        value.given().map(|given| setting.read(&given).map_err(|error| value.explained(error))).transpose()
    }

    /// The command in the tables.
    pub(super) fn command(&self) -> Option<&Command> {
        self.values.get(table::COMMAND.name())?.command()
    }

    /// Whether the file turns a switch on.
    pub(super) fn is_on(&self, switch: &Setting<()>) -> bool {
        self.switch(switch) == Some(true)
    }

    /// Whether the file turns a switch on or off.
    pub(super) fn switch(&self, switch: &Setting<()>) -> Option<bool> {
        self.values.get(switch.name()).map(Value::is_on)
    }

    /// The kind of section in which the file turns a switch on.
    pub(super) fn level_if_on(&self, switch: &Setting<()>) -> Option<SectionLevel> {
        self.values.get(switch.name()).filter(|value| value.is_on()).map(Value::level)
    }

    pub(super) fn is_invalid(&self, setting: &SettingSpec) -> bool {
        self.invalid.contains(&setting.name())
    }

    pub(super) fn mistakes(&self) -> impl Iterator<Item = Error> {
        self.mistakes.iter().cloned()
    }

    /// Returns an error for each invalid config value.
    pub(super) fn errors(&self) -> impl Iterator<Item = Error> {
        self.values.values().filter_map(Value::error)
    }

    /// Returns the per-job config values that the subcommand ignores, including those of the `unusable` settings.
    pub(super) fn unused(&self, unusable: &[&SettingSpec]) -> impl Iterator<Item = (&'static str, &Value)> {
        let values = self.not_taken.values().chain(unusable.iter().filter_map(|it| self.values.get(it.name())));
        values.filter(|it| it.is_on() && it.setting().scope() != SettingScope::Top).map(|it| (it.setting().name(), it))
    }

    /// Returns the name, value and `FILE:LINE` of each per-job setting that applies. A command has no arguments here,
    /// and the other settings hold no secrets.
    pub(super) fn of_job(&self) -> impl Iterator<Item = [String; 3]> {
        let values = self.values.values().filter(|value| value.setting().scope() != SettingScope::Top);
        values.map(|value| [value.spelling().into(), value.text().into(), value.place()])
    }

    /// Returns the `FILE:LINE` at which the config file has `setting`.
    pub(super) fn place(&self, setting: &SettingSpec) -> Option<String> {
        self.values.get(setting.name()).map(Value::place)
    }

    /// Returns the config file's `url`, even if `--url` or `RLOCK_URL` overrides it.
    pub(super) fn own_url(&self) -> Option<Url> {
        Url::parse(self.values.get(table::URL.name())?.text()).ok()
    }
}
