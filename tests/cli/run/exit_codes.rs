//! Codes and signals of the command, rlock's own codes, and `--report`.

use kit::send;
use nix::sys::signal::Signal;

use super::Fixture;
use crate::cli::program;

#[test]
#[ignore = "slow: takes 8 s"]
fn every_code_of_the_command_comes_through() {
    let fixture = Fixture::new();
    for code in 0..=255 {
        fixture.run(&format!("code:{code}"), &["--", "sh", "-c", &format!("exit {code}")]).done().is(code, "");
    }
    assert_eq!(fixture.keys(), Vec::<String>::new());
}

#[test]
fn rlock_dies_of_the_commands_signal() {
    let fixture = Fixture::new();
    for signal in [Signal::SIGTERM, Signal::SIGKILL, Signal::SIGSEGV, Signal::SIGINT, Signal::SIGABRT] {
        let line = format!("kill -{} $$", signal as i32);
        let done = fixture.run("job", &["--", "sh", "-c", &line]).done().died(signal);
        assert_eq!((done.stdout.as_str(), done.stderr.as_str()), ("", ""), "{signal}");
    }
}

#[test]
fn the_output_is_the_commands_alone() {
    let fixture = Fixture::new();
    fixture.run("job", &["--", "echo", "a  b", "$HOME", "--key"]).done().is(0, "a  b $HOME --key\n");
    fixture.run("job", &["-c", "echo one; exit 3"]).done().is(3, "one\n");
    fixture.run("job", &["echo", "-n", "no dashes"]).done().is(0, "no dashes");
}

#[test]
fn a_command_that_cannot_run_is_126_or_127_and_the_store_is_not_asked() {
    let fixture = Fixture::new();
    fixture
        .run("job", &["--", "no-such-command-anywhere"])
        .done()
        .assert_message(127, &["no-such-command-anywhere", "PATH"]);
    fixture.run("job", &["--", "./missing"]).done().assert_message(127, &["./missing"]);
    fixture.write("plain", "text");
    fixture.run("job", &["--", "./plain"]).done().assert_message(126, &["./plain"]);
    fixture.run("job", &["--", "/tmp"]).done().assert_message(126, &["/tmp"]);
    assert_eq!(fixture.keys(), Vec::<String>::new());
}

#[test]
fn busy_is_75_with_the_holder_named() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job:backup", &["--label", "nightly", "--", "sleep", "100"]);
    let done = fixture.run("job:backup", &["-nv", "--", "touch", "ran"]).done();
    let who = "(sleep, nightly) for ";
    let parts = ["rlock: not run: `job:backup` is held by ", who, " (see: rlock inspect ", " job:backup)"];
    done.assert_message(75, &parts);
    fixture
        .run("job:backup", &["-q", "-w", "3s", "--", "touch", "ran"])
        .done()
        .assert_message(75, &["`job:backup`", who, "after 3s"]);
    fixture.run("job:backup", &["-n", "-E", "0", "--", "touch", "ran"]).done().assert_message(0, &["is held by"]);
    fixture.run("job:backup", &["-n", "-E", "9", "-qq", "--", "touch", "ran"]).done().is(9, "");
    fixture.run("job:backup", &["--skip", "--", "touch", "ran"]).done().is(0, "");
    assert!(!fixture.path("ran").exists());
}

#[test]
fn the_report_tells_a_commands_own_75_from_a_busy_lock() {
    let fixture = Fixture::new();
    fixture.run("job", &["--report", "report", "--", "sh", "-c", "exit 75"]).done().is(75, "");
    let holder = fixture.holder("job", &["--", "sleep", "100"]);
    fixture.run("job", &["-n", "--report", "report", "--", "true"]).done().code(75);
    drop(holder);
    let reports = fixture.reports("report");
    let [own, busy] = &reports[..] else { panic!("{reports:?}") };
    assert_eq!(
        (&own["v"], &own["outcome"], &own["code"], &own["key"]),
        (&1.into(), &"ran".into(), &75.into(), &"job".into())
    );
    assert!(
        own["token"].as_u64().unwrap() > 0 && own["held_ms"].is_u64() && own["claim"].as_str().unwrap().len() == 32
    );
    assert_eq!((&busy["outcome"], &busy["code"]), (&"busy".into(), &75.into()));
    assert!(busy["holder"]["pid"].is_u64(), "{busy}");
}

