//! The state of a key, as text and as JSON.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use serde::Serialize;

use super::blocks::BlockView;
use super::freezes::FreezeView;
use super::phrases::{self, MOST_SHOWN, NOT_RENEWING, and_more, kind, kind_name};
use super::related_keys::CAUTION;
use super::servers::ServerView;
use super::{OnceView, PausedView, TurnView, command_process};
use crate::claim::Owner;
use crate::claim::{ClaimId, Entry, Limit};
use crate::clock::ms;
use crate::job::LogEntry;
use crate::store::{Certainty, Foreign, KeyStatus};
use crate::text::{escape, instant, short_ms, shown, shown_bytes};
use crate::timing;

/// A key, who holds it and who waits for it. Fields are only ever added.
#[derive(Clone, Debug, Serialize)]
#[expect(clippy::struct_excessive_bools, reason = "independent facts")]
pub struct KeyView {
    /// The format version.
    pub v: u8,
    /// The key.
    pub key: String,
    /// The store, without secrets.
    pub store: String,
    /// Whether the key has no holder.
    pub free: bool,
    /// The kind of lock in force: exclusive, shared or permits; null unless rlock holds the key.
    pub kind: Option<&'static str>,
    /// The limit in force, which is the strictest of any holder; 0 is no limit.
    pub limit: Option<u32>,
    /// The last fencing token issued, if known.
    pub token: Option<u64>,
    /// Time until the last lease expires; null if the key is free or never expires.
    pub left_ms: Option<u64>,
    /// The holders.
    pub holders: Vec<HolderView>,
    /// The waiters, next first.
    pub queue: Vec<WaiterView>,
    /// The number of waiters of all programs, also where the store cannot list them; null if it cannot count them.
    pub waiters: Option<usize>,
    /// The freezes that hold the key or wait for it. Each has `since_at`, `until_at` (null while it waits), the
    /// `argument` that it was made with, and its `host`, `pid`, `user` and `reason`.
    pub freezes: Vec<FreezeView>,
    /// From `inspect`: the paused runs, each with its claim, its owner and `paused_ms` (null if it may be dead instead).
    pub paused: Vec<PausedView>,
    /// From `inspect`, on the holder's host and as its user: the nested runs that take turns. Each has its owner, the
    /// `claim` that it uses, whether it is `waiting`, and the `elapsed_ms` of its wait or its turn.
    pub turns: Vec<TurnView>,
    /// From `inspect`: the waiters of a possible deadlock that involves the key, as a message.
    pub cycle: Option<String>,
    /// From `inspect`: the last ID that --once has done, with its `id`, `name`, `done`, `attempts`, `host`, `cmd`,
    /// `key_count` and `recorded_at`.
    pub done: Option<OnceView>,
    /// From `inspect`: an ID of --once that was started after `done` and has no success, with the same fields.
    pub started: Option<OnceView>,
    /// From `inspect -v`: every recorded ID of --once, oldest first, with the fields of `done`.
    pub ids: Vec<OnceView>,
    /// Another program's lock on the key, or a wait that the store imposes: the `kind` is then delay or recovery.
    pub foreign: Option<ForeignView>,
    /// Other programs' waiters, each with its `position` and `what` it is.
    pub foreign_queue: Vec<ForeignWaiterView>,
    /// From `inspect -v`: what only this kind of store has, as pairs of a name and a text.
    pub facts: Vec<(String, String)>,
    /// What each server of a quorum says; empty for any other store.
    pub servers: Vec<ServerView>,
    /// From `inspect`: what makes runs wait or refuses them. Each has its `kind` (holder, foreign, waiter, grace,
    /// `sit_out`, build, done or attempts), `reason`, `left_ms`, `until_at`, and the `command` that clears it or
    /// shows how to.
    pub(crate) blocks: Vec<BlockView>,
    /// In inspect of a free key: when, where and how a run has failed, unless a success has followed.
    pub(crate) failure: Option<String>,
    /// From `inspect`: a message for each host on which a job keeps failing, although it succeeds on others.
    pub(crate) failing_hosts: Vec<String>,
    /// From `inspect`: a message for each time zone in which a job's schedule counts, with the hosts that use it.
    pub(crate) zones: Vec<String>,
    /// From `inspect`: true if the server says that it is a replica, which grants no locks.
    pub(crate) replica: bool,
    /// Whether the key is free, and its log is known to have no run.
    #[serde(skip)]
    pub(crate) has_no_runs: bool,
    /// Whose keys these are, if the store keeps them per user.
    #[serde(skip)]
    whose: Option<String>,
    #[serde(skip)]
    is_unordered: bool,
    #[serde(skip)]
    certainty: Certainty,
}

