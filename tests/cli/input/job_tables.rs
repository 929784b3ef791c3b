//! The tables of the config file, and settings in the wrong place.

use std::io::{BufRead as _, BufReader};

use kit::{Directory, Done, Fixture};

use crate::cli::program;

const CONFIG: &str = r#"label = "top"
wait = "1h"
[keys."job*"]
label = "glob"
max-runtime = "1h"
[keys.job]
label = "exact"
once-per = "200d"
skip = true
[keys.other]
max-runtime = "2h"
"#;

pub(super) fn configured(text: &str) -> Fixture<Directory> {
    let fixture = Fixture::new();
    fixture.write("config", text);
    fixture
}

/// rlock with the arguments in `line`, in which the word `rlock` stands for its path.
pub(super) fn rlock(fixture: &Fixture<Directory>, line: &str) -> Done {
    fixture
        .rlock(line.split(' ').map(|word| if word == "rlock" { program() } else { word }))
        .env("RLOCK_CONFIG", "config")
        .done()
}

#[test]
fn the_command_line_overrides_the_key_its_glob_and_the_top_level() {
    let fixture = configured(CONFIG);
    for (options, label) in [
        ("x", Some("top")),
        ("job2", Some("glob")),
        ("job", Some("exact")),
        ("job --label own", Some("own")),
        ("job --unset label", None),
    ] {
        assert_eq!(rlock(&fixture, &format!("run --report - -k {options} true")).json()[0]["label"].as_str(), label);
    }
    let doctor = rlock(&fixture, "doctor -k job --ttl 1m").stdout.split_whitespace().collect::<Vec<_>>().join(" ");
    for row in ["label exact config:7", "max-runtime 1h config:5", "ttl 1m the command line"] {
        assert!(doctor.contains(row) && !doctor.contains("wait 1h"), "{doctor}");
    }
}

