//! A server with locks and records, and a connection to it that may lose requests and replies.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::net::cancel::Cancel;
use kit::jobs::Shown;

use super::{Bug, Kind, World};
use crate::claim::{Applied, ClaimOptions, Memory, Op, State, without_supersede};
use crate::clock::{BootInstant, ServerClock};
use crate::job::once;
use crate::job::{History, Retention};
use crate::key::Key;
use crate::net::extended_wait::Scout;
use crate::report::OnceView;
use crate::store::StoreErrorKind::Indeterminate;
use crate::store::bulk::BulkValues;
use crate::store::doctor::{DoctorReport, DoctorRequest};
use crate::store::records::{Leaves, Record, RecordChange, RecordName, RecordStore, Recorded};
use crate::store::{
    Backend as _, ClaimOutcome, ConnectionState, Features, Foreign, KeyStatus, Locking, Obstacle, OpRequest, Options,
    Outcome, PastClaim, Records as _, SearchQuery, StoreResult, Visit,
};
use crate::{claim, registry};

#[derive(Default)]
pub(super) struct Server {
    locks: BTreeMap<Key, (State, Memory)>,
    /// The version and the value, by name.
    records: BTreeMap<String, (u64, Vec<u8>)>,
}

impl Server {
    pub(super) fn apply(&mut self, world: &World, key: &Key, op: &Op) -> Applied {
        let mut op = op.clone();
        match &mut op {
            Op::Acquire(request) if world.kind == Kind::Records => {
                request.metadata = without_supersede(&request.metadata);
            }
            Op::Renew(request) if world.kind == Kind::Records => request.metadata.clear(),
            _ => {}
        }
        let (state, memory) = self.locks.entry(key.clone()).or_default();
        if world.has(Bug::ArrivalsForgotten) {
            memory.displaced.retain(|displaced| !displaced.successor.is_empty());
        }
        memory.apply(state, &op, world.now_ms.get() * 1000)
    }

    fn record(&self, name: &RecordName) -> Record {
        let (version, value) = self.records.get(&name.to_string()).cloned().unwrap_or_default();
        Record { version, created: 0, value }
    }
}

pub(super) fn shown(world: &World, key: &str) -> Shown {
    let key = Key::parse(key).unwrap();
    let mut store = Client { is_lossy: false }.recorded();
    let records = once::current(store.once_records(&key, NO_DEADLINE).unwrap());
    let highest = match store.obstacles(&key, NO_DEADLINE).unwrap().pop() {
        Some(Obstacle::Build(record, _)) => Some(record),
        _ => world.server.borrow().locks[&key].1.highest.clone().map(|highest| highest.metadata),
    };
    Shown {
        ids: records.iter().map(OnceView::new).map(|view| (view.name, view.id.parse().unwrap(), view.done)).collect(),
        build: highest.and_then(|record| ClaimOptions::of(&record).build),
    }
}

pub(super) const NO_DEADLINE: BootInstant = BootInstant::at(Duration::MAX);

#[derive(Clone, Copy)]
pub(super) struct Client {
    pub(super) is_lossy: bool,
}

impl Client {
    pub(super) fn recorded(self) -> Recorded {
        Recorded::new(self, &Options { log: Retention { entries: 0, ..Retention::default() }, ..Options::default() })
    }

    /// Reads a key's log, which is always empty.
    pub(super) fn read_log(self) -> StoreResult<History> {
        self.call(|_, _| History::default())
    }

    fn call<T>(self, request: impl FnOnce(&mut Server, &World) -> T) -> StoreResult<T> {
        let world = World::current();
        let one_in = |count| world.random.borrow_mut().one_in(count);
        let travel = || if self.is_lossy && one_in(8) { Err(Indeterminate.error("lost")) } else { Ok(()) };
        while one_in(4) && world.step(world.now_ms.get() + 20) {}
        travel()?;
        let reply = request(&mut world.server.borrow_mut(), &world);
        travel().map(|()| reply)
    }
}

impl Locking for Client {
    fn name(&self) -> String {
        "simulated".into()
    }

