//! `rlock force-release`: takes keys away from their holders.
//!
//! The user sees and confirms specific claims, by id; any claim that acquires the key later is left alone. The holder
//! is told to stop its command, and the key is released only once the command is dead or the lease has expired.

mod foreign;
mod pattern;
mod stop;

use std::cell::LazyCell;
use std::fs::OpenOptions;
use std::io::{BufRead as _, BufReader, IsTerminal as _, Write as _};

use serde::Serialize;

use super::client::{RetryingClient, catch_sigint};
use super::paused;
use crate::claim::{ClaimId, Entry, Op, Owner};
use crate::clock::{BootInstant, ms};
use crate::exit::{Error, Exit, ExitKind};
use crate::file::output::Blocking;
use crate::job::{LogEntry, LogEvent, RunResult};
use crate::key::Key;
use crate::report::related_keys::{self, CAUTION};
use crate::report::{ForceReleaseNotice, ForeignView, HolderView, KeyView, Notice, ServerView, and_more};
use crate::settings::{ForceReleaseSettings, Settings};
use crate::store::StoreErrorKind::Config;
use crate::store::{Certainty, Foreign, ForeignKind, KeyStatus, RelatedKey, StoreError};
use crate::text::{cut_with_ellipsis, escape, short_ms, shown};

/// How many bytes of `--reason` are kept.
const LONGEST_REASON: usize = 256;

/// What to remove from a key.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Target {
    /// Nothing holds the key.
    Nothing,
    /// The holder is not the claim given with `--claim`.
    Another,
    /// The claims that hold the key.
    Holders(Vec<Entry>),
    /// The claim given with `--claim` is only waiting.
    Waiter(Entry),
    /// Another program holds the key.
    Foreign(Foreign),
    /// The store has lost the key's holders, and blocks the key while they may return.
    Recovery,
}

/// The result for one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
enum Verdict {
    /// The holder released the key, or its lease expired.
    Passed,
    /// The key was released with `--now`; the holder's command may still have been running.
    PassedAtOnce,
    /// The key was already free.
    NotHeld,
    /// The given claim was only waiting, and was removed from the queue.
    WaiterRemoved,
    /// Another program's lock was removed.
    ForeignRemoved,
    /// Nothing was done: another claim holds the key, the user declined, or another program's lock needs `--now`.
    LeftAlone,
    /// The holder still had the key when the wait timed out.
    NotPassed,
}

/// A verdict and the message that explains it.
type Explained<'a> = (Verdict, ForceReleaseNotice<'a>);

#[derive(Serialize)]
struct ReleaseView<'a> {
    /// The format version.
    v: u8,
    /// The key.
    key: &'a str,
    /// The store, without secrets.
    store: &'a str,
    /// One of the outcomes below.
    outcome: Verdict,
    /// The exit code for this key.
    code: u8,
    /// The outcome as a message.
    why: &'a str,
    /// The holders beforehand, as in `rlock inspect --json`.
    holders: &'a [HolderView],
    /// Another program's lock on the key, as in `rlock inspect --json`.
    foreign: Option<&'a ForeignView>,
    /// What each server of a quorum says, as in `rlock inspect --json`.
    servers: &'a [ServerView],
}

