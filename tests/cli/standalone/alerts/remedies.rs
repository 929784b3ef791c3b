//! A healthy job is no problem, and the advice for a problem ends no other.

use super::Host;

const NIGHTLY: &str = "--expect '30 2 * * *'";

#[test]
fn the_advice_for_a_failing_host_keeps_the_expectation() {
    let host = Host::new();
    for day in [4, 5] {
        host.works(&format!("01-0{day} 02:30"), "web2", NIGHTLY, 1);
        host.works(&format!("01-0{day} 02:40"), "web1", NIGHTLY, 0);
    }
    host.says("01-05 08:00", "failing", "repeated exit 1 on web2");
    host.follows_advice("01-05 08:01", "dismiss");
    host.is("01-05 08:02", "ok");
    host.is("01-06 08:00", "overdue");
}

#[test]
fn two_outages_do_not_make_a_failing_host() {
    for retry in ["web3", "web1"] {
        let host = Host::new();
        for day in ["01-04", "01-05"] {
            host.works(&format!("{day} 02:30"), "web1", NIGHTLY, 1);
            host.works(&format!("{day} 02:40"), "web2", NIGHTLY, 1);
            host.works(&format!("{day} 02:50"), retry, NIGHTLY, 0);
            host.is(&format!("{day} 08:00"), "ok");
        }
    }
}

#[test]
fn a_ttl_that_only_acquire_takes_is_a_problem_if_a_run_needs_it() {
    for (line, state) in
        [("run -k job true", "misconfigured"), ("run -k job --ttl 1m true", "ok"), ("acquire -k job --ttl 48h", "held")]
    {
        let host = Host::new();
        host.at("01-04 08:00", &format!("rlock {line}")).code(0);
        host.fixture.write("config.toml", "[keys.job]\nttl = '48h'");
        host.is("01-04 08:00", state);
    }
}

#[test]
fn a_broken_glob_table_is_a_problem_before_its_first_run() {
    let host = Host::with_config("[keys.'new:*']\nmax-runtime = '1h30'");
    host.runs("01-04 08:00", "");
    assert_eq!(host.is("01-04 09:00", "misconfigured")["key"], "new:*");
    assert_eq!(host.at("01-04 09:00", "rlock status --json new:a").code(1).json()[0]["state"], "misconfigured");
    host.at("01-04 09:00", "rlock status job && rlock check --max-age 2h").code(0);
}

#[test]
fn a_damaged_record_is_a_problem_in_every_report() {
    for files in [&["keys/job/a", "keys/job/b"][..], &["once/job"], &["builds/job"], &["logs/job"]] {
        let host = Host::new();
        host.at("01-04 08:00", "rlock run -k job --once v1 --supersede=1 true").code(0);
        for file in files {
            std::fs::write(host.fixture.store.path().join(file), "junk\n").unwrap();
        }
        for (line, part) in [
            ("status", " misconfigured "),
            ("check", "UNKNOWN - job"),
            ("check job", "UNKNOWN - job"),
            ("metrics", r#"rlock_problem{key="job",state="misconfigured""#),
        ] {
            let text = host.at("01-04 09:00", &format!("rlock {line}")).code(78).stdout;
            assert!(text.contains(part) && !text.contains("OK - "), "{files:?}: {text}");
        }
    }
}

#[test]
fn the_expectation_that_a_table_gave_a_stray_run_can_be_retired() {
    let host = Host::with_config("[keys.job]\nexpect = '26h'");
    for (time, options) in [("01-04 02:00", "--name a"), ("01-04 09:00", ""), ("01-06 02:00", "--name a")] {
        host.runs(time, options);
    }
    host.advises("01-06 08:00", "overdue", "--job='@every 26h'");
    host.follows_advice("01-06 08:01", "retire");
    host.is("01-06 08:02", "ok");
    host.is("01-07 08:00", "overdue");
}
