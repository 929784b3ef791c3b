//! What a release has stored of its jobs: expectations, kept failures, and whose record of `--once` is whose.

use kit::{Clocks, Fixture};

use super::reports::assert_reports_alike;
use super::schedules::run_release;
use super::{Stored, Tokens};
use crate::upgrade::Build::{Latest, Present};
use crate::upgrade::snapshot::Snapshot;

/// The reports that show these jobs, beside those that every key gets.
pub(super) const REPORTS: [&str; 5] =
    ["status expected", "status retired", "status failing", "status lost", "history --failed mended"];

/// Returns the keys of the jobs.
pub(super) fn run_jobs(fixture: &Fixture<impl Stored>) -> Vec<&'static str> {
    let succeed = |line: &str| Latest.on(fixture, line).done().code(0).stdout;
    let fail = |options| Latest.run(fixture, options, "echo disk full >&2; exit 2").done().code(2);
    succeed("run -k expected --expect 1h true");
    run_release(fixture, &Clocks::new(), "run -k daily --once-per day true").code(0);
    succeed("run -k retired --expect 1h true");
    succeed("retire retired");
    fail("-k failing --keep-stderr");
    succeed("run -k tolerated --success-codes 1 false");
    succeed("run -k named --once id --once-name first true");
    succeed("run -k named -k other --once id true");

    // The log is too short for this failure, which is kept apart.
    fail("-k mended --keep-stderr --log-entries 3");
    for _ in 0..3 {
        succeed("run -k mended --log-entries 3 true");
    }

    // The success of another program ends no failure. Only the totals still know the program that has failed.
    Latest.on(fixture, "run -k two-programs --log-entries 1 false").done().code(1);
    for _ in 0..3 {
        succeed("run -k two-programs --log-entries 1 echo");
    }
    if fixture.features().detached {
        let claim = succeed("acquire -k cleared --ttl 1h");
        Latest.on(fixture, "run -k cleared false").env("RLOCK_CLAIM", claim.trim()).done().code(1);
    }
    succeed("force-release --yes --now cleared");

    // This run logs why it has lost its lease.
    let lost = super::start(fixture, "-k lost");
    succeed("force-release --yes lost");
    lost.done().code(79);

    fill_log(fixture);
    vec!["expected", "daily", "retired", "failing", "tolerated", "named", "mended", "cleared", "lost", "compacted"]
}

/// Runs a job until its log has a head and a part, on a store that has those.
fn fill_log(fixture: &Fixture<impl Stored>) {
    let lacks_part = || {
        Latest.on(fixture, "run -k compacted true").done().code(0);
        let mut snapshot = Snapshot::default();
        fixture.store.dump(&mut snapshot);
        snapshot.mentions("log2/compacted/") && !snapshot.mentions("log2-parts/compacted/")
    };
    while lacks_part() {}
}

/// `status` distrusts a success that is dated ahead, so this takes a store whose clock is not behind the capture.
pub(super) fn check<P: Stored>(snapshot: &Snapshot) {
    let fixture = Fixture::<P>::new();
    fixture.store.load(snapshot);
    fixture.store.set_clock(snapshot.at_ms());
    for section in snapshot.all("status") {
        assert_reports_alike(&fixture, section, &Tokens::new());
    }
    let ran = |options| Present.run(&fixture, options, "echo ran").done().code(0).stdout;
    assert_eq!(ran("-k named --once id --once-name first"), "");
    assert_eq!(ran("-k named -k other --once id"), "");
    assert_eq!(ran("-k named --once id --once-name second"), "ran\n");
    if snapshot.mentions("two-programs") {
        ran("-k two-programs");
        Present.on(&fixture, "status two-programs").done().code(1);
        // This is the program that has failed.
        Present.on(&fixture, "run -k two-programs --success-codes 1 false").done().code(0);
        Present.on(&fixture, "status two-programs").done().code(0);
    }
}
