//! A run that hangs, although nobody has given `--warn-held`.

use kit::{Directory, Running};

use super::{Shifted, ShiftedRedis, Site};

/// The job's command, which waits for as long as the file `hang` exists.
const WORK: &str = "-c 'echo > began; while [ -e hang ]; do sleep 0.05; done'";

impl<P: Shifted> Site<P> {
    fn job(host: &str, options: &str) -> String {
        format!("RLOCK_TEST_HOST={host} exec rlock run -k job --ttl 24h {options} {WORK}")
    }

    fn tick(&self, options: &str) {
        self.sh(&Self::job("web1", options)).code(0);
    }

    fn hang(&self, options: &str) -> Running {
        self.fixture.write("hang", "");
        let _ = std::fs::remove_file(self.fixture.path("began"));
        let run = self.command(&Self::job("web2", options)).start();
        self.fixture.written("began");
        run
    }

    fn finish(&self, run: Running) {
        std::fs::remove_file(self.fixture.path("hang")).unwrap();
        run.done().code(0);
    }
}

fn a_hung_run_is_stuck_once_it_blocks_others<P: Shifted>() {
    let site = Site::<P>::new();
    site.at("00:00").tick("--skip --expect 26h");
    let run = site.at("00:10").hang("--skip --expect 26h");
    site.at("03:00").is("job", "running");

    site.tick("--skip --expect 26h");
    let job = site.is("job", "stuck");
    assert_eq!(job["host"], "web2");
    let table = site.sh("rlock status -q").code(1).stdout;
    assert!(table.contains("held for more than 1h on web2"), "{table}");
    let metrics = site.sh("rlock metrics").code(0).stdout;
    assert!(metrics.contains(r#"state="stuck",host="web2""#), "{metrics}");

    // That success raises the limit to 29 hours, also once the log has forgotten it.
    site.finish(run);
    for _ in 0..25 {
        site.tick("--skip --expect 26h");
    }
    let run = site.at("04:00").hang("--skip --expect 26h");
    site.at("23:00").tick("--skip --expect 26h");
    site.is("job", "running");
    site.finish(run);
}

#[test]
fn a_hung_run_is_stuck_on_the_local_store() {
    a_hung_run_is_stuck_once_it_blocks_others::<Directory>();
}

#[test]
#[ignore = "needs Redis"]
fn a_hung_run_is_stuck_on_redis() {
    a_hung_run_is_stuck_once_it_blocks_others::<ShiftedRedis>();
}

#[test]
fn a_waiter_counts_as_blocked_after_an_hour() {
    let site = Site::<Directory>::new();
    site.at("00:00").tick("");
    let run = site.at("00:10").hang("");
    site.at("01:05").tick("--skip");
    site.is("job", "running");
    site.at("01:15").is("job", "stuck");
    site.finish(run);

    let site = Site::<Directory>::new();
    site.at("00:00").tick("");
    let run = site.hang("");
    let waiter = site.at("02:00").command(&Site::<Directory>::job("web1", "-q")).start();
    kit::until("the waiter shows", || site.sh("rlock status --json").json()[0]["state"] == "stuck");
    site.finish(run);
    waiter.done().code(0);
}

#[test]
fn runs_that_may_take_long_are_not_judged() {
    for (has_succeeded, options) in
        [(false, ""), (true, "--name other"), (true, "--wait forever"), (true, "--max-runtime 20h")]
    {
        let site = Site::<Directory>::new();
        site.at("00:00");
        if has_succeeded {
            site.sh("rlock run -k job --name first -- true").code(0);
        }
        let options = if options.starts_with("--name") { options.into() } else { format!("--name first {options}") };
        let run = site.hang(&options);
        site.at("19:00").sh("rlock run -k job --skip -- true").code(0);
        site.is("job", "running");
        site.finish(run);
    }

    let site = Site::<Directory>::new();
    site.at("00:00").tick("");
    site.sh("rlock acquire -k job --ttl 24h").code(0);
    site.at("19:00").tick("--skip");
    site.is("job", "held");
}

#[test]
fn an_overdue_job_names_the_host_on_which_it_runs() {
    let site = Site::<Directory>::new();
    site.at("00:00").tick("--expect 20m");
    let run = site.at("00:10").hang("--expect 20m");
    assert_eq!(site.at("00:30").is("job", "overdue")["host"], "web2");
    site.finish(run);
}

#[test]
fn a_program_is_not_judged_by_another_that_shares_its_key() {
    let site = Site::<Directory>::new();
    site.at("00:00").sh("rlock run -k job -- true").code(0);
    let run = site.hang("");
    site.at("02:00").sh("rlock run -k job --skip -- true").code(0);
    site.is("job", "running");
    site.finish(run);
}

#[test]
fn a_job_that_always_outlasts_its_period_is_not_overdue() {
    let site = Site::<Directory>::new();
    for [start, check, end] in [["23:00", "24:30", "25:00"], ["47:00", "48:30", "49:00"]] {
        let run = site.at(start).hang("--once-per day");
        site.at(check).is("job", "running");
        site.at(end).finish(run);
    }
}
