//! The local store: a directory of this host, and the rule of `claim.rs` run on what lies in it.
//!
//! Every operation finds the key's directory, locks it, reads the record, runs the rule, writes the record, and unlocks;
//! then it wakes whom the rule has served. Nothing is kept open in between but the claim's own FIFO, by which the
//! kernel tells others that its processes are dead (`local/fifo.rs`).
//!
//! The store's clock is the machine's `CLOCK_BOOTTIME`, put where the wall clock stood when the key's record was begun. So leases
//! are not touched when somebody sets the clock, and numbers still grow over a lost record.

mod fifo;
mod folder;
mod host;
mod location;
mod path;
mod reading;
mod record;
mod resume;
mod root;
mod saved;

use std::collections::HashMap;
use std::os::fd::{AsFd, BorrowedFd};
use std::time::Duration;

use nix::poll::PollFlags;

use self::fifo::{Fifos, Liveness, OwnFifo, is_ready};
use self::folder::{Access, Folder, name_of};
use self::host::Host;
pub(crate) use self::location::Location;
use self::saved::Saved;
use super::{Can, Find, Foreign, Limits, Line, Listed, Look, Reply, Store, StoreError, glob};
use crate::claim::{Answer, ClaimId, Dropped, Entry, Event, Op, Renewal, Said, State, What};
use crate::clock::{self, Boot};
use crate::key::Key;
use crate::net::cancel::Cancel;
use crate::net::poll::{self, Woken};
use crate::timing;

/// How soon a claim notices that its directory was removed, and a condemnation that no FIFO tells of.
const NOTICE: Duration = Duration::from_secs(1);
/// How long a waiter whose directory was removed lets the holder take its lock again first.
const SPARE: Duration = NOTICE.saturating_mul(2);
/// How many holders the head of a queue watches; the end of another is seen at the next refresh.
const MOST_WATCHED: usize = 32;
/// Waiters behind the head rest longer, each place by so much: the whole queue must not keep the key's directory busy.
const REFRESH_PER_PLACE: Duration = Duration::from_millis(20);
/// Below the heartbeat, with time for the operation.
const LONGEST_REFRESH: Duration = Duration::from_secs(6);

/// The store's clock and the wall clock at one instant: what people are shown is told by the latter, also when it was
/// set since.
#[derive(Clone, Copy)]
struct Clocks {
    store_ms: u64,
    wall_ms: u64,
}

impl Clocks {
    fn of(saved: &Saved, host: &Host) -> Self {
        Self { store_ms: saved.now_us(host) / 1000, wall_ms: clock::wall_ms() }
    }

    fn shown(self, mut entry: Entry) -> Entry {
        let shift = |ms: u64| self.wall_ms.saturating_add(ms).saturating_sub(self.store_ms);
        (entry.since_ms, entry.until_ms) = (shift(entry.since_ms), shift(entry.until_ms));
        entry
    }

    fn all_shown(self, entries: Vec<Entry>) -> Vec<Entry> {
        entries.into_iter().map(|entry| self.shown(entry)).collect()
    }
}

/// The store of one user.
pub(crate) struct Local {
    location: Location,
    cancel: Cancel,
    /// Which start of the machine this is, once it was read.
    host: Option<Host>,
    /// The claims that this store has enrolled or carried out an operation for.
    claims: HashMap<ClaimId, Tracked>,
    /// When a directory's record was first found broken, by the directory's device and number.
    broken: HashMap<(u64, u64), Boot>,
}

/// What the store remembers of a claim between two of its operations.
#[derive(Default)]
struct Tracked {
    /// The claim's own FIFO, once it is enrolled.
    fifo: Option<OwnFifo>,
    /// The last ask was answered with a place in the queue.
    is_waiting: bool,
    /// The claims ahead whose end makes room for this one.
    watched: Vec<ClaimId>,
    /// The device and number of the key's directory at the last operation.
    directory: Option<(u64, u64)>,
    /// When this waiter first found that its directory had been replaced.
    missed: Option<Boot>,
    /// The key's record when this claim last held the key alone.
    alone: Option<Saved>,
}

impl Tracked {
    /// Whether this asking claim, which finds an empty record, lets the holder ask first. An empty record where it stood
    /// in a queue means that the directory was deleted under the holder too, who notices within [`NOTICE`] and takes the
    /// lock again.
    fn leaves_key_to_holder(&mut self) -> bool {
        self.is_waiting && !(*self.missed.get_or_insert_with(Boot::now) + SPARE).left().is_zero()
    }

