//! Plays one world: starts rlocks, injects the planned faults, and records everything for the checker.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::process::CommandExt as _;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::Duration;

use kit::{Done, PATIENCE, Running, children, is_alive, rlock, within};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use rlock::clock::BootInstant;
use rlock::key::Key;
use rlock::net::cancel::Cancel;
use rlock::registry::Url;
use rlock::store::Options;
use serde_json::Value;

use crate::command::{CALM, HISTORY, OnTerm, WORLD_DIR};
use crate::history::whole_records;
use crate::plan::{Backend, Fault, FaultKind, HOSTS, Jobs, KEYS, NetworkFault, Plan, RunPlan, Sig, Target};
use crate::stalls::{self, SLOW};
use crate::store::{TestStore, on_host};
use crate::traffic::{Exchange, Traffic};

/// Runs at a time.
const AT_ONCE: usize = 10;
/// How often the keys are sampled.
const SAMPLE_EVERY: Duration = Duration::from_millis(100);
/// How long an inspection may take.
const SAMPLE_LIMIT: Duration = Duration::from_millis(150);
/// If a 10 ms sleep takes this long, the machine was busy.
const PAUSED: Duration = Duration::from_millis(120);
/// The least time between two faults of the server.
const RECOVERY: Duration = Duration::from_millis(400);

/// What happened in a world.
pub(crate) struct Recording {
    pub(crate) plan: Plan,
    pub(crate) runs: Vec<EndedRun>,
    pub(crate) faults: Vec<Applied>,
    /// The spans in which a sleep or an inspection was [`SLOW`]. The long ones are also among the faults.
    pub(crate) delays: Vec<(BootInstant, BootInstant)>,
    pub(crate) samples: Vec<Sample>,
    pub(crate) exchanges: Vec<Exchange>,
    /// The instants just before the server was started again.
    pub(crate) restarts: Vec<BootInstant>,
    /// When each nested run's report was first seen.
    pub(crate) nested_ends: BTreeMap<usize, BootInstant>,
    /// What the commands and their children wrote.
    pub(crate) history: String,
    /// Violations found while playing.
    pub(crate) wrong: Vec<String>,
    /// Kinds of fault that were planned but not injected.
    pub(crate) left_out: BTreeSet<String>,
    dir: tempfile::TempDir,
}

impl Recording {
    /// The report of a run; null if it wrote none.
    pub(crate) fn report(&self, run: &RunPlan) -> Value {
        report(self.dir.path(), run)
    }

    /// Keeps the world's directory, with the faults, samples and runs, for debugging.
    pub(crate) fn keep(self) -> PathBuf {
        let mut faults: Vec<String> = self.faults.iter().map(|fault| format!("{fault:?}\n")).collect();
        faults.extend(self.delays.iter().map(|span| format!("Delay {span:?}\n")));
        faults.extend(self.samples.iter().map(|sample| format!("{sample:?}\n")));
        faults.extend(self.exchanges.iter().map(|exchange| format!("{exchange:?}\n")));
        faults.extend(self.runs.iter().map(|over| format!("{over:?}\n")));
        std::fs::write(self.dir.path().join("faults"), faults.concat()).unwrap();
        self.dir.keep()
    }
}

#[derive(Debug)]
pub(crate) struct EndedRun {
    pub(crate) number: usize,
    pub(crate) plan: RunPlan,
    pub(crate) from: BootInstant,
    pub(crate) to: BootInstant,
    pub(crate) done: Done,
    /// Null if rlock was killed before it wrote one.
    pub(crate) report: Value,
}

impl EndedRun {
    /// The claims that the report names.
    pub(crate) fn claims(&self) -> impl Iterator<Item = &str> {
        self.report["claims"].as_array().into_iter().flatten().filter_map(|claim| claim["claim"].as_str())
    }
}

fn report(dir: &Path, run: &RunPlan) -> Value {
    let text = std::fs::read_to_string(dir.join(run.report())).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// A fault as it actually happened.
#[derive(Debug)]
pub(crate) struct Applied {
    pub(crate) what: FaultKind,
    /// The run that was signalled, if any.
    pub(crate) run: Option<usize>,
    pub(crate) from: BootInstant,
    pub(crate) to: BootInstant,
}

/// An observer's inspection of a key.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) key: usize,
    pub(crate) from: BootInstant,
    pub(crate) to: BootInstant,
    /// Each holder's claim and token.
    pub(crate) holders: BTreeMap<String, u64>,
    pub(crate) queue: Vec<String>,
}

