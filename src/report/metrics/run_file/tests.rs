use std::collections::BTreeSet;

use kit::Random;
use proptest::prelude::*;
use tempfile::TempDir;

use super::*;
use crate::claim::{Limit, Owner};
use crate::job::{ALREADY_DONE, Cause, Configured, Health, History};
use crate::report::metrics::{Exposition, name_label};

const HOUR_MS: u64 = 3_600_000;
const SEEDS: u64 = 25;

/// A job's name, whether its run was shared, and when it failed.
type Shown = BTreeSet<(Option<String>, bool, u64)>;

/// A host that runs jobs on one key, with `--metrics`.
struct Host {
    directory: TempDir,
    path: PathBuf,
    key: Key,
}

impl Host {
    /// An empty `file` gives `--metrics` the directory.
    fn new(file: &str) -> Self {
        let directory = TempDir::new().unwrap();
        Self { path: directory.path().join(file), directory, key: Key::parse("db").unwrap() }
    }

    fn write(&self, entry: &LogEntry, done_ms: Option<u64>) {
        let step_of = entry.id.filter(|_| entry.is_step());
        let run = MeasuredRun { entry: entry.clone(), step_of, done_ms, emptying: None };
        write(&self.path, &|_| "rlock_run_renewals 0\n".into(), slice::from_ref(&self.key), &run).unwrap();
    }

    fn files(&self) -> Vec<PathBuf> {
        fs::read_dir(self.directory.path()).unwrap().map(|file| file.unwrap().path()).collect()
    }

    fn text(&self) -> String {
        self.files().iter().map(|file| read(file)).collect()
    }

    fn failures(&self) -> Shown {
        let open = failure_gauge::read(&self.text(), &self.key).into_iter().filter(|sample| sample.at_ms > 0);
        open.map(|sample| (sample.name, sample.is_shared, sample.at_ms)).collect()
    }

    fn failed_hours(&self) -> Vec<u64> {
        self.failures().into_iter().map(|(.., at_ms)| at_ms / HOUR_MS).collect()
    }

    /// Leaves what 0.8.0 would write in a skipped run.
    fn forget_excerpts(&self) {
        for file in self.files() {
            let text = read(&file);
            let kept: Vec<_> = text.lines().filter(|line| !line.starts_with(EXCERPTS)).collect();
            fs::write(file, kept.join("\n")).unwrap();
        }
    }
}

fn job(program: &str) -> Owner {
    let args = Some(program.bytes().map(u64::from).sum());
    Owner { host: Some("web1".into()), cmd: Some(program.into()), args, ..Owner::default() }
}

fn daily(program: &str) -> Owner {
    Owner { expect_ms: Some(26 * HOUR_MS), ..job(program) }
}

fn named(name: &str, owner: Owner) -> Owner {
    Owner { once_name: Some(name.into()), ..owner }
}

fn ended(at_ms: u64, owner: &Owner, end: LogEntry) -> LogEntry {
    let id = Some(ClaimId::from_bits(at_ms.into()));
    LogEntry { at_ms, id, limit: Some(Limit::EXCLUSIVE), held_ms: Some(0), metadata: owner.to_members(), ..end }
}

fn exit(hour: u64, owner: &Owner, code: u8) -> LogEntry {
    ended(hour * HOUR_MS, owner, LogEntry::finished(ExitKind::Ok, code))
}

/// The latest failure of each job and kind of lock, among those that `status`, `check` and `metrics` report.
fn reported(log: &History) -> Shown {
    let configured = Configured::default();
    let mut latest = BTreeMap::new();
    for failure in Health::new(log, Vec::new(), false, &configured).failures() {
        let name = failure.line.given_name().map(String::from);
        latest.entry((name, failure.run.is_reader())).or_insert(failure.run.at_ms);
    }
    latest.into_iter().map(|((name, is_shared), at_ms)| (name, is_shared, at_ms)).collect()
}

