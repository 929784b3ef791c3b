//! What the stores must keep so that `status` can raise and explain an alarm. The scenario table has the rules.

use std::collections::BTreeSet;

use kit::until;
use serde_json::Value;

use super::Fixture;

kit::core_tests!(the_longest_hold_is_kept_until_a_retirement, an_overdue_job_names_the_freeze_that_has_turned_it_away);

fn sh(fixture: &Fixture, line: &str) -> String {
    fixture.through("bash", &["-c", line]).done().code(0).stdout
}

#[test]
fn the_longest_hold_is_kept_until_a_retirement() {
    let fixture = Fixture::new();
    let hold = |seconds: &str| {
        sh(&fixture, &format!(r#"exec 9> script.lock; "$R" hold -k job 9 && sleep {seconds} && "$R" hold -u 9"#));
    };
    let longest_ms = || {
        let export = fixture.rlock(["export"]).done().code(0).stdout;
        let key: Value = serde_json::from_str(export.lines().nth(1).unwrap()).unwrap();
        key["totals"]["holds"]["other"]["longest_ms"].as_u64()
    };
    hold("0.5");
    hold("0");
    assert!(longest_ms() >= Some(500));
    fixture.rlock(["retire", "job"]).done().code(0);
    assert_eq!(longest_ms(), None);
}

#[test]
fn an_overdue_job_names_the_freeze_that_has_turned_it_away() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().detached);
    let tick = || fixture.run("job", &["--skip", "--expect=1s", "--log-entries=1", "true"]).done().is(0, "");
    tick();
    fixture.rlock(["freeze", "--for=1h", "--reason=new disks", "job"]).done().code(0);
    tick();
    fixture.rlock(["unfreeze", "job"]).done().code(0);

    until("it is overdue", || fixture.rlock(["check", "job"]).done().stdout.contains("overdue"));
    let status = fixture.rlock(["status"]).done().code(1).stdout;
    assert!(status.contains("turned away by the freeze of") && status.contains("(new disks)"), "{status}");
    let metrics = fixture.rlock(["metrics"]).done().code(0).stdout;
    assert!(metrics.contains("turned away by the freeze of") && !metrics.contains("disks"), "{metrics}");
}

#[test]
fn no_two_files_of_metrics_have_the_same_series() {
    let fixture = Fixture::new();
    let files = ["a/job.prom", "b/job.prom", r#"a/"odd\ .prom"#, "a/rlock-job.prom"];
    sh(&fixture, "mkdir a b");
    for target in [files[0], files[1], files[2], "a"] {
        fixture.run("job", &["--metrics", target, "true"]).done().is(0, "");
    }
    let samples: Vec<_> = files.iter().flat_map(|file| fixture.lines(file)).filter(|it| !it.starts_with('#')).collect();
    let series: BTreeSet<_> = samples.iter().map(|sample| sample.rsplit_once(' ').unwrap().0).collect();
    assert_eq!([series.len(), samples.len()], [4 * 16; 2]);
}