/// Confirms all keys first, so that the user need not stay, then releases them in order. Exits with the highest code of
/// any key: 0 if released or not held, 1 if left alone, 75 if the wait timed out. An error for one key does not stop
/// the others.
pub(crate) fn force_release(settings: &Settings, force: &ForceReleaseSettings) -> anyhow::Result<Exit> {
    let mut client = RetryingClient::open(settings)?;
    if force.reason.is_some() && client.settings.options.log.entries == 0 {
        client.logger.log(&Notice::Warning("the holder is not told the --reason, since --log-entries is 0"));
    }

    let mut worst = ExitKind::Ok.number();
    let mut removals = Vec::new();
    pattern::refuse_any(&mut client, force)?;
    for (key, claim) in force.targets() {
        match Removal::open(&mut client, force, key, claim) {
            Ok(removal) => removals.push(removal),
            Err(error) => worst = worst.max(client.failed("force-release", key, error)?.number()),
        }
    }

    // Catch Ctrl-C before waiting for a holder, so that an interrupted wait can report whether it was told to stop.
    if !force.now && removals.iter().any(|removal| matches!(removal.target, Target::Holders(_)) && !removal.is_declined)
    {
        catch_sigint(&client.cancel)?;
    }

    for removal in &removals {
        let (outcome, why) = match removal.perform(&mut client) {
            Ok(explained) => explained,
            Err(error) => {
                worst = worst.max(client.failed("force-release", removal.key, error)?.number());
                continue;
            }
        };
        if let Some(warning) = client.warning.take()
            && force.reason.is_some()
        {
            client.logger.log(&Notice::Warning(&warning));
        }

        let code = match outcome {
            Verdict::LeftAlone => ExitKind::No.number(),
            Verdict::NotPassed => ExitKind::Busy.number(),
            _ => ExitKind::Ok.number(),
        };
        let KeyView { key, store, holders, foreign, servers, .. } = &removal.view;
        if outcome == Verdict::NotHeld {
            client.note_default_store();
            client.hint_at_list(key);
        }

        if settings.output.json {
            let why = removal.notice(why).to_string();
            let view =
                ReleaseView { v: 1, key, store, outcome, code, why: &why, holders, foreign: foreign.as_ref(), servers };
            client.print([view], String::new)?;
        } else {
            client.logger.log(&removal.notice(why));
        }
        removal.note_other_keys(&mut client, outcome);
        worst = worst.max(code);
    }
    Ok(Exit::Code(worst))
}

/// One key to release, as the user saw it, and the user's answer.
struct Removal<'a> {
    key: &'a Key,
    force: &'a ForceReleaseSettings,
    /// The claim given with `--claim`.
    claim: Option<ClaimId>,
    target: Target,
    /// How sure the store is that another program's value at the key is a lock.
    certainty: Certainty,
    /// The further keys that go with another program's lock.
    further: Vec<RelatedKey>,
    view: KeyView,
    seen: BootInstant,
    /// The key as it appears in messages.
    name: String,
    /// The description of the holder for messages: `is` while it holds the key, and `was` afterwards.
    is: String,
    was: String,
    is_declined: bool,
}

impl<'a> Removal<'a> {
    /// Inspects the key and asks for confirmation.
    fn open(
        client: &mut RetryingClient<'_>,
        force: &'a ForceReleaseSettings,
        key: &'a Key,
        claim: Option<ClaimId>,
    ) -> anyhow::Result<Self> {
        let mut status =
            if force.now && claim.is_none() { inspect_even_if_damaged(client, key) } else { client.inspect(key) }?;
        let recovery = status.take_recovery();
        let store = client.store.name();
        let log = LazyCell::new(|| client.history(key, paused::entries_to_search()).unwrap_or_default());
        let paused = paused::paused(&store, key, &status, &log);
        paused::add_paused(&mut status, &paused);
        if status.is_free() {
            status.foreign = recovery;
        }

        let view = client.view(key, &status);
        let name = shown(key.as_str(), 120);
        client.note_servers(&view);

        let named = view.holders.iter().find(|held| Some(held.claim) == claim);
        // Another program's lock is the target even if rlock's holders share the key with it.
        let holders = if view.foreign.is_some() { &[] } else { &view.holders[..] };
        let (is, was) = match (named.map_or(holders, std::slice::from_ref), &view.foreign) {
            ([first, more @ ..], _) => {
                let more = and_more(more.len());
                (first.line() + &more, first.past() + &more)
            }
            ([], Some(foreign)) if status.certainty == Certainty::MayBeData => {
                (format!("{} ({CAUTION})", foreign.line), foreign.what.clone())
            }
            ([], Some(foreign)) => (foreign.line.clone(), foreign.what.clone()),
            ([], None) => (String::new(), String::new()),
        };

        let target = target(&status, claim);
        let further = match &target {
            Target::Foreign(found) if force.now => foreign::going_with(client, key, found)?,
            _ => Vec::new(),
        };

        let mut removal = Self {
            key,
            force,
            claim,
            target,
            certainty: status.certainty,
            further,
            view,
            seen: BootInstant::now(),
            name,
            is,
            was,
            is_declined: false,
        };

        if !force.yes {
            removal.is_declined = !removal.confirm(client)?;
        }
        Ok(removal)
    }

