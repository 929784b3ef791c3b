//! Resolves the options of `hold`, which are those of `run` that need no command.

use std::os::fd::RawFd;
use std::path::Path;

use super::sources::Setting;
use super::{Command, ReportTarget, RunSettings, Task};
use crate::cli::{Format, Global, HoldArgs, LockArgs, OnLostArg, RunArgs};
use crate::exit::{Error, ExitKind};
use crate::lock::lease::OnLost;

/// `run` comes from [`as_run`]. As for `acquire`, the config file's `json` and `conflict-exit-code` do not apply.
pub(super) fn task(args: &HoldArgs, global: &Global, run: RunSettings) -> Result<Task, Error> {
    let refuse = |why: &str| Err(ExitKind::Usage.error(why));
    if args.on_lost == Some(OnLostArg::Pause) {
        return refuse(
            "hold cannot pause a script; give terminate, kill or warn, or start the script with `rlock run`",
        );
    }
    let busy_code = if args.lock.conflict_exit_code.is_some() { run.busy_code } else { ExitKind::Busy.number() };
    if busy_code == 0 {
        return refuse("with -E 0 the script would go on without the lock; omit it, and test for exit code 75");
    }
    let report = run.report.clone().filter(|to| matches!(to, ReportTarget::File(path) if !is_descriptor(path)));
    let mut files = [&global.password_file, &global.tls_ca, &global.tls_cert, &global.tls_key].into_iter().flatten();
    if args.report.is_some() && report.is_none() || files.any(|path| is_descriptor(path.as_ref())) {
        return refuse("hold keeps none of the script's descriptors; give each file by its own path");
    }
    let hold = RunSettings {
        busy_code,
        report,
        on_lost: if run.on_lost.pause_at_most().is_some() { OnLost::Terminate } else { run.on_lost },
        keep_stderr: false,
        die_with_parent: false,
        metrics: None,
        command: Some(Command::Descriptor(descriptor(args)?)),
        ..run
    };
    Ok(Task::Hold(Box::new(hold), args.format.or(global.json.then_some(Format::Json))))
}

fn is_descriptor(path: &Path) -> bool {
    ["/dev/fd", "/dev/stdin", "/dev/stdout", "/dev/stderr"].iter().any(|start| path.starts_with(start))
        || path.parent().is_some_and(|folder| folder.ends_with("self/fd"))
}

pub(super) fn as_run(args: &HoldArgs) -> RunArgs {
    let lock = &args.lock;
    RunArgs {
        lock: LockArgs {
            keys: lock.keys.clone(),
            wait: lock.wait.clone(),
            wait_log: lock.wait_log.clone(),
            permits: lock.permits.clone(),
            supersede: lock.supersede.clone(),
            conflict_exit_code: lock.conflict_exit_code.clone(),
            label: lock.label.clone(),
            unset: lock.unset.clone(),
            ..*lock
        },
        ttl: args.ttl.clone(),
        signal: args.signal.clone(),
        kill_after: args.kill_after.clone(),
        max_runtime: args.max_runtime.clone(),
        hold_at_least: args.hold_at_least.clone(),
        jitter: args.jitter.clone(),
        wait_replicas: args.wait_replicas.clone(),
        report: args.report.clone(),
        warn_held: args.warn_held.clone(),
        max_queue: args.max_queue.clone(),
        on_lost: args.on_lost,
        local_first: args.local_first,
        no_forward: args.no_forward,
        hold_tree: true,
        skip: false,
        again: false,
        die_with_parent: false,
        keep_stderr: false,
        once: None,
        expect: None,
        once_per: None,
        once_name: None,
        attempts: None,
        pause_at_most: None,
        metrics: None,
        shell_path: None,
        shell: None,
        command: Vec::new(),
    }
}

pub(crate) fn descriptor(args: &HoldArgs) -> Result<RawFd, Error> {
    let parse = |text: &str| text.parse().ok().filter(|fd| *fd > libc::STDERR_FILENO);
    let why = "is not a number of 3 or higher; open a file first, as in `exec 9>/run/lock/NAME`, and give 9";
    Setting::from_cli("the descriptor", &args.fd).parse(parse, why)
}
