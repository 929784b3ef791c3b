//! Finds the claims that stay held for as long as this run waits. Its claims list them, so that a deadlock shows.
//!
//! Those are the run's earlier keys, and the claims of the scripts that wait for it. A script waits for the commands of
//! its own [`ShellJob`], and not for one that it has started with `&`, under `timeout` or as a daemon.

use nix::unistd::Pid;

use super::context::RunContext;
use super::members::{Member, StoreLevel};
use super::register::Register;
use crate::child::mark::Mark;
use crate::claim::{ClaimId, metadata};
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ShellJob};
use crate::lock::inherited::ClaimList;
use crate::sys::descriptors::Descriptor;
use crate::sys::proc::{self, Stat};

/// How many claims a waiter lists. Each request about a holder carries its metadata, so that must stay small.
const MOST_LISTED: usize = 8;

/// The claims that a run may keep while it waits. Both lists are empty if the wait ends by itself.
#[derive(Default)]
pub(super) struct KeptClaims {
    around: ClaimList,
    own: ClaimList,
}

impl KeptClaims {
    pub(super) fn of(context: &RunContext<'_>) -> Self {
        if context.run.wait.is_some() || context.owner.freeze {
            return Self::default();
        }
        let inherited = context.enclosing.unreleased().0.into_iter().map(|(id, _)| id);
        let around = inherited.chain(of_scripts_holds(context)).filter_map(|id| Some((id, awaiting_key(context, id)?)));
        let around = around.filter(|(_, key)| !context.run.keys.contains(key));
        Self { around: ClaimList::default().with(around), own: context.members.references() }
    }

    /// Whether the run still keeps any of the claims that its waiter with this `metadata` has listed.
    pub(super) fn has_any_of(&self, metadata: &str) -> bool {
        let listed = ClaimList::parse(&metadata::kept(metadata).join(",")).unwrap_or_default();
        self.around.0.iter().chain(&self.own.0).any(|claim| listed.0.contains(claim))
    }

    /// Adds to the `metadata` of `member` the claims that stay held while that claim waits.
    pub(super) fn added_to(&self, metadata: String, member: &Member) -> String {
        let earlier = self.own.0.iter().filter(|(_, key)| *key < member.key);
        let kept = self.around.0.iter().chain(earlier).filter(|_| member.level == StoreLevel::Configured);
        metadata::with_kept(metadata, kept.take(MOST_LISTED).map(|claim| ClaimList(vec![claim.clone()]).to_string()))
    }
}

/// The key of the claim `id`, if that claim is held in the run's store by a script that waits for the run.
fn awaiting_key(context: &RunContext<'_>, id: ClaimId) -> Option<Key> {
    let info = ClaimFile::find(id)?.info()?;
    let job: ShellJob = context.work.shell_job(context.run)?;
    let script = info.shell_job.filter(|it| (it.group, it.ignores_int) == (job.group, job.ignores_int))?.script;
    let has_gone_on = has_shell_gone_on(context.work.called_process(context.run), script.map(Pid::from_raw));
    Key::parse(&info.key).ok().filter(|_| !has_gone_on && info.store == context.settings.store.url.name())
}

/// Whether the shell that has started `called` has started another command since, and so does not wait for it. Looks
/// through subshells, but not beyond the `script` that has the claim.
fn has_shell_gone_on(called: Pid, script: Option<Pid>) -> bool {
    let stdin = |pid| Descriptor { pid, number: libc::STDIN_FILENO }.target();
    let mut child = called;
    while let Some((shell, stat)) = proc::parent_of(child).and_then(|pid| Some((pid, Stat::of(pid)?))) {
        if proc::is_keeper_name(&stat.comm) {
            break;
        }
        let is_in_pipeline = |pid| stdin(pid) != stdin(shell) && stdin(pid).is_some_and(|it| it.is_relative());
        // The kernel lists children in the order of their start.
        let mut later = proc::children_of(shell).into_iter().skip_while(|pid| *pid != child).skip(1);
        if later.any(|pid| !is_in_pipeline(pid)) {
            return true;
        }
        if !stat.is_fork() || Some(shell) == script {
            break;
        }
        child = shell;
    }
    false
}

/// The claims of the `hold` calls whose descriptors this run has inherited. A script need not export them.
fn of_scripts_holds(context: &RunContext<'_>) -> Vec<ClaimId> {
    if Register::is_empty() {
        return Vec::new();
    }
    let marks: Vec<_> =
        Descriptor::all_of(context.work.called_process(context.run)).flat_map(Mark::granted_on).collect();
    let holds = if marks.is_empty() { Vec::new() } else { Register::all() };
    let holds = holds.into_iter().filter(|pid| Mark::served_by(*pid).is_some_and(|mark| marks.contains(&mark)));
    holds.flat_map(ClaimFile::all_used_by).collect()
}
