//! The config file checks of `doctor`. They send no request to the store.

use crate::exit::Error;
use crate::registry;
use crate::report::{Logger, Notice, ticked};
use crate::settings::{Audit, RunSettings};
use crate::store::Backend;
use crate::store::doctor::Finding;

const CHECK: &str = "config";

/// Returns findings for invalid, unsupported and ineffective settings. Omits `known`, a refusal that is already
/// reported.
pub(super) fn findings(audit: &Audit, store: &dyn Backend, known: Option<&str>) -> Vec<Finding> {
    let mistakes = audit.mistakes().into_iter().map(|mistake| {
        let why = "the runs that it applies to exit 78";
        Finding::problem(CHECK, "the config file has a mistake", why, mistake.to_string())
    });
    let mut findings: Vec<_> = mistakes.collect();
    let mut general = Vec::from_iter(known.map(String::from));
    for (name, run) in audit.runs() {
        let Some(fix) = refusal(store, &run).map(|refusal| refusal.to_string()) else { continue };
        if general.iter().any(|known| fix.ends_with(known)) {
            continue;
        }
        // Remember the error of the config file's top level, which comes first, so that it is not repeated for each
        // job's table that inherits the setting.
        general.extend(name.is_none().then(|| fix.clone()));
        let whose = name.map_or("the config file".into(), |name| format!("the section of {}", ticked(name.as_str())));
        let what = format!("the store cannot provide the settings in {whose}");
        findings.push(Finding::problem(CHECK, what, "its runs exit 78", fix));
    }
    let note = |what| Finding::note(CHECK, what, "the job may not run as intended", "remove it, unless that is meant");
    findings.extend(audit.idle_settings().into_iter().map(note));
    findings
}

/// Returns why `store` cannot support `run`. Ignores `--wait-replicas`, which is not per job and is checked separately.
fn refusal(store: &dyn Backend, run: &RunSettings) -> Option<Error> {
    run.requirements(0).into_iter().find_map(|requirement| registry::require(store, requirement).err())
}

/// Prints the problems among `findings` as warnings. Used when the store fails, so that there is no report.
pub(super) fn log_problems(logger: &Logger, findings: &[Finding]) {
    for problem in findings.iter().filter(|finding| finding.is_problem) {
        logger.log(&Notice::Warning(&format!("{}: {}", problem.what, problem.fix)));
    }
}