    /// The answer to an operation of claim `id`, with the times that people are shown.
    fn heard(&mut self, id: ClaimId, done: Done) -> Said {
        let Done { said, saved, clocks, mended } = done;
        match said {
            Said::Ask(answer) => {
                self.watched.clear();
                self.is_waiting = matches!(answer, Answer::Waiting { .. });
                Said::Ask(match answer {
                    Answer::Waiting { lapse_ms, count, holders, .. } => {
                        let (position, lapse_ms) = self.place(id, &saved.state, lapse_ms);
                        Answer::Waiting { position, lapse_ms, count, holders: clocks.all_shown(holders) }
                    }
                    Answer::Busy { count, holders } => Answer::Busy { count, holders: clocks.all_shown(holders) },
                    answer => answer,
                })
            }
            Said::Renew(Renewal::Renewed { left_ms, restored }) => {
                Said::Renew(Renewal::Renewed { left_ms, restored: restored || mended })
            }
            Said::Drop(Dropped::Held(entry)) => Said::Drop(Dropped::Held(Box::new(clocks.shown(*entry)))),
            Said::Drop(Dropped::Waited(entry)) => Said::Drop(Dropped::Waited(Box::new(clocks.shown(*entry)))),
            said => said,
        }
    }

    /// The place of waiter `id` in the queue as it was written, and the time to the next end of a lease. Dead waiters may
    /// have left the queue since the answer.
    fn place(&mut self, id: ClaimId, state: &State, lapse_ms: Option<u64>) -> (usize, Option<u64>) {
        let Some(at) = state.queue.iter().position(|waiter| waiter.id == id) else {
            // It was served meanwhile, and asks again at once.
            return (1, Some(0));
        };
        let ahead = if at == 0 { &state.holders[..] } else { &state.queue[at - 1..at] };
        self.watched.extend(ahead.iter().filter(|entry| entry.process).map(|entry| entry.id).take(MOST_WATCHED));
        (at + 1, lapse_ms)
    }
}

/// An operation that was carried out.
struct Done {
    said: Said,
    saved: Saved,
    clocks: Clocks,
    /// The record was broken, and its only holder has written it anew.
    mended: bool,
}

impl Local {
    pub(crate) fn new(location: Location, cancel: Cancel) -> Self {
        Self { location, cancel, host: None, claims: HashMap::new(), broken: HashMap::new() }
    }

    /// Carries out one operation on a key.
    fn change(&mut self, key: &Key, by: Boot, op: &Op, claim: &mut Tracked) -> Reply<Done> {
        let id = op.id();
        let asker = matches!(op, Op::Ask(_)).then_some(id);
        let host = self.host()?;
        let folder = self.locked(key, by, &host)?;
        claim.directory = Some(folder.identity);
        let mut record = self.read(&folder, Access::Change)?;
        let fifos = Fifos::open(&folder.root);
        let known = claim.alone.as_ref().filter(|_| record.is_broken()).cloned();
        let mended = known.is_some();
        let mut saved = match known {
            Some(known) => known,
            None => self.saved(&folder, &record, Some(key), &host, &fifos)?,
        };
        if asker.is_some() && saved.state == State::default() && claim.leaves_key_to_holder() {
            let what = format!("the directory of `{key}` was removed under the lock");
            return Err(StoreError::Unavailable(format!("{}: {what}", self.location)));
        }
        claim.missed = None;
        let now_us = saved.now_us(&host);
        let mut over = saved.expire_dead(&fifos, asker, now_us);
        let mut step = saved.state.at(now_us);
        let said = step.obey(op);
        let mut events = step.events;
        // Who gave back what it had just been given makes room for one behind it whose pulse was not felt.
        while events.last().is_some_and(|event| event.what == What::Served) {
            let dead = saved.expire_dead(&fifos, None, now_us);
            if dead.is_empty() {
                break;
            }
            over.extend(dead);
            let mut step = saved.state.at(now_us);
            step.serve();
            events.extend(step.events);
        }
        let is_over = matches!(
            (op, &said),
            (_, Said::Ask(Answer::Busy { .. } | Answer::Gone)) | (Op::Drop { .. } | Op::Finish { .. }, _)
        );
        // The owner does one thing after another: nothing of the claim comes after an end that its owner is told of.
        if is_over && claim.fifo.is_some() {
            saved.forget(id);
        }
        let text = text_of(&saved)?;
        if text != record.text {
            record.write(folder.fd(), &text).map_err(|errno| self.location.failed("cannot write a record", errno))?;
        }
        drop(folder);
        claim.alone = claim.fifo.as_ref().and_then(|_| saved.alone(id));
        // After the lock is free: a claim that is woken wants it at once.
        for Event { what, entry } in &events {
            let is_news = *what == What::Condemned || *what == What::Served && entry.id != id;
            if is_news {
                fifos.wake(entry.id);
            }
        }
        over.extend(is_over.then_some(id));
        for id in over {
            fifos.remove(id);
        }
        Ok(Done { said, clocks: Clocks::of(&saved, &host), saved, mended })
    }