fn random_end(random: &mut Random) -> LogEntry {
    let busy = LogEntry::finished(ExitKind::Busy, 75);
    match random.below(16) {
        0 => busy,
        1 => busy.with_cause(Some(Cause::TimedOut)),
        2 => LogEntry::finished(ExitKind::NotFound, 127),
        3 => LogEntry::finished(ExitKind::Lost, 79),
        4 => LogEntry::finished(ExitKind::Ok, 143).with_cause(Some(Cause::Stopped)),
        5..8 => LogEntry::finished(ExitKind::Ok, 2),
        _ => LogEntry::finished(ExitKind::Ok, 0),
    }
}

fn random_schedule(random: &mut Random, owner: Owner) -> Owner {
    match random.below(5) {
        0 | 1 => owner,
        2 => Owner { expect_ms: Some(random.pick(&[26, 192]) * HOUR_MS), ..owner },
        _ => {
            let hour = random.below(2);
            let schedule = Some(format!("0 {hour} * * *"));
            Owner { expect_ms: Some(24 * HOUR_MS), due_ms: Some(1), timetable: Some(hour + 7), schedule, ..owner }
        }
    }
}

/// Writes 40 `runs` to the metrics and to a log, and compares the two after each.
fn assert_agreement(seed: u64, file: &str, mut runs: impl FnMut(&mut Random, u64) -> LogEntry) {
    let mut random = Random::of(&[seed]);
    let host = Host::new(file);
    let mut log = History::default();
    // The metrics cannot know whether a key has only readers.
    log.totals.has_writer = true;

    for number in 0..40 {
        log.now_ms += random.pick(&[1, HOUR_MS, 11 * HOUR_MS]);
        let entry = runs(&mut random, log.now_ms);
        host.write(&entry, None);
        log.entries.extend(log.totals.add(entry, true));
        assert_eq!(host.failures(), reported(&log), "seed {seed}, run {number}: {:#?}", log.entries);
    }
}

#[test]
fn a_file_agrees_with_status_on_any_runs_of_one_host() {
    for seed in 0..SEEDS {
        assert_agreement(seed, "db.prom", |random, at_ms| {
            let owner = job(random.pick(&["backup", "vacuum", "true"]));
            let once_name = random.pick(&[None, None, Some("dump"), Some("prune")]).map(String::from);
            let once = random.pick(&[None, None, Some("v1"), Some("v2")]).map(String::from);
            let owner = random_schedule(random, Owner { once, once_name, ..owner });
            let limit = Some(if random.one_in(5) { Limit::SHARED } else { Limit::EXCLUSIVE });
            let end = random_end(random);
            let end = match random.below(12) {
                0 | 1 if !end.is_skip() => end.into_step(),
                2 => LogEntry::finished(ExitKind::Usage, 64).with_cause(Some(Cause::UnnamedJob)),
                _ => end,
            };
            LogEntry { limit, ..ended(at_ms, &owner, end) }
        });
    }
}

/// A run reads only its own file and that without a name, so each named job keeps to one kind of lock.
#[test]
fn a_directory_agrees_with_status_on_a_crontab_and_manual_runs() {
    for seed in 0..SEEDS {
        let mut crontab = Vec::new();
        assert_agreement(seed, "", |random, at_ms| {
            if crontab.is_empty() {
                let lines = [job("backup"), job("vacuum"), named("dump", job("dump")), named("prune", job("vacuum"))];
                crontab.extend(lines.map(|line| random_schedule(random, line)));
                crontab.extend([job("backup"), job("true"), named("dump", job("repair"))]);
                crontab[3].args = Some(1);
            }
            let line = random.pick(&crontab);
            ended(at_ms, &line, random_end(random))
        });
    }
}

#[test]
fn a_run_that_finds_its_id_done_ends_only_the_failures_before_that_success() {
    let host = Host::new("db.prom");
    let line = Owner { once: Some("v1".into()), ..job("deploy") };
    let done = LogEntry { outcome: Some(ALREADY_DONE.into()), ..LogEntry::finished(ExitKind::Busy, 0) };
    host.write(&exit(2, &line, 1), None);

    host.write(&ended(4 * HOUR_MS, &line, done.clone()), Some(HOUR_MS));
    assert_eq!(host.failed_hours(), [2]);
    host.write(&ended(5 * HOUR_MS, &line, done), Some(3 * HOUR_MS));
    assert_eq!(host.failed_hours(), [0; 0]);
}

