//! Sets a run up, as far as its first request to the store. The order matters: the keeper is forked before any thread
//! or socket exists.

use std::os::fd::{AsRawFd as _, RawFd};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use nix::errno::Errno;
use nix::sys::signal::{SigSet, Signal};

use super::after_kill::RunClaims;
use super::command::SupervisedCommand;
use super::context::RunContext;
use super::enclosing::{Enclosing, OuterClaim};
use super::event_loop::Resources;
use super::kept::KeptClaims;
use super::kept_stderr::KeptStderr;
use super::members::{Member, StoreLevel};
use super::parent::Parent;
use super::register::Register;
use super::reporter::Reporter;
use super::turn;
use crate::child::Program;
use crate::ci::{self, JobProcesses};
use crate::claim::{AcquireRequest, ClaimId, Limit};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, ExitKind};
use crate::keeper::{Keeper, PauseSpec, Spec};
use crate::key::Key;
use crate::lock::claim_file::ClaimFile;
use crate::lock::claimant::{Adoption, ClaimConfig, Claimant};
use crate::lock::handle::{LockHandle, WorkerSpec};
use crate::lock::member::MemberId;
use crate::lock::turns::{TurnNote, TurnStore, Turns};
use crate::lock::worker::WorkerClaim;
use crate::net::cancel::Cancel;
use crate::registry::Url;
use crate::report::{self, ticked};
use crate::settings::{Command, RunSettings, StoreSettings};
use crate::signal::Signals;
use crate::store::{Backend, Options, Requirement};
use crate::sys::events::Timer;
use crate::{registry, sys};

/// How long a run that cannot begin waits for the store to release its claim.
const SETUP_RELEASE_TIMEOUT: Duration = Duration::from_millis(500);

const JOB_HAS_ENDED: &str = "not run: the CI job has ended (--follow-job); to run after the job, omit the option and \
                             set RLOCK_FOLLOW_JOB=false";

/// An opened store, ready to be handed to the thread that sends its requests.
pub(super) struct OpenStore {
    level: StoreLevel,
    store: Box<dyn Backend>,
    /// Interrupts the store's requests.
    cancel: Cancel,
    /// The run's claims in this store.
    claims: Vec<ClaimId>,
}

impl OpenStore {
    fn new(level: StoreLevel, open: impl FnOnce(&Cancel) -> Result<Box<dyn Backend>, Error>) -> anyhow::Result<Self> {
        let cancel = new_cancel()?;
        Ok(Self { level, store: open(&cancel)?, cancel, claims: Vec::new() })
    }

    /// Whether it helps on this store to start with a short lease, so that a run that dies early blocks the key only
    /// briefly. A ZooKeeper lease cannot grow later, and a local lease ends with its process anyway.
    fn suits_provisional_leases(&mut self) -> bool {
        self.store.features().detached && self.store.liveness().is_none()
    }

    /// Creates a new claim on `key`. If the store detects a holder's death by the closing of a descriptor, adds that
    /// descriptor to `keep`.
    fn new_member(&mut self, key: &Key, keep: &mut Vec<RawFd>) -> Result<Member, Error> {
        let claim = new_claim_id()?;
        self.claims.push(claim);
        keep.extend(self.store.liveness().and_then(|store| store.register(claim)).map(|fd| fd.as_raw_fd()));
        Ok(Member::new(key, self.level, claim))
    }

    /// Makes the claim of `member` last as long as its processes, if the store can see them.
    fn make_lasting(&mut self, member: &Member) {
        if let Some(store) = self.store.liveness() {
            store.make_lasting(member.claim);
        }
    }

    /// If the store detects a holder's death by the closing of a descriptor, makes this run keep the claim `id` alive
    /// too, and adds that descriptor to `keep`.
    fn join(&mut self, id: ClaimId, keep: &mut Vec<RawFd>) {
        keep.extend(self.store.liveness().and_then(|store| store.register_adopter(id)).map(|fd| fd.as_raw_fd()));
    }
}

/// Opens the configured store. Fails if it does not meet the `requirements`.
pub(super) fn open(
    settings: &StoreSettings,
    cancel: &Cancel,
    requirements: &[Requirement],
) -> Result<Box<dyn Backend>, Error> {
    let store = settings.open(cancel);
    requirements.iter().try_for_each(|requirement| registry::require(store.as_ref(), *requirement))?;
    Ok(store)
}