#[test]
fn the_report_records_user_host_and_times() {
    let fixture = Fixture::new();
    fixture.run("job", &["--label", "nightly", "--report", "report", "--", "true"]).done().is(0, "");
    fixture.run("job", &["--label", "nightly", "--report", "report", "--", "./none"]).done().code(127);
    let reports = fixture.reports("report");
    let [ran, not_found] = &reports[..] else { panic!("{reports:?}") };
    assert_eq!((&ran["cmd"], &not_found["cmd"]), (&"true".into(), &"none".into()));
    for report in [ran, not_found] {
        let text = |name: &str| report[name].as_str().unwrap_or_else(|| panic!("{name} in {report}")).to_owned();
        let host = nix::unistd::gethostname().unwrap().into_string().unwrap();
        assert_eq!((text("host"), text("label")), (host, "nightly".into()));
        assert!(!text("user").is_empty() && report["pid"].is_u64(), "{report}");
        let began = text("began_at");
        let ended = text("ended_at");
        assert!(began <= ended && began.len() == ended.len() && began.ends_with('Z'), "{report}");
    }
}

#[test]
fn the_report_tells_rlocks_own_70_and_64_from_the_commands() {
    let fixture = Fixture::new();
    let report = |name| fixture.reports(name).remove(0);
    let run = fixture.run("job", &["--report", "killed", "--", "sh", "-c", "echo in > in; exec sleep 100"]).start();
    fixture.written("in");
    send(&run.keeper(), Signal::SIGKILL);
    run.done().code(70);
    let killed = report("killed");
    assert_eq!((&killed["outcome"], &killed["code"]), (&"failed".into(), &70.into()), "{killed}");
    assert!(killed["why"].as_str().unwrap().contains("keeper"), "{killed}");
    let inner = format!("RLOCK_CLAIM= {} run -k job --report nested -- true", kit::quoted(program()));
    fixture.run("job", &["-c", &inner]).done().code(64);
    let nested = report("nested");
    assert_eq!((&nested["outcome"], &nested["code"]), (&"config".into(), &64.into()), "{nested}");
}

#[test]
fn a_report_that_cannot_be_opened_is_73() {
    let fixture = Fixture::new();
    fixture.run("job", &["--report", "no/such/dir", "--", "touch", "ran"]).done().assert_message(73, &["no/such/dir"]);
    fixture.run("job", &["--report", "fd:77", "--", "touch", "ran"]).done().assert_message(73, &["77"]);
    assert!(!fixture.path("ran").exists());
}

#[test]
fn a_report_that_was_cut_short_does_not_spoil_the_next() {
    for target in ["report", "fd:7 7>>report", "- >>report"] {
        let fixture = Fixture::new();
        let whole = fixture.run("first", &["--report=-", "true"]).done().code(0).stdout;
        fixture.write("report", &whole[..100]);
        fixture.through("sh", &["-c", &format!("exec \"$R\" run -k next --report {target} true")]).done().is(0, "");
        let lines = fixture.lines("report");
        assert_eq!(lines.len(), 2, "{target}: {lines:?}");
        assert_eq!(kit::json_lines(&lines[1])[0]["key"], "next");
    }
}

#[test]
fn the_report_may_go_to_a_descriptor_that_the_command_does_not_see() {
    let fixture = Fixture::new();
    let line = "exec 7>report; exec \"$R\" run -k job --report fd:7 -- sh -c 'ls /proc/self/fd > fds'";
    fixture.through("sh", &["-c", line]).done().is(0, "");
    assert!(!fixture.lines("fds").contains(&"7".to_owned()), "{:?}", fixture.lines("fds"));
    assert_eq!(fixture.report()["outcome"], "ran");
}

kit::core_tests![busy_is_75_with_the_holder_named, rlock_dies_of_the_commands_signal];
