//! Resolves the options of `hold`, which are those of `run` that need no command.

use std::os::fd::RawFd;
use std::path::Path;

use super::given::Given;
use super::run::refuse_success_when_busy;
use super::sources::Sources;
use super::table::{self, SettingSpec};
use super::{Command, ReportTarget, RunSettings, Task, values};
use crate::cli::{Format, Global, HoldArgs, OnLostArg};
use crate::exit::{Error, ExitKind};
use crate::key::Key;
use crate::lock::lease::OnLost;

/// Builds the `hold` task from `run`, the settings that the same options would give `rlock run`.
pub(super) fn task(args: &HoldArgs, global: &Global, run: RunSettings) -> Result<Task, Error> {
    let refuse = |why: &str| Err(ExitKind::Usage.error(why));
    if args.on_lost == Some(OnLostArg::Pause) {
        return refuse(
            "hold cannot pause a script; give terminate, kill or warn, or start the script with `rlock run`",
        );
    }
    // Only `-E` changes the busy code. With the 0 of a configured `skip`, the script would continue without the lock.
    let busy_code = if args.lock.conflict_exit_code.is_some() { run.busy_code } else { ExitKind::Busy.number() };
    let report = run.report.clone().filter(is_own_file);
    let mut files = [&global.password_file, &global.tls_ca, &global.tls_cert, &global.tls_key].into_iter().flatten();
    if args.report.is_some() && report.is_none() || files.any(|path| is_descriptor(path.as_ref())) {
        return refuse("hold keeps none of the script's descriptors; give each file by its own path");
    }
    let hold = RunSettings {
        busy_code,
        report,
        on_lost: if run.on_lost.pause_at_most().is_some() { OnLost::Terminate } else { run.on_lost },
        command: Some(Command::Descriptor(descriptor(args)?)),
        ..run
    };
    refuse_success_when_busy(&hold, "hold")?;
    Ok(Task::Hold(Box::new(hold), args.format.or(global.json.then_some(Format::Json))))
}

/// Returns the settings whose configured value `hold` cannot use: `on-lost = "pause"`, and a `report` to a descriptor.
pub(super) fn unusable(sources: &Sources) -> impl Iterator<Item = &'static SettingSpec> {
    let pauses = sources.value_in_file(table::ON_LOST) == Ok(Some(OnLostArg::Pause));
    let shares_report = matches!(sources.value_in_file(table::REPORT), Ok(Some(to)) if !is_own_file(&to));
    pauses.then_some(table::ON_LOST.spec()).into_iter().chain(shares_report.then_some(table::REPORT.spec()))
}

fn is_own_file(report: &ReportTarget) -> bool {
    matches!(report, ReportTarget::File(path) if !is_descriptor(path))
}

fn is_descriptor(path: &Path) -> bool {
    ["/dev/fd", "/dev/stdin", "/dev/stdout", "/dev/stderr"].iter().any(|start| path.starts_with(start))
        || path.parent().is_some_and(|folder| folder.ends_with("self/fd"))
}

pub(crate) fn keys_to_unlock(args: &HoldArgs) -> Result<Vec<Key>, Error> {
    values::keys(&args.lock.keys)
}

pub(crate) fn descriptor(args: &HoldArgs) -> Result<RawFd, Error> {
    let parse = |text: &str| text.parse().ok().filter(|fd| *fd >= 0);
    let why = "is not a descriptor's number; open a file first, as in `exec 9>/run/lock/NAME`, and give 9";
    Given::from_cli("the descriptor", &args.fd).parse(parse, why)
}