/// A claim that holds.
#[derive(Clone, Debug, Serialize)]
pub struct HolderView {
    /// The claim.
    pub claim: ClaimId,
    /// The fencing token of an exclusive claim.
    pub token: Option<u64>,
    /// How many claims may hold at once, this one included; 0 is no limit.
    pub limit: u32,
    /// The kind of lock: exclusive, shared or permits.
    pub kind: &'static str,
    /// When the claim was granted.
    pub since_at: String,
    /// Time since the grant.
    pub held_ms: u64,
    /// Time until the lease expires. On the local store, a suspended run holds on at 0.
    pub left_ms: u64,
    /// When the lease expires, unless it is renewed.
    pub until_at: String,
    /// The length of the lease.
    pub ttl_ms: u64,
    /// The renewal interval; null if nothing renews the lease any more.
    pub renew_every_ms: Option<u64>,
    /// Time since the last renewal, if a renewal is overdue.
    pub not_renewed_ms: Option<u64>,
    /// Whether `force-release` has revoked the claim, which tells the holder to stop.
    #[serde(rename = "condemned")]
    pub revoked: bool,
    /// From `inspect`: who revoked the claim with `force-release`, if the log says.
    pub revoked_by: Option<Owner>,
    /// From `inspect`: the --reason of the `force-release` that revoked the claim.
    pub reason: Option<String>,
    /// From `inspect`: which process keeps the lock although its command or its CI job has ended.
    pub outlived: Option<String>,
    /// Whether a running process owns the claim.
    pub process: bool,
    /// Whether the run has ended, and only --hold-at-least keeps the key.
    pub ended: bool,
    /// The owner.
    #[serde(flatten)]
    pub who: Owner,
    /// What the log adds to `revoked`, as in ` 40s ago`.
    #[serde(skip)]
    when_revoked: String,
    /// The command's process, if it runs on this host.
    #[serde(skip)]
    command: Option<String>,
}

/// A claim that waits.
#[derive(Clone, Debug, Serialize)]
pub struct WaiterView {
    /// The position in the queue, from 1.
    pub position: usize,
    /// The claim.
    pub claim: ClaimId,
    /// How many holders at once the waiter allows; 0 is no limit.
    pub limit: u32,
    /// The kind of lock that the waiter asks for: exclusive, shared or permits.
    pub kind: &'static str,
    /// When the claim joined the queue.
    pub since_at: String,
    /// Time in the queue.
    pub waited_ms: u64,
    /// The owner.
    #[serde(flatten)]
    pub who: Owner,
}

/// Another program's lock.
#[derive(Clone, Debug, Serialize)]
pub struct ForeignView {
    /// The data type of the other program's lock in the store.
    pub kind: String,
    /// A description of the other program's lock.
    pub what: String,
    /// The beginning of the value that the other program has stored, escaped.
    pub value: String,
    /// Time until it expires; null if it never does.
    pub left_ms: Option<u64>,
    /// The lock's description, type and expiry, as one line of text.
    #[serde(skip)]
    pub line: String,
}

/// Another program's waiter.
#[derive(Clone, Debug, Serialize)]
pub struct ForeignWaiterView {
    /// The position in the queue, from 1.
    pub position: usize,
    /// A description of the other program's waiter.
    pub what: String,
}

impl HolderView {
    /// Builds the view of a holder, as of `now_ms` on the store's clock.
    pub fn new(entry: &Entry, is_revoked: bool, now_ms: u64) -> Self {
        let ttl = Duration::from_millis(entry.ttl_ms);
        let owner = entry.owner();
        // A claim of a plain `rlock acquire` is renewed at no fixed times.
        let has_renewer = entry.process && !owner.acquired || owner.ci_job.is_some();
        let every = (has_renewer && !is_revoked).then(|| timing::renew_every(ttl));

        // Estimate the last renewal as one ttl before the expiry, but not before the grant: after a hand-over, the
        // lease is shorter than a ttl until the new holder confirms it.
        let renewed_ms = entry.until_ms.saturating_sub(entry.ttl_ms).max(entry.since_ms);
        let since = Duration::from_millis(now_ms.saturating_sub(renewed_ms));
        let is_late = |every: &Duration| since > *every + timing::try_limit(ttl, None, true);

        Self {
            claim: entry.id,
            token: entry.limit.is_exclusive().then_some(entry.token),
            limit: entry.limit.into(),
            kind: kind_name(entry.limit),
            since_at: instant(entry.since_ms),
            held_ms: now_ms.saturating_sub(entry.since_ms),
            left_ms: entry.until_ms.saturating_sub(now_ms),
            until_at: instant(entry.until_ms),
            ttl_ms: entry.ttl_ms,
            renew_every_ms: every.map(ms),
            not_renewed_ms: every.filter(is_late).map(|_| ms(since)),
            revoked: is_revoked,
            revoked_by: None,
            reason: None,
            outlived: None,
            process: entry.process,
            ended: !entry.process && !owner.acquired,
            who: owner,
            when_revoked: String::new(),
            command: None,
        }
    }