    /// Returns true if the user agrees or nothing needs confirming. Fails with 64 if there is no terminal.
    fn confirm(&self, client: &mut RetryingClient<'_>) -> Result<bool, Error> {
        let question = match &self.target {
            Target::Waiter(_) => "Remove it from the queue?",
            Target::Holders(targets) if targets.iter().any(follows_job) && !self.force.now => {
                "Stop the CI job's step and free the key?"
            }
            Target::Holders(targets) if !may_run(targets) => "Free the key?",
            Target::Holders(_) if self.force.now => "Free the key now, although the command may keep running?",
            Target::Holders(_) => "Stop the command and free the key?",
            Target::Recovery if self.force.now => "Free the key now, although their commands may keep running?",
            Target::Foreign(found) if self.force.now && !found.seen.is_empty() => {
                "Remove it, although its program may still be using it?"
            }
            Target::Foreign(_) | Target::Recovery | Target::Nothing | Target::Another => return Ok(true),
        };

        let further = related_keys::removed(&self.further).map(|names| format!("; with it would go {names}"));
        let state = match &self.target {
            Target::Waiter(waiter) => format!("claim {} waits for `{}`", waiter.id, self.name),
            _ => format!("`{}` is held by {}{}", self.name, self.is, further.unwrap_or_default()),
        };
        let log = foreign::where_logged(client, self.key).filter(|_| self.is_unused_by_rlock());
        let log = log.map(|line| line + "\n").unwrap_or_default();

        let answer = prompt(&format!("rlock: {}\n{log}{question} [y/N] ", escape(&state))).ok_or_else(|| {
            let state = self.renewed_holder().map_or(state, |holder| format!("`{}` is held by {holder}", self.name));
            ExitKind::Usage.error(format!("left alone: {state}; no terminal, so pass --yes"))
        })?;
        Ok(matches!(answer.trim().to_lowercase().as_str(), "y" | "yes"))
    }

    /// Describes the target briefly, if it is the key's only holder and renews its lease.
    fn renewed_holder(&self) -> Option<String> {
        let (Target::Holders(_), [holder]) = (&self.target, &self.view.holders[..]) else { return None };
        let is_renewed = holder.renew_every_ms.is_some() && holder.not_renewed_ms.is_none();
        is_renewed.then(|| format!("{} for {}", holder.who.without_pid().shown(), short_ms(holder.held_ms)))
    }

    fn notice<'b>(&'b self, notice: ForceReleaseNotice<'b>) -> Notice<'b> {
        Notice::ForceRelease(self.key.as_str(), notice)
    }

    /// The log entry that says who removed `claim`, and why.
    fn log_entry(&self, claim: &Entry) -> LogEntry {
        let holder = self.view.holders.iter().find(|holder| holder.claim == claim.id);
        let held_ms = holder.map(|holder| holder.held_ms + ms(BootInstant::now().since(self.seen)));
        self.signed(LogEntry { held_ms, ..LogEntry::about(LogEvent::Revoked, claim) })
    }

    /// Adds who has forced the release, and why.
    fn signed(&self, entry: LogEntry) -> LogEntry {
        LogEntry {
            result: Some(RunResult::ForceReleased),
            by: Some(Owner::this_process(self.force.label.clone()).to_members()),
            reason: self.force.reason.as_deref().map(|reason| cut_with_ellipsis(reason, LONGEST_REASON)),
            ..entry
        }
    }

