use kit::{send, until};
use nix::sys::signal::Signal;

use super::{Local, Traced, assert_steps, steps};
use crate::cli::support::github_job::GitHubJob;

#[test]
fn only_the_option_and_the_variable_turn_it_on_without_a_terminal() {
    let fixture = Local::new();
    fixture.write("config", "verbose = true");
    let run = |options: &[&str]| fixture.run("job", &[options, &["true"]].concat());
    for value in ["1", "true", "YES", "on"] {
        assert_steps(&run(&["-qq"]).env("RLOCK_TRACE", value).done().code(0).stderr, &["started true"]);
    }
    for value in ["", "0", "false", "No", "off"] {
        run(&["-v", "--config=config"]).env("RLOCK_TRACE", value).env("RUST_LOG", "trace").done().is(0, "");
    }
    run(&[]).env("RLOCK_TRACE", "maybe").done().assert_message(78, &["RLOCK_TRACE `maybe`", "write true or false"]);
    assert_steps(&run(&["--trace"]).env("RLOCK_TRACE", "0").done().code(0).stderr, &["started true"]);

    fixture.write("config", "trace = true");
    run(&["--config=config"]).done().assert_message(78, &["`trace`"]);
}

#[test]
fn it_names_the_source_of_each_setting() {
    let fixture = Local::new();
    fixture.write("config", format!("url = '{}'\nttl = '1m'\n[keys.job]\nlabel = 'nightly'", fixture.url()));
    let run = |option| fixture.run("job", &["--trace", "--config=config", option, "true"]);
    let overridden = run("--ttl=9s").done().code(0).stderr;
    let parts =
        ["; config config", "from RLOCK_URL, which overrides the config file", "label = nightly, from config:4"];
    assert_steps(&overridden, &parts);
    assert!(!overridden.contains("ttl = "), "{overridden}");

    let mut from_file = run("-x");
    from_file.0.env_remove("RLOCK_URL");
    assert_steps(&from_file.done().code(0).stderr, &[", from config:1", "setting ttl = 1m, from config:2"]);
    assert_steps(&run("--config=missing").done().code(78).stderr, &["; config missing"]);
}

#[test]
fn a_run_that_starts_nothing_says_why() {
    let fixture = Local::new();
    let _holder = fixture.holder_until_go(&[]);
    let _waiter = fixture.waiter("job", 1, &["true"]);
    fixture.run("free", &["--once=done", "--supersede=2", "true"]).done().code(0);
    fixture.run("free", &["--once=failed", "false"]).done().code(1);
    for (line, code, parts) in [
        ("run -k job -w 100ms true", 75, &["gave up waiting after 100ms", "not run: `job` is held by"][..]),
        ("run -k job --max-queue 0 true", 75, &["more than --max-queue", "not run: `job` is held by"]),
        ("acquire --ttl=30s -k job -n", 75, &["not run: `job` is held by"]),
        ("run -k free --once done true", 0, &["not run: `free`: ID `done` was done on "]),
        ("run -k free --once failed --attempts 1 true", 75, &["not run: `free`: ID `failed` has no success"]),
        ("run -k free --supersede=1 true", 75, &["not run: `free`: build 1 is superseded by build 2"]),
        ("run -k free no-such-program", 127, &["not run: the command was not found"]),
    ] {
        let stderr = fixture.rlock(format!("--trace -qq {line}").split(' ')).done().code(code).stderr;
        assert_steps(&stderr, parts);
        assert!(!stderr.contains("started"), "{stderr}");
    }

    let waiter = Traced::start(fixture.run("job", &["true"]));
    waiter.shows("job: waiting at position 2; held by ");
    send(&waiter.pid(), Signal::SIGTERM);
    assert_steps(&waiter.done(None), &["got SIGTERM", "job: left the queue", "not run: a signal ended the wait"]);
}

