//! What the parts of one run share: its settings, its claims and its state. It prints nothing.

use std::fs::File;
use std::time::Duration;

use nix::unistd::Pid;

use super::emptied_stdout::EmptiedStdout;
use super::enclosing::{Enclosing, OuterClaim};
use super::kept_stderr::KeptStderr;
use super::members::{Members, StoreLevel};
use super::own_job;
use super::state::RunState;
use super::work::RunWork;
use crate::child::mark::Mark;
use crate::ci;
use crate::claim::{ClaimId, ClaimOptions, Detail, Entry, Owner};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::job::Cause;
use crate::job::once::OnceRecord;
use crate::job::once::attempt::{Objection, OnceRequest, Presence};
use crate::job::once::job::JobNote;
use crate::keeper::Environment;
use crate::lock::claim_file::ClaimInfo;
use crate::lock::claimant::PrecheckResult;
use crate::lock::inherited::{self, ClaimList};
use crate::lock::member::MemberId;
use crate::lock::message::AcquireFailure;
use crate::lock::query::Query;
use crate::report::Deadlock;
use crate::settings::{OnceSettings, RunSettings, Settings};
use crate::store::KeyStatus;
use crate::timing;

pub(super) struct RunContext<'a> {
    pub(super) settings: &'a Settings,
    pub(super) run: &'a RunSettings,
    pub(super) members: Members,
    pub(super) enclosing: Enclosing,
    pub(super) work: RunWork,
    /// The description of this process for its claims' metadata. Set when the wait begins.
    pub(super) owner: Owner,
    /// The claim options (slots, `--supersede`, `--next`), limited to those that the store supports.
    pub(super) options: ClaimOptions,
    /// The ttl in force. It differs from `--ttl` under an adopted claim, or until a short initial lease is extended.
    pub(super) ttl: Duration,
    /// Some claims are requested for [`timing::PROVISIONAL_TTL`], and extended later.
    pub(super) is_provisional: bool,
    /// The full ttl, once the run has asked to extend its short initial lease. It may be in force even without a reply.
    pub(super) requested_ttl: Option<Duration>,
    /// When the wait for the key began, after any `--jitter`.
    pub(super) began: BootInstant,
    /// The last of the run's claims for which the store replied with a truncated list of the key's holders.
    pub(super) last_crowded: Option<MemberId>,
    /// Whether the run has had to wait for a freeze.
    pub(super) has_met_freeze: bool,
    pub(super) state: RunState,
    /// The result of the `--once` check before the lock; `None` while that check is pending.
    pub(super) precheck: Option<PrecheckResult>,
    /// Captures the end of the command's stderr, with `--keep-stderr`.
    pub(super) kept_stderr: Option<KeptStderr>,
    /// The captured end of stderr, once the command has failed.
    pub(super) stderr: Option<String>,
    pub(super) emptied_stdout: Option<EmptiedStdout>,
    /// Whether the log may name a background process that keeps this run open.
    pub(super) has_logged_worker: bool,
    /// With `--no-reenter`, the run's entry in the register.
    pub(super) as_rival: Option<File>,
}

impl<'a> RunContext<'a> {
    pub(super) fn new(settings: &'a Settings, run: &'a RunSettings) -> Self {
        Self {
            settings,
            run,
            members: Members::default(),
            enclosing: Enclosing::of(ClaimList::inherited()),
            work: RunWork::Command,
            owner: Owner::default(),
            options: ClaimOptions::default(),
            ttl: run.ttl,
            is_provisional: false,
            requested_ttl: None,
            began: BootInstant::now(),
            last_crowded: None,
            has_met_freeze: false,
            state: RunState::new(),
            precheck: run.once.as_ref().is_none_or(|once| once.work.again).then_some(PrecheckResult::Acquire),
            kept_stderr: None,
            stderr: None,
            emptied_stdout: None,
            has_logged_worker: false,
            as_rival: None,
        }
    }

    /// The context of a `hold`, which serves the script in `work`.
    pub(super) fn of_hold(settings: &'a Settings, run: &'a RunSettings, enclosing: Enclosing, work: RunWork) -> Self {
        Self { enclosing, work, ..Self::new(settings, run) }
    }

    /// Switches to a short provisional lease if the ttl is long. The lease is extended after the grant.
    pub(super) fn begin_provisionally(&mut self) {
        if self.ttl > timing::PROVISIONAL_TTL * 2 {
            self.ttl = timing::PROVISIONAL_TTL;
            self.is_provisional = true;
        }
    }

