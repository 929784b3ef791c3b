//! Crowds of holders: their cost, and deaths among the holders that an operation leaves unparsed.

use std::collections::BTreeMap;
use std::fs;
use std::os::fd::OwnedFd;

use kit::{Calls as _, TTL, acquire_request, ample, id, key, record, renew_request};
use nix::sys::inotify::{AddWatchFlags, InitFlags, Inotify};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use rlock::claim::{AcquireRequest, AcquireResult, ClaimOptions, Limit, RenewRequest, RenewResult};
use rlock::job::RunResult;
use rlock::store::Backend;

use super::queue::cost;
use super::{HOUR_MS, LocalDir};
use crate::store::support::{StoreExt as _, is_misconfigured};

/// The size of a crowd, and one of its holders that is neither among the first nor the last.
const CROWD: u128 = 50;
const LATE: u128 = 40;

/// Lasting claims on `job`, as runs make them.
struct Readers {
    local: LocalDir,
    /// The descriptor that keeps each claim alive.
    fifos: BTreeMap<u128, OwnedFd>,
}

impl Readers {
    /// The claims from 1 to `count` hold.
    fn new(count: u128, limit: Limit) -> Self {
        let mut readers = Self { local: LocalDir::new(), fifos: BTreeMap::new() };
        for claim in 1..=count {
            expect!(readers.ask(claim, limit), AcquireResult::Granted { .. });
        }
        readers
    }

    fn register(&mut self, claim: u128) -> Box<dyn Backend> {
        let mut store = self.local.open();
        let liveness = store.liveness().unwrap();
        liveness.make_lasting(id(claim));
        self.fifos.insert(claim, liveness.register(id(claim)).unwrap().try_clone_to_owned().unwrap());
        store
    }

    fn ask(&mut self, claim: u128, limit: Limit) -> AcquireResult {
        let options = ClaimOptions { wants_slot: limit.allows(2) && limit != Limit::SHARED, ..ClaimOptions::default() };
        let plain = acquire_request(claim, true);
        let request = AcquireRequest { limit, ttl_ms: HOUR_MS, metadata: options.applied_to(&plain.metadata), ..plain };
        self.register(claim).send_acquire(&key("job"), &request, ample()).unwrap()
    }

    fn renew(&self, claim: u128) -> RenewResult {
        let renewal = RenewRequest { limit: Limit::SHARED, ttl_ms: HOUR_MS, ..renew_request(claim) };
        self.local.open().send_renew(&key("job"), &renewal, ample()).unwrap()
    }

    fn kill(&mut self, claims: impl IntoIterator<Item = u128>) {
        for claim in claims {
            self.fifos.remove(&claim);
            self.local.await_death(id(claim));
        }
    }

    fn stored(&self) -> Vec<u128> {
        record::state(&self.local.folder("job")).holders.iter().map(|held| held.id.bits()).collect()
    }

    /// The claims whose loss is in the log file.
    fn logged_as_lost(&self) -> Vec<u128> {
        let log = fs::read_to_string(self.local.root().join("logs/job")).unwrap();
        let entries = log.lines().filter_map(|line| serde_json::from_str::<rlock::job::LogEntry>(line).ok());
        entries.filter(|entry| entry.result == Some(RunResult::Lost)).map(|entry| entry.id.unwrap().bits()).collect()
    }

    /// Replaces text in the state file.
    fn edit(&self, from: &str, to: &str) {
        record::rewrite(&self.local.folder("job"), |text| {
            assert!(text.contains(from), "{text}");
            text.replacen(from, to, 1)
        });
    }

    /// How often `work` opens the FIFO of a live claim.
    fn opened_by<T>(&mut self, work: impl FnOnce(&mut Self) -> T) -> usize {
        let opens = Inotify::init(InitFlags::IN_NONBLOCK | InitFlags::IN_CLOEXEC).unwrap();
        opens.add_watch(&self.local.root().join("claims"), AddWatchFlags::IN_OPEN).unwrap();
        work(self);
        std::iter::from_fn(|| opens.read_events().ok()).flatten().filter(|event| event.name.is_some()).count()
    }
}