/// Finds the command, forks the keeper and starts the threads that acquire the keys.
pub(super) fn start(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    open: impl FnOnce(&Cancel, &[Requirement]) -> Result<Box<dyn Backend>, Error>,
) -> anyhow::Result<Resources> {
    let run = context.run;
    let program = check_line(context)?;
    let ci_job = run.job_processes.clone();

    sys::prepare_heap();
    let signals = Signals::block_all()?;
    let parent = run.die_with_parent.then(Parent::watch).transpose()?;

    // A step that ignores TERM, such as a rollback after an abort, must still run.
    let cancels_on_term = ci_job.is_some() || ci::is_jenkins_step() && !signals.at_entry().ignores(libc::SIGTERM);
    if cancels_on_term {
        // An ignored TERM is lost unless it is blocked, so the relay and the keeper must inherit it as blocked. rlock
        // itself never reads an ignored signal. Blocking fails only for an invalid signal set.
        let _ = SigSet::from(Signal::SIGTERM).thread_block();
    }

    let (mut stores, mut keep) = create_members(context, open)?;
    if stores.last_mut().is_some_and(OpenStore::suits_provisional_leases) {
        context.begin_provisionally();
    }

    let script = context.work.script().cloned();
    keep.extend(script.iter().map(|script| script.file().as_raw_fd()));
    let pause = run
        .on_lost
        .pause_at_most()
        .map(|at_most| PauseSpec { at_most, claim_files: context.members.own_descriptors() });
    let spec = Spec {
        program: program.clone(),
        at_entry: signals.at_entry(),
        signal: run.signal,
        keep,
        pause,
        script,
        cancels_on_term,
        witness_exits_on_term: ci::signals_in_turn(),
        max_runtime: run.max_runtime.map(|limit| (limit, context.kill_delay())),
    };
    let is_kept = run.keep_stderr && context.settings.store.options.log.entries > 0;
    let mut kept_stderr = is_kept.then(KeptStderr::new).transpose()?;

    let pid = std::process::id();
    let fork = || Keeper::fork(spec, &RunClaims { context, pid });
    let keeper = match &mut kept_stderr {
        Some(kept) => kept.with_streams(fork),
        None => fork(),
    };
    context.kept_stderr = kept_stderr;
    let keeper = keeper?.with_subject(ticked(run.keys[0].as_str()));

    let timer = timer()?;
    let mut lock = start_workers(context, reporter, stores)?;
    // Wait for the keeper only now, so that its start-up overlaps the first request.
    if let Err(error) = keeper.wait_ready() {
        lock.give_up(BootInstant::now() + SETUP_RELEASE_TIMEOUT);
        return Err(error.into());
    }

    let command = SupervisedCommand::new(keeper, &program, run.signal);
    Ok(Resources { program, signals, timer, command, lock, parent, ci_job, cancels_on_term })
}

/// Makes the checks that need no store, and returns the command.
pub(super) fn check_line(context: &mut RunContext<'_>) -> Result<Program, Error> {
    let run = context.run;
    if let Some(refusal) = &run.refusal {
        context.state.note_cause(refusal.cause);
        return Err(refusal.error.clone());
    }
    // Send no request once the CI job has ended, since `--supersede` would displace other waiters.
    if run.job_processes.as_ref().is_some_and(JobProcesses::has_ended) {
        return Err(ExitKind::Busy.error(JOB_HAS_ENDED));
    }
    find_program(run)
}

pub(crate) fn find_program(run: &RunSettings) -> Result<Program, Error> {
    match run.command.clone() {
        Some(Command::Shell(line)) => Program::in_shell(run.shell.as_deref(), line),
        Some(Command::Argv(args)) => Program::find(args),
        Some(Command::Descriptor(_)) => Ok(Program::none()),
        None => Err(ExitKind::Software.error("a run needs a command")),
    }
}

pub(super) fn timer() -> anyhow::Result<Timer> {
    Timer::new().context(ExitKind::Os.error("cannot open a timer (see ulimit -n)"))
}

