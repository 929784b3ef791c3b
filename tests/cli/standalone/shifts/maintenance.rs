//! What a freeze means for the alarms.

use kit::{Directory, PgServer, until};

use super::{Shifted, ShiftedRedis, Site};

/// Each job's interval and offset in minutes, and its options.
const CRONTAB: [(u64, u64, &str); 5] = [
    (20, 0, "-k job:poll --skip --expect 25m"),
    (60, 0, "-k job:sync -n --expect '0 * * * *' --overdue-after 10m"),
    (60, 20, "-k job:mail -w 50ms --once-per hour"),
    (1440, 160, "-k job:backup --skip --once-per '40 2 * * *' --overdue-after 1h"),
    (1440, 180, "-k job:prune --skip --once-per day"),
];

impl<P: Shifted> Site<P> {
    /// Plays cron from the minute `from` to before `until`, and checks that no alarm is raised.
    fn stays_silent(&self, from: u64, until: u64) {
        for minute in (from..until).step_by(20) {
            self.at_minute(minute).is_silent();
            self.cron(minute);
        }
    }

    fn cron(&self, minute: u64) {
        for (_, _, options) in CRONTAB.iter().filter(|(every, at, _)| minute % every == *at) {
            self.sh(&format!("rlock run {options} -- true"));
        }
    }

    #[track_caller]
    fn is_silent(&self) {
        self.sh("rlock status -q").is(0, "");
    }
}

fn a_maintenance_window_raises_no_alarm<P: Shifted>() {
    let site = Site::<P>::new();
    for minute in [160, 180, 1500, 1520, 1540] {
        site.at_minute(minute).cron(minute);
    }
    site.stays_silent(1560, 1580);

    site.at("26:10").sh("rlock freeze 'job:*' --for 2h --reason 'database upgrade'").code(0);
    site.stays_silent(1580, 1680);
    let detail = site.is("job:poll", "frozen")["detail"].to_string();
    assert!(detail.contains("database upgrade"), "{detail}");
    site.sh("rlock check job:poll --max-age 25m --max-held 10m").code(0);
    let metrics = site.sh("rlock metrics").code(0).stdout;
    assert_eq!(metrics.matches("\nrlock_frozen_until_timestamp_seconds{").count(), CRONTAB.len(), "{metrics}");

    site.at("27:50").sh("rlock freeze 'job:*' --for 3h").code(0);
    site.stays_silent(1680, 1760);
    let thawed = site.at("29:10").sh("rlock unfreeze --all 'job:*'").code(0);
    let said = thawed.stdout + &thawed.stderr;
    let owed: Vec<_> = said.lines().filter(|line| line.contains("was missed")).collect();
    assert!(owed.len() == 2 && owed[0].contains("job:backup") && owed[1].contains("job:prune"), "{said}");

    site.stays_silent(1760, 1800);
    for line in owed {
        let command = line.rsplit_once("period: ").unwrap().1;
        site.sh(&command.replace("COMMAND", "true")).code(0);
    }
    site.stays_silent(1800, 1900);
    let table = site.sh("rlock status").code(0).stdout;
    assert_eq!(table.matches(" ok ").count(), CRONTAB.len(), "{table}");
}

#[test]
#[ignore = "slow: takes 10 s"]
fn a_maintenance_window_on_the_local_store() {
    a_maintenance_window_raises_no_alarm::<Directory>();
}

#[test]
#[ignore = "needs Redis"]
fn a_maintenance_window_on_redis() {
    a_maintenance_window_raises_no_alarm::<ShiftedRedis>();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_maintenance_window_on_postgres() {
    a_maintenance_window_raises_no_alarm::<PgServer>();
}

fn a_freeze_only_postpones_alarms<P: Shifted>() {
    let site = Site::<P>::new();
    let backup = "rlock run -k backup --skip --expect '30 2 * * *' -- true";
    site.at("02:30").sh(backup).code(0);
    site.at("24:00").sh("rlock run -k late --expect 1h -- true; rlock run -k broken -- false").code(1);
    site.at("25:50").sh("rlock run -k poll --expect 30m -- true").code(0);

    // This freeze runs out by itself at 29:00.
    site.at("26:00").sh("rlock freeze backup late broken poll --for 3h").code(0);
    site.at("26:30").sh("rlock run -k broken -w 50ms -- true").code(75);
    site.at("28:50").is("backup", "frozen");
    site.is("late", "overdue");
    assert!(site.is("broken", "failing")["failure"].as_str().unwrap().contains("exit 1"));

    site.at("29:25").is("poll", "ok");
    site.at("29:35").is("poll", "overdue");
    site.at("29:55").is("backup", "ok");
    site.at("30:05").is("backup", "overdue");
    site.sh(backup).code(0);
    site.is("backup", "ok");

    // A freeze that is ended by force postpones no further, and is no failure.
    site.sh("rlock run -k poll --expect 30m -- true && rlock freeze poll --for 9h").code(0);
    site.at("31:00").sh("rlock force-release --yes poll").code(0);
    site.at("31:25").is("poll", "ok");
    site.at("31:35").is("poll", "overdue");
}

#[test]
fn a_freeze_only_postpones_alarms_on_the_local_store() {
    a_freeze_only_postpones_alarms::<Directory>();
}

#[test]
#[ignore = "needs Redis"]
fn a_freeze_only_postpones_alarms_on_redis() {
    a_freeze_only_postpones_alarms::<ShiftedRedis>();
}

#[test]
#[ignore = "needs PostgreSQL"]
fn a_freeze_only_postpones_alarms_on_postgres() {
    a_freeze_only_postpones_alarms::<PgServer>();
}

#[test]
fn a_freeze_that_has_waited_for_an_hour_is_stuck() {
    let site = Site::<Directory>::new();
    site.at("00:00").sh("rlock acquire -k busy --ttl 9h && rlock run -k job -- true").code(0);
    let waits = "rlock freeze -q busy job --for 1h > /dev/null 2>&1 & echo $! > pid
        until rlock inspect job | grep -q 'waiting since'; do sleep 0.1; done";
    site.sh(waits).code(0);
    site.is("job", "held");
    site.at("01:01");
    until("it is stuck", || site.sh("rlock status busy").stdout.contains("has waited for more than 1h"));
    site.is("busy", "stuck");
    site.sh("kill $(cat pid)").code(0);
    until("it has left", || site.sh("rlock status -q").status.success());
}

#[test]
fn unfreeze_has_a_command_for_each_night_of_a_long_freeze() {
    lists_three_nights(&[("20:00", "5d")]);
}

#[test]
fn unfreeze_also_lists_the_nights_of_a_freeze_that_has_run_out() {
    lists_three_nights(&[("20:00", "2d"), ("69:00", "1d")]);
}

/// `freezes` has the start and the length of each freeze.
fn lists_three_nights(freezes: &[(&str, &str)]) {
    let site = Site::<Directory>::new();
    site.at("02:00").sh("rlock run -k job --once-per '0 2 * * *' -- true").code(0);
    for (start, length) in freezes {
        site.at(start).sh(&format!("rlock freeze job --for {length}")).code(0);
    }
    let said = site.at("82:00").sh("rlock unfreeze job").code(0).stdout;
    let commands: Vec<_> = said.lines().filter_map(|line| line.split_once(": rlock run")).collect();
    assert_eq!(commands.len(), 3, "{said}");
    for (_, options) in commands {
        site.sh(&format!("rlock run{}", options.replace("COMMAND", "true"))).code(0);
    }
    site.at("90:00").is_silent();
}
