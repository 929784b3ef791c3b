use std::fs;

use super::{Local, assert_steps};

/// Prints an error in two parts. Between and after them, nested runs trace far more than `--keep-stderr` keeps.
const SCRIPT: &str = r#"nested() { for i in $(seq 12); do "$R" run --trace -k other true; done; }
    seq 1000 >&2; printf 'disk ' >&2; nested; echo full >&2; nested
    TERM=xterm script -qec '"$R" run --trace -k other true' /dev/null >&2
    yes 'rlock: 02:30:14.022 job: renewed for 30s (0.6ms)' | head -n 5000 >&2; exit 2"#;

#[test]
fn the_tail_is_the_same_as_without_a_trace() {
    let numbers: Vec<_> = (1..=1000).map(|number| number.to_string()).collect();
    let printed = numbers.join("\n") + "\ndisk full\n";
    for (option, redirection) in [("--trace", "2> log"), ("--trace", "2>&1 | cat > log"), ("", "2>> log")] {
        let fixture = Local::new();
        fixture.write("script", SCRIPT);
        let line = format!(r#""$R" run {option} -k job --keep-stderr sh script {redirection}"#);
        fixture.through("sh", &["-c", &line]).done();

        assert_steps(&fs::read_to_string(fixture.path("log")).unwrap(), &["other: acquired", "other: released"]);
        let end = fixture.rlock(["history", "--json", "--failed", "job"]).done().json().pop().unwrap();
        assert_eq!(end["stderr"], printed[printed.len() - 2048..], "{redirection}");
    }
}

#[test]
fn messages_in_a_file_do_not_displace_the_error() {
    let fixture = Local::new();
    fixture.write("script", "echo disk full; yes 'rlock: `job`: a message of some length' | head -n 99; sleep 600");
    fixture.through("sh", &["-c", r#""$R" run -k job --keep-stderr --max-runtime 3s sh script > log 2>&1"#]).done();
    let end = fixture.rlock(["history", "--json", "--failed", "job"]).done().json().pop().unwrap();
    assert_eq!(end["stderr"], "disk full\n");
}

#[test]
fn what_only_looks_like_a_trace_is_kept() {
    let other_names = "interlock: 02:30:00.001 FATAL disk full\n/opt/db-rlock: 02:30:00.002 FATAL again\n";
    let same_name = "rlock: 02:30:00.001 FATAL disk full\nwrapper of rlock: 02:30:00.002 FATAL again\n";
    for (trace, printed) in [("false", other_names), ("true", other_names), ("false", same_name)] {
        for redirection in ["2> log", "2>&1 | cat > log"] {
            let fixture = Local::new();
            fixture.write("printed", printed);
            let command = r#""$R" run -k other true; cat printed >&2; exit 2"#;
            let line = format!(r#""$R" run -k job --keep-stderr -c '{command}' {redirection}"#);
            fixture.through("sh", &["-c", &line]).env("RLOCK_TRACE", trace).done();
            let end = fixture.rlock(["history", "--json", "--failed", "job"]).done().json().pop().unwrap();
            assert_eq!(end["stderr"], printed, "{trace} {redirection}");
        }
    }
}
