//! Says how and where a run has failed, in one line.

mod explanation;
mod reason;

use self::explanation::INTERRUPTED;
pub(crate) use self::explanation::{Explanation, FORCE_RELEASED};
use super::phrases::brief_id;
use super::revoked_by;
use crate::claim::Owner;
use crate::exit::ExitKind;
use crate::job::once::job::StoredId;
use crate::job::{Cause, History, LogEntry, RunResult, attempts_left, word};
use crate::signal;
use crate::text::{abridged, escape, shown};

/// How many characters of a label or a line of stderr are shown.
pub(super) const MOST_SHOWN: usize = 160;
const NO_ATTEMPTS: &str = "no attempts left";

/// Formats the owner's host name. The domain stays, since two hosts may differ only in it.
pub(super) fn host(owner: Owner) -> String {
    owner.host.map_or("an unknown host".into(), |host| shown(&host, MOST_SHOWN))
}

/// Describes a failed `run` of `log`, as in `exit 2 on web3: No space left on device`.
pub(super) fn cause(run: &LogEntry, log: &History) -> String {
    text(run, log, "")
}

/// Like [`cause`], but also says if the run's ID has no attempts left.
pub(super) fn describe(run: &LogEntry, log: &History) -> String {
    let remark = id_without_attempts(run, log).map(|id| format!(", {NO_ATTEMPTS} for {id}"));
    text(run, log, &remark.unwrap_or_default())
}

/// Describes a failed `run` for a metric's label, as in `exit 2 on web3`. Everybody can read a label, so it quotes
/// neither the command nor a person. Alert rules match its words, so it has no [`Explanation`].
pub(super) fn label(run: &LogEntry, log: &History) -> String {
    let remark = id_without_attempts(run, log).map(|_| format!(", {NO_ATTEMPTS}"));
    format!(
        "{} on {}{}",
        how(run).unwrap_or("told to stop".into()),
        host(Owner::from_members(&run.metadata)),
        remark.unwrap_or_default()
    )
}

/// Formats the run's ID of `--once`, if that has no attempts left.
fn id_without_attempts(run: &LogEntry, log: &History) -> Option<String> {
    let owner = Owner::from_members(&run.metadata);
    let id = owner.once.as_deref().filter(|id| attempts_left(log, id, &run.line()) == Some(0))?;
    Some(brief_id(StoredId { id, name: owner.once_name.as_deref(), keys: None }))
}

fn text(run: &LogEntry, log: &History, remark: &str) -> String {
    let explanation = Explanation::of_failure(run, log);
    let host = host(Owner::from_members(&run.metadata));
    let is_revoked =
        run.result == Some(RunResult::ForceReleased) || explanation.as_ref().is_some_and(Explanation::is_force_release);
    let plain = || format!("{} on {host}", how(run).unwrap_or(INTERRUPTED.into()));
    let start = explanation.map_or_else(plain, |explanation| explanation.on(&host));
    match revoked_by(run).or_else(|| revoked_by(log.revocation(run.id?)?)) {
        Some(by) if is_revoked => format!("{start} {by}{remark}"),
        _ => format!("{start}{remark}{}", stderr_summary(run, log).unwrap_or_default()),
    }
}

/// `None` for a run that has failed only because a signal interrupted it.
fn how(run: &LogEntry) -> Option<String> {
    Some(match (run.result, run.cause(), run.signal(), run.code) {
        (Some(RunResult::Lost), ..) => "lost the lock".into(),
        _ if run.is_step() && run.outcome == Some(word(ExitKind::Lost)) => "lost the lock".into(),
        (Some(RunResult::ForceReleased), ..) => "force-released".into(),
        (Some(RunResult::Busy), Some(Cause::UnnamedJob), ..) => "skipped for another command".into(),
        (_, Some(Cause::TimedOut), ..) => "timed out waiting".into(),
        (_, Some(Cause::EmptiedStdout), ..) => "a skip emptied its output file".into(),
        _ if run.outcome == Some(word(ExitKind::MaxRuntime)) => "exceeded --max-runtime".into(),
        // "Cannot run" and "not found" share one outcome word, so compare the exit code too.
        _ if run.code == Some(ExitKind::CannotRun.number()) && run.outcome == Some(word(ExitKind::CannotRun)) => {
            "command cannot be run".into()
        }
        _ if run.outcome == Some(word(ExitKind::Config)) => "refused for a damaged record or a setting".into(),
        _ if run.outcome == Some(word(ExitKind::NotFound)) => "command not found".into(),
        _ if run.outcome == Some(word(ExitKind::Interrupted)) => "interrupted while waiting".into(),
        (_, _, Some(number), _) => format!("killed by {}", signal::name(number)),
        (_, _, _, Some(code @ 1..)) => format!("exit {code}"),
        _ => return None,
    })
}

/// Returns the error from the run's kept stderr, as in `: No space left on device`. A long line keeps its end, where
/// the cause usually is.
fn stderr_summary(run: &LogEntry, log: &History) -> Option<String> {
    let stderr = log.totals.kept_failures().iter().rfind(|kept| kept.is_same_end(run))?.stderr()?;
    let lines: Vec<_> = reason::most_relevant(stderr).iter().map(|line| escape(&abridged(line, MOST_SHOWN))).collect();
    (!lines.is_empty()).then(|| format!(": {}", lines.join(" ... ")))
}
