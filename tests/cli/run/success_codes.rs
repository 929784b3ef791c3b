//! `--success-codes`.

use std::os::unix::process::ExitStatusExt as _;

use kit::{Random, until};
use nix::sys::signal::Signal;
use serde_json::{Value, json};

use super::Fixture;

/// These fields of each entry of the log that has an exit code.
fn logged<const N: usize>(fixture: &Fixture, names: [&str; N]) -> Value {
    let entries = fixture.rlock(["history", "--json", "job"]).done().code(0).json();
    let ends = entries.iter().filter(|entry| !entry["code"].is_null());
    ends.map(|entry| json!(names.map(|name| &entry[name])[..])).collect()
}

#[test]
fn a_listed_code_is_a_success_and_stays_on_record() {
    let fixture = Fixture::new();
    let args = ["--success-codes=1,24", "--once=v1", "--report=report", "--keep-stderr", "-c", "echo ran; exit 24"];
    fixture.run("job", &args).done().is(0, "ran\n");
    let report = &fixture.reports("report")[0];
    let reported = ["code", "command_code", "result", "recorded"].map(|name| &report[name]);
    assert_eq!(json!(reported), json!([0, 24, "succeeded", true]));
    assert_eq!(logged(&fixture, ["code", "command_code", "result", "unknown"]), json!([[0, 24, "succeeded", {}]]));
    fixture.run("job", &args).done().is(0, "");
    assert!(fixture.rlock(["history", "job"]).done().code(0).stdout.contains("succeeded, exit 24"));
    fixture.rlock(["status", "-q"]).done().is(0, "");
    let verbose = fixture.run("job", &["-v", "--success-codes=1,3", "false"]).done().code(0);
    assert!(verbose.stderr.contains("exited with 1, which counts as 0"), "{verbose:?}");
}

#[test]
fn with_any_other_options_a_listed_code_acts_as_0_does() {
    const OPTIONS: [&str; 8] = [
        "--once=v1",
        "--once=v2 --attempts=1",
        "--hold-tree",
        "--keep-stderr",
        "--max-runtime=1h",
        "-n",
        "-q",
        "--skip",
    ];
    let mut random = Random::new(kit::seed());
    let [listed, plain] = [Fixture::new(), Fixture::new()];
    for turn in 0..12 {
        let options = [random.pick(&OPTIONS[..2]), random.pick(&OPTIONS[2..5]), random.pick(&OPTIONS[5..])];
        let options = options[usize::from(!random.one_in(3))..].join(" ");
        let code = random.pick(&[0, 1, 2, 24, 75, 255]);
        let inner = random.pick(&["", r#""$R" run -k job"#]);
        let outcome = |fixture: &Fixture, list: &str, code: u8| {
            let run = format!(r#""$R" run -k job {options} --metrics - {list} {inner} sh -c 'exit {code}'"#);
            let done = fixture.through("sh", &["-c", &run]).done();
            let is_result = |line: &&str| line.starts_with("rlock_run_result") || line.starts_with("rlock_run_exit");
            let metrics: Vec<_> = done.stdout.lines().filter(is_result).map(String::from).collect();
            (done.status.code(), metrics, logged(fixture, ["code", "result", "cause"]))
        };
        let counted = if [1, 24, 255].contains(&code) { 0 } else { code };
        let with_list = outcome(&listed, "--success-codes '1, 24,255'", code);
        assert_eq!(with_list, outcome(&plain, "", counted), "turn {turn}: {options} {inner} {code}");
    }
}

#[test]
fn only_the_commands_own_exit_is_covered() {
    const LIST: &str = "--success-codes=9,24,75,79,124,126,127,137";
    let fixture = Fixture::new();
    fixture.run("job", &[LIST, "./none"]).done().code(127);
    fixture.run("job", &[LIST, "/dev/null"]).done().code(126);
    assert_eq!(fixture.run("job", &[LIST, "-c", "kill -KILL $$"]).done().status.signal(), Some(9));
    fixture.run("job", &[LIST, "--max-runtime=1s", "--hold-tree", "-c", "sleep 100 & exit 24"]).done().code(124);
    let holder = fixture.holder("job", &[LIST, "-c", "trap 'exit 24' TERM; touch ready; sleep 100 & wait"]);
    until("the trap is set", || fixture.path("ready").exists());
    fixture.run("job", &[LIST, "-n", "true"]).done().code(75);
    fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
    holder.done().code(79);
    let codes = logged(&fixture, ["code", "command_code"]);
    assert_eq!(codes, json!([127, 126, 137, 124, 75, 79].map(|code| json!([code, null]))));
}

#[test]
fn a_command_that_was_told_to_stop_has_not_succeeded() {
    let fixture = Fixture::new();
    let line = "trap 'exit 24' TERM; touch ready; sleep 100 & wait";
    let run = fixture.holder("job", &["--success-codes=24", "--once=v1", "-c", line]);
    until("the trap is set", || fixture.path("ready").exists());
    kit::send(&run.pid().to_string(), Signal::SIGTERM);
    assert!(run.done().code(0).stderr.contains("it may run again"));
    assert_eq!(logged(&fixture, ["command_code", "result", "cause"]), json!([[24, "failed", "stopped"]]));
    fixture.run("job", &["--once=v1", "echo", "again"]).done().is(0, "again\n");
}

#[test]
fn a_step_with_a_listed_code_is_no_failure() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let job = r#"export RLOCK_CLAIM=$("$R" acquire --ttl=30s -q -k job)
        "$R" run -k job --success-codes 1 false; "$R" release $RLOCK_CLAIM"#;
    fixture.through("bash", &["-ec", job]).done().is(0, "");
    assert_eq!(logged(&fixture, ["event", "code", "command_code"])[0], json!(["step", 0, 1]));
    fixture.rlock(["status", "-q"]).done().is(0, "");
}

#[test]
fn a_table_takes_the_list_in_any_form() {
    let fixture = Fixture::new();
    let run = |args: &[&str]| fixture.run("job", &[&["--config=config"], args, &["-c", "exit 24"]].concat()).done();
    for list in ["24", "[1, 24]", "'1,24'", "['24']", "[1, '20-24']"] {
        fixture.write("config", format!("[keys.job]\nsuccess-codes = {list}"));
        run(&[]).is(0, "");
    }
    run(&["--success-codes=1"]).is(24, "");
    run(&["--unset=success-codes"]).is(24, "");
    run(&["--success-codes=1-23"]).is(24, "");
    run(&["--success-codes=24", "--success-codes=1"]).is(0, "");
    run(&["--success-codes=24-1"]).assert_only_message(64, "`24-1` is not a list of exit codes");
    for (list, why) in [("[256]", "from 0 to 255"), ("[2.4]", "a list of whole numbers")] {
        fixture.write("config", format!("[keys.job]\nsuccess-codes = {list}"));
        run(&[]).assert_only_message(78, why);
    }
}