impl Sample {
    pub(crate) fn queues(&self, claim: &str) -> bool {
        self.queue.iter().any(|waiter| waiter == claim)
    }

    pub(crate) fn claims(&self) -> impl Iterator<Item = &String> {
        self.holders.keys().chain(&self.queue)
    }

    pub(crate) fn has(&self, claim: &str) -> bool {
        self.holders.contains_key(claim) || self.queues(claim)
    }
}

/// If a signalled child takes longer than this to die, its first process is spared.
const DEATH: Duration = Duration::from_millis(500);

struct Run {
    number: usize,
    plan: RunPlan,
    running: Running,
    from: BootInstant,
    signals: Vec<(Target, Sig)>,
}

pub(crate) struct World {
    plan: Plan,
    store: TestStore,
    dir: tempfile::TempDir,
    began: BootInstant,
    runs: Vec<Run>,
    made: usize,
    next_start: BootInstant,
    over: Vec<EndedRun>,
    nested_ends: BTreeMap<usize, BootInstant>,
    faults: Vec<Applied>,
    restarts: Vec<BootInstant>,
    /// Active faults: their end, the processes to resume, and their index in `faults`.
    lasting: Vec<(BootInstant, FaultKind, Vec<Pid>, usize)>,
    left_out: BTreeSet<String>,
    wrong: Vec<String>,
}

pub(crate) fn play(plan: Plan) -> Recording {
    play_by(plan, World::live)
}

/// Lets `script` start the runs and inject the faults.
pub(crate) fn play_by(plan: Plan, script: impl FnOnce(&mut World)) -> Recording {
    stalls::watch();
    let dir = tempfile::Builder::new().prefix("rlock-world-").tempdir().unwrap();
    let traffic = Traffic::default();
    let store = TestStore::start(&plan, dir.path(), &traffic);
    let url = store.url();
    let leftovers = kit::Leftovers::of(dir.path(), url.clone());
    let is_over = AtomicBool::new(false);
    let began = BootInstant::now();
    let mut world = World {
        plan,
        store,
        dir,
        began,
        runs: Vec::new(),
        made: 0,
        next_start: began,
        over: Vec::new(),
        nested_ends: BTreeMap::new(),
        faults: Vec::new(),
        restarts: Vec::new(),
        lasting: Vec::new(),
        left_out: BTreeSet::new(),
        wrong: Vec::new(),
    };
    let (samples, mut delays) = thread::scope(|scope| {
        let samples = scope.spawn(|| sample_keys(&url, &is_over));
        // The scope waits for the observer, so it must end after a panic too.
        let played = catch_unwind(AssertUnwindSafe(|| {
            script(&mut world);
            world.end();
        }));
        is_over.store(true, Ordering::Relaxed);
        played.unwrap();
        samples.join().unwrap()
    });
    drop(leftovers);
    let stalled = stalls::since(began);
    let busy = stalled.iter().filter(|(from, to)| to.since(*from) > PAUSED);
    world.faults.extend(busy.map(|&(from, to)| Applied { what: FaultKind::Busy, run: None, from, to }));
    delays.extend(stalled);
    world.faults.extend(starvation(&samples));
    if matches!(world.plan.backend, Backend::Ensemble(_)) {
        world.faults.extend(cluster_stalls(&samples, &world.faults));
    }
    let history = whole_records(&std::fs::read_to_string(world.dir.path().join(HISTORY)).unwrap_or_default());
    let World { plan, over, nested_ends, faults, restarts, left_out, wrong, dir, .. } = world;
    let exchanges = traffic.exchanges();
    Recording {
        plan,
        runs: over,
        faults,
        delays,
        samples,
        exchanges,
        restarts,
        nested_ends,
        history,
        wrong,
        left_out,
        dir,
    }
}

/// The scheduler may wake a sleeper on time while it starves those that work; then an inspection succeeds past its limit.
fn starvation(samples: &[Sample]) -> impl Iterator<Item = Applied> {
    let starved = samples.iter().filter(|sample| sample.to.since(sample.from) > SAMPLE_LIMIT + PAUSED);
    starved.map(|&Sample { from, to, .. }| Applied { what: FaultKind::Busy, run: None, from, to })
}

/// The spans in which all three members missed an inspection, unless a planned fault covers them. A cluster can starve
/// while this process runs on time, and can have a leader long before it serves.
fn cluster_stalls(samples: &[Sample], faults: &[Applied]) -> Vec<Applied> {
    let least = SAMPLE_EVERY + SAMPLE_LIMIT * 3;
    let planned = || faults.iter().filter(|fault| matches!(fault.what, FaultKind::Server(_)));
    let gaps = samples.windows(2).map(|pair| (pair[0].to, pair[1].from));
    gaps.filter(|&(from, to)| to.since(from) >= least)
        .filter(|&(from, to)| !planned().any(|fault| fault.from < from + least && to < fault.to + least))
        .map(|(from, to)| Applied { what: FaultKind::Stalled, run: None, from, to })
        .collect()
}

