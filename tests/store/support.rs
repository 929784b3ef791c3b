//! The usual steps of a store test. Keys are names, claims are numbers, and an unexpected reply is a panic.

use std::cell::Cell;
use std::fmt::Debug;
use std::time::Duration;

use kit::{Calls as _, TTL, acquire_request, after, ample, id, key, renew_request};
use rlock::claim::{AcquireResult, OpResult, ReleaseResult, RenewResult};
use rlock::clock::BootInstant;
use rlock::key::Key;
use rlock::store::StoreErrorKind::Config;
use rlock::store::{Backend, KeyStatus, StoreError, StoreResult};

/// Less than the second after which a local store checks by itself, so only a real wake-up is this fast.
pub(crate) const WAKE_UP: Duration = Duration::from_millis(900);

thread_local! {
    static TOLERANCE: Cell<Duration> = const { Cell::new(Duration::from_secs(5)) };
}

/// The delay that the machine may add to a step: generous, but less than the 10 s of [`ample`].
pub(crate) fn tolerance() -> Duration {
    TOLERANCE.get()
}

/// How long a step may take that waits neither for a refresh nor for a timeout.
pub(crate) fn without_waiting() -> Duration {
    if kit::is_timed() { WAKE_UP } else { WAKE_UP + tolerance() }
}

/// Tightens [`tolerance`] for the rest of a long form.
pub(crate) fn assume_an_idle_machine() {
    TOLERANCE.set(Duration::from_millis(400));
}

/// Asserts that a value matches a pattern, and evaluates to the expression after `=>`, if any.
macro_rules! expect {
    ($value:expr, $pattern:pat $(if $guard:expr)? $(=> $result:expr)?) => {
        match $value {
            $pattern $(if $guard)? => { $($result)? }
            other => panic!("expected {}, got {other:?}", stringify!($pattern $(if $guard)?)),
        }
    };
}

pub(crate) trait StoreExt: Backend {
    /// Asks without waiting.
    fn try_acquire(&mut self, name: &str, claim: u128) -> StoreResult<AcquireResult> {
        self.send_acquire(&key(name), &acquire_request(claim, false), ample())
    }

    fn try_renew(&mut self, name: &str, claim: u128) -> StoreResult<RenewResult> {
        self.send_renew(&key(name), &renew_request(claim), ample())
    }

    /// Returns the token.
    #[track_caller]
    fn acquire(&mut self, name: &str, claim: u128) -> u64 {
        expect!(self.try_acquire(name, claim), Ok(AcquireResult::Granted { token, .. }) => token)
    }

    /// Returns the position in the queue, from 1.
    #[track_caller]
    fn enqueue(&mut self, name: &str, claim: u128) -> usize {
        expect!(self.send_acquire(&key(name), &acquire_request(claim, true), ample()), Ok(AcquireResult::Waiting { position, .. }) => position)
    }

    #[track_caller]
    fn release(&mut self, name: &str, claim: u128) {
        expect!(self.send_release(&key(name), id(claim), TTL, ample()), Ok(ReleaseResult::Held(_)));
    }

    #[track_caller]
    fn status(&mut self, name: &str) -> KeyStatus {
        self.inspect(&key(name), ample()).unwrap()
    }

    /// The keys that a search finds, sorted.
    fn names(&mut self, pattern: Option<&str>) -> Vec<String> {
        let mut names = Vec::new();
        let mut add = |key: Key, status: KeyStatus| {
            assert!(status.holders.len() == 1 || status.foreign.is_some(), "{key}: {status:?}");
            names.push(key.to_string());
            true
        };
        self.list(pattern, ample().left(), &mut add).unwrap();
        names.sort();
        names
    }

    /// Waits for a wake-up, and returns how long that took.
    #[track_caller]
    fn wakes(&mut self, name: &str, claim: u128) -> Duration {
        let began = BootInstant::now();
        assert_eq!(self.wait_for(&key(name), id(claim), ample()), Ok(true));
        BootInstant::now().since(began)
    }

    /// A store may also end a wait by itself, shortly before the deadline. That does not count here.
    #[track_caller]
    fn is_woken(&mut self, name: &str, claim: u128) {
        let took = self.wakes(name, claim);
        assert!(took < WAKE_UP + tolerance(), "{took:?}");
    }

    #[track_caller]
    fn stays_asleep(&mut self, name: &str, claim: u128) {
        assert_eq!(self.wait_for(&key(name), id(claim), after(50)), Ok(false));
    }
}

impl StoreExt for dyn Backend + '_ {}

/// One store for each of the claims 1 to `N`, with that claim registered, as `N` runs would have them.
pub(crate) fn runs<const N: usize>(url: &str) -> [Box<dyn Backend>; N] {
    std::array::from_fn(|at| {
        let mut store = kit::open(url).0;
        store.register(id(at as u128 + 1));
        store
    })
}

#[track_caller]
pub(crate) fn is_misconfigured(reply: StoreResult<impl Debug>, part: &str) {
    expect!(reply, Err(StoreError { kind: Config, text, .. }) => assert!(text.contains(part), "no {part:?} in: {text}"));
}

/// A reply's variant, without its data.
pub(crate) fn kind(result: &OpResult) -> String {
    format!("{result:?}").chars().take_while(|c| *c != ' ').collect()
}

/// Runs a Redis command that must succeed.
#[track_caller]
pub(crate) fn run(server: &kit::Server, args: &[&str]) {
    redis::Cmd::new().arg(args).exec(&mut server.connect()).unwrap();
}

/// Makes a test of each function for etcd, ZooKeeper and Consul. It takes a fixture on any of them.
macro_rules! on_consensus_stores {
    ($($test:ident)*) => {
        on_consensus_stores!(@each etcd, kit::Etcd, "needs etcd"; $($test)*);
        on_consensus_stores!(@each zk, kit::ZooKeeper, "needs ZooKeeper"; $($test)*);
        on_consensus_stores!(@each consul, kit::ConsulPrefix, "needs Consul"; $($test)*);
    };
    (@each $name:ident, $place:ty, $reason:literal; $($test:ident)*) => {
        mod $name {$(
            #[test]
            #[ignore = $reason]
            fn $test() {
                super::$test(&kit::Fixture::<$place>::new());
            }
        )*}
    };
}

/// The same for PostgreSQL too.
macro_rules! on_record_stores {
    ($($test:ident)*) => {
        on_consensus_stores!($($test)*);
        on_consensus_stores!(@each postgres, kit::PgServer, "needs PostgreSQL"; $($test)*);
    };
}
