//! Runs rlock on the hosts of a fleet, at any hour, and keeps the story of what it did.

use kit::{Clocks, Cmd, Directory, Done, Fixture, Running};

use super::crontab::{DAY, Job};

/// Monday, 4 January 2027.
const BEGINNING_MS: u64 = 1_799_020_800_000;
/// How many lines of the story are shown.
const SHOWN: usize = 30;

pub(super) struct Hosts {
    service: Option<Running>,
    fixture: Fixture<Directory>,
    clocks: Clocks,
    /// How many hours each host is ahead of UTC.
    offsets: Vec<u64>,
    hour: u64,
    /// The commands of an hour are 20 s apart, so that no stall changes their order.
    seconds: u64,
    story: Vec<String>,
}

impl Hosts {
    pub(super) fn new(offsets: Vec<u64>) -> Self {
        Self {
            service: None,
            fixture: Fixture::new(),
            clocks: Clocks::new(),
            offsets,
            hour: 0,
            seconds: 0,
            story: Vec::new(),
        }
    }

    pub(super) fn set_hour(&mut self, hour: u64) {
        self.hour = hour;
        self.seconds = 0;
    }

    /// The hour that each host's clock shows.
    pub(super) fn local_hours(&self) -> Vec<u64> {
        self.offsets.iter().map(|offset| self.hour + offset).collect()
    }

    pub(super) fn tell(&mut self, text: &str) {
        self.story.push(format!("day {} at {}: {text}", self.hour / DAY, self.hour % DAY));
    }

    pub(super) fn story(&self) -> String {
        self.story[self.story.len().saturating_sub(SHOWN)..].join("\n")
    }

    fn command(&mut self, host: usize, line: &str) -> Cmd {
        self.seconds += 20;
        self.clocks.set_shared(BEGINNING_MS + (self.hour * 3600 + self.seconds) * 1000);
        let command = self.fixture.through("sh", &["-c", &line.replace("rlock ", r#"exec "$R" "#)]);
        let zone = format!("LOC-{}", self.offsets[host]);
        self.clocks.shared(command.env("RLOCK_TEST_HOST", format!("web{host}")).env("TZ", zone))
    }

    pub(super) fn report(&mut self, subcommand: &str) -> Done {
        self.command(0, &format!("rlock {subcommand}")).done()
    }

    pub(super) fn enter(&mut self, host: usize, line: &str) -> Done {
        let done = self.command(host, line).done();
        self.tell(&format!("web{host}$ {line} => {:?} {:?}", done.stdout, done.stderr));
        done
    }

    /// The command prints a line if it starts. `--once-name` is the spelling that earlier releases know too.
    pub(super) fn run(&mut self, host: usize, job: &Job, options: &str, fails: bool) -> Done {
        let name = job.name.as_ref().map(|name| format!("--once-name {name}")).unwrap_or_default();
        let command = format!("-c 'echo {}; exit $CODE'", job.argument);
        self.enter(host, &format!("CODE={} rlock run -k job --skip {name} {options} {command}", u8::from(fails)))
    }

    /// Starts a service that crashes once, and then holds the key until it is stopped.
    pub(super) fn start_service(&mut self) {
        let line = "rlock run -k job -c 'echo > up; until test -e stop; do test -z $CRASH || exit; sleep 0.1; done'";
        self.enter(0, &format!("rm -f stop; CRASH=1 {line}")).code(1);
        std::fs::remove_file(self.fixture.path("up")).unwrap();
        self.service = Some(self.command(0, line).start());
        self.fixture.written("up");
    }

    pub(super) fn stop_service(&mut self) {
        if let Some(service) = self.service.take() {
            self.enter(0, "touch stop");
            service.done().code(0);
        }
    }

    pub(super) fn is_key_free(&self) -> bool {
        self.service.is_none()
    }
}

/// The local hour at which the period in a command's `--once` begins.
pub(super) fn period_in(command: &str) -> u64 {
    let (start, _) = command.split_once("--once ").unwrap().1.split_once('/').unwrap();
    let start = humantime::parse_rfc3339(&format!("{start}:00Z")).unwrap();
    (rlock::clock::ms(start.duration_since(std::time::UNIX_EPOCH).unwrap()) - BEGINNING_MS) / 3_600_000
}