#[test]
fn once_and_nested_runs_show_their_decisions() {
    let fixture = Local::new();
    let run = fixture.run("job", &["--once=v1", "-c", r#""$R" run -k job true"#]).env("R", kit::binary());
    let stderr = run.env("RLOCK_TRACE", "1").done().code(0).stderr;
    assert_steps(
        &stderr,
        &["`v1` is not done yet", "acquired", "`v1` runs as attempt 1", "`v1` is recorded", "released"],
    );
    assert_steps(&stderr, &["job: works under the enclosing run's lock", "true exited with 0"]);
}

#[test]
fn it_says_who_has_killed_the_command() {
    let fixture = Local::new();
    let run = |options: &[&str]| fixture.run("job", &[&["--trace"], options].concat()).done().stderr;
    assert_steps(&run(&["-c", "kill -9 $$"]), &["sh was killed by SIGKILL, which rlock did not send"]);
    let stubborn = ["--max-runtime=2s", "--kill-after=100ms", "-c", "trap '' TERM; sleep 600"];
    assert_steps(&run(&stubborn), &["sent SIGTERM", "sent SIGKILL", "sh was killed by SIGKILL, which rlock sent"]);

    let holder = Traced::holder(&fixture, &[]);
    send(&holder.pid(), Signal::SIGTERM);
    let story = ["got SIGTERM from pid ", "sent SIGTERM to pid ", "sh was killed by SIGTERM, which rlock sent"];
    assert_steps(&holder.done(None), &story);
}

#[test]
#[ignore = "needs Redis"]
fn a_command_that_the_keeper_has_stopped_shows_its_real_end() {
    let fixture = crate::cli::Fixture::on_server();
    let endings =
        [("exec sleep 600", "by SIGTERM, which rlock sent"), ("trap 'exit 3' TERM; sleep 600", "exited with 3")];
    let holders = endings.map(|(line, ending)| {
        let key = line.len().to_string();
        let holder = Traced::start(fixture.run(&key, &["--ttl=6s", "-c", &format!("echo $$ > {key}; {line}")]));
        let command = fixture.written(&key);
        send(&holder.pid(), Signal::SIGSTOP);
        (holder, command, ending)
    });
    for (holder, command, ending) in holders {
        kit::dies(&command);
        until("its lease has expired", || fixture.keys().is_empty());
        send(&holder.pid(), Signal::SIGCONT);
        assert_steps(&holder.done(Some(79)), &["from the process that guards them", ending]);
    }
}

#[test]
#[ignore = "slow: takes 8 s"]
fn a_wait_for_a_further_key_shows_one_renewal() {
    let fixture = Local::new();
    let _holder = fixture.holder_until_go(&[]);
    let waiter = Traced::start(fixture.run("first", &["-k", "job", "--ttl=6s", "sleep", "600"]));
    waiter.shows("job: waiting");
    for _ in 0..3 {
        let until_ms = fixture.held("first").until_ms;
        until("the first key is renewed", || fixture.held("first").until_ms > until_ms + 1000);
    }
    assert_eq!(waiter.output().matches("first: renewed").count(), 1, "{}", waiter.output());

    fixture.go();
    until("a running command shows each renewal", || waiter.output().matches("first: renewed").count() > 2);
}

#[test]
fn the_renewer_of_a_ci_job_traces_until_the_grant() {
    let fixture = Local::new();
    let mut job = GitHubJob::start(&fixture, "a");
    let output = job.step(r#"all=$(rlock acquire --trace --follow-job -k job 2>&1); echo "$all""#, 0);
    assert_steps(&output, &["store local:", "job: acquired for 30s", "renews the lock until the CI job ends"]);
    assert_eq!(steps(&output).len(), 4, "{output}");
    assert!(fixture.is_held("job"));
    job.finish();
    until("the job's end frees the key", || !fixture.is_held("job"));
}

#[test]
fn fence_traces_its_command() {
    let stderr = Local::new().rlock("fence --trace --state state --token 1 true".split(' ')).done().code(0).stderr;
    assert_steps(&stderr, &["no config file", "started true", "true exited with 0"]);
}

#[test]
fn outside_text_is_escaped() {
    let fixture = Local::new();
    let _holder = fixture.holder_until_go(&["--label", "a\x1b[2J\nb"]);
    let stderr = fixture.run("job", &["--trace", "--skip", "true"]).done().code(0).stderr;
    assert_steps(&stderr, &[r"a\x1b[2J\nb"]);
    assert_eq!(steps(&stderr).len(), stderr.lines().count());
}
