//! Finds the claims that stay held for as long as this run waits. Its claims list them, so that a deadlock shows.
//!
//! Those are the run's earlier keys, and the claims of the scripts that wait for it. A script waits for the commands of
//! its own [`ShellJob`], and not for one that it has started with `&`, under `timeout` or as a daemon.

use super::context::RunContext;
use super::members::{Member, StoreLevel};
use super::register::Register;
use crate::child::mark::Mark;
use crate::claim::{ClaimId, metadata};
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ShellJob};
use crate::lock::inherited::ClaimList;
use crate::sys::descriptors::Descriptor;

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

    /// Adds to the `metadata` of `member` the claims that stay held while that claim waits.
    pub(super) fn added_to(&self, metadata: String, member: &Member) -> String {
        let earlier = self.own.0.iter().filter(|(_, key)| *key < member.key);
        let kept = self.around.0.iter().chain(earlier).filter(|_| member.level == StoreLevel::Configured);
        metadata::with_kept(metadata, kept.map(|claim| ClaimList(vec![claim.clone()]).to_string()))
    }
}

/// The key of the claim `id`, if that claim is held in the run's store by a script that waits for the run.
fn awaiting_key(context: &RunContext<'_>, id: ClaimId) -> Option<Key> {
    let info = ClaimFile::find(id)?.info()?;
    let job: ShellJob = context.work.shell_job(context.run)?;
    let awaits = info.shell_job == Some(job) && info.store == context.settings.store.url.name();
    Key::parse(&info.key).ok().filter(|_| awaits)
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