    /// Adds what the log entry `revocation` says about the holder `held`, as of `now_ms`.
    pub(crate) fn add_revocation(&mut self, revocation: &LogEntry, held: &Entry, now_ms: u64) {
        self.revoked_by = revocation.by.as_deref().map(Owner::from_members);
        self.reason.clone_from(&revocation.reason);
        self.when_revoked = format!(" {} ago", short_ms(now_ms.saturating_sub(revocation.at_ms)));
        // No revoked holder renews, so only a renewal that was overdue by then says anything.
        if Self::new(held, false, revocation.at_ms).not_renewed_ms.is_some() {
            self.when_revoked += NOT_RENEWING;
        }
    }

    /// Adds the command's process, if this host has it.
    pub(crate) fn find_command(&mut self) {
        let rlock_pid = self.who.pid.filter(|_| self.process && !self.who.acquired);
        self.command = rlock_pid.and_then(|pid| command_process::describe(self.claim, pid));
    }

    /// Whether an `acquire` that follows a CI job has made the claim, and renews it on time.
    pub(super) fn is_followed(&self) -> bool {
        self.who.ci_job.is_some() && !self.revoked && self.not_renewed_ms.is_none()
    }

    /// Describes a former holder, as in `backup@db1 (pg_dump, rlock pid 4121) for 12m`.
    pub fn past(&self) -> String {
        format!("{} for {}", self.who.shown(), short_ms(self.held_ms))
    }

    /// Describes a current holder, as in `backup@db1 (pg_dump, rlock pid 4121) for 12m, lease 21s left`.
    pub fn line(&self) -> String {
        let told = if self.revoked { ", revoked" } else { "" };
        format!("{}{}, lease {} left{told}{}", self.past(), self.end(), short_ms(self.left_ms), self.late(", "))
    }

    /// The lines of `inspect` below the owner, each as a name and a text.
    fn details(&self, line: &mut impl FnMut(&str, &str)) {
        if let Some(command) = &self.command {
            line("command", command);
        }
        if let Some(slot) = self.who.slot {
            line("slot", &slot.to_string());
        }
        if let Some(build) = self.who.build {
            line("build", &build.to_string());
        }
        if let Some(id) = self.who.named_id() {
            line("once", &escape(&id));
        }
        if let Some(set) = set(&self.who) {
            line("set", &set);
        }

        line("since", &format!("{} ({})", self.since_at, short_ms(self.held_ms)));
        let told = if self.revoked { format!("; revoked{}", self.when_revoked) } else { String::new() };
        let late = self.late("; ");
        line("lease", &format!("{} left of {}{told}{late}", short_ms(self.left_ms), short_ms(self.ttl_ms)));
        if let Some(why) = &self.outlived {
            line(if self.who.ci_job.is_some() { "stuck" } else { "waits" }, &escape(why));
        } else if self.is_followed() {
            line("renewed", "until its CI job ends");
        } else if self.who.acquired {
            line("until", &self.until_at);
        }

        if let Some(by) = &self.revoked_by {
            let reason = self.reason.as_ref().map(|reason| format!(": {}", escape(reason)));
            line("revoked", &format!("by {}{}", by.in_full(), reason.unwrap_or_default()));
        }
        if let Some(at_most) = self.who.pause_at_most_ms {
            line("on lost", &format!("pause, for at most {}", short_ms(at_most)));
        }
        if let Some(token) = self.token {
            line("token", &token.to_string());
        }
        line("claim", &self.claim.to_string());
    }

    /// A note that the run has ended; empty if it has not.
    fn end(&self) -> &'static str {
        if self.ended { ", a run that ended" } else { "" }
    }

    /// Returns `separator` and a note on missed renewals, or an empty string if none was missed.
    fn late(&self, separator: &str) -> String {
        match (self.not_renewed_ms, self.renew_every_ms) {
            (Some(since), Some(every)) => {
                format!("{separator}not renewed for {}, it renews every {}", short_ms(since), short_ms(every))
            }
            _ => String::new(),
        }
    }
}