/// Samples the keys until the world ends. Also returns the spans of the slow inspections: a server can wait for its
/// disk while every thread here runs on time.
fn sample_keys(url: &str, is_over: &AtomicBool) -> (Vec<Sample>, Vec<(BootInstant, BootInstant)>) {
    let mut store = Url::parse(url).unwrap().open(&Options::default(), &Cancel::new().unwrap());
    let mut samples = Vec::new();
    let mut slow = Vec::new();
    while !is_over.load(Ordering::Relaxed) {
        for (key, name) in KEYS.into_iter().enumerate() {
            let from = BootInstant::now();
            let seen = store.inspect(&Key::parse(name).unwrap(), from + SAMPLE_LIMIT);
            let to = BootInstant::now();
            if to.since(from) > SLOW {
                slow.push((from, to));
            }
            let Ok(seen) = seen else { continue };
            let holders = seen.holders.iter().map(|entry| (entry.id.to_string(), entry.token)).collect();
            let queue = seen.queue.iter().map(|entry| entry.id.to_string()).collect();
            samples.push(Sample { key, from, to, holders, queue });
        }
        thread::sleep(SAMPLE_EVERY);
    }
    (samples, slow)
}

impl World {
    fn live(&mut self) {
        let faults = self.plan.faults.clone();
        let mut faults = faults.iter().peekable();
        loop {
            let now = BootInstant::now();
            let at = now.since(self.began);
            if at >= self.plan.lasts {
                return;
            }
            self.undo(|end| end <= now);
            while let Some(fault) = faults.next_if(|fault| fault.at <= at && !self.must_wait(fault)) {
                self.inject(fault);
            }
            self.reap();
            if self.runs.len() < AT_ONCE && now >= self.next_start {
                self.start_one();
            }
            thread::sleep(Duration::from_millis(5));
        }
    }

    /// On a busy machine a server fault may begin and end late, and the next one needs a server that answers.
    fn must_wait(&self, fault: &Fault) -> bool {
        let of_server = |what: FaultKind| matches!(what, FaultKind::Server(_));
        let is_recent = |last: &Applied| of_server(last.what) && BootInstant::now() < last.to + RECOVERY;
        of_server(fault.what)
            && (self.lasting.iter().any(|(_, what, ..)| of_server(*what)) || self.faults.iter().any(is_recent))
    }

    pub(crate) fn start_one(&mut self) {
        let number = self.made;
        self.made += 1;
        let mut plan = self.plan.run(number);
        if plan.is_local_first && !self.plan.may_mount {
            self.left_out.insert("local first".into());
            plan.skip_local_level();
        }
        let mut command = rlock(plan.args(&self.store.args(plan.host))).env(WORLD_DIR, self.dir.path());
        if self.plan.has_grace {
            command = command.with_default_grace();
        }
        if plan.is_local_first {
            command = on_host(command, self.dir.path(), plan.host);
        }
        command.0.current_dir(self.dir.path()).process_group(0);
        let from = BootInstant::now();
        self.next_start = from + plan.pause;
        self.runs.push(Run { number, plan, running: command.start(), from, signals: Vec::new() });
    }

    fn reap(&mut self) {
        for Run { number, plan, running, from, .. } in self.runs.extract_if(.., |run| run.running.is_over()) {
            let to = BootInstant::now();
            let done = running.done();
            let report = report(self.dir.path(), &plan);
            let claims = report["claims"].as_array().into_iter().flatten();
            claims.filter_map(|view| view["claim"].as_str()).for_each(kit::note_claim);
            self.over.push(EndedRun { number, plan, from, to, done, report });
        }
        let plans = self.runs.iter().map(|run| &run.plan).chain(self.over.iter().map(|run| &run.plan));
        for nested in plans.filter_map(|plan| plan.nested.as_deref()) {
            let has_report = || self.dir.path().join(nested.report()).metadata().is_ok_and(|file| file.len() > 0);
            if !self.nested_ends.contains_key(&nested.job.run) && has_report() {
                self.nested_ends.insert(nested.job.run, BootInstant::now());
            }
        }
    }

