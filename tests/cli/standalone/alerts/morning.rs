//! The morning after a bad night: an operator pastes each command that `status` or `inspect` prints.

mod advice;
mod by_hand;
mod declared;
mod periods;
mod retention;
mod second_mishaps;

use std::cell::Cell;
use std::time::UNIX_EPOCH;

use kit::{Clocks, Cmd, Directory, Done, Fixture, Server};
use rlock::clock::{ms, wall_ms};
use serde_json::Value;

use crate::cli::support::manual;

/// Logs its start, and fails if `FAIL` is set.
const WORK: &str = "echo ran >> runs; [ -z \"$FAIL\" ] || { echo disk full >&2; exit 2; }";

/// Defines a test on the local store, and one on Redis, for each of these functions.
macro_rules! on_both_stores {
    ($($story:ident),* $(,)?) => {$(
        mod $story {
            #[test]
            fn local() {
                super::$story(|| super::Site::new(None));
            }

            #[test]
            #[ignore = "needs Redis"]
            fn redis() {
                super::$story(|| super::Site::new(Some(kit::Server::with_own_clock(&[]))));
            }
        }
    )*};
}
use on_both_stores;

/// Hosts in the zone CET, and their store. Times are local times in 2027.
struct Site {
    fixture: Fixture<Directory>,
    redis: Option<Server>,
    clocks: Clocks,
    now_ms: Cell<u64>,
}

impl Site {
    fn new(redis: Option<Server>) -> Self {
        let fixture = Fixture::new();
        fixture.write("work", WORK);
        fixture.write("config", "");
        Self { fixture, redis, clocks: Clocks::new(), now_ms: Cell::new(0) }
    }

    fn at(&self, time: &str) -> &Self {
        let local = humantime::parse_rfc3339(&format!("2027-{}:00Z", time.replace(' ', "T"))).unwrap();
        self.now_ms.set(ms(local.duration_since(UNIX_EPOCH).unwrap()) - 3_600_000);
        self
    }

    /// Runs a shell line. Lines are 20 s apart, so that no stall changes their order.
    fn enter(&self, line: &str) -> Done {
        let shell = self.shell(line);
        let done = self.clocks.at(self.now_ms.get(), shell).done();
        println!("$ {line}\n{}{}", done.stdout, done.stderr);
        done
    }

    fn shell(&self, line: &str) -> Cmd {
        self.now_ms.set(self.now_ms.get() + 20_000);
        let mut shell = manual::shell(&self.fixture, "sh", line).env("TZ", "CET-1").env("RLOCK_CONFIG", "config");
        if let Some(redis) = &self.redis {
            redis.step_clock(self.now_ms.get().cast_signed() - wall_ms().cast_signed());
            shell = shell.env("RLOCK_URL", redis.url());
        }
        shell
    }

    /// Does what cron does with the job's line.
    fn tick(&self, options: &str) -> Done {
        self.enter(&format!("rlock run -k job --skip {options} -- sh work"))
    }

    #[track_caller]
    fn fail(&self, options: &str) {
        self.enter(&format!("FAIL=1 rlock run -k job --skip --keep-stderr {options} -- sh work")).code(2);
    }

    /// The worst job, which must have this `state`.
    #[track_caller]
    fn is(&self, state: &str) -> Value {
        let job = self.enter("rlock status --json").json().remove(0);
        assert_eq!(job["state"], state);
        job
    }

    /// The command that `status` prints below this `sentence`, for a shell without the crontab's variables.
    #[track_caller]
    fn advice(&self, sentence: &str) -> String {
        let advice = self.enter("rlock status").stderr;
        let command = advice.lines().skip_while(|line| !line.contains(sentence)).nth(1).expect(sentence);
        pasted(command)
    }

    /// Like [`Self::advice`], for the command that `inspect` prints after this `label`.
    #[track_caller]
    fn inspects_advice(&self, label: &str) -> String {
        let shown = self.enter("rlock inspect job").stdout;
        pasted(shown.lines().find_map(|line| line.trim().strip_prefix(label)).expect(label))
    }

    #[track_caller]
    fn follow(&self, sentence: &str) -> Done {
        self.enter(&self.advice(sentence)).code(0)
    }

    fn runs(&self) -> usize {
        self.fixture.lines("runs").len()
    }
}

#[track_caller]
fn has(text: &str, part: &str) {
    assert!(text.contains(part), "no `{part}` in: {text}");
}

fn pasted(command: &str) -> String {
    format!("unset RLOCK_URL; RLOCK_CONFIG=/dev/null; {}", command.trim().replace("COMMAND", "/bin/sh ./work"))
}