    fn features(&self) -> Features {
        let local = registry::Url::local().0.open(&Options::default(), &Cancel::new().unwrap()).features();
        Features { slots: false, supersede: false, next: false, ..local }
    }

    fn connection(&self) -> ConnectionState {
        ConnectionState::default()
    }

    fn scout(&self, _: &[&Key]) -> Option<Scout> {
        None
    }

    fn apply(&mut self, request: OpRequest<'_>, _: BootInstant) -> Outcome {
        let applied = self.call(|server, world| server.apply(world, request.key, request.op));
        let detail = applied.as_ref().ok().and_then(|applied| applied.detail.clone());
        Outcome { detail, ..Outcome::of(applied.map(|applied| applied.result), self) }
    }

    fn inspect(&mut self, key: &Key, _: BootInstant) -> StoreResult<KeyStatus> {
        self.call(|server, world| {
            let State { mut holders, mut queue, .. } = server.locks.entry(key.clone()).or_default().0.clone();
            for entries in [&mut holders, &mut queue] {
                entries.retain(|entry| entry.until_ms > world.now_ms.get());
            }
            KeyStatus { holders, queue, ..KeyStatus::default() }
        })
    }

    fn take_warning(&mut self) -> Option<String> {
        None
    }

    fn wait(&mut self, _: &[(&Key, claim::ClaimId)], _: BootInstant) -> StoreResult<Option<claim::ClaimId>> {
        unreachable!("waiters poll")
    }

    fn refresh_interval(&self, _: usize, _: Option<Duration>) -> Duration {
        unreachable!("waiters poll")
    }

    fn remove_foreign(&mut self, _: &Key, _: &Foreign, _: BootInstant) -> StoreResult<bool> {
        unreachable!("not part of a run")
    }

    fn diagnose(&mut self, _: &DoctorRequest, _: Duration) -> StoreResult<DoctorReport> {
        unreachable!("not part of a run")
    }
}

impl RecordStore for Client {
    fn read_record(&mut self, name: &RecordName, _: BootInstant) -> StoreResult<Record> {
        self.call(|server, _| server.record(name))
    }

    fn commit(&mut self, changes: &[RecordChange], _: BootInstant) -> StoreResult<bool> {
        self.call(|server, _| {
            let is_current = changes.iter().all(|change| server.record(&change.name).version == change.version);
            for change in changes.iter().filter(|_| is_current) {
                server.records.insert(change.name.to_string(), (change.version + 1, change.value.clone().unwrap()));
            }
            is_current
        })
    }

    fn read_in_bulk(&mut self, starts: &[RecordName], _: BootInstant) -> StoreResult<BulkValues<Leaves>> {
        self.call(|server, _| {
            let read = |start: &RecordName| {
                let leaf = |name: &String| Some(start.leaf.clone() + name.strip_prefix(&start.to_string())?);
                let leaves = server.records.keys().filter_map(leaf);
                Some(leaves.map(|leaf| (leaf.clone(), server.record(&start.sibling(leaf)))).collect())
            };
            starts.iter().map(read).collect()
        })
    }

    fn clock(&self) -> ServerClock {
        ServerClock::default()
    }

    fn may_share_clock(&self) -> bool {
        false
    }

    fn record_path(&self, name: &RecordName) -> String {
        name.to_string()
    }

    fn read_records(&mut self, _: &[RecordName], _: BootInstant) -> StoreResult<Option<Vec<Record>>> {
        unreachable!("the log is off")
    }

    fn list_records(&mut self, _: &RecordName, _: BootInstant) -> StoreResult<Vec<String>> {
        unreachable!("the log is off")
    }

    fn statuses(&mut self, _: &[Key], _: BootInstant) -> StoreResult<BulkValues<KeyStatus>> {
        unreachable!("not part of a run")
    }

    fn search_keys(&mut self, _: SearchQuery<'_>, _: Visit<'_>) -> StoreResult<()> {
        unreachable!("not part of a run")
    }

    fn trace(&mut self, _: PastClaim<'_>, _: BootInstant) -> StoreResult<Option<ClaimOutcome>> {
        unreachable!("not part of a run")
    }
}
