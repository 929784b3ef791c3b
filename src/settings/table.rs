//! Every setting of the config file, described once. The reader, `--unset`, `doctor` and the manual follow this table.

use std::ops::{Deref, RangeInclusive};
use std::path::PathBuf;
use std::time::Duration;

use self::SubcommandGroup::{Acquire, Doctor, Hold, Other, Renewal, Run};
use super::ReportTarget;
use super::duration::YEAR;
use super::expected::{self, Expected};
use super::given::Given;
use super::period::period;
use super::values;
use crate::claim::Limit;
use crate::cli::{OnLostArg, TaskArgs};
use crate::exit::Error;
use crate::job::schedule::period::Period;
use crate::text::is_slip_for;
use crate::timing::{GREATEST_ACQUIRED_TTL, GREATEST_TTL as DAY, LEAST_TTL, LONGEST_PAUSE};

const SECOND: Duration = Duration::from_secs(1);
/// The valid range of an age such as `--max-age`. Two years are enough to check a yearly job.
pub(super) const AGE: RangeInclusive<Duration> = Duration::from_millis(1)..=YEAR.saturating_mul(2);

const RUN: &[SubcommandGroup] = &[Run];
const RUN_HOLD: &[SubcommandGroup] = &[Run, Hold];
const LOCKING: &[SubcommandGroup] = &[Run, Hold, Acquire];
const ALL: &[SubcommandGroup] = &[Run, Hold, Acquire, Renewal, Doctor, Other];

