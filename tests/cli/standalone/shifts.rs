//! Hours and days of a few jobs, on stores whose clock moves with that of the commands.

mod hangs;
mod maintenance;
mod programs;

use std::time::Duration;

use kit::{Clocks, Cmd, Directory, Done, Fixture, PgServer, Server, TestStore};
use rlock::clock::wall_ms;
use serde_json::Value;

const MINUTE_MS: u64 = 60_000;
const DAY_MS: u64 = 24 * 60 * MINUTE_MS;

/// A store whose time passes at once.
trait Shifted: TestStore + Sized {
    /// Starts the store. It may follow the shared clock of `clocks`.
    fn with(clocks: &Clocks) -> Self;

    fn move_clock(&self, _ahead_ms: u64) {}
}

impl Shifted for Directory {
    fn with(_: &Clocks) -> Self {
        Self::start()
    }
}

struct ShiftedRedis(Server);

impl TestStore for ShiftedRedis {
    fn start() -> Self {
        Self(Server::with_own_clock(&[]))
    }

    fn url(&self) -> String {
        self.0.url()
    }
}

impl Shifted for ShiftedRedis {
    fn with(_: &Clocks) -> Self {
        Self::start()
    }

    fn move_clock(&self, ahead_ms: u64) {
        self.0.step_clock(ahead_ms.cast_signed());
    }
}

impl Shifted for PgServer {
    fn with(clocks: &Clocks) -> Self {
        Self::placed(kit::free_port(), "", |server| clocks.shared(server)).with_tables()
    }
}

/// Hosts on UTC. Times count from the next midnight, so `26:30` is half past two on the second night.
struct Site<P> {
    fixture: Fixture<P>,
    clocks: Clocks,
    midnight_ms: u64,
}

impl<P: Shifted> Site<P> {
    fn new() -> Self {
        let clocks = Clocks::new();
        clocks.set_shared(wall_ms());
        clocks.sleep_shared(Duration::ZERO);
        let midnight_ms = (wall_ms() / DAY_MS + 1) * DAY_MS;
        Self { fixture: Fixture::at(P::with(&clocks)), clocks, midnight_ms }
    }

    fn at(&self, time: &str) -> &Self {
        let (hours, minutes) = time.split_once(':').unwrap();
        self.at_minute(60 * hours.parse::<u64>().unwrap() + minutes.parse::<u64>().unwrap())
    }

    fn at_minute(&self, minute: u64) -> &Self {
        let ahead_ms = self.midnight_ms + minute * MINUTE_MS + 1000 - wall_ms();
        self.clocks.sleep_shared(Duration::from_millis(ahead_ms));
        self.fixture.store.move_clock(ahead_ms);
        self
    }

    fn command(&self, line: &str) -> Cmd {
        let line = line.replace("rlock ", r#""$R" "#);
        self.clocks.shared(self.fixture.through("sh", &["-c", &line]).env("TZ", "UTC"))
    }

    fn sh(&self, line: &str) -> Done {
        self.command(line).done()
    }

    /// The line of `status` for `key`, which must be in this `state`.
    #[track_caller]
    fn is(&self, key: &str, state: &str) -> Value {
        let job = self.sh(&format!("rlock status --json {key}")).json().remove(0);
        assert_eq!(job["state"], state, "{job}");
        job
    }
}