/// Opens the stores and fills `context.members`. Returns the stores, the configured one last, and the descriptors
/// that the keeper must keep open.
pub(super) fn create_members(
    context: &mut RunContext<'_>,
    open: impl FnOnce(&Cancel, &[Requirement]) -> Result<Box<dyn Backend>, Error>,
) -> anyhow::Result<(Vec<OpenStore>, Vec<RawFd>)> {
    let run = context.run;
    let options = &context.settings.store.options;
    let requirements = run.requirements(options.replicas);
    let mut configured = OpenStore::new(StoreLevel::Configured, |cancel| open(cancel, &requirements))?;
    context.options = registry::check_options(configured.store.as_ref(), run.claim_options())?;

    context.as_rival = if run.reenter { None } else { Register::Rivals.enter(&run.keys) };
    if context.as_rival.is_some() {
        context.enclosing.wake_runs();
    }
    let mut keep = Vec::new();
    let mut stores = Vec::new();
    let mut local_keys = Vec::new();
    for key in &run.keys {
        let mut member = configured.new_member(key, &mut keep)?;
        configured.make_lasting(&member);
        if run.reenter {
            member.outer = context.enclosing.enter(key, &configured.store.name());
        }
        if let Some(outer) = &mut member.outer {
            configured.join(outer.id, &mut keep);
            stores.extend(add_turn(context, key, outer)?);
        }
        member.claim_file = ClaimFile::create(member.claim);
        if queues_locally(context, &member) {
            local_keys.push(key);
        }
        context.members.add(member);
    }

    if !local_keys.is_empty()
        && let Some(url) = registry::local_level(configured.store.as_ref())
    {
        let open = |cancel: &Cancel| Ok(open_local_level(&url, &context.settings.store, cancel));
        let mut local = OpenStore::new(StoreLevel::LocalFirst, open)?;
        for key in local_keys {
            context.members.add(local.new_member(key, &mut keep)?);
        }
        stores.push(local);
    }
    stores.push(configured);

    keep.extend(context.members.descriptors());
    Ok((stores, keep))
}

/// Whether `member` joins the queue of `--local-first`. A run that adopts a claim skips it, since its runs may be
/// waiting for that very claim. So does a run that may deadlock, since only the server's list of holders reveals that.
pub(super) fn queues_locally(context: &RunContext<'_>, member: &Member) -> bool {
    context.run.local_first && member.outer.is_none() && !context.enclosing.may_deadlock(&member.key)
}

/// Opens the store of `--local-first`, which takes only the bounds of the log from the `configured` one.
pub(super) fn open_local_level(url: &Url, configured: &StoreSettings, cancel: &Cancel) -> Box<dyn Backend> {
    url.open(&Options { log: configured.options.log, ..Options::default() }, cancel)
}

/// Joins the turns around this run under `outer`, and adds the run's own turn to `context.members`. Returns the store
/// of that turn, unless the run needs none.
fn add_turn(context: &mut RunContext<'_>, key: &Key, outer: &mut OuterClaim) -> anyhow::Result<Option<OpenStore>> {
    // `acquire` cannot adopt, and the runs under a shared lock exclude nobody.
    if context.run.command.is_none() || outer.info.limit == Limit::SHARED {
        return Ok(None);
    }
    let turns = Arc::new(Turns::under(outer.id, &outer.claim_file).with_context(no_descriptor)?);
    let deadline = BootInstant::now() + context.settings.store.timeout;
    outer.ancestors = turns.join(&Enclosing::turn_ids(key, &turns), deadline).map_err(|error| {
        ExitKind::Unavailable.error(format!("not run: {}: cannot take a turn: {error}", ticked(key.as_str())))
    })?;
    outer.turns = Some(Arc::clone(&turns));

    let id = turns.new_id(u32::from_ne_bytes(random()?));
    let Some(turn) = turn::wanted(id, outer, context.run.limit).filter(|_| !context.enclosing.repeats(outer.id)) else {
        outer.shared_note = outer.ancestors.first().and_then(|parent| ClaimFile::find(parent.id));
        return Ok(None);
    };
    let member = Member::new(key, StoreLevel::Turn, id);
    context.members.add(Member { claim_file: ClaimFile::create(id), turn: Some(turn), ..member });
    let store = OpenStore::new(StoreLevel::Turn, |cancel| Ok(Box::new(TurnStore::new(turns, turn, cancel.clone()))))?;
    Ok(Some(OpenStore { claims: vec![id], ..store }))
}

/// Describes the run to the siblings with which it takes turns.
fn write_turn_notes(context: &RunContext<'_>) {
    for file in context.members.ids_at(StoreLevel::Turn).filter_map(|id| context.members[id].claim_file.as_ref()) {
        TurnNote::write(file, context.owner.to_members(), context.work.awaited_job(context.run));
    }
}

fn no_descriptor() -> Error {
    ExitKind::Os.error("cannot open a descriptor (see ulimit -n)")
}

pub(super) fn new_cancel() -> Result<Cancel, Error> {
    Cancel::new().map_err(|error| ExitKind::Os.error(format!("{}: {error}", no_descriptor())))
}

