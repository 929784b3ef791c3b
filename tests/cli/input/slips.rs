//! Probable mistakes in keys, IDs and names, which only get a warning, and how `doctor` finds mistakes.

use std::fs::File;
use std::io::{BufRead as _, BufReader};

use kit::{Fate, Proxy};
use nix::pty::openpty;

use super::{Fixture, typed};

const PLACEHOLDERS: [&str; 6] = ["$(TAG)", "${TAG}", "$TAG", "v-{{ .Values.tag }}", "${{ github.sha }}", "v-`date`"];

/// What a successful run of `true` with these `options` says at a terminal.
fn at_terminal(fixture: &Fixture, options: &[&str]) -> String {
    let terminal = openpty(None, None).unwrap();
    let status =
        fixture.rlock([&["run"], options, &["true"]].concat()).0.stderr(terminal.slave.try_clone().unwrap()).status();
    assert!(status.unwrap().success());
    nix::unistd::write(&terminal.slave, b"\0").unwrap();
    let said = BufReader::new(File::from(terminal.master)).split(0).next().unwrap();
    String::from_utf8(said.unwrap()).unwrap()
}

#[test]
fn every_skip_under_an_id_that_may_be_cut_says_so() {
    let fixture = Fixture::new();
    for id in ["deploy-", "deploy_"] {
        let run = |option| fixture.run("job", &[option, "--once", id, "echo"]).done();
        run("--skip").is(0, "\n");
        for option in ["--skip", "--skip", "-n"] {
            run(option).assert_only_message(0, ", but the ID may end where a variable is empty");
        }
    }
    typed(&fixture, "run -k {job}:a --once {v1} echo").is(0, "\n");
    typed(&fixture, "run -k {job}:a --once {v1} echo").is(0, "");
}

#[test]
fn a_slip_is_named_only_at_a_terminal_and_in_doctor() {
    let paths =
        [".lock", "./lock", "../a", "~/a", "tmp/cron.lock", "job.pid"].map(|key| (vec!["-k", key], "relative path"));
    let keys = ["job-", "job_"].map(|key| (vec!["-k", key], "may end where a variable is empty"));
    let others = [
        (vec!["-kjob", "--once=v-", "--again"], "the ID `v-` may end where"),
        (vec!["-kjob", "--name=app_"], "the name `app_` may end where"),
        (vec!["-kjob", "--name=shared runs"], "choose another name"),
    ];
    for (options, words) in paths.into_iter().chain(keys).chain(others) {
        let fixture = Fixture::new();
        let options = [&options[..], &["--skip"]].concat();
        fixture.rlock([&["run"], &options[..], &["echo"]].concat()).done().is(0, "\n");
        for said in [at_terminal(&fixture, &options), typed(&fixture, "doctor --json").code(0).stdout] {
            assert_eq!(said.matches(words).count(), 1, "{options:?}: {said}");
        }
    }
}

#[test]
fn usual_keys_get_no_warning_and_q_silences_it() {
    let fixture = Fixture::new();
    for key in
        ["job/sync", "/run/lock/job.lock", "job:a.lock", "{job}.lock", "example.org", "update-lockfile", "{a}{b}"]
    {
        assert_eq!(at_terminal(&fixture, &["-k", key]), "");
    }
    assert_eq!(at_terminal(&fixture, &["-qk", ".lock"]), "");
}

#[test]
fn doctor_names_a_slip_before_the_first_run_and_until_it_is_corrected() {
    let fixture = Fixture::new();
    fixture.write("config", "[keys.'.lock']\nskip = true\n");
    for line in ["doctor -k .lock", "doctor --config config"] {
        assert!(typed(&fixture, line).code(0).stdout.contains("`.lock` looks like a relative path"), "{line}");
    }
    for line in ["run -k .lock true", "retire .lock", "run -k job --once tag- true", "run -k job --once v1 true"] {
        typed(&fixture, line).code(0);
    }
    let report = typed(&fixture, "doctor").code(0).stdout;
    assert!(!report.contains("`.lock`") && !report.contains("tag-"), "{report}");
}

#[test]
fn doctor_names_an_id_on_record_that_runs_refuse_even_if_the_log_lacks_its_run() {
    let fixture = Fixture::new();
    typed(&fixture, "run -k job --name monthly --once @TAG@ true").code(0);
    for _ in 0..3 {
        typed(&fixture, "run -k job --name other --log-entries 1 true").code(0);
    }
    // What an earlier release has stored.
    let path = fixture.store.path().join("once/job");
    std::fs::write(&path, std::fs::read_to_string(&path).unwrap().replace("@TAG@", "$(TAG)")).unwrap();
    assert!(typed(&fixture, "doctor").code(1).stdout.contains("on `job`, the ID `$(TAG)` has an unexpanded"));
}

#[test]
#[ignore = "needs Redis"]
fn doctor_reports_that_it_had_no_time_for_the_logs() {
    let redis = kit::Fixture::single();
    redis.run("job", &["--once=tag-", "true"]).done().code(0);
    let proxy = Proxy::on_requests(redis.server().port(), |_, request| {
        if String::from_utf8_lossy(request).contains("job:rlock1:log") { Fate::Drop } else { Fate::Pass }
    });
    let done = kit::rlock(["doctor", "--json", "--url", &proxy.url()]).done();
    assert!(done.stdout.contains("no time to check the keys and IDs"), "{done:?}");
}

#[test]
fn a_url_from_the_wrong_variable_is_explained_without_its_password() {
    let unexpanded =
        ["$(compass_url)", "redis://:hunter2@$(HOST):6379", "etcd://h:${PORT}", "postgres://{{.Values.host}}/app"];
    let unexpanded = PLACEHOLDERS.into_iter().chain(unexpanded).map(|url| (url, "unexpanded placeholder"));
    let of_service =
        ["redis://h:tcp://127.0.0.1:1", "redis://tcp://127.0.0.1:1", "postgres://a:hunter2@h:tcp://127.0.0.1:1/app"];
    let others = [("redis://:$hunter2@h:0", "not a number")];
    for (url, words) in unexpanded.chain(of_service.map(|url| (url, "REDIS_SERVICE_PORT"))).chain(others) {
        let done = kit::rlock(["list"]).env("RLOCK_URL", url).done();
        done.assert_only_message(78, words);
        assert!(!done.stderr.contains("hunter2"), "{done:?}");
    }
}

#[test]
fn a_comment_after_a_value_of_a_service_file_is_named() {
    let fixture = Fixture::new();
    for line in ["host=127.0.0.1 # prod", "port=1 # prod", "sslmode=require#prod"] {
        fixture.write("services", format!("[app]\n{line}\n"));
        let list = fixture.rlock(["list", "--url=postgres://?service=app"]).env("PGSERVICEFILE", "services");
        list.done().assert_only_message(64, "put the comment on a line of its own");
    }
}

#[test]
#[ignore = "needs Redis"]
fn neither_a_forbidden_key_nor_another_job_hides_a_slip_from_doctor() {
    let server = kit::Server::start();
    let rlock = |line: &str| kit::rlock(line.split(' ')).env("RLOCK_URL", server.url()).done();
    for line in ["run -k job --once tag- true", "run -k job --name b echo", "run -k other true"] {
        rlock(line).code(0);
    }
    redis::cmd("ACL").arg(&["SETUSER", "default", "resetkeys", "~job*"]).exec(&mut server.connect()).unwrap();
    let done = rlock("doctor");
    assert!(done.stdout.contains("the ID `tag-`"), "{done:?}");
}