impl ForeignView {
    /// Builds the view of another program's lock, with its texts escaped and truncated.
    pub fn new(foreign: &Foreign) -> Self {
        Self {
            kind: shown(foreign.kind.name(), MOST_SHOWN),
            what: shown(&foreign.what, MOST_SHOWN),
            value: shown_bytes(&foreign.value, MOST_SHOWN),
            left_ms: foreign.left.map(ms),
            line: phrases::foreign(foreign),
        }
    }
}

impl KeyView {
    /// The view of `key` with this `status`.
    pub fn of(key: &str, store: &str, status: &KeyStatus) -> Self {
        let holders = status
            .holders
            .iter()
            .map(|entry| HolderView::new(entry, status.revoked.contains(&entry.id), status.now_ms));

        let foreign_queue = status
            .foreign_queue
            .iter()
            .map(|(position, what)| ForeignWaiterView { position: *position, what: shown(what, MOST_SHOWN) });
        let positions = (1..).filter(|at| status.foreign_queue.iter().all(|(taken, _)| taken != at));
        let queue = status.queue.iter().zip(positions).map(|(entry, position)| WaiterView {
            position,
            limit: entry.limit.into(),
            kind: kind_name(entry.limit),
            claim: entry.id,
            since_at: instant(entry.since_ms),
            waited_ms: status.now_ms.saturating_sub(entry.since_ms),
            who: entry.owner(),
        });

        let limit = status.holders.iter().map(|holder| holder.limit).reduce(Limit::stricter);
        let listed = status.queue.len() + status.foreign_queue.len();
        let is_listed = status.servers.is_empty() && !status.is_unordered || status.is_free();
        Self {
            v: 1,
            key: key.to_owned(),
            store: store.to_owned(),
            free: status.is_free(),
            kind: limit.map(kind_name),
            limit: limit.map(Into::into),
            token: (status.last_token > 0).then_some(status.last_token),
            left_ms: status.left().map(ms),
            holders: holders.collect(),
            queue: queue.collect(),
            waiters: if is_listed { Some(listed) } else { status.unlisted_waiters },
            paused: Vec::new(),
            turns: Vec::new(),
            cycle: None,
            done: None,
            started: None,
            ids: Vec::new(),
            foreign: status.foreign.as_ref().map(ForeignView::new),
            foreign_queue: foreign_queue.collect(),
            facts: Vec::new(),
            servers: status.servers.iter().map(ServerView::new).collect(),
            freezes: status.freezes().into_iter().map(FreezeView::new).collect(),
            blocks: Vec::new(),
            failure: None,
            failing_hosts: Vec::new(),
            zones: Vec::new(),
            replica: false,
            has_no_runs: false,
            whose: status.whose.clone(),
            is_unordered: status.is_unordered,
            certainty: status.certainty,
        }
    }

    /// The text that `inspect` prints.
    pub fn block(&self) -> String {
        let mut out = format!("{}\n", escape(&self.key));
        let mut line = |name: &str, text: &str| {
            let _ = writeln!(out, "  {name:<8}{text}");
        };
        line("store", &escape(&self.store));

        if self.replica {
            line("caution", "this server is a replica, so it grants no locks; use its master's URL");
        }
        if self.free {
            let whose = self.whose.as_ref().map(|whose| format!("in {}", escape(whose)));
            line("free", &whose.unwrap_or_default());
        }
        if self.has_no_runs {
            line("note", "the log has no run of this key");
        }
        if let Some(failure) = &self.failure {
            line("failed", failure);
        }
        self.failing_hosts.iter().for_each(|host| line("failing", host));

        if let Some(limit) = self.limit.map(Limit::of) {
            let count = if limit.is_exclusive() { String::new() } else { format!(", {} holding", self.holders.len()) };
            line("kind", &(kind(limit) + &count));
        }
        for holder in &self.holders {
            line("held by", &(holder.who.in_full() + &self.other_kind(holder.limit) + holder.end()));
            holder.details(&mut line);
            self.turns.iter().filter(|turn| turn.claim == holder.claim).for_each(|turn| line("nested", &turn.line()));
        }
        self.freezes.iter().for_each(|freeze| line("freeze", &freeze.line()));
        for run in &self.paused {
            line("paused", &run.line());
        }
        if let Some(foreign) = &self.foreign {
            line("held by", &foreign.line);
            if !foreign.value.is_empty() {
                line("value", &foreign.value);
            }
            if self.certainty == Certainty::MayBeData {
                line("caution", CAUTION);
            }
        }

        if self.is_unordered && !self.free {
            let count = self.waiters.map_or("not shown".into(), |count| format!("{count} waiting"));
            line("queue", &format!("{count}: this store keeps no order among waiters"));
        }
        for (position, text) in self.waiter_lines() {
            line(if position == 1 { "queue" } else { "" }, &format!("{position}. {text}"));
        }
        self.cycle.iter().for_each(|cycle| line("cycle", cycle));

        let latest = self.done.iter().chain(&self.started).filter(|_| self.ids.is_empty());
        for once in latest.chain(&self.ids) {
            line(if once.done { "done" } else { "started" }, &once.line());
        }
        self.zones.iter().for_each(|zone| line("zone", zone));
        self.facts.iter().for_each(|(name, text)| line(name, &escape(text)));
        self.servers.iter().for_each(|server| line("server", &server.line));
        self.blocks.iter().for_each(|block| block.lines(&mut line));
        out.lines().map(|line| line.trim_end().to_owned() + "\n").collect()
    }

