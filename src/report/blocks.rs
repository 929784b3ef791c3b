//! What makes runs on a key wait, or refuses them: the reason, the end, and the command that clears it.

mod once;

use std::time::Duration;

use serde::Serialize;

use super::phrases::{MOST_SHOWN, held_by, now_advice};
use crate::claim::freeze::FreezeList;
use crate::claim::{Entry, Owner};
use crate::clock::ms;
use crate::job::{Configured, History};
use crate::key::Key;
use crate::lock::inherited::ClaimList;
use crate::store::{ForeignKind, KeyStatus, Obstacle};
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
        line(name, &escape(self.command.as_deref().unwrap_or("no rlock command ends this")));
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

    /// Describes each holder of the key, or else its first waiter. `by_hand` is the command to suggest for deleting
    /// another program's value that rlock will not remove.
    pub(crate) fn lock(&self, by_hand: Option<String>) -> Vec<BlockView> {
        if self.status.holders.len() < 2 || self.status.foreign.is_some() {
            return Vec::from_iter(self.whole_lock(by_hand));
        }
        self.status.holders.iter().map(|held| self.one_holder(held)).collect()
    }

    /// Describes one of several holders, with a command that leaves the others alone.
    fn one_holder(&self, held: &Entry) -> BlockView {
        let owner = held.owner();
        let who = format!("{} for {}", owner.shown(), short_ms(self.status.now_ms.saturating_sub(held.since_ms)));
        let command = suggestion::command(&format!("force-release --claim {}", held.id), &[self.key]);
        let left = self.left_until(held.until_ms);
        let note = if self.status.revoked.contains(&held.id) {
            let end = short_ms(ms(left));
            format!("{who} was revoked, and its lease ends in {end}; {}", now_advice([owner]))
        } else {
            format!("to stop only {who}:")
        };
        BlockView {
            note: Some(note),
            ..self.view(BlockKind::Holder, format!("held by {who}"), Some(left), Some(command))
        }
    }

    fn whole_lock(&self, by_hand: Option<String>) -> Option<BlockView> {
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

    /// Says how the `block` of the only holder ends, if that was revoked and force-release would only wait.
    fn after_revocation(&self, block: &BlockView) -> Option<String> {
        let KeyStatus { holders, revoked, .. } = self.status;
        if self.release().is_some() || !holders.iter().all(|held| revoked.contains(&held.id)) {
            return None;
        }
        let advice = now_advice(holders.iter().map(Entry::owner));
        let left = short_ms(block.left_ms?);
        let then = if self.status.queue.is_empty() { "be free" } else { "pass to a waiter" };
        Some(format!("the key will {then} in {left} at the latest, at {}; {advice}", block.until_at.as_ref()?))
    }

    /// The command that ends a freeze from any host, unless a run has adopted its claim.
    fn release(&self) -> Option<String> {
        let [held] = &self.status.holders[..] else { return None };
        if held.owner().freeze {
            let has_several = FreezeList::of(held, self.status.now_ms).all.len() > 1;
            let subcommand = if has_several { "unfreeze --all" } else { "unfreeze" };
            return Some(suggestion::command(subcommand, &[&crate::store::glob::escaped(self.key)]));
        }
        let claim = ClaimList(vec![(held.id, Key::parse(self.key).ok()?)]).to_string();
        (held.owner().is_unattended() && !held.process).then(|| suggestion::command("release", &[&claim]))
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
}