/// Starts a thread for each store, to send its requests. One of the threads requests the first key.
pub(super) fn start_workers(
    context: &mut RunContext<'_>,
    reporter: &mut Reporter,
    stores: Vec<OpenStore>,
) -> anyhow::Result<LockHandle> {
    let delay = random_delay(context.run.jitter)?;
    context.begin_wait(delay);
    reporter.begin_wait(context, delay);
    write_turn_notes(context);

    let lock_set = context.members.lock_set(context.settings.store.timeout);
    let first = MemberId::from_index(lock_set.first());
    let kept = KeptClaims::of(context);
    let mut specs = Vec::new();
    for OpenStore { store, cancel, claims, .. } in stores {
        let ids = context.members.ids().filter(|id| claims.contains(&context.members[*id].claim));
        let claims = ids.map(|id| worker_claim(context, &kept, id, id == first, store.name())).collect();
        specs.push(WorkerSpec { store, cancel, claims });
    }

    let lock = LockHandle::start(lock_set, specs, new_cancel()?).map_err(|error| {
        let advice = match sys::errno_of(&error) {
            Errno::EPERM => "if seccomp refuses clone3, upgrade the container runtime or use rlock's static build",
            _ => "see ulimit -u and -v",
        };
        ExitKind::Os.error(format!("cannot start a thread ({advice}): {error}"))
    })?;

    context.state.on_workers_started();
    // Start the trace's thread last, in case the host allows no further thread.
    report::show_trace();
    Ok(lock)
}

fn worker_claim(
    context: &RunContext<'_>,
    kept: &KeptClaims,
    id: MemberId,
    is_first: bool,
    store: String,
) -> WorkerClaim {
    let run = context.run;
    let member = &context.members[id];
    let is_provisional = context.begins_provisionally(id);
    let request = AcquireRequest {
        id: member.claim,
        limit: member.turn.as_ref().map_or(run.limit, |turn| turn.limit),
        ttl_ms: if member.turn.is_some() {
            turn_ttl_ms(context, &member.key)
        } else {
            ms(if is_provisional { context.ttl } else { run.ttl })
        },
        process: run.command.is_some(),
        wait: run.wait != Some(Duration::ZERO),
        metadata: kept.added_to(context.metadata(member.level), member),
    };

    let own_ttl_ms = if request.process { ms(run.ttl) } else { request.ttl_ms };
    let adoption = member.outer.as_ref().map(|outer| adoption(run, outer, &store, own_ttl_ms));

    let config = ClaimConfig { request, wait: run.wait, store_timeout: context.settings.store.timeout, store };
    let claimant = if is_first { Claimant::new(config, context.began) } else { Claimant::ahead(config, context.began) };
    let claimant =
        claimant.adopting(adoption).when_busy(run.max_queue, run.busy_code).held_back(context.precheck.is_none());
    let claimant = claimant.provisional(is_provisional.then_some(run.ttl));
    let claimant = claimant.nested(member.level == StoreLevel::Configured && context.enclosing.has_claims());
    WorkerClaim { member: id, key: member.key.clone(), claimant, subject: member.subject() }
}

/// How `run` tries to adopt `outer` in the store named `store`.
pub(super) fn adoption(run: &RunSettings, outer: &OuterClaim, store: &str, own_ttl_ms: u64) -> Adoption {
    let has_command = run.command.is_some();
    Adoption {
        id: outer.id,
        token: outer.info.token,
        ttl_ms: outer.ttl_ms().unwrap_or(own_ttl_ms),
        has_owner: !outer.info.acquired,
        // `acquire` cannot adopt: its `release` would end the enclosing claim.
        is_enough: has_command && outer.limit().stricter(run.limit) == outer.limit(),
        // A script relies on its `acquire` until it releases. A run's claim may linger in a daemon's environment.
        is_required: has_command && outer.info.acquired && outer.info.store == store,
    }
}

/// The ttl of the run's turn on `key`. It is never the shortest, so that the turn does not move the deadline.
fn turn_ttl_ms(context: &RunContext<'_>, key: &Key) -> u64 {
    let outer = context.members.configured().find(|member| member.key == *key).and_then(|it| it.outer.as_ref());
    outer.and_then(OuterClaim::ttl_ms).unwrap_or_default().max(ms(context.run.ttl))
}

pub(crate) fn new_claim_id() -> Result<ClaimId, Error> {
    Ok(ClaimId::from_bits(u128::from_ne_bytes(random()?)))
}

pub(super) fn random<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    getrandom::fill(&mut bytes).map_err(|error| ExitKind::Os.error(format!("cannot get random numbers: {error}")))?;
    Ok(bytes)
}

/// A uniformly random delay of at most `most`.
fn random_delay(most: Duration) -> Result<Duration, Error> {
    Ok(most * u32::from_ne_bytes(random()?) / u32::MAX)
}