    /// Whether the command with this number has started.
    pub(crate) fn has_started(&self, run: usize) -> bool {
        let history = std::fs::read_to_string(self.dir.path().join(HISTORY));
        history.is_ok_and(|text| text.contains(&format!(" beat {run} first\n")))
    }

    /// The pid of the run with this number; `None` once it has ended.
    pub(crate) fn pid(&mut self, number: usize) -> Option<Pid> {
        self.reap();
        self.runs.iter().find(|run| run.number == number).map(|run| run.running.pid())
    }

    pub(crate) fn inject(&mut self, fault: &Fault) {
        if !self.store.can(fault.what) {
            self.left_out.insert(fault.what.kind());
            return;
        }
        let from = BootInstant::now();
        let to = if fault.what.is_instant() { from } else { from + fault.lasts };
        let (run, stopped) = if let FaultKind::Process { pick, target, how } = fault.what {
            let is_remote = self.plan.backend != Backend::Directory;
            let Some(run) = self.choose(pick, target).filter(|run| run.may_signal(target, how, is_remote)) else {
                return;
            };
            let Some(stopped) = run.signal(target, how) else { return };
            (Some(run.number), stopped)
        } else {
            self.store.begin(fault);
            if let FaultKind::Network { host, .. } = fault.what {
                self.end_late_replies(host);
            }
            (None, Vec::new())
        };
        self.lasting.push((to, fault.what, stopped, self.faults.len()));
        self.faults.push(Applied { what: fault.what, run, from, to: to.max(BootInstant::now()) });
    }

    /// Late replies last until the proxy is next set, which may be later than planned.
    fn end_late_replies(&mut self, of_host: usize) {
        let is_of_host =
            |fault: &&mut Applied| matches!(fault.what, FaultKind::Network { host, .. } if host == of_host);
        if let Some(Applied { what: FaultKind::Network { how: NetworkFault::Late(_), .. }, to, .. }) =
            self.faults.iter_mut().rfind(is_of_host)
        {
            *to = BootInstant::now();
        }
    }

    /// Ends the faults that are due.
    pub(crate) fn undo(&mut self, is_due: impl Fn(BootInstant) -> bool) {
        for (_, what, stopped, at) in self.lasting.extract_if(.., |(end, ..)| is_due(*end)) {
            for pid in stopped {
                // The process may have exited.
                let _ = kill(pid, Signal::SIGCONT);
            }
            if what.restarts() {
                self.restarts.push(BootInstant::now());
            }
            self.store.end(what);
            self.faults[at].to = BootInstant::now().max(self.faults[at].from);
        }
    }

    /// The run to signal: of five, two hold their key, two are any, and one is in its first 10 ms.
    fn choose(&mut self, pick: u64, target: Target) -> Option<&mut Run> {
        if target == Target::Nested {
            return self.runs.iter_mut().find(|run| run.nested().is_some());
        }
        let kind = pick % 5;
        let pick = pick / 5;
        if kind == 4 {
            self.start_one();
            thread::sleep(Duration::from_micros(pick % 10_000));
            return self.runs.last_mut();
        }
        let holds = |run: &Run| keeper(run.running.pid()).is_some_and(|keeper| !descendants(keeper).is_empty());
        let runs: Vec<_> = self.runs.iter_mut().filter(|run| kind < 2 || holds(run)).collect();
        let at = usize::try_from(pick).unwrap().checked_rem(runs.len())?;
        runs.into_iter().nth(at)
    }

    /// Ends all faults, waits for all runs, and checks that they leave nothing behind.
    fn end(&mut self) {
        self.undo(|_| true);
        self.store.open_proxies();
        (0..HOSTS).for_each(|host| self.end_late_replies(host));
        std::fs::write(self.dir.path().join(CALM), "").unwrap();
        if self.plan.jobs != Jobs::Any {
            // These commands are long, and have served their purpose.
            let what = FaultKind::Process { pick: 0, target: Target::Rlock, how: Sig::Term };
            for run in &self.runs {
                let from = BootInstant::now();
                run.running.signal(Signal::SIGTERM);
                self.faults.push(Applied { what, run: Some(run.number), from, to: BootInstant::now() });
            }
        }
        let mut told = BootInstant::now();
        let ended = within(PATIENCE, || {
            self.reap();
            if told.left().is_zero() {
                // An rlock that stops with its command may have done so after the command was resumed.
                self.runs.iter().for_each(|run| run.running.signal(Signal::SIGCONT));
                told = BootInstant::now() + Duration::from_secs(1);
            }
            self.runs.is_empty().then_some(())
        });
        if ended.is_none() {
            let stuck: Vec<_> = self.runs.iter().map(|run| (run.number, &run.plan, &run.signals)).collect();
            self.wrong.push(format!("these runs hang: {stuck:?}"));
        }
        self.runs.clear();
        let dir = self.dir.path().to_owned();
        let here = |entry: std::fs::DirEntry| std::fs::read_link(entry.path().join("cwd")).is_ok_and(|cwd| cwd == dir);
        let gone = within(Duration::from_secs(10), || {
            let is_empty = !std::fs::read_dir("/proc").unwrap().flatten().any(here);
            // A nested run may outlive its outer run.
            self.reap();
            is_empty
        });
        if gone.is_none() {
            self.wrong.push("processes are left behind".into());
        }
        for key in self.store.keys_without_ttl(self.plan.evicts()) {
            self.wrong.push(format!("{key} has no TTL"));
        }
    }
}

