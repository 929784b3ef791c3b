//! The command that starts a job again, and what the operator must know to run it.

use crate::job::{DeclaredRun, KeySet, SCHEDULING_OPTIONS, UNFIT_FOR_RETRY};
use crate::report::failure::MOST_SHOWN;
use crate::suggestion::{self, key_options, option};
use crate::text::{quoted, shown};

/// The options that each retry needs: they decide whether a run succeeds, and are not stored.
const USUAL_OPTIONS: &str = "the job's usual --success-codes and --max-runtime";

/// A command for a shell that runs a job.
pub(crate) struct Rerun {
    pub(crate) command: String,
    /// Who must run it and where, as in `as backup on web1`. `None` if the command ends in a placeholder.
    place: Option<String>,
    /// The options of the job's crontab line that the command lacks.
    lacks: Option<String>,
}

impl Rerun {
    /// A `command` whose last word the operator replaces with the job's own command.
    pub(super) fn with_placeholder(command: String) -> Self {
        Self { command, place: None, lacks: Some(USUAL_OPTIONS.into()) }
    }

    /// Runs the command of `run` for one ID, which `options` name. `None` unless all its `keys` are known.
    pub(crate) fn for_id(run: &DeclaredRun, key: &str, keys: &KeySet, options: &str) -> Option<Self> {
        let options = format!("{} {options} --unset {}", key_options(&keys.all(key)?), UNFIT_FOR_RETRY.join(","));
        Some(Self::declared(run, &options, &SCHEDULING_OPTIONS, None))
    }

    /// Starts `run` as its scheduler does, but at once and without a silent skip. It keeps the table's `expect`, by
    /// which it counts for the job even if the command has been corrected. So it needs the job's time zone too.
    pub(super) fn as_scheduled(run: &DeclaredRun, key: &str, name: Option<&str>) -> Option<Self> {
        let name = name.map(|name| option("--name", name) + " ").unwrap_or_default();
        let options = format!("{} {name}--unset attempts,jitter,skip", key_options(&run.keys.all(key)?));
        Some(Self::declared(run, &options, &[], run.zone.as_deref()))
    }

    /// Gives these `options` to a run with the config file of `run`. They make the `replaced` ones needless.
    fn declared(run: &DeclaredRun, options: &str, replaced: &[&str], zone: Option<&str>) -> Self {
        let DeclaredRun { declaration, host, user, .. } = run;
        let url = declaration.url.as_deref();
        let mut variables = Vec::from_iter(url.is_none().then(|| "-u RLOCK_URL".to_owned()));
        variables.extend(zone.map(|zone| format!("TZ={}", quoted(zone))));
        let env = if variables.is_empty() { String::new() } else { format!("env {} ", variables.join(" ")) };
        let command = env + &suggestion::command_of_job(&format!("run {options}"), url, &declaration.config);

        let named = |name: &Option<String>, what: &str| name.as_ref().map_or(what.into(), |it| shown(it, MOST_SHOWN));
        let place = format!("as {} on {}", named(user, "the job's user"), named(host, "the job's host"));
        let own = declaration.own_options.iter().filter(|name| !replaced.contains(&name.as_str()));
        let mut own: Vec<_> = own.map(|name| format!("--{}", shown(name, MOST_SHOWN))).collect();
        // Only that variable has the login.
        own.extend((user.is_some() && url.is_some_and(|url| url.contains("***@"))).then(|| "RLOCK_URL".into()));
        let lacks = (!own.is_empty()).then(|| format!("the job's usual {}", own.join(" and ")));
        Self { command, place: Some(place), lacks }
    }

    pub(super) fn has_placeholder(&self) -> bool {
        self.place.is_none()
    }

    /// The words that follow `run this`.
    pub(super) fn manner(&self) -> String {
        let lacks = self.lacks.iter().map(|options| format!("with {options}"));
        self.place.iter().cloned().chain(lacks).collect::<Vec<_>>().join(", ")
    }

    /// The same as a clause of its own.
    pub(crate) fn instruction(&self) -> String {
        let place = self.place.iter().map(|place| format!("run it {place}"));
        place.chain(self.lacks.iter().map(|options| format!("add {options}"))).collect::<Vec<_>>().join(", and ")
    }
}