    /// Whether the claim `id` starts with a short lease that is extended later. For `acquire`, all do. For a run, only
    /// the last does: the others need their full leases, to outlast an outage while the run waits for the last.
    pub(super) fn begins_provisionally(&self, id: MemberId) -> bool {
        self.is_provisional && (self.run.command.is_none() || self.members.own_ids().last() == Some(id))
    }

    /// Describes this process for its claims' metadata, and sets the wait for the lock to begin after `delay`.
    pub(super) fn begin_wait(&mut self, delay: Duration) {
        self.owner = Owner::here(self.run);
        self.began = BootInstant::now() + delay;
    }

    /// Returns the metadata of the run's claims at `level`. Only the configured store gets all slot and queue options.
    pub(super) fn metadata(&self, level: StoreLevel) -> String {
        let ClaimOptions { wants_slot, next, .. } = self.options;
        self.owner.to_metadata(match level {
            StoreLevel::LocalFirst => ClaimOptions::default(),
            StoreLevel::Turn => ClaimOptions { wants_slot, next, ..ClaimOptions::default() },
            StoreLevel::Configured => self.options,
        })
    }

    /// Returns the description of this run's job that is stored in its `--once` records.
    pub(super) fn job_note(&self, once: &OnceSettings) -> JobNote {
        let args = self.run.command_line();
        JobNote::new(&self.run.keys, self.owner.cmd.as_deref().unwrap_or_default(), &args, once.period_begins_ms)
            .on(&once.invocation, &args)
    }

    /// If `query` asks whether another `--once` attempt on the key at `index` is still running, answers it from this
    /// host where that is possible. The store does not know which runs have adopted a claim.
    pub(super) fn presence(&self, index: usize, query: &Query) -> Option<Presence> {
        let Query::Once(OnceRequest::Probe(record)) = query else { return None };
        self.enclosing.presence(record, self.members[self.members.of_key(index)].adopted(), &self.owner)
    }

    /// Stores the `--permits` slot of each of the run's claims, taken from the `detail` of its grant.
    pub(super) fn note_slots(&mut self, detail: impl Fn(MemberId) -> Option<Detail>) {
        let slot = |id| if let Some(Detail::Slot(slot)) = detail(id) { Some(slot) } else { None };
        for id in self.members.ids_at(StoreLevel::Configured).collect::<Vec<_>>() {
            let turn = self.members.turn_for(id);
            // Under an exclusive lock, the turns hand out the slots. Under a permit, all runs have that permit's.
            let in_force = match &self.members[id].outer {
                Some(outer) if outer.limit().is_exclusive() => turn.map_or(Some(1), slot),
                outer => outer.as_ref().and_then(OuterClaim::inherited_slot).or(slot(id)),
            };
            self.members[id].slot = in_force.filter(|_| self.options.wants_slot);
        }
    }

    /// Handles the grant of all keys: stores the `tokens` and `ttl`, and lets nested runs adopt the claims.
    pub(super) fn on_granted(&mut self, tokens: Vec<Option<u64>>, ttl: Duration) {
        let store = self.settings.store.url.name();
        let is_described = self.owner.pause_at_most_ms.is_some() || self.owner.ci_job.is_some();
        let metadata = is_described.then(|| self.owner.to_members());
        self.members.granted(tokens, |member, token| ClaimInfo {
            store: store.clone(),
            key: member.key.to_string(),
            limit: self.run.limit,
            ttl_ms: ms(self.run.ttl),
            token,
            acquired: self.owner.acquired,
            shell_job: self.work.awaited_job(self.run),
            metadata: metadata.clone(),
        });
        self.ttl = ttl;
        self.state.on_granted();
    }

    /// Returns the kind of deadlock if a holder of the key that the claim `member` waits for is waiting for this run.
    pub(super) fn find_deadlock(&self, member: MemberId, status: &KeyStatus) -> Option<Deadlock> {
        // A turn is only ever held by a sibling, or by an ancestor that is giving it up.
        if !self.run.reenter || self.work.meets_own_lock_as_busy(self.run) || self.members[member].turn.is_some() {
            return None;
        }
        let key = &self.members[member].key;
        let is_refused = self.work.is_refused_inside_hold(self.run);
        if is_refused && status.holders.iter().any(|holder| self.is_inside_hold(holder)) {
            return Some(Deadlock::InsideHold);
        }
        if status.holders.iter().any(|holder| ci::is_kept_for_own_step(holder.id)) {
            return Some(Deadlock::StoppedStep);
        }
        let enclosing = status.holders.iter().find_map(|holder| self.enclosing.deadlock(key, holder, &self.owner));
        if enclosing.is_none() && self.run.wait.is_none() { self.own_jobs_lock(member, status) } else { enclosing }
    }

