//! What makes runs on a key wait, or refuses them: the reason, the end, and the command that clears it.

use std::time::Duration;

use serde::Serialize;

use super::Owner;
use super::job::{self, USUAL_OPTIONS};
use super::phrases::{MOST_SHOWN, and_more, brief_id, held_by, now_advice};
use crate::clock::ms;
use crate::history::History;
use crate::key::Key;
use crate::lock::inherited::ClaimList;
use crate::once::job::StoredId;
use crate::once::period::is_period;
use crate::once::{self, OnceRecord};
use crate::settings::Configured;
use crate::store::{ForeignKind, KeyStatus, Obstacle, glob};
use crate::suggestion;
use crate::text::{escape, instant, quoted, short_ms, shown};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum BlockKind {
    Holder,
    Foreign,
    Waiter,
    Grace,
    SitOut,
    Build,
    Done,
    Attempts,
}

#[derive(Clone, Debug, Serialize)]
pub(crate) struct BlockView {
    kind: BlockKind,
    reason: String,
    left_ms: Option<u64>,
    until_at: Option<String>,
    pub(crate) command: Option<String>,
    /// What to know before running the command.
    #[serde(skip)]
    note: Option<String>,
}

impl BlockView {
    /// Emits the lines of `inspect`, each as a name and a text. Omits the reason and end of a held lock, which are
    /// already shown.
    pub(super) fn lines(&self, line: &mut impl FnMut(&str, &str)) {
        if !matches!(self.kind, BlockKind::Holder | BlockKind::Foreign) {
            line("blocks", &escape(&self.reason));
            line(
                "until",
                &match (&self.until_at, self.left_ms) {
                    (Some(at), Some(left)) => format!("{at} ({} left)", short_ms(left)),
                    (None, Some(left)) => format!("{} after the next request, at most", short_ms(left)),
                    (_, None) => "it is cleared".into(),
                },
            );
        }
        if let Some(note) = &self.note {
            line("note", &escape(note));
        }
        // Label the command "bypass" if it lets only one run through, and the block stays for the others.
        let name = if matches!(self.kind, BlockKind::Grace | BlockKind::Done) { "bypass" } else { "clear" };
        line(name, &escape(self.command.as_deref().unwrap_or("no command of rlock's ends this")));
    }
}

/// Describes what blocks one key.
pub(crate) struct Blocks<'a> {
    pub(crate) key: &'a str,
    pub(crate) status: &'a KeyStatus,
    /// The key's log, which is empty if it was not read.
    pub(crate) log: &'a History,
    pub(crate) configured: &'a Configured,
}