/// Defines a typed constant for each setting, and the list `SETTINGS`.
macro_rules! settings {
    ($($id:ident: $type:ty = $name:literal, $kind:ident, $example:literal, $scope:ident, $groups:expr, $read:expr;)*) => {
        $(pub(super) const $id: &Setting<$type> = {
            const READ: fn(&Given<'_>) -> Result<$type, Error> = $read;
            let check = |given: &Given<'_>| READ(given).map(drop);
            let scope = SettingScope::$scope;
            let spec = SettingSpec { name: $name, kind: Kind::$kind, example: $example, scope, groups: $groups, check };
            &Setting { spec, read: READ }
        };)*

        pub(super) const SETTINGS: &[&SettingSpec] = &[$(&$id.spec),*];
    };
}

// Columns: constant and type, name, TOML kind, example, scope, subcommands, parser. A row of type `()` is a switch, or
// is validated elsewhere: the command as the file is read, and the others when the store's settings are resolved.
settings! {
    ACCEPT: Vec<String> = "accept", List, r#"["persistence"]"#, Top, &[Doctor], values::checks;
    ATTEMPTS: u32 = "attempts", Number, "3", Table, RUN, values::attempts;
    COMMAND: () = "command", Command, r#"["backup", "--full"]"#, Table, RUN, |_| Ok(());
    // Only for `run`: a code of 0, meant for cron, would let the caller of `hold` or `acquire` continue unlocked.
    CONFLICT_EXIT_CODE: u8 = "conflict-exit-code", Number, "75", Either, RUN, values::exit_code;
    DIE_WITH_PARENT: () = "die-with-parent", Switch, "true", Either, RUN, |_| Ok(());
    EXPECT: Expected = "expect", Duration, r#""26h""#, Table, RUN, expected::parse;
    FOLLOW_JOB: () = "follow-job", Switch, "true", Either, LOCKING, |_| Ok(());
    HOLD_AT_LEAST: Duration = "hold-at-least", Duration, r#""50s""#, Either, RUN_HOLD, |it| it.up_to(DAY);
    HOLD_TREE: () = "hold-tree", Switch, "true", Either, RUN_HOLD, |_| Ok(());
    JITTER: Duration = "jitter", Duration, r#""10s""#, Either, RUN_HOLD, |it| it.up_to(DAY);
    // Not for `run`, `hold`, `acquire`, `renew` or `release`: scripts rely on their output format.
    JSON: () = "json", Switch, "true", Top, &[Doctor, Other], |_| Ok(());
    KEEP_STDERR: () = "keep-stderr", Switch, "true", Either, RUN, |_| Ok(());
    KILL_AFTER: Duration = "kill-after", Duration, r#""5s""#, Either, RUN_HOLD, |it| it.up_to(YEAR);
    LABEL: String = "label", Text, r#""nightly""#, Either, LOCKING, |it| Ok(it.text.to_string_lossy().into());
    LEAVE_RUNNING: () = "leave-running", Switch, "true", Either, RUN, |_| Ok(());
    LOCAL_FIRST: () = "local-first", Switch, "true", Either, RUN_HOLD, |_| Ok(());
    LOG_ENTRIES: usize = "log-entries", Number, "1000", Top, ALL, values::entries;
    LOG_MAX_AGE: Duration = "log-max-age", Duration, r#""90d""#, Top, ALL, |it| it.age(&AGE);
    MAX_QUEUE: usize = "max-queue", Number, "10", Either, RUN_HOLD, values::count;
    MAX_RUNTIME: Option<Duration> = "max-runtime", Duration, r#""1h""#, Either, RUN_HOLD, values::bound;
    METRICS: PathBuf = "metrics", Text, r#""/var/lib/prometheus/node-exporter/job.prom""#, Either, RUN,
        |it| it.output_path();
    NAME: String = "name", Text, r#""backup""#, Table, RUN, values::job_name;
    NO_FORWARD: () = "no-forward", Switch, "true", Either, RUN_HOLD, |_| Ok(());
    NO_REENTER: () = "no-reenter", Switch, "true", Either, LOCKING, |_| Ok(());
    NONBLOCK: () = "nonblock", Switch, "true", Either, LOCKING, |_| Ok(());
    ON_LOST: OnLostArg = "on-lost", Text, r#""kill""#, Either, RUN_HOLD, values::on_lost;
    ONCE_PER: Period = "once-per", Duration, r#""day""#, Table, RUN, period;
    OVERDUE_AFTER: Duration = "overdue-after", Duration, r#""3h""#, Table, RUN, |it| it.duration(&(SECOND..=YEAR));
    PASSWORD_COMMAND: () = "password-command", Text, r#""gcloud auth print-access-token""#, Top, ALL, |_| Ok(());
    PASSWORD_FILE: () = "password-file", Text, r#""/etc/rlock/password""#, Top, ALL, |_| Ok(());
    PAUSE_AT_MOST: Duration = "pause-at-most", Duration, r#""1h""#, Either, RUN,
        |it| it.duration(&(SECOND..=LONGEST_PAUSE));
    PERMITS: Limit = "permits", Number, "4", Table, LOCKING, values::permits;
    QUIET: () = "quiet", Switch, "true", Either, ALL, |_| Ok(());
    RECOVERY_GRACE: Duration = "recovery-grace", Duration, r#""10s""#, Top, ALL, |it| it.up_to(DAY);
    REPORT: ReportTarget = "report", Text, r#""/var/log/rlock""#, Either, RUN_HOLD, values::report;
    SHELL: PathBuf = "shell", Text, r#""/bin/bash""#, Either, RUN, |it| it.input_path();
    SIGNAL: i32 = "signal", Text, r#""TERM""#, Either, RUN_HOLD, values::signal;
    // Not for `acquire`, which must wait for a running job when it freezes the job's key.
    SKIP: () = "skip", Switch, "true", Table, RUN_HOLD, |_| Ok(());
    STORE_TIMEOUT: Duration = "store-timeout", Duration, r#""30s""#, Top, ALL,
        |it| it.duration(&(Duration::from_millis(100)..=DAY));
    SUCCESS_CODES: Vec<u8> = "success-codes", Numbers, "[24]", Table, RUN, values::exit_codes;
    TLS_CA: () = "tls-ca", Text, r#""/etc/rlock/ca.pem""#, Top, ALL, |_| Ok(());
    TLS_CERT: () = "tls-cert", Text, r#""/etc/rlock/client.pem""#, Top, ALL, |_| Ok(());
    TLS_INSECURE: () = "tls-insecure", Switch, "true", Top, ALL, |_| Ok(());
    TLS_KEY: () = "tls-key", Text, r#""/etc/rlock/client.key""#, Top, ALL, |_| Ok(());
    TLS_SERVER_NAME: () = "tls-server-name", Text, r#""db1""#, Top, ALL, |_| Ok(());
    // This is the ttl range of `acquire`. `run` and `hold` accept at most a day.
    TTL: Duration = "ttl", Duration, r#""30s""#, Either, LOCKING, |it| it.duration(&(LEAST_TTL..=GREATEST_ACQUIRED_TTL));
    URL: () = "url", Url, r#""redis://db1""#, Top, ALL, |_| Ok(());
    VERBOSE: () = "verbose", Switch, "true", Either, ALL, |_| Ok(());
    WAIT: Option<Duration> = "wait", Duration, r#""10m""#, Either, LOCKING, values::wait;
    WAIT_LOG: Duration = "wait-log", Duration, r#""30s""#, Either, LOCKING, |it| it.duration(&(SECOND..=YEAR));
    WAIT_REPLICAS: u32 = "wait-replicas", Number, "1", Top, ALL, values::replicas;
    WARN_HELD: Option<Duration> = "warn-held", Duration, r#""2h""#, Either, RUN_HOLD, values::bound;
}

/// The other spelling of [`NAME`].
pub(super) const ONCE_NAME: &str = "once-name";

/// The options that differ between the runs on one key, so that the file cannot have them.
pub(super) const PER_RUN: [&str; 7] = ["again", "dry-run", "exclusive", "next", "once", "shared", "supersede"];

/// The settings that say how long to wait. Setting any of them overrides all three in sources of lower precedence.
pub(super) const WAITING: [&str; 3] = [WAIT.spec.name, NONBLOCK.spec.name, SKIP.spec.name];

pub(super) const FOR_PASSWORD: &[&SettingSpec] = &[PASSWORD_COMMAND.spec(), PASSWORD_FILE.spec()];
pub(super) const FOR_TLS: &[&SettingSpec] =
    &[TLS_CA.spec(), TLS_CERT.spec(), TLS_INSECURE.spec(), TLS_KEY.spec(), TLS_SERVER_NAME.spec()];

/// The TOML values that a setting takes.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Text,
    /// A string or a number of seconds.
    Duration,
    Number,
    /// A number, an array of numbers, or a string as on the command line.
    Numbers,
    Switch,
    /// A string or a list of strings.
    Url,
    /// A comma-separated string, or an array of strings.
    List,
    /// A line for the shell, or an array of a program and its arguments.
    Command,
}