    /// Returns the kind of deadlock if the claim `member` waits for the lock of this run's CI job. If `RLOCK_CLAIM` has
    /// a holder's claim and the run waits nonetheless, that claim is ending.
    fn own_jobs_lock(&self, member: MemberId, status: &KeyStatus) -> Option<Deadlock> {
        let is_inherited = status.holders.iter().any(|holder| self.enclosing.has(&self.members[member].key, holder.id));
        if self.run.reenter && !is_inherited { own_job::deadlock(self.run, status) } else { None }
    }

    /// Whether this run's CI job holds the key that the claim `member` waits for, be it a deadlock or not. A run that
    /// has closed the descriptor of a GitLab job's `hold` may be in the background, and mean to wait.
    pub(super) fn is_held_by_own_job(&self, member: MemberId, status: &KeyStatus) -> bool {
        let is_jobs_hold = |pid| Mark::served_by(pid).is_some_and(Mark::is_in_lineage) && ci::is_of_gitlab(pid);
        let holds = status.holders.iter().filter(|holder| holder.owner().is_hold());
        let mut pids = holds.filter_map(|holder| self.local_pid(holder));
        self.members[member].turn.is_none()
            && (self.own_jobs_lock(member, status).is_some() || self.run.reenter && pids.any(is_jobs_hold))
    }

    /// Whether `holder` is the `hold` of a script that waits for this run.
    fn is_inside_hold(&self, holder: &Entry) -> bool {
        self.local_pid(holder).and_then(Mark::served_by).is_some_and(Mark::awaits_this_process)
    }

    /// The pid of the rlock that owns `holder`, if that runs on this host.
    fn local_pid(&self, holder: &Entry) -> Option<Pid> {
        let owner = holder.owner();
        if owner.host == self.owner.host { owner.pid?.try_into().ok().map(Pid::from_raw) } else { None }
    }

    /// Sets the outcome of a wait that ended without the key, and returns the exit.
    pub(super) fn on_not_obtained(&mut self, failure: &AcquireFailure) -> Exit {
        let outcome = match failure {
            // The supervisor gave up the wait and has already chosen the exit status, so it ignores this value.
            AcquireFailure::GivenUp => return ExitKind::Software.exit(),
            AcquireFailure::Busy { .. } | AcquireFailure::QueueFull { .. } | AcquireFailure::Removed => ExitKind::Busy,
            AcquireFailure::HeldAround if self.work.meets_own_lock_as_busy(self.run) => ExitKind::Busy,
            AcquireFailure::HeldAround => ExitKind::Usage,
            AcquireFailure::ClaimEnded => ExitKind::Lost,
            AcquireFailure::Lost(_, status) => {
                self.state.note_status_at_loss(status.clone());
                ExitKind::Lost
            }
            AcquireFailure::Silent { last, .. } if last.is_transient() => last.code(),
            AcquireFailure::Silent { .. } => ExitKind::Unavailable,
            AcquireFailure::Failed(error) => error.code(),
        };
        if matches!(failure, AcquireFailure::Busy { waited: Some(_), .. }) {
            self.state.note_cause(Cause::TimedOut);
        }
        self.state.on_not_run(outcome);
        if outcome == ExitKind::Busy { Exit::Code(self.run.busy_code) } else { outcome.exit() }
    }

    /// Sets the outcome of a run that `record` skips, since its ID is done or has no attempts left. Returns the exit.
    pub(super) fn on_refused(&mut self, record: &OnceRecord) -> Exit {
        if !record.done {
            self.state.note_cause(Cause::NoAttemptsLeft);
            self.state.on_not_run(ExitKind::Busy);
            return Exit::Code(self.run.busy_code);
        }
        if record.is_closed() {
            self.state.note_cause(Cause::NewSchedule);
        }
        self.state.on_found_done(record.at_ms);
        self.state.on_not_run(ExitKind::Ok);
        ExitKind::Ok.exit()
    }

    /// Sets the outcome of a run that `--once` fails with this `objection`, and returns the exit.
    pub(super) fn on_objection(&mut self, objection: &Objection) -> Exit {
        let (outcome, cause) = match objection {
            Objection::TakenId(_) | Objection::TakenPeriod(_) => (ExitKind::Usage, Cause::UnnamedJob),
            Objection::OtherPeriod(_) | Objection::DatedAhead(..) => (ExitKind::Config, Cause::WrongClock),
        };
        self.state.note_cause(cause);
        self.state.on_not_run(outcome);
        outcome.exit()
    }

