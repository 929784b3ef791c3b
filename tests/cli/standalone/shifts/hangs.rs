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