impl Blocks<'_> {
    fn view(&self, kind: BlockKind, reason: String, left: Option<Duration>, command: Option<String>) -> BlockView {
        let left_ms = left.map(ms);
        let until_at = left_ms.map(|left| instant(self.status.now_ms.saturating_add(left)));
        BlockView { kind, reason, left_ms, until_at, command, note: None }
    }

    fn left_until(&self, until_ms: u64) -> Duration {
        Duration::from_millis(until_ms.saturating_sub(self.status.now_ms))
    }

    fn run_with(&self, options: &str) -> String {
        suggestion::command(&format!("run --key={} {options}", quoted(self.key)), &[]) + " -- COMMAND"
    }

    /// Describes the key's holder, or else its first waiter. `by_hand` is the command to suggest for deleting another
    /// program's value that rlock will not remove.
    pub(crate) fn lock(&self, by_hand: Option<String>) -> Option<BlockView> {
        let status = self.status;
        let force = |options: &str| Some(suggestion::command(&format!("force-release{options}"), &[self.key]));
        if let Some(found) = &status.foreign {
            let command =
                if found.kind == ForeignKind::Recovery || !found.seen.is_empty() { force(" --now") } else { by_hand };
            return Some(self.view(BlockKind::Foreign, shown(&found.what, MOST_SHOWN), status.left(), command));
        }
        if !status.is_free() {
            let view = self.view(BlockKind::Holder, held_by(status), status.left(), self.release().or(force("")));
            return Some(BlockView { note: self.after_revocation(&view), ..view });
        }
        let first = status.queue.first()?;
        let reason = "later runs: the first waiter keeps its place while it responds".into();
        Some(self.view(
            BlockKind::Waiter,
            reason,
            Some(self.left_until(first.until_ms)),
            force(&format!(" --claim {}", first.id)),
        ))
    }

    /// Says how the `block` of the holders ends, if all of them were told to stop and force-release would only wait.
    fn after_revocation(&self, block: &BlockView) -> Option<String> {
        let KeyStatus { holders, revoked, .. } = self.status;
        if self.release().is_some() || !holders.iter().all(|held| revoked.contains(&held.id)) {
            return None;
        }
        let advice = now_advice(holders.iter().map(|held| Owner::from_members(&held.metadata)));
        let left = short_ms(block.left_ms?);
        let then = if self.status.queue.is_empty() { "be free" } else { "pass to a waiter" };
        Some(format!("the key will {then} in {left} at the latest, at {}; {advice}", block.until_at.as_ref()?))
    }

    /// The command that ends a freeze from any host, unless a run has adopted its claim.
    fn release(&self) -> Option<String> {
        let [held] = &self.status.holders[..] else { return None };
        let claim = ClaimList(vec![(held.id, Key::parse(self.key).ok()?)]).to_string();
        (Owner::from_members(&held.metadata).is_unattended() && !held.process)
            .then(|| suggestion::command("release", &[&claim]))
    }

    /// Describes an obstacle that concerns the key. The key's view shows a replica as a fact about the store.
    pub(crate) fn obstacle(&self, obstacle: &Obstacle) -> Option<BlockView> {
        let grace = |left| {
            let reason =
                "new runs: the server has just started, been promoted or lost data, and holders may still run".into();
            self.view(BlockKind::Grace, reason, Some(left), Some(self.run_with("--recovery-grace=0")))
        };
        Some(match obstacle {
            Obstacle::Replica => return None,
            Obstacle::Grace(left) => grace(*left),
            Obstacle::PendingGrace(left) => BlockView { until_at: None, ..grace(*left) },
            Obstacle::SitOut(left) => {
                let reason = "new runs: servers that have just started have no vote for ?quorum-max-ttl=".into();
                self.view(BlockKind::SitOut, reason, Some(*left), None)
            }
            Obstacle::Build(metadata, left) => {
                let owner = Owner::from_members(metadata);
                let reason = format!("--supersede below build {} of {}", owner.build.unwrap_or(0), owner.shown());
                self.view(BlockKind::Build, reason, *left, Some(self.run_with("--supersede=N --again")))
            }
        })
    }

    /// Describes the `--once` IDs that are done or, if `done` is false, that have attempts without a success. Ignores
    /// attempts in past periods, which no scheduled run requests again.
    pub(crate) fn once(&self, records: &[OnceRecord], done: bool) -> Option<BlockView> {
        let is_over = |record: &OnceRecord| record.period_ends_ms().is_some_and(|end| end <= self.status.now_ms);
        let alike = records.iter().filter(|record| record.done == done && (done || !is_over(record)));
        let last = alike.clone().max_by_key(|record| record.at_ms)?;
        let stored = StoredId::parse(&last.id);
        let others = alike.count() - 1;
        let ids = brief_id(stored) + &and_more(others) + if others > 0 { " (listed with -v)" } else { "" };
        let (kind, what, (note, command)) = if done {
            (BlockKind::Done, "--once with an ID that is done", self.repeat(last))
        } else {
            (BlockKind::Attempts, "--attempts, if an ID without a success has used them up", self.retry(last))
        };
        let changed_ms = records.iter().map(|record| record.at_ms).max()?;
        let period_ends_ms = if is_over(last) { None } else { last.period_ends_ms() };
        let left = self.left_until(period_ends_ms.unwrap_or(changed_ms.saturating_add(ms(once::KEPT_FOR))));
        Some(BlockView { note: Some(note), ..self.view(kind, format!("{what}: {ids}"), Some(left), Some(command)) })
    }

    /// The text and the command that repeat the work of a `record` that is done.
    fn repeat(&self, record: &OnceRecord) -> (String, String) {
        let stored = StoredId::parse(&record.id);
        let other_keys = if record.job.as_ref().is_some_and(|job| job.key_count > 1) { "--key=OTHER... " } else { "" };
        let name = stored.name.map(|name| format!(" --name={}", quoted(name))).unwrap_or_default();
        let text = format!("the bypass repeats finished work (for a missed run, see: {})", self.status_command());
        (text, self.run_with(&format!("{other_keys}--once={}{name} --again", quoted(stored.id))))
    }

    /// The text and the command that retry the ID of a `record` without a success.
    fn retry(&self, record: &OnceRecord) -> (String, String) {
        let StoredId { id, name, .. } = StoredId::parse(&record.id);
        let effect = if is_period(id) {
            "replaces any later run of that period, and is a further run once that is over"
        } else {
            "runs nothing once the ID is done"
        };
        let has_later_success = self.log.totals.last_success_ms > Some(record.at_ms);
        let caution =
            if has_later_success { "; another run has succeeded since, and may have done this work" } else { "" };
        if let Some(command) = job::retry(self.key, self.log, self.configured, record) {
            return (format!("the retry {effect}{caution}; add {USUAL_OPTIONS}"), command);
        }
        let own = format!("a run with all the job's keys and {} {effect}", job::options_of(name, id));
        (format!("follow status; if it has no advice, {own}{caution}"), self.status_command())
    }

    fn status_command(&self) -> String {
        suggestion::command_with_config("status", &[&glob::escaped(self.key)])
    }
}