    /// Returns the claim of the `acquire` that this run adopts as a step, if any.
    pub(super) fn job(&self) -> Option<ClaimId> {
        let job = |outer: &OuterClaim| outer.info.acquired.then_some(outer.id);
        if self.state.has_workers() {
            return self
                .members
                .ids_at(StoreLevel::Configured)
                .filter_map(|id| job(self.members[id].outer.as_ref()?))
                .min();
        }
        let store = self.settings.store.url.name();
        self.run.keys.iter().filter_map(|key| job(&self.enclosing.enter(key, &store)?)).min()
    }

    /// If the run ended with an error of rlock itself, makes that the outcome. Also fills in the owner, which an early
    /// error leaves unset.
    pub(super) fn on_end(&mut self, result: &anyhow::Result<Exit>) {
        if let Some(error) = result.as_ref().err().and_then(anyhow::Error::downcast_ref::<Error>) {
            self.state.on_error(error);
            self.owner = Owner::here(self.run);
        }
    }

    /// How long the lease can block the key after an outage; `None` unless the store restarts its leases on recovery.
    pub(super) fn blocks_after_outage(&self) -> Option<Duration> {
        self.settings.store.url.blocks_after_outage(self.ttl)
    }

    /// The time between the first signal and KILL while the lease is held. The default depends on the ttl in force.
    pub(super) fn kill_delay(&self) -> Duration {
        if self.run.is_kill_delay_chosen { self.run.kill_delay } else { timing::default_kill_delay(self.ttl) }
    }

    /// Returns the `RLOCK_*` environment variables that describe the lock to a command.
    pub(super) fn environment(&self) -> Environment {
        let views = self.members.views(self.run.limit);
        let keys: Vec<_> = views.iter().map(|view| view.key.as_str()).collect();
        let claims = self.enclosing.unreleased().with(self.members.references().0).to_string();
        let set = vec![(inherited::CLAIM.into(), claims), ("RLOCK_KEY".into(), keys.join("\n"))];
        let mut environment = Environment { set, unset: Vec::new() };
        match views.iter().map(|view| Some(view.token?.to_string())).collect::<Option<Vec<_>>>() {
            Some(tokens) => environment.set.push(("RLOCK_TOKEN".into(), tokens.join("\n"))),
            None => environment.unset.push("RLOCK_TOKEN".into()),
        }
        // Without `--permits`, leave `RLOCK_SLOT` as inherited from an enclosing run.
        if self.run.has_permits {
            match views.iter().map(|view| Some(view.slot?.to_string())).collect::<Option<Vec<_>>>() {
                Some(slots) => environment.set.push(("RLOCK_SLOT".into(), slots.join("\n"))),
                None => environment.unset.push("RLOCK_SLOT".into()),
            }
        }
        let turns = self.members.ids_at(StoreLevel::Turn).map(|id| &self.members[id]);
        let turns: Vec<_> = turns.filter(|turn| turn.token.is_some()).map(|turn| turn.claim).collect();
        if !turns.is_empty() {
            let all: Vec<_> = inherited::turns().iter().chain(&turns).map(ToString::to_string).collect();
            environment.set.push((inherited::TURN.into(), all.join(",")));
        }
        environment.set.extend(self.run.once.iter().map(|once| (inherited::ONCE.into(), once.work.id.clone())));
        if self.run.once.as_ref().is_some_and(|once| once.work.again) {
            environment.set.push((inherited::AGAIN.into(), "1".into()));
        }
        environment
    }

    /// Returns [`Self::environment`] plus the variables that the store's own lock tool would set for a command.
    pub(super) fn command_environment(&self) -> Environment {
        let members = self.members.ids_at(StoreLevel::Configured).map(|id| &self.members[id]);
        let claims: Vec<_> = members.map(|it| (&it.key, it.claim_in_force(), it.token.unwrap_or(0))).collect();
        let mut environment = self.environment();
        environment.set.extend(self.settings.store.url.command_variables(&claims));
        environment
    }

    /// At exit, removes the local files through which nested runs adopted this run's claims, and touches those of
    /// claims that it adopted. If the claims may still hold, their files stay, to show a nested run that waiting is no
    /// deadlock.
    pub(super) fn clean_up(&self) {
        if !self.state.may_still_hold() {
            self.members.remove_closed_files();
        }
        self.members.touch_outer_files();
    }
}