#[test]
fn the_files_have_nothing_that_only_the_store_may_show() {
    let host = Host::new("");
    let [label, user, name] = [(); 3].map(|()| Some("hush".to_owned()));
    let owner = Owner { label, user, host: name, ..daily("backup") };
    let failure = exit(1, &owner, 2).with_stderr(Some("hush")).with_stopped_work(Some("hush".into()));
    host.write(&LogEntry { by: Some("hush".into()), ..failure }, None);
    host.write(&exit(2, &job("hush"), 127), None);

    assert_eq!(host.failed_hours(), [2]);
    assert!(host.text().contains("backup") && !host.text().contains("hush"), "{}", host.text());
}

#[test]
fn the_failures_in_a_file_of_0_8_stay_until_their_own_success() {
    let host = Host::new("db.prom");
    let text = r#"rlock_run_last_failure_timestamp_seconds{key="db",shared="false"} 7200.0
rlock_run_last_failure_timestamp_seconds{key="db",shared="true"} 0.0
rlock_run_last_failure_timestamp_seconds{key="db",name="dump",shared="false"} 10800.0
# The run without a name: {"program":"vacuum","args":2,"schedule":null,"once":null,"earlier":[[{"program":"backup","args":1,"schedule":93600000,"once":null},3600000]]}
"#;
    fs::write(&host.path, text).unwrap();

    for (hour, line, left) in [
        (4, job("sleep"), &[2, 3][..]),
        (5, job("vacuum"), &[1, 3]),
        (50, named("prune", job("prune")), &[1, 3]),
        (51, daily("backup"), &[3]),
        (52, named("dump", daily("dump")), &[]),
    ] {
        host.write(&exit(hour, &line, 0), None);
        assert_eq!(host.failed_hours(), left, "{hour}");
    }
}

#[test]
fn failures_survive_if_0_8_replaces_the_files_after_each_run() {
    for file in ["db.prom", ""] {
        let host = Host::new(file);
        let nightly = Owner { timetable: Some(7), schedule: Some("0 2 * * *".into()), ..daily("backup") };
        for (run, left) in [
            (exit(1, &nightly, 2), &[1][..]),
            (exit(2, &job("vacuum"), 2), &[2]),
            (exit(3, &named("dump", job("dump")), 2), &[2, 3]),
            (exit(4, &job("vacuum"), 0), &[1, 3]),
            (exit(50, &named("dump", job("dump")), 0), &[1]),
            (exit(51, &nightly, 0), &[]),
            (exit(52, &job("deploy"), 2).into_step(), &[52]),
            (LogEntry { at_ms: 53 * HOUR_MS, ..exit(52, &job("deploy"), 0).into_step() }, &[52]),
            (exit(54, &job("deploy"), 0).into_step(), &[]),
        ] {
            host.write(&run, None);
            assert_eq!(host.failed_hours(), left, "{file}: {run:?}");
            host.forget_excerpts();
        }
    }
}

