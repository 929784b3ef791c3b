//! What `--once-per` stores and reports for a new schedule. `src/scenarios/table/` has the rules.

use std::time::{Duration, UNIX_EPOCH};

use kit::{Clocks, Cmd, Directory, Done, Fixture};
use rlock::clock::ms;

struct Host {
    fixture: Fixture<Directory>,
    clocks: Clocks,
}

impl Host {
    fn new() -> Self {
        Self { fixture: Fixture::new(), clocks: Clocks::new() }
    }

    /// rlock at this `time` of 2021, such as `03-01T09:00`.
    fn command(&self, time: &str, args: &[&str]) -> Cmd {
        let now = humantime::parse_rfc3339(&format!("2021-{time}:00Z")).unwrap().duration_since(UNIX_EPOCH).unwrap();
        self.clocks.at(ms(now), self.fixture.rlock(args))
    }

    fn at(&self, time: &str, args: &[&str]) -> Done {
        self.command(time, args).done()
    }

    fn tick(&self, time: &str, period: &str, rest: &str) -> Done {
        let options = ["run", "-k", "job", "--skip", "--once-per", period];
        self.at(time, &options.into_iter().chain(rest.split(' ')).collect::<Vec<_>>())
    }

    /// Leaves of the records what 0.3.0 writes.
    fn downgrade(&self) {
        let path = self.fixture.store.path().join("once/job");
        let downgraded = |line| {
            let mut record: serde_json::Value = serde_json::from_str(line).unwrap();
            record["job"].as_object_mut().unwrap().retain(|name, _| !["ends_ms", "schedule"].contains(&name.as_str()));
            record.to_string() + "\n"
        };
        let text = std::fs::read_to_string(&path).unwrap();
        std::fs::write(path, text.lines().map(downgraded).collect::<String>()).unwrap();
    }
}

const MONTHLY: &str = "0 6 1 * *";

#[test]
fn a_closed_period_is_neither_a_success_nor_overdue() {
    let host = Host::new();
    let line = "-k other --overdue-after=1h --metrics=run.prom --report=report echo a";
    host.tick("03-15T12:00", MONTHLY, line).assert_only_message(0, "does not catch up");
    assert_eq!([&host.fixture.report()["result"], &host.fixture.report()["cause"]], ["already_done", "new_schedule"]);
    for key in ["job", "other"] {
        let job = host.at("03-16T12:00", &["status", "--json", key]).code(0).json().remove(0);
        assert!(job["state"] == "idle" && job["last_success_at"].is_null(), "{job}");
        let detail = job["detail"].as_str().unwrap();
        assert!(detail.contains("next due 2021-04-01 06:00") && detail.contains("skipped 2021-03-01 06:00"), "{job}");
    }
    host.at("04-01T07:01", &["status"]).code(1);
}

#[test]
fn a_success_of_an_earlier_release_counts() {
    let host = Host::new();
    host.tick("03-01T09:00", "0 9 1 * *", "echo a").is(0, "a\n");
    host.downgrade();
    host.tick("03-17T12:00", "0 8 1 * *", "--report=report echo a").assert_only_message(0, "does not catch up");
    assert_eq!(host.fixture.report()["result"], "already_done");
}

#[test]
fn inspect_says_that_attempts_block_until_their_period_ends() {
    let host = Host::new();
    let blocks = || host.fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0)["blocks"].clone();
    host.tick("03-01T09:00", "day", "--attempts=1 false").code(1);
    assert_eq!(blocks(), serde_json::json!([]));
    let command = host.fixture.run("job", &["--once-per=day", "--attempts=1", "false"]).env("TZ", "JST-9");
    let day_ms = rlock::clock::wall_ms().next_multiple_of(86_400_000);
    host.clocks.at(day_ms, command).done().code(1);
    let until = || humantime::parse_rfc3339(blocks()[0]["until_at"].as_str().unwrap()).unwrap();
    let end = UNIX_EPOCH + Duration::from_millis(day_ms + 15 * 3_600_000);
    assert_eq!(until(), end);
    host.downgrade();
    assert_eq!(until(), end);
}

#[test]
fn a_missed_month_is_caught_up_once_on_all_keys_after_an_edit() {
    let host = Host::new();
    let line = "-k other echo a";
    host.tick("03-01T06:00", MONTHLY, line).is(0, "a\n");
    host.at("04-15T11:00", &["status"]).code(1);
    host.tick("04-15T12:00", "0 5 1 * *", line).is(0, "a\n");
    host.at("04-15T13:00", &["status"]).code(0);
    host.tick("04-15T14:00", MONTHLY, line).is(0, "");
}

#[test]
fn a_month_without_a_record_is_overdue_on_all_keys() {
    let host = Host::new();
    let line = "-k other --overdue-after=5h --report=report echo a";
    host.tick("03-01T07:00", MONTHLY, line).assert_only_message(0, "no record of whether it ran");
    assert_eq!(host.fixture.report()["cause"], "new_schedule");
    for key in ["job", "other"] {
        assert_eq!(host.at("03-01T07:01", &["status", "--json", key]).code(1).json()[0]["state"], "overdue");
    }
}