#[test]
fn a_job_runs_once_and_skips_unless_the_command_line_says_otherwise() {
    let fixture = configured(CONFIG);
    for (options, out) in
        [("-q", "ran\n"), ("-q", ""), ("--unset once-per", "ran\n"), ("--again", "ran\n"), ("-s", "ran\n")]
    {
        rlock(&fixture, &format!("run -k job {options} echo ran")).is(0, out);
    }
    let nested = "run -k job --unset once-per rlock run -k job";
    rlock(&fixture, &format!("{nested} echo ran")).is(0, "ran\n");
    rlock(&fixture, &format!("{nested} --expect 1h true")).assert_only_message(0, "does not count for --expect");
    let _holder = fixture.holder_until_go(&[]);
    rlock(&fixture, "run -k job --once v1 -E 9 true").is(9, "");
    rlock(&fixture, "run -k job --once v1 true").is(0, "");
    rlock(&fixture, "run -k job --once v1 -w 0.1 true").assert_only_message(75, "is held");
    // With exit code 0 their callers would go on.
    fixture.write("config", "nonblock = true\n[keys.job]\nskip = true");
    rlock(&fixture, "acquire --ttl=30s -k job").assert_only_message(75, "is held");
    fixture.through("sh", &["-c", r#"exec 9> file; "$R" hold --config config -k job 9; exit"#]).done().code(75);
}

#[test]
fn an_overridden_value_does_not_come_back_in_a_nested_run() {
    let fixture = configured("max-runtime = '1ms'\nlabel = 'top'\n[keys.job]\nmax-runtime = '1h'\nlabel = false");
    let report = rlock(&fixture, "run -k job rlock run -k job --report - sleep 0.2").code(0);
    assert_eq!(report.json()[0]["label"].as_str(), None);
    fixture.write("config", "max-runtime = '1ms'\n[keys.job]\nmax-runtime = '1h'");
    rlock(&fixture, "run -k job rlock run -k job sleep 0.2").is(0, "");
    fixture.write("config", "max-runtime = '1h'\n[keys.job]\nmax-runtime = '1ms'");
    rlock(&fixture, "run -k job --max-runtime 1h rlock run -k job sleep 0.2").is(0, "");
}

#[test]
fn an_overridden_wait_does_not_come_back_when_a_closer_one_is_left_out() {
    let fixture = configured("wait = '1h'\n[keys.'*']\nnonblock = true\n[keys.job]\nskip = true");
    let _holder = fixture.holder_until_go(&[]);
    for line in ["run -k job --unset skip true", "run -k job -s true", "acquire --ttl=30s -k job"] {
        rlock(&fixture, line).assert_only_message(75, "is held");
    }
}

fn hold(fixture: &Fixture<Directory>, options: &str) -> Done {
    let script = format!(r#"exec 9> file; "$R" hold --config config -k job {options} 9 || exit; "$R" hold -u 9"#);
    fixture.through("sh", &["-c", &script]).done()
}

#[test]
fn hold_with_skip_does_not_wait_and_does_not_let_its_script_go_on() {
    let fixture = configured("wait = 2\n[keys.job]\nskip = true");
    hold(&fixture, "").is(0, "");
    let _holder = fixture.holder_until_go(&[]);
    hold(&fixture, "").is(75, "");
    hold(&fixture, "-w 0.1").assert_only_message(75, "is held");
}

#[test]
fn hold_names_what_it_ignores_to_a_person_but_not_to_cron() {
    let lines = "keep-stderr = true\non-lost = 'pause'\nreport = '-'\n";
    let fixture = configured(&format!("[keys.job]\nonce-per = 'day'\n{lines}"));
    let words = ["hold ignores", "`once-per` (config:2)", "--unset keep-stderr,once-per,on-lost,report"];
    let at_terminal = |options: &str| {
        let terminal = nix::pty::openpty(None, None).unwrap();
        let path = nix::unistd::ttyname(&terminal.slave).unwrap();
        let hold = format!("\"$R\" hold --config config -k job {options} 9");
        let line = format!("exec 9> file 2> {}; {hold} && echo end >&2", kit::quoted(&path));
        fixture.through("sh", &["-c", &line]).done().code(0);
        let lines = BufReader::new(std::fs::File::from(terminal.master)).lines().map(Result::unwrap);
        lines.take_while(|line| line != "end").collect::<String>()
    };
    let shown = at_terminal("");
    assert!(words.iter().all(|word| shown.contains(word)), "{shown}");
    assert_eq!(at_terminal("--unset keep-stderr,once-per,on-lost,report"), "");
    hold(&fixture, "").is(0, "");
    assert_eq!(rlock(&fixture, "acquire --ttl=30s -k job").code(0).stderr, "");
    for head in ["", "[keys.'j*']\n"] {
        let fixture = configured(&format!("{head}{lines}"));
        hold(&fixture, "").is(0, "");
        assert!(hold(&fixture, "-v").code(0).stderr.contains("hold ignores `keep-stderr`"));
        let settings = &rlock(&fixture, "doctor -k job --json").json()[0]["settings"];
        assert_eq!(settings[0]["subcommands"], serde_json::json!(["run"]));
    }
}

#[test]
fn a_job_can_opt_out_of_its_glob() {
    for name in ["expect", "once-per"] {
        let fixture = configured(&format!("[keys.'job*']\n{name} = '200d'\n[keys.job]\n{name} = false"));
        for key in ["job", "job", "job2"] {
            rlock(&fixture, &format!("run -k {key} echo ran")).is(0, "ran\n");
        }
        let jobs = rlock(&fixture, "status --json").code(0).json();
        assert_eq!(jobs.iter().map(|job| job["expect_ms"].is_null()).collect::<Vec<_>>(), [true, false]);
        rlock(&fixture, "retire -q job").is(0, "");
        fixture.write("config", format!("[keys.job]\n{name} = 'never'"));
        rlock(&fixture, "run -k job true").assert_only_message(78, &format!("write {name} = false"));
    }
}

#[test]
fn keys_that_disagree_are_both_named() {
    let fixture = configured(CONFIG);
    rlock(&fixture, "run -k job2 -k other true").assert_message(78, &["`job2`", "line 5", "`other`", "line 11"]);
    for line in [
        "run --max-runtime 1m -k job2 -k other true",
        "run --unset max-runtime -k job2 -k other true",
        "acquire --ttl=30s -k job2 -k other",
    ] {
        rlock(&fixture, line).code(0);
    }
}

#[test]
fn long_values_that_differ_only_in_the_middle_disagree() {
    let side = "x".repeat(50);
    let fixture = configured(&["a", "b"].map(|key| format!("[keys.{key}]\nreport = '{side}-{key}-{side}'\n")).concat());
    rlock(&fixture, "run -k a -k b true").assert_message(78, &["x-a-x", "x-b-x"]);
}

#[test]
fn an_expected_job_shows_before_its_first_run() {
    let fixture = configured(CONFIG);
    let jobs = rlock(&fixture, "status --json").code(1).json();
    assert_eq!((jobs.len(), jobs[0]["state"].as_str()), (1, Some("missing")));
    assert!(rlock(&fixture, "metrics").stdout.contains("rlock_due_timestamp_seconds{key=\"job\"} 0.0\n"));
    rlock(&fixture, "run -k job true").is(0, "");
    rlock(&fixture, "status -q").is(0, "");
    rlock(&fixture, "retire job").assert_only_message(1, "the config file expects this job");
}

#[test]
#[ignore = "needs Redis"]
fn an_expected_job_that_cannot_be_read_is_not_left_out() {
    let server = kit::Server::with(&["user default on nopass ~other* +@all"]);
    let fixture = configured(CONFIG);
    rlock(&fixture, &format!("run --url {} -k other true", server.url())).code(0);
    rlock(&fixture, &format!("status --url {}", server.url())).assert_only_message(77, "`job`");
}

#[test]
fn a_setting_in_the_wrong_place_is_told_the_right_one() {
    for (text, part) in [
        ("skip = true", "config:1: `skip` belongs to one job"),
        ("[keys.job]\nurl = 'local:'", "config:2: `url` cannot be chosen by key"),
        ("[keys.job]\nonce = 'v1'", "on the command line"),
        ("[keys.job]\nskip = true\nwait = 5", "keep one"),
        ("[keys.job:a]", "in quotes"),
        ("[keys.example.org]\nttl = 5", "in quotes"),
        ("[keys.job]\nexpect = 'soon'", "config:2: `expect`"),
        ("url = 'unix:///proc/none'\npassword-file = 'secret'", "correct config:2: `password-file`"),
    ] {
        rlock(&configured(text), "run --url unix:///proc/none -k job true").assert_only_message(78, part);
    }
    let fixture = configured("");
    rlock(&fixture, "run -k job --unset url true").assert_only_message(64, "no setting of a job");
    fixture.run("job", &["true"]).env("RLOCK_MAX_RUNTIME", "1s").done().assert_only_message(0, "pass --max-runtime");
    fixture.run("job", &["-w1", "true"]).env("RLOCK_WAIT", "1").done().is(0, "");
}

#[test]
fn a_topic_leads_to_its_page() {
    let fixture = configured("");
    rlock(&fixture, "queue").assert_only_message(64, "man 7 rlock-locks");
    let pages = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/man")).unwrap();
    for page in pages.filter_map(|page| Some(page.ok()?.file_name().to_str()?.strip_suffix(".7")?.to_owned())) {
        let done = rlock(&fixture, &page.replace("rlock-", "help "));
        // That topic has the name of a subcommand.
        if page == "rlock-status" {
            assert!(done.code(0).stdout.contains("rlock-status(7)"));
        } else {
            done.assert_only_message(64, &format!("man 7 {page}"));
        }
    }
}

#[test]
fn a_name_has_two_spellings_and_needs_no_once() {
    let name = |fixture: &Fixture<Directory>, options: &str| {
        rlock(fixture, &format!("run -k job --report=- {options} true")).code(0).json()[0]["once_name"].clone()
    };
    for setting in ["name", "once-name"] {
        let fixture = configured(&format!("[keys.job]\n{setting} = 'table'"));
        assert_eq!(["-n", "--name=a", "--once-name=b"].map(|it| name(&fixture, it)), ["table", "a", "b"]);
        assert!(["--unset=name", "--unset=once-name", "--shared"].iter().all(|it| name(&fixture, it).is_null()));
        assert_eq!(rlock(&fixture, "doctor -k job --json").json()[0]["settings"][0]["name"], setting);
        assert_eq!(fixture.run("job", &["true"]).env("RLOCK_NAME", "job").done().stderr, "");
    }
    let both = configured("[keys.job]\nname = 'a'\nonce-name = 'b'");
    rlock(&both, "run -k job true").assert_only_message(78, "two spellings; keep one");
}