/// The text that ends the holder before `claim`, and begins `claim`.
fn before(claim: u128) -> String {
    format!(r#""}},{{"id":"{}""#, id(claim))
}

#[test]
fn an_operation_opens_as_many_fifos_however_many_hold() {
    let (_, most) = getrlimit(Resource::RLIMIT_NOFILE).unwrap();
    setrlimit(Resource::RLIMIT_NOFILE, most, most).unwrap();
    let [few, many] = [CROWD, 3 * CROWD].map(|count| {
        let mut readers = Readers::new(count, Limit::SHARED);
        [
            readers.opened_by(|readers| readers.ask(1001, Limit::SHARED)),
            readers.opened_by(|readers| readers.renew(LATE)),
            readers.opened_by(|readers| readers.local.open().release("job", LATE)),
            readers.opened_by(|readers| readers.ask(1002, Limit::EXCLUSIVE)),
            readers.opened_by(|readers| readers.ask(1003, Limit::SHARED)),
            readers.opened_by(|readers| readers.renew(LATE + 1)),
            readers.opened_by(|readers| readers.local.open().release("job", 1)),
        ]
    });
    assert_eq!(few, many);
}

#[test]
fn a_renewal_among_permits_opens_as_many_fifos_however_many_hold() {
    let [few, many] =
        [CROWD, 2 * CROWD].map(|count| Readers::new(count, Limit::of(1000)).opened_by(|readers| readers.renew(LATE)));
    assert_eq!(few, many);
}

#[test]
fn an_operation_reads_only_the_first_block_of_an_equal_copy() {
    let readers = Readers::new(CROWD, Limit::SHARED);
    let size = fs::metadata(readers.local.folder("job").join("a")).unwrap().len();
    let [read, ..] = cost(|| readers.renew(LATE));
    assert!(size > 2 * 4096 && read < size + 3 * 4096, "{read} of {size}");
}

#[test]
fn a_holder_is_parsed_only_when_it_matters() {
    let mut readers = Readers::new(CROWD, Limit::SHARED);
    let process = |value| format!(r#"{}","limit":0,"process":{value}"#, id(LATE));
    readers.edit(&process("true"), &process("7"));
    expect!(readers.renew(LATE + 2), RenewResult::Renewed { .. });
    expect!(readers.ask(1001, Limit::SHARED), AcquireResult::Granted { .. });
    expect!(readers.local.open().try_acquire("job", 1002), Ok(AcquireResult::Busy { count: 51, .. }));

    readers.kill((1..=CROWD).chain([1001]));
    is_misconfigured(readers.local.open().try_acquire("job", 1003), "cannot be read");
}

#[test]
fn one_live_holder_anywhere_keeps_out_a_writer_and_its_death_wakes_that() {
    for last in [1, 32, 33, LATE, CROWD] {
        let mut readers = Readers::new(CROWD, Limit::SHARED);
        let mut writer = readers.register(1001);
        let result = writer.send_acquire(&key("job"), &acquire_request(1001, true), ample()).unwrap();
        let listed = expect!(result, AcquireResult::Waiting { count: 50, holders, .. } => holders);
        assert!(listed.iter().map(|held| held.id.bits()).eq(1..=CROWD));

        readers.kill((1..=CROWD).filter(|claim| *claim != last));
        writer.wakes("job", 1001);
        assert_eq!(writer.enqueue("job", 1001), 1);
        assert!(readers.stored().contains(&last));
        writer.stays_asleep("job", 1001);

        readers.kill([last]);
        writer.wakes("job", 1001);
        writer.acquire("job", 1001);
        let mut lost = readers.logged_as_lost();
        lost.sort_unstable();
        assert!(lost.iter().copied().eq(1..=CROWD), "{last}: {lost:?}");
    }
}

#[test]
fn a_dead_holder_frees_its_permit_and_its_slot_at_once() {
    let mut readers = Readers::new(CROWD, Limit::of(50));
    expect!(readers.ask(1001, Limit::of(50)), AcquireResult::Waiting { .. });
    readers.kill([LATE]);
    readers.renew(1);
    let last = record::state(&readers.local.folder("job")).holders.pop().unwrap();
    assert_eq!((last.id, ClaimOptions::of(&last.metadata).slot), (id(1001), Some(40)));
    assert_eq!(readers.logged_as_lost(), [LATE]);
}

#[test]
fn a_dead_holder_that_blocks_nobody_is_logged_once_it_is_overdue() {
    let mut readers = Readers::new(CROWD, Limit::SHARED);
    readers.kill([LATE]);
    readers.renew(1);
    assert_eq!(readers.local.open().status("job").holders.len(), 49);

    readers.local.advance("job", HOUR_MS);
    readers.renew(1);
    assert_eq!(readers.logged_as_lost(), [LATE]);
    assert!(readers.stored().into_iter().eq((1..=CROWD).filter(|claim| *claim != LATE)), "overdue is not dead");
}

#[test]
fn a_dead_holder_cannot_be_renewed() {
    let mut readers = Readers::new(CROWD, Limit::SHARED);
    readers.kill([LATE]);
    assert_eq!(readers.renew(LATE), RenewResult::Gone);
}

/// The sweep may remove the FIFO, and the holder would then block a writer until its lease ends.
#[test]
fn a_release_that_sweeps_finds_every_dead_holder() {
    let mut readers = Readers::new(CROWD, Limit::SHARED);
    readers.kill([LATE]);
    readers.local.open().send_release(&key("job"), id(0x100), TTL, ample()).unwrap();
    assert_eq!(readers.logged_as_lost(), [LATE]);
}

#[test]
#[ignore = "slow: takes 62 s"]
fn a_sweep_from_another_key_keeps_the_fifo_of_a_dead_holder() {
    let mut readers = Readers::new(CROWD, Limit::SHARED);
    readers.kill([LATE]);
    // A sweep leaves the FIFOs of the last minute alone.
    std::thread::sleep(std::time::Duration::from_secs(62));
    let mut store = readers.local.open();
    store.acquire("other", 0x100);
    store.release("other", 0x100);

    readers.kill((1..=CROWD).filter(|claim| *claim != LATE));
    expect!(readers.ask(1001, Limit::EXCLUSIVE), AcquireResult::Granted { .. });
}

#[test]
fn unknown_members_survive_among_many_holders() {
    let like_a_holder = r#"{"id":"00000000000000000000000000000fff","limit":0,"process":true,"number":0,"since_ms":0,"#
        .to_owned()
        + r#""until_ms":9000000000000000,"ttl_ms":1,"record":""}"#;
    let list = format!(r#""holders":[{}]"#, [&like_a_holder[..]; 40].join(","));
    let in_holder = |claim, member: &str| (before(claim), format!(r#"",{member}{}"#, &before(claim)[1..]));
    for (member, (from, to)) in [
        (r#""more":"text""#, in_holder(2, r#""more":"text""#)),
        (r#""more":"text""#, in_holder(LATE, r#""more":"text""#)),
        (&list, in_holder(LATE, &list)),
        (&list, (r#""state":"#.into(), format!(r#"{list},"state":"#))),
    ] {
        let mut readers = Readers::new(CROWD, Limit::SHARED);
        readers.edit(&from, &to);
        readers.renew(LATE + 1);
        readers.ask(1001, Limit::of(100));
        readers.edit(member, member);
        assert!(readers.stored().into_iter().eq((1..=CROWD).chain([1001])), "{to}");
    }
}