    /// The oldest holder whose run has not ended.
    pub(crate) fn oldest_running(&self) -> Option<&HolderView> {
        self.holders.iter().filter(|holder| !holder.ended).max_by_key(|holder| holder.held_ms)
    }

    /// The number of waiters of all programs.
    pub fn waiting(&self) -> usize {
        self.waiters.unwrap_or(0)
    }

    /// The waiters of all programs, by position.
    fn waiter_lines(&self) -> BTreeMap<usize, String> {
        let own = self.queue.iter().map(|waiter| {
            let owner = waiter.who.in_full();
            let kind = self.other_kind(waiter.limit);
            let set = set(&waiter.who).map(|set| format!(", set {set}")).unwrap_or_default();
            let order = order_options(&waiter.who);
            let waited = short_ms(waiter.waited_ms);
            (waiter.position, format!("{owner} waiting {waited}{kind}{set}{order}, claim {}", waiter.claim))
        });
        own.chain(self.foreign_queue.iter().map(|waiter| (waiter.position, waiter.what.clone()))).collect()
    }

    /// Returns a suffix such as `, shared` if `limit` differs from the key's limit in force.
    fn other_kind(&self, limit: u32) -> String {
        if limit == self.limit.unwrap_or(1) { String::new() } else { format!(", {}", kind(Limit::of(limit))) }
    }

    /// A row of `list`: key, kind, holder, held, left; then the waiters or, on a quorum, each server's state.
    pub fn row(&self) -> Vec<String> {
        let (holder, since) = match (&self.holders[..], &self.foreign) {
            ([first, more @ ..], _) => {
                (first.who.shown() + first.end() + &and_more(more.len()), short_ms(first.held_ms))
            }
            ([], Some(foreign)) => (foreign.what.clone(), "-".into()),
            ([], None) => ("-".into(), "-".into()),
        };
        let left = match (self.left_ms, self.free) {
            (Some(ms), _) => short_ms(ms),
            (None, true) => "-".into(),
            (None, false) => "no end".into(),
        };
        let kind = self.limit.map(Limit::of).map_or("-".into(), kind);
        let states: Vec<_> = self.servers.iter().map(|server| server.state).collect();
        let last = if states.is_empty() { self.waiting().to_string() } else { states.join(",") };
        vec![shown(&self.key, MOST_SHOWN), kind, holder, since, left, last]
    }
}

/// Formats a waiter's queue options as a suffix, such as `, --supersede=7, --next`.
fn order_options(owner: &Owner) -> String {
    let build = owner.build.map(|build| format!("={build}")).unwrap_or_default();
    let again = if owner.again { " --again" } else { "" };
    let supersede = if owner.supersede { format!(", --supersede{build}{again}") } else { String::new() };
    if owner.next { supersede + ", --next" } else { supersede }
}

/// The keys that a claim's owner takes together, if there are several.
fn set(owner: &Owner) -> Option<String> {
    let keys: Vec<String> = owner.set.iter().map(|key| escape(key)).collect();
    match owner.set_size {
        0 => None,
        size if keys.is_empty() => Some(format!("{size} keys")),
        size => Some(keys.join(", ") + &and_more(size.saturating_sub(keys.len()))),
    }
}
