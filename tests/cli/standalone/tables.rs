//! Tables on a terminal of 80 columns, and in a pipe.

use kit::{Directory, Fixture};
use rlock::text::columns;

use crate::cli::support::tmux::{Terminal, raw};

const HOST: &str = "ip-10-120-33-207.eu-central-1.compute.internal";
const KEY: &str = "job:reports:europe";

/// A key with a holder on a cloud host, and a force-released run before it.
fn busy_fixture() -> Fixture<Directory> {
    let fixture = Fixture::new();
    let script = format!(
        "hostname {HOST}; take() {{ \"$R\" acquire -k {KEY} --ttl 2h --label 'nightly export of all regions'; }}; \
         take; \"$R\" force-release -y --reason 'the export hangs on a mount that has gone away' {KEY}; take"
    );
    fixture.through("unshare", &["--uts", "sh", "-ec", &script]).done().code(0);
    fixture
}

/// What `rlock` with these arguments prints on a terminal of 80 columns.
#[track_caller]
fn on_terminal(fixture: &Fixture<Directory>, args: &str) -> String {
    raw(fixture, &format!(r#"stty cols 80 rows 24; NO_COLOR=1 "$R" {args}"#), 0).replace('\r', "")
}

#[test]
#[ignore = "needs root"]
fn no_table_wraps_and_only_a_terminal_gets_a_shorter_holder() {
    let fixture = busy_fixture();
    let [list, history, stats] = ["list", &format!("history {KEY}"), "stats"].map(|args| on_terminal(&fixture, args));
    for table in [&list, &history, &stats, &on_terminal(&fixture, &format!("inspect {KEY}"))] {
        assert!(table.lines().all(|line| columns(line) <= 80), "{table}");
    }
    let row: Vec<_> = list.lines().nth(1).unwrap().split_whitespace().collect();
    assert!(
        matches!(row[..], [KEY, "exclusive", holder, .., "1h59m", "0"] if holder.starts_with("root@ip-10-120-33-207")),
        "{list}"
    );
    let words = history.split_whitespace().collect::<Vec<_>>().join(" ");
    assert!(words.contains("the export hangs on a mount that has gone away"), "{history}");
    assert!(stats.contains("europe") && stats.contains("LAST FAILURE"), "{stats}");
    for args in [&["list"][..], &["history", KEY]] {
        let piped = fixture.rlock(args).done().code(0).stdout;
        assert!(piped.contains(HOST) && piped.contains("all regions, rlock pid ") && !piped.contains('…'), "{piped}");
    }
}

#[test]
#[ignore = "needs root and tmux"]
fn a_watch_keeps_its_numbers_and_q_leaves_it() {
    let fixture = busy_fixture();
    let terminal = Terminal::open(&fixture);
    terminal.resize(80, 24);
    for (args, last) in [("list", "1h59m  0"), (&*format!("inspect {KEY}"), "all regions, rlock pid ")] {
        terminal
            .line(&format!(r#"clear; stty -g > modes; "$R" {args} --watch; echo left $? $(stty -g | cmp - modes)"#));
        terminal.shows(last);
        terminal.key("q");
        assert_eq!(terminal.shows("left 0").trim(), "left 0");
    }
}

#[test]
fn only_a_terminal_is_told_that_nothing_matched() {
    let fixture = Fixture::<Directory>::new();
    fixture.run("job", &["true"]).done().is(0, "");
    for (args, what) in [
        ("list", "no key is held or awaited"),
        ("list db:1", "no key that matches `db:1` is held or awaited"),
        ("stats db:1", "no key that matches `db:1` has a log"),
        ("history --failed job", "no entry matches the options"),
    ] {
        assert_eq!(on_terminal(&fixture, args), format!("rlock: {what} in {}\n", fixture.name()));
        assert_eq!(on_terminal(&fixture, &format!("{args} --json")), "");
        fixture.rlock(args.split(' ')).done().is(0, "");
    }
}

#[test]
fn an_unknown_zone_means_utc() {
    let fixture = Fixture::<Directory>::new();
    // The C library would guess when summer time begins.
    let in_zone = |line: &str| fixture.rlock(line.split(' ')).env("TZ", "AAA-1BBB").done();
    let run = in_zone("run -k job --once-per=day true");
    run.assert_message(0, &["TZ=AAA-1BBB is not known here", "periods count in UTC;"]);
    let history = in_zone("history job --since=yesterday");
    history.assert_message(0, &["TZ=AAA-1BBB is not known here", "dates count in UTC;"]);
    assert!(history.stdout.contains("(TIME is in UTC)"), "{history:?}");
}

#[test]
fn history_names_its_time_zone() {
    let fixture = Fixture::<Directory>::new();
    fixture.run("job", &["true"]).done().is(0, "");
    for (zone, name) in [("UTC0", "UTC"), ("IST-5:30", "UTC+05:30"), ("NST3:30", "UTC-03:30")] {
        let piped = fixture.rlock(["history", "job"]).env("TZ", zone).done().code(0).stdout;
        assert!(piped.lines().next().unwrap().ends_with(&format!("DETAILS  (TIME is in {name})")), "{piped}");
        let shown = raw(&fixture, &format!(r#"TZ={zone} "$R" history job"#), 0);
        assert!(shown.starts_with(&format!("TIME ({name}) ")), "{shown}");
    }
}

#[test]
#[ignore = "needs root"]
fn hosts_that_differ_only_at_the_end_stay_distinct() {
    const LONG: &str = "frontend-production-eu-central-application";
    for (hosts, ends) in [
        (["web1.eu.example".into(), "web1.us.example".into()], ["web1.eu", "web1.us"]),
        ([format!("{LONG}-01.example"), format!("{LONG}-02.example")], ["n-01", "n-02"]),
    ] {
        let fixture = Fixture::<Directory>::new();
        for (at, host) in hosts.iter().enumerate() {
            let script = format!(
                r#"hostname {host}; "$R" run -k {KEY}:{at} false ||
                "$R" acquire -k {KEY}:{at} --ttl 2h --label 'nightly export'"#
            );
            fixture.through("unshare", &["--uts", "sh", "-ec", &script]).done().code(0);
        }
        for args in ["list", "history", "status || true"] {
            let table = on_terminal(&fixture, args);
            // A command is never wrapped.
            let has_command =
                |line: &str| ["    rlock ", "For advice, pass a key: rlock "].iter().any(|it| line.starts_with(it));
            assert!(table.lines().all(|line| columns(line) <= 80 || has_command(line)), "{table}");
            // A detail is wrapped.
            let joined: String = table.split_whitespace().collect();
            assert!(ends.iter().all(|end| joined.contains(end)), "{table}");
        }
    }
}

#[test]
#[ignore = "needs tmux"]
fn a_watched_local_store_has_no_hint_about_other_programs() {
    let fixture = kit::Fixture::<kit::Directory>::new();
    let terminal = crate::cli::support::tmux::Terminal::running(&fixture, r#""$R" list --watch"#);
    let screen = terminal.shows("no key is held or awaited");
    assert!(!screen.contains("other programs"), "{screen}");
}
