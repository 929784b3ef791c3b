//! The options and the command of one run.

use std::time::Duration;

use kit::Random;
use rlock::store::Limits;

use super::{Backend, GRACE, KEYS, NESTED, Plan, WAIT};
use crate::command::{Family, Job, OnTerm};
use crate::history::SHARED;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Wait {
    Forever,
    Limited,
    Not,
}

/// One run of rlock.
#[derive(Clone, Debug)]
pub(crate) struct RunPlan {
    pub(crate) host: usize,
    /// The keys as on the command line: in any order, perhaps with repeats.
    pub(crate) typed_keys: Vec<usize>,
    pub(crate) ttl: Duration,
    pub(crate) wait: Wait,
    pub(crate) on_lost: &'static str,
    pub(crate) max_runtime: Option<Duration>,
    pub(crate) hold_at_least: Option<Duration>,
    pub(crate) store_timeout: Option<Duration>,
    pub(crate) is_local_first: bool,
    pub(crate) job: Job,
    /// The run that the command starts.
    pub(crate) nested: Option<Box<RunPlan>>,
    /// The time until the next run starts.
    pub(crate) pause: Duration,
}

impl RunPlan {
    /// An exclusive run of a single process on the first key and host, whose lease and command outlast any stall.
    pub(crate) fn plain(run: usize) -> Self {
        let lasts = Duration::from_secs(600);
        Self {
            host: 0,
            typed_keys: vec![0],
            ttl: lasts,
            wait: Wait::Forever,
            on_lost: "terminate",
            max_runtime: None,
            hold_at_least: None,
            store_timeout: None,
            is_local_first: false,
            job: Job { run, keys: vec![0], limit: 1, on_term: OnTerm::Obeys, family: Family::Alone, lasts },
            nested: None,
            pause: Duration::ZERO,
        }
    }

    pub(super) fn varied(mut self, random: &mut Random, plan: &Plan) -> Self {
        for _ in 0..random.pick(&[0, 0, 0, 0, 1, 1, 2]) {
            self.typed_keys.push(random.index(KEYS.len()));
        }
        self.job.keys = (0..KEYS.len()).filter(|key| self.typed_keys.contains(key)).collect();
        self.job.limit = random.pick(plan.limits);
        self.is_local_first = random.one_in(3);
        if random.one_in(3) {
            // Only a command that outlasts its lease is ever paused.
            self.on_lost = "pause";
            self.job.lasts = self.job.lasts.max(self.ttl * random.pick(&[0, 1, 2]));
        }
        if random.one_in(5) {
            self.nested = Some(Box::new(self.inner(random, plan.backend)));
            self.job.family = random.pick(&[Family::Nested, Family::NestedLeft, Family::NestedLeft]);
            if random.one_in(2) {
                // The owner's end races with the adopter's start.
                self.job.lasts = Duration::from_millis(random.pick(&[0, 5, 15]));
            }
        }
        if plan.has_grace && plan.backend == Backend::Server && random.one_in(10) {
            self.store_timeout = Some(GRACE * 2 / 3);
        }
        self
    }

    /// A run that may adopt one or all of this run's claims.
    fn inner(&self, random: &mut Random, backend: Backend) -> Self {
        let keys = if random.one_in(2) { self.job.keys.clone() } else { vec![random.pick(&self.job.keys)] };
        let less = if backend.features().limits == Limits::Any { SHARED } else { self.job.limit };
        let limit = random.pick(&[self.job.limit, self.job.limit, less]);
        let job = Job::random(random, self.job.run + NESTED, keys.clone(), limit);
        let ttl = Duration::from_secs(random.pick(&[2, 5]));
        // A run that comes too late to adopt is an orphan, and must end by itself.
        Self { typed_keys: keys, ttl, wait: Wait::Limited, max_runtime: None, hold_at_least: None, job, ..self.clone() }
    }

    /// What the summary counts this run as.
    pub(crate) fn kinds(&self) -> impl Iterator<Item = &'static str> {
        let limit = self.job.limit;
        let is_set = self.job.keys.len() > 1;
        let kinds = [
            (limit == 1, "exclusive"),
            (limit == SHARED, "shared"),
            (limit != 1 && limit != SHARED, "permits"),
            (is_set && self.typed_keys.is_sorted(), "set in order"),
            (is_set && !self.typed_keys.is_sorted(), "set out of order"),
            (self.is_local_first, "local first"),
            (self.may_pause(), "on-lost pause"),
            (self.job.run >= NESTED, "nested"),
        ];
        kinds.into_iter().filter_map(|(applies, name)| applies.then_some(name))
    }

    pub(crate) fn may_pause(&self) -> bool {
        self.on_lost == "pause"
    }

    /// The report's file name.
    pub(crate) fn report(&self) -> String {
        format!("report {}", self.job.run)
    }

    /// rlock's arguments, beginning with those that name the `store`.
    pub(crate) fn args(&self, store: &[String]) -> Vec<String> {
        let limit = format!("{}ms", WAIT.as_millis());
        let wait: &[&str] = match self.wait {
            Wait::Forever => &[],
            Wait::Limited => &["-w", &limit],
            Wait::Not => &["-n"],
        };
        let mut args = store.to_vec();
        args.extend(["run".into(), "-q".into(), "--ttl".into(), format!("{}s", self.ttl.as_secs())]);
        args.extend(self.typed_keys.iter().flat_map(|key| ["-k", KEYS[*key]]).map(str::to_owned));
        args.push(match self.job.limit {
            1 => "-x".into(),
            SHARED => "-s".into(),
            permits => format!("--permits={permits}"),
        });
        if self.is_local_first {
            args.push("--local-first".into());
        }
        // Not drawn, so that a seed means what it has meant.
        if self.job.run.is_multiple_of(3) {
            args.push("--keep-stderr".into());
        }
        // The commands exit only with 0, so this must hide no code of rlock's own, and no signal.
        if self.job.run.is_multiple_of(2) {
            args.extend(["--success-codes=69-70,75,79", "--success-codes=124,137,143"].map(Into::into));
        }
        args.extend(wait.iter().map(ToString::to_string));
        args.extend(["--report".into(), self.report()]);
        args.extend(["--on-lost", self.on_lost].map(str::to_owned));
        let bounds = [
            ("--max-runtime", self.max_runtime),
            ("--hold-at-least", self.hold_at_least),
            ("--store-timeout", self.store_timeout),
        ];
        for (name, time) in bounds.into_iter().filter_map(|(name, time)| Some((name, time?))) {
            args.extend([name.to_owned(), format!("{}ms", time.as_millis())]);
        }
        args.push("--".into());
        args.extend(self.job.args());
        if let Some(nested) = &self.nested {
            args.push(kit::binary().to_str().unwrap().into());
            args.extend(nested.args(store));
        }
        args
    }

    pub(crate) fn skip_local_level(&mut self) {
        self.is_local_first = false;
        self.nested.iter_mut().for_each(|nested| nested.skip_local_level());
    }

    /// Whether the command is a single process.
    pub(crate) fn is_alone(&self) -> bool {
        self.job.family == Family::Alone
    }
}