    /// The key's directory, made where it is missing.
    fn locked(&self, key: &Key, by: Boot, host: &Host) -> Reply<Folder> {
        let name = name_of(key);
        loop {
            if let Some(folder) = Folder::lock(&self.location, &name, Access::Change, by, &self.cancel)? {
                return Ok(folder);
            }
            Folder::make(&self.location, &name, &text_of(&Saved::new(host, key.as_str(), 0))?)?;
            if by.left().is_zero() {
                let what = "the directory is removed again and again; see who does that";
                return Err(StoreError::Unavailable(format!("{}: {what}", self.location)));
            }
        }
    }

    /// To be read first while nothing else is open: descriptors may be few.
    fn host(&mut self) -> Reply<Host> {
        match &self.host {
            Some(host) => Ok(host.clone()),
            None => Ok(self.host.insert(Host::read(&self.location)?).clone()),
        }
    }

    /// Whether others still find the claim's FIFO, and its key's directory is the one that it left.
    fn can_be_woken(&self, key: &Key, id: ClaimId) -> bool {
        let Some(claim) = self.claims.get(&id) else { return false };
        let is_moved =
            claim.directory.is_some() && Folder::identity_at(&self.location, &name_of(key)) != claim.directory;
        !is_moved && claim.fifo.as_ref().is_some_and(|fifo| !fifo.is_lost())
    }

    /// What stands in a directory, with its key; none where there is no record.
    fn look_in(&mut self, name: &str, key: Option<&Key>, by: Boot) -> Reply<Option<(String, Look)>> {
        let host = self.host()?;
        let Some(folder) = Folder::lock(&self.location, name, Access::Look, by, &self.cancel)? else { return Ok(None) };
        let record = self.read(&folder, Access::Look)?;
        let fifos = Fifos::open(&folder.root);
        let saved = self.saved(&folder, &record, key, &host, &fifos)?;
        let clocks = Clocks::of(&saved, &host);
        drop(folder);
        let now_ms = clocks.store_ms;
        let State { number, mut holders, mut queue, traces } = saved.state;
        for entries in [&mut holders, &mut queue] {
            entries.retain(|entry| entry.until_ms > now_ms && !(entry.process && fifos.is_dead(entry.id)));
        }
        let condemned = traces.iter().filter(|trace| trace.condemned && trace.until_ms > now_ms).map(|trace| trace.id);
        let look = Look {
            more: 0,
            condemned: condemned.filter(|id| holders.iter().any(|held| held.id == *id)).collect(),
            holders: clocks.all_shown(holders),
            queue: clocks.all_shown(queue),
            number,
            foreign: None,
            now_ms: clocks.wall_ms,
            whose: None,
        };
        Ok(Some((saved.key, look)))
    }

    /// Removes the directories of keys that nothing is left of, and FIFOs of the dead. Nobody waits for it to end, and
    /// what it does not get now it gets later.
    fn sweep(&mut self) {
        let Ok(host) = self.host() else { return };
        for name in Folder::names(&self.location).unwrap_or_default() {
            // A directory in use is not waited for.
            let Ok(Some(folder)) = Folder::lock(&self.location, &name, Access::Change, Boot::now(), &self.cancel)
            else {
                continue;
            };
            let Ok(record) = self.read(&folder, Access::Look) else { continue };
            let fifos = Fifos::open(&folder.root);
            let Ok(mut saved) = self.saved(&folder, &record, None, &host, &fifos) else { continue };
            let now_us = saved.now_us(&host);
            saved.expire_dead(&fifos, None, now_us);
            saved.state.at(now_us).serve();
            if saved.is_idle(now_us) {
                folder.remove();
            }
        }
        if let Ok(Some(root)) = self.location.open(false) {
            Fifos::open(&root).sweep();
        }
        Folder::sweep(&self.location);
    }
}

impl Store for Local {
    fn can(&self) -> Can {
        Can {
            least_ttl: timing::LEAST_TTL,
            greatest_ttl: timing::GREATEST_TTL,
            limits: Limits::Any,
            condemn: true,
            detached: true,
            replicas: false,
        }
    }