/// Where in the config file a setting is allowed.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SettingScope {
    /// Only at the top level: the setting concerns the store, or subcommands that take no lock.
    Top,
    /// Only in a `[keys]` table: no default suits all jobs.
    Table,
    Either,
}

/// A group of subcommands that use the same config settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SubcommandGroup {
    Run,
    Hold,
    Acquire,
    /// The subcommands `renew` and `release`.
    Renewal,
    Doctor,
    Other,
}

impl SubcommandGroup {
    pub(super) fn of(task: &TaskArgs) -> Self {
        match task {
            TaskArgs::Run(_) => Run,
            TaskArgs::Hold(_) => Hold,
            TaskArgs::Acquire(_) => Acquire,
            TaskArgs::Renew(_) | TaskArgs::Release(_) => Renewal,
            TaskArgs::Doctor(_) => Doctor,
            _ => Other,
        }
    }

    pub(super) fn takes_lock(self) -> bool {
        LOCKING.contains(&self)
    }
}

/// A setting whose values have the type `T`.
pub(super) struct Setting<T> {
    spec: SettingSpec,
    read: fn(&Given<'_>) -> Result<T, Error>,
}

impl<T> Setting<T> {
    pub(super) const fn spec(&self) -> &SettingSpec {
        &self.spec
    }

    pub(super) fn read(&self, given: &Given<'_>) -> Result<T, Error> {
        (self.read)(given)
    }
}

impl<T> Deref for Setting<T> {
    type Target = SettingSpec;

    fn deref(&self) -> &SettingSpec {
        &self.spec
    }
}

/// The description of a setting, independent of its value type.
pub(super) struct SettingSpec {
    /// The setting's name, which is also its long option.
    name: &'static str,
    kind: Kind,
    /// An example value, in TOML.
    example: &'static str,
    scope: SettingScope,
    groups: &'static [SubcommandGroup],
    check: fn(&Given<'_>) -> Result<(), Error>,
}

impl SettingSpec {
    pub(super) fn name(&self) -> &'static str {
        self.name
    }

    pub(super) fn kind(&self) -> Kind {
        self.kind
    }

    pub(super) fn scope(&self) -> SettingScope {
        self.scope
    }

    /// Returns an example config line, such as `ttl = "30s"`.
    pub(super) fn example(&self) -> String {
        format!("{} = {}", self.name, self.example)
    }

    /// Whether the subcommands in `group` use this setting. `doctor` uses all settings of `run`, to show and test them.
    pub(super) fn is_used_by(&self, group: SubcommandGroup) -> bool {
        self.groups.contains(&group) || group == Doctor && self.groups.contains(&Run)
    }

    /// Fails if the value is invalid.
    pub(super) fn check(&self, given: &Given<'_>) -> Result<(), Error> {
        (self.check)(given)
    }
}

/// Looks up a setting by its exact name or alias.
pub(super) fn named(name: &str) -> Option<&'static SettingSpec> {
    let name = if name == ONCE_NAME { NAME.name } else { name };
    SETTINGS.iter().copied().find(|setting| setting.name == name)
}

/// Returns the setting whose name is closest to `name`, allowing for one or two typos.
pub(super) fn nearest(name: &str) -> Option<&'static SettingSpec> {
    let name = name.to_lowercase().replace(['_', ' '], "-");
    let name = name.trim_start_matches('-');
    let most = if name.len() < 6 { 1 } else { 2 };
    let spellings = SETTINGS.iter().map(|setting| setting.name).chain([ONCE_NAME]);
    let candidates = spellings.filter(|known| known.len().abs_diff(name.len()) <= most && is_slip_for(name, known));
    let distances = candidates.map(|known| (strsim::osa_distance(name, known), known));
    named(distances.filter(|(distance, _)| *distance <= most).min()?.1)
}

/// Returns which of `run`, `hold` and `acquire` use the setting `name`.
pub(crate) fn subcommands_using(name: &str) -> Vec<&'static str> {
    let subcommands = [(Run, "run"), (Hold, "hold"), (Acquire, "acquire")].into_iter();
    subcommands.filter(|(group, _)| named(name).is_some_and(|it| it.is_used_by(*group))).map(|(_, word)| word).collect()
}

/// The options that the file accepts, each with an example value in TOML.
pub fn file_keys() -> impl Iterator<Item = (&'static str, &'static str)> {
    SETTINGS
        .iter()
        .filter(|setting| setting.scope != SettingScope::Table)
        .map(|setting| (setting.name, setting.example))
}

#[cfg(test)]
mod tests;