    fn perform(&self, client: &mut RetryingClient<'_>) -> anyhow::Result<Explained<'_>> {
        let Self { is, was, .. } = self;
        if self.is_declined {
            return Ok((Verdict::LeftAlone, ForceReleaseNotice::Declined));
        }

        // End the claims that the store has lost, as in a failover, only with consent: the user gave `--yes`, or was
        // shown that rlock's own claims hold or block the key. Doing so writes a side key, so skip it for a key that
        // only an application uses.
        if self.force.yes && !self.is_unused_by_rlock() || matches!(self.target, Target::Holders(_) | Target::Recovery)
        {
            self.end_lost(client)?;
        }

        Ok(match &self.target {
            Target::Nothing => (Verdict::NotHeld, ForceReleaseNotice::NotHeld),
            Target::Another => (Verdict::LeftAlone, ForceReleaseNotice::OtherClaim { is }),
            Target::Recovery if self.force.now => {
                (Verdict::PassedAtOnce, ForceReleaseNotice::PassedAtOnce { was, may_run: true })
            }
            Target::Recovery => (Verdict::LeftAlone, ForceReleaseNotice::Foreign { is, is_removable: true }),
            Target::Foreign(found) => self.remove_foreign(client, found)?,
            &Target::Waiter(ref waiter @ Entry { id, ttl_ms, .. }) => {
                client.apply_forced(self.key, &Op::Release { id, ttl_ms }, &self.log_entry(waiter))?;
                (Verdict::WaiterRemoved, ForceReleaseNotice::WaiterRemoved(id))
            }
            Target::Holders(targets) if self.force.now => {
                targets.iter().try_for_each(|held| self.release_now(client, held))?;
                (Verdict::PassedAtOnce, passed_at_once(was, targets))
            }
            Target::Holders(targets) => stop::stop_and_wait(client, self, targets)?,
        })
    }

    /// Ends the targeted claims that the store has lost, as in a failover. A waiter would otherwise restore them.
    fn end_lost(&self, client: &mut RetryingClient<'_>) -> anyhow::Result<()> {
        let ended = match (self.claim, &self.target) {
            (Some(id), Target::Nothing) => client.end_if_lost(self.key, id, self.force.now),
            (None, _) if self.force.now => client.request(|store, deadline| {
                store.recovers().map_or(Ok(()), |store| store.forget_lost(self.key, deadline))
            }),
            _ => Ok(()),
        };
        match ended {
            // Ignore a permission error: ending lost claims must not need more rights than removing the visible ones.
            Err(error) if ExitKind::of(&error) == ExitKind::Refused && self.target != Target::Recovery => Ok(()),
            ended => ended,
        }
    }

    fn release_now(&self, client: &mut RetryingClient<'_>, held: &Entry) -> anyhow::Result<()> {
        let (id, ttl_ms) = paused::renewable_for(held);
        let release = Op::Release { id, ttl_ms };
        let entry = self.log_entry(held);
        // Revoking wakes the holder immediately; it would notice a release only at its next renewal.
        match client.apply_forced(self.key, &Op::Revoke { id, ttl_ms }, &entry) {
            // If revoking is refused, release directly: ZooKeeper may let a user delete a node but not change it.
            Err(error) if ExitKind::of(&error) == ExitKind::Refused => {
                return client.apply_forced(self.key, &release, &entry).map(drop);
            }
            revoked => revoked?,
        };
        client.apply(self.key, &release).map(drop)
    }
}

/// Inspects `key`. Reports unreadable lock state as another program's lock, if the store can remove it.
fn inspect_even_if_damaged(client: &mut RetryingClient<'_>, key: &Key) -> anyhow::Result<KeyStatus> {
    client.request(|store, deadline| match store.inspect(key, deadline) {
        Err(error @ StoreError { kind: Config, .. }) => {
            let is_damaged = store.repairs().map_or(Ok(false), |store| store.is_damaged(key, deadline))?;
            let damaged = KeyStatus { foreign: Some(Foreign::damaged_state_file()), ..KeyStatus::default() };
            if is_damaged { Ok(damaged) } else { Err(error) }
        }
        status => status,
    })
}

fn passed_at_once<'a>(was: &'a str, targets: &[Entry]) -> ForceReleaseNotice<'a> {
    if !may_run(targets) && targets.iter().any(|held| held.owner().acquired) {
        return ForceReleaseNotice::AcquiredPassedAtOnce { was };
    }
    ForceReleaseNotice::PassedAtOnce { was, may_run: may_run(targets) }
}