    fn enrol(&mut self, id: ClaimId) -> Option<BorrowedFd<'_>> {
        // The first ask reports what is wrong with the directory.
        let root = self.location.open(true).ok()??;
        let claim = self.claims.entry(id).or_default();
        claim.fifo = OwnFifo::make(&root, id).ok();
        claim.fifo.as_ref().map(AsFd::as_fd)
    }

    fn name(&self) -> String {
        self.location.to_string()
    }

    fn line(&self) -> Line {
        Line { round_trip: None, is_up: true, clock: None, now_ms: clock::wall_ms() }
    }

    fn obey(&mut self, key: &Key, op: &Op, by: Boot) -> Reply<Said> {
        let mut claim = self.claims.remove(&op.id()).unwrap_or_default();
        let said = self.change(key, by, op, &mut claim).map(|done| claim.heard(op.id(), done));
        self.claims.insert(op.id(), claim);
        // One in 256 looks after what others left.
        if said.is_ok() && matches!(op, Op::Drop { id, .. } if id.to_string().ends_with("00")) {
            self.sweep();
        }
        said
    }

    fn look(&mut self, key: &Key, by: Boot) -> Reply<Look> {
        let found = self.look_in(&name_of(key), Some(key), by)?;
        let look = found.map_or_else(|| Look { now_ms: clock::wall_ms(), ..Look::default() }, |(_, look)| look);
        Ok(Look { whose: Some(self.location.whose()?), ..look })
    }

    fn search(&mut self, pattern: Option<&str>, step: Duration, each: &mut dyn FnMut(Find) -> bool) -> Reply<()> {
        let names = Folder::names(&self.location)?;
        let all = names.len() as u64;
        for (name, searched) in names.into_iter().zip(0..) {
            if !each(Find::Searched(searched, Some(all))) {
                break;
            }
            let Some((key, look)) = self.look_in(&name, None, Boot::now() + step)? else { continue };
            let is_wanted = pattern.is_none_or(|pattern| glob::matches(pattern.as_bytes(), key.as_bytes()));
            let is_idle = look.is_free() && look.queue.is_empty();
            if let (true, false, Ok(key)) = (is_wanted, is_idle, Key::parse(&key))
                && !each(Find::Key(Box::new(Listed { key, look })))
            {
                break;
            }
        }
        Ok(())
    }

    fn remove_foreign(&mut self, _key: &Key, _shown: &Foreign, _by: Boot) -> Reply<bool> {
        Ok(false)
    }

    fn wait(&mut self, claims: &[(&Key, ClaimId)], until: Boot) -> Reply<Option<ClaimId>> {
        let fifos = self.location.open(false)?.map(|root| Fifos::open(&root));
        let mut fds: Vec<(ClaimId, BorrowedFd<'_>)> = Vec::new();
        let mut watched = Vec::new();
        for (_, id) in claims {
            let Some(claim) = self.claims.get(id) else { continue };
            fds.extend(claim.fifo.as_ref().map(|fifo| (*id, fifo.as_fd())));
            for ahead in &claim.watched {
                match fifos.as_ref().map_or(Liveness::Unknown, |fifos| fifos.liveness(*ahead)) {
                    Liveness::Dead => return Ok(Some(*id)),
                    Liveness::Alive(fd) => watched.push((*id, fd)),
                    Liveness::Unknown => {}
                }
            }
        }
        // The write end of a FIFO is never readable; it has an error once the last reader is gone.
        fds.extend(watched.iter().map(|(id, fd)| (*id, fd.as_fd())));
        let polled: Vec<(&dyn AsFd, PollFlags)> =
            fds.iter().map(|(_, fd)| (fd as &dyn AsFd, PollFlags::POLLIN)).collect();
        loop {
            let notice = Boot::now() + NOTICE;
            match poll::wait(&polled, &self.cancel, notice.min(until)) {
                Woken::Cancelled => return Err(StoreError::Cancelled),
                Woken::Ready => {
                    let called = fds.iter().find(|(_, fd)| is_ready(*fd)).map(|(id, _)| *id);
                    if let Some(fifo) = called.and_then(|id| self.claims.get(&id)?.fifo.as_ref()) {
                        fifo.drain();
                    }
                    return Ok(called);
                }
                Woken::Late => {}
            }
            if let Some((_, id)) = claims.iter().find(|(key, id)| !self.can_be_woken(key, *id)) {
                return Ok(Some(*id));
            }
            if until.left().is_zero() {
                return Ok(None);
            }
        }
    }

    /// Only the head looks after leases: the kernel tells the others of deaths.
    fn rest(&self, position: usize, lapse: Option<Duration>) -> Duration {
        let behind = u32::try_from(position.saturating_sub(1)).unwrap_or(u32::MAX);
        let refresh = (timing::REFRESH + REFRESH_PER_PLACE.saturating_mul(behind)).min(LONGEST_REFRESH);
        lapse.filter(|_| behind == 0).map_or(refresh, |lapse| lapse.min(refresh))
    }
}

fn text_of(saved: &Saved) -> Reply<Vec<u8>> {
    serde_json::to_vec(saved).map_err(|error| StoreError::Config(error.to_string()))
}
