//! Finds the claims that stay held while this run waits. Its claims list them, so that a deadlock shows.
//!
//! Two kinds of claim *must* stay held: the run's earlier keys, and those of a `run` around it, which waits for all the
//! work of its command. Any other claim around it *may* stay held: a script can release its `acquire` or `hold`
//! whenever it likes, and nothing shows whether it waits for this run.

use std::collections::HashSet;

use super::context::RunContext;
use super::members::{Member, StoreLevel};
use super::register::Register;
use crate::child::mark::Mark;
use crate::claim::{ClaimId, metadata};
use crate::key::Key;
use crate::lock::claim_file::{ClaimFile, ShellJob};
use crate::lock::inherited::{self, ClaimList};
use crate::lock::turns::TurnNote;
use crate::sys;
use crate::sys::descriptors::Descriptor;
use crate::sys::dispositions::Dispositions;
use crate::sys::proc::Stat;

/// How many claims a waiter lists. Each request about a holder carries its metadata, so that must stay small.
const MOST_LISTED: usize = 8;

/// The claims that a run keeps while it waits. All lists are empty if the wait ends by itself.
#[derive(Default)]
pub(super) struct KeptClaims {
    own: ClaimList,
    /// The claims of the runs that wait for this run.
    awaiting: ClaimList,
    /// The other claims around this run.
    possible: ClaimList,
}

impl KeptClaims {
    pub(super) fn of(context: &RunContext<'_>) -> Self {
        if context.run.wait.is_some() || context.owner.freeze {
            return Self::default();
        }
        let inherited = context.enclosing.unreleased().0.into_iter().map(|(id, _)| id);
        let mut seen = HashSet::new();
        let around: Vec<_> = inherited.chain(of_scripts_holds(context)).filter(|id| seen.insert(*id)).collect();
        let to_list =
            |id: &ClaimId| Some((*id, key_in_store(context, *id)?)).filter(|(_, key)| !context.run.keys.contains(key));

        // Look at no more runs than the list has places, since each takes reads of /proc.
        let has_any = around.iter().any(|id| to_list(id).is_some());
        let used: Vec<_> =
            if has_any { of_awaiting_runs(context).take(MOST_LISTED).flatten().collect() } else { Vec::new() };

        let (awaiting, possible): (Vec<_>, Vec<_>) = around.into_iter().partition(|id| used.contains(id));
        let listed = |ids: Vec<ClaimId>, most| ClaimList(ids.iter().filter_map(to_list).take(most).collect());
        let awaiting = listed(awaiting, MOST_LISTED);
        let possible = listed(possible, MOST_LISTED - awaiting.0.len());
        Self { own: context.members.references(), awaiting, possible }
    }

    /// Adds to the `metadata` of `member` the claims that stay held while that claim waits.
    pub(super) fn added_to(&self, metadata: String, member: &Member) -> String {
        if member.level != StoreLevel::Configured {
            return metadata;
        }
        let reference = |claim: &(ClaimId, Key)| ClaimList(vec![claim.clone()]).to_string();
        let earlier = self.own.0.iter().filter(|(_, key)| *key < member.key);
        let certain: Vec<_> = self.awaiting.0.iter().chain(earlier).take(MOST_LISTED).map(reference).collect();
        let possible = self.possible.0.iter().take(MOST_LISTED - certain.len()).map(reference).collect();
        metadata::with_kept(metadata, metadata::KeptReferences { certain, possible })
    }
}

/// The key of the claim `id`, if that claim is held on this host and in the run's store.
fn key_in_store(context: &RunContext<'_>, id: ClaimId) -> Option<Key> {
    let info = ClaimFile::find(id)?.info()?;
    Key::parse(&info.key).ok().filter(|_| info.store == context.settings.store.url.name())
}

/// The claims of each run around this one that cannot end before it, innermost first. The search ends at a process that
/// may end this run's wait, or at a run that does not wait.
fn of_awaiting_runs(context: &RunContext<'_>) -> impl Iterator<Item = Vec<ClaimId>> {
    // With `--no-reenter`, a run counts as a daemon of a run around it that has one of its keys.
    let shares_key = || context.enclosing.unreleased().0.iter().any(|(_, key)| context.run.keys.contains(key));
    let is_rival = !context.run.reenter && shares_key();
    let job = context.work.shell_job(context.run).filter(|_| !is_rival);

    job.into_iter().flat_map(|job| {
        let waiting = inherited::ancestors().take_while(|stat| stat.comm != "timeout" && !is_background_subshell(stat));
        let used = inherited::runs_among(waiting).map(|run| ClaimFile::all_used_by(run).collect::<Vec<_>>());
        used.take_while(move |ids| awaits(ids, job))
    })
}

/// Whether this is bash's subshell for a function or a list with `&`. It ignores QUIT, but does not pass that on.
fn is_background_subshell(stat: &Stat) -> bool {
    let is_passed_on = sys::ignored_at_entry() & sys::bit(libc::SIGQUIT) != 0;
    stat.is_subshell() && !is_passed_on && Dispositions::of(stat.pid).ignores(libc::SIGQUIT)
}

/// Whether the run that uses the claim files `ids` waits for the commands of `job`. A run that has adopted a claim says
/// so in the note of its turn, since the claim's file describes its owner.
fn awaits(ids: &[ClaimId], job: ShellJob) -> bool {
    let files: Vec<_> = ids.iter().filter_map(|id| ClaimFile::find(*id)).collect();
    let mut jobs: Vec<_> = files.iter().filter_map(TurnNote::read).map(|note| note.shell_job).collect();
    if jobs.is_empty() {
        jobs.extend(files.iter().filter_map(ClaimFile::info).map(|info| info.shell_job));
    }
    !jobs.is_empty() && jobs.iter().all(|awaited| *awaited == Some(job))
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