fn follows_job(held: &Entry) -> bool {
    held.owner().ci_job.is_some()
}

/// Whether any target still has a command or a CI job. `--hold-at-least` keeps a key after its command has exited.
fn may_run(targets: &[Entry]) -> bool {
    targets.iter().any(|held| held.process || follows_job(held))
}

fn target(status: &KeyStatus, claim: Option<ClaimId>) -> Target {
    let named = |entries: &[Entry]| entries.iter().find(|entry| Some(entry.id) == claim).cloned();
    match (named(&status.holders), named(&status.queue), &status.foreign) {
        (Some(holder), ..) => Target::Holders(vec![holder]),
        (_, Some(waiter), _) => Target::Waiter(waiter),
        _ if status.is_free() => Target::Nothing,
        _ if claim.is_some() => Target::Another,
        (.., Some(foreign)) if foreign.kind == ForeignKind::Recovery => Target::Recovery,
        (.., Some(foreign)) => Target::Foreign(foreign.clone()),
        (.., None) => Target::Holders(status.holders.clone()),
    }
}

/// Asks on the terminal and returns the answer, or `None` if there is no terminal.
fn prompt(question: &str) -> Option<String> {
    let mut line = String::new();
    if let Ok(mut terminal) = OpenOptions::new().read(true).write(true).open("/dev/tty") {
        terminal.write_all(question.as_bytes()).ok()?;
        BufReader::new(terminal).read_line(&mut line).ok()?;
    } else if std::io::stdin().is_terminal() {
        Blocking(std::io::stderr()).write_all(question.as_bytes()).ok()?;
        std::io::stdin().read_line(&mut line).ok()?;
    } else {
        return None;
    }
    Some(line)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claim::Limit;

    fn entry(id: u128) -> Entry {
        let id = ClaimId::from_bits(id);
        let limit = Limit::EXCLUSIVE;
        let metadata = String::new();
        Entry { id, limit, process: true, token: 1, since_ms: 0, until_ms: 9, ttl_ms: 9, metadata }
    }

    fn found(claim: Option<u128>, status: &KeyStatus) -> Target {
        target(status, claim.map(ClaimId::from_bits))
    }

    #[test]
    fn a_named_claim_is_the_only_target() {
        let foreign = Foreign {
            kind: ForeignKind::Value("hash".into()),
            what: "a hash".into(),
            value: vec![],
            left: None,
            seen: vec![],
        };
        let free = KeyStatus::default();
        let held = KeyStatus { holders: vec![entry(1)], queue: vec![entry(2)], ..KeyStatus::default() };
        let foreign_held = KeyStatus { foreign: Some(foreign.clone()), queue: vec![entry(2)], ..KeyStatus::default() };
        assert_eq!(found(None, &free), Target::Nothing);
        assert_eq!(found(Some(1), &free), Target::Nothing);
        assert_eq!(found(None, &held), Target::Holders(vec![entry(1)]));
        assert_eq!(found(Some(1), &held), Target::Holders(vec![entry(1)]));
        assert_eq!(found(Some(2), &held), Target::Waiter(entry(2)));
        assert_eq!(found(Some(3), &held), Target::Another);
        assert_eq!(found(None, &foreign_held), Target::Foreign(foreign));
        assert_eq!(found(Some(1), &foreign_held), Target::Another);
        assert_eq!(found(Some(2), &foreign_held), Target::Waiter(entry(2)));
    }
}