impl Run {
    /// The rlock that the command started, once it has a keeper.
    fn nested(&self) -> Option<Pid> {
        descendants(keeper(self.running.pid())?).into_iter().find(|pid| keeper(*pid).is_some())
    }

    /// Whether rlock still promises exclusion after this signal: rlock or its keeper must get to run.
    /// Otherwise only the first process dies, and only a lease on a server is sure to outlast it.
    fn may_signal(&self, target: Target, how: Sig, is_remote: bool) -> bool {
        let was_stopped = self.signals.iter().any(|(target, how)| *how == Sig::Stop && *target != Target::Keeper);
        let was_killed = self.signals.iter().any(|(_, how)| *how == Sig::Kill);
        let hits_both =
            matches!(target, Target::Both | Target::Group | Target::All) || (target == Target::Keeper && was_stopped);
        let disables_both = was_killed || (how == Sig::Kill && hits_both);
        self.signals.len() < 2 && (!disables_both || (is_remote && self.plan.is_alone()))
    }

    /// Sends the signal and returns the processes to resume later; `None` if the target does not exist.
    fn signal(&mut self, target: Target, how: Sig) -> Option<Vec<Pid>> {
        let rlock = self.running.pid();
        let keeper = keeper(rlock);
        let tree = keeper.map(descendants).unwrap_or_default();
        let pids = match target {
            Target::Rlock => vec![rlock],
            Target::Keeper => vec![keeper?],
            Target::Both => [rlock].into_iter().chain(keeper).collect(),
            Target::Nested => vec![self.nested()?],
            // That would take out both the nested rlock and its keeper.
            Target::Command if self.plan.nested.is_some() => return None,
            // Until the child is there too, the signal would miss it.
            Target::Command if tree.len() != if self.plan.is_alone() { 1 } else { 2 } => return None,
            Target::Command => tree.into_iter().rev().collect(),
            Target::Group => vec![Pid::from_raw(-rlock.as_raw())],
            Target::All => [rlock].into_iter().chain(keeper).chain(tree).collect(),
        };
        let signal = match how {
            Sig::Stop => Signal::SIGSTOP,
            Sig::Cont => Signal::SIGCONT,
            Sig::Kill => Signal::SIGKILL,
            Sig::Term => Signal::SIGTERM,
        };
        self.signals.push((target, how));
        kit::note_claim_files(rlock);
        let must_die = how == Sig::Kill || (how == Sig::Term && self.plan.job.on_term != OnTerm::Ignores);
        for (at, pid) in pids.iter().enumerate() {
            // The process may just have exited.
            let _ = kill(*pid, signal);
            let is_child = target == Target::Command && at + 1 < pids.len();
            // Nothing is promised about a child that outlives a first process which rlock did not end.
            if is_child && must_die && within(DEATH, || (!is_alive(&pid.to_string())).then_some(())).is_none() {
                break;
            }
        }
        // Stopping the command stops rlock too.
        Some(if how == Sig::Stop { pids.into_iter().chain([rlock]).collect() } else { Vec::new() })
    }
}

fn keeper(rlock: Pid) -> Option<Pid> {
    let is_keeper =
        |pid: &String| std::fs::read(format!("/proc/{pid}/comm")).is_ok_and(|comm| comm.ends_with(b"-keeper\n"));
    children(&rlock.to_string()).into_iter().find(is_keeper).map(|pid| Pid::from_raw(pid.parse().unwrap()))
}

/// Parents come before their children.
fn descendants(of: Pid) -> Vec<Pid> {
    let below = children(&of.to_string()).into_iter().map(|pid| Pid::from_raw(pid.parse().unwrap()));
    below.flat_map(|child| [vec![child], descendants(child)].concat()).collect()
}