#[test]
fn a_file_of_0_8_keeps_a_readers_failure_and_ends_a_typo() {
    for (is_shared, author, left) in [
        (true, r#"{"program":"report","args":1,"schedule":null}"#, &[2][..]),
        (false, r#"{"program":null,"args":1,"schedule":7}"#, &[]),
    ] {
        let host = Host::new("db.prom");
        let gauge = format!(r#"rlock_run_last_failure_timestamp_seconds{{key="db",shared="{is_shared}"}} 7200.0"#);
        fs::write(&host.path, format!("{gauge}\n# The run without a name: {author}\n")).unwrap();
        host.write(&exit(3, &named("dump", job("dump")), 0), None);
        assert_eq!(host.failed_hours(), left, "{author}");
    }
}

#[test]
fn the_failure_of_a_job_that_no_longer_runs_ends_after_a_week_and_two_periods() {
    let host = Host::new("");
    let successor = Owner { expect_ms: Some(24 * HOUR_MS), args: Some(1), ..job("backup") };
    host.write(&exit(1, &daily("backup"), 2), None);
    for (hour, left) in [(221, &[1][..]), (222, &[])] {
        host.write(&exit(hour, &successor, 0), None);
        assert_eq!(host.failed_hours(), left, "{hour}");
    }
}

#[test]
fn a_job_that_gets_a_name_leaves_no_gauge_that_grows_old() {
    let host = Host::new("");
    host.write(&exit(1, &daily("backup"), 0), None);
    host.write(&exit(2, &named("dump", job("backup")), 0), None);
    assert_eq!(host.text().matches("rlock_run_renewals").count(), 1);
}

proptest! {
    #[test]
    fn another_key_is_found_whatever_its_name(name in r#"[a"\\ ü=,]{1,12}"#, job: Option<String>, junk: String) {
        let keys = ["own", &name].map(|key| Key::parse(key).unwrap());
        let mut old = Exposition { name: "run_exit_code", text: junk + "\n", job: name_label(job.as_deref()) };
        for key in &keys {
            old.sample("", key.as_str(), "", 0);
        }
        prop_assert_eq!([other_key(&old.text, &keys[..1]), other_key(&old.text, &keys)], [Some(name), None]);
    }

    #[test]
    fn each_job_has_a_file_of_its_own(start in "[/ü.]{0,150}", one in key_and_name(), other in key_and_name()) {
        let [first, second] = [&one, &other]
            .map(|(end, name)| file_name(&Key::parse(&format!("{start}{end}")).unwrap(), name.as_deref()));
        prop_assert!(first.len() <= 255 && !first.contains('/'));
        prop_assert_eq!(first == second, one == other);
    }

    #[test]
    fn a_failure_reads_back_whatever_the_key_and_the_name(
        key in r#"[a"\\ ü=,]{1,12}"#,
        once_name in prop::option::of(r#"[a"\\ ü=,}]{1,12}"#),
        at_ms in 1..1_u64 << 44,
        has_excerpts: bool,
        junk: String,
    ) {
        let host = Host { key: Key::parse(&key).unwrap(), ..Host::new("db.prom") };
        fs::write(&host.path, junk).unwrap();
        let line = Owner { once_name: once_name.clone(), ..job("backup") };
        let success = LogEntry::finished(ExitKind::Ok, 0);
        let failed = Shown::from([(once_name, false, at_ms)]);

        for (run, left) in [
            (ended(at_ms, &line, LogEntry::finished(ExitKind::Ok, 1)), &failed),
            (ended(at_ms + 1, &line, LogEntry::finished(ExitKind::Busy, 75)), &failed),
            (LogEntry { limit: Some(Limit::SHARED), ..ended(at_ms + 2, &line, success.clone()) }, &failed),
            // The clock has been set back.
            (ended(at_ms - 1, &line, success), &Shown::new()),
        ] {
            host.write(&run, None);
            prop_assert_eq!(&host.failures(), left);
            if !has_excerpts {
                host.forget_excerpts();
            }
        }
    }
}

/// The end of a key, and a job's name.
fn key_and_name() -> impl Strategy<Value = (String, Option<String>)> {
    ("[a/%@]{1,3}", prop::option::of("[a@]{1,2}"))
}

#[test]
fn a_directory_shows_a_weekly_line_that_is_never_found_beside_a_named_job() {
    let host = Host::new("");
    for (day, failed_hours) in [(0, &[][..]), (7, &[7 * 24])] {
        host.write(&exit(day * 24, &job("bakcup"), 127), None);
        host.write(&exit(day * 24 + 1, &named("dump", job("dump")), 0), None);
        assert_eq!(host.failed_hours(), failed_hours);
        host.write(&exit(day * 24 + 49, &named("dump", job("dump")), 0), None);
        assert!(host.failed_hours().is_empty());
    }
}
