//! The exit code in each situation, and what `--report` calls it.

use std::os::unix::process::ExitStatusExt as _;

use kit::{Done, Fixture, Redis, TestStore};
use nix::sys::signal::Signal;

use crate::interface::facts::Facts;
use crate::interface::{output, started, typed};

/// The key `held` is held, `free` is free, and the file `fence` has seen token 5.
const LINES: &[&str] = &[
    "run -k free true",
    "run -k free -e true",
    "run -k free false",
    "run -k free ./plain",
    "run -k free ./missing",
    "run -k free --max-runtime 0.1 sleep 600",
    "run -k free --ttl never true",
    "run -k free --no-such-option true",
    "run -k free --config missing true",
    "run -k free --report missing/report true",
    "run -k tolerant --success-codes 1 false",
    "run -k tolerant --success-codes 2 false",
    "run -k nightly --expect day --overdue-after 1h true",
    "run -k named --name first --expect day false",
    "run -k free --follow-job true",
    "run -k held -n true",
    "run -k held -w 0.5 true",
    "run -k held -n -E 9 true",
    "run -k held --skip true",
    "run -k held -n --next true",
    "run -k once --once a true",
    "run -k once --once a false",
    "run -k once --once a --again false",
    "run -k once --once a --attempts 1 true",
    "run -k once --once a -s true",
    "run -k deploy --supersede=2 true",
    "run -k deploy --supersede=1 true",
    "acquire -k held -n --ttl 30s",
    "acquire -k held -n -E 9 --ttl 30s",
    "renew nonsense",
    "release nonsense",
    "inspect held",
    "inspect held free",
    "ttl held",
    "ttl free",
    "list",
    "list none",
    "list --all none",
    "history none",
    "stats none",
    "check free --max-age 1h",
    "check none --max-age 1h",
    "check none* --max-age 1h",
    "check once",
    "status once",
    "status free",
    "status none",
    "retire free",
    "retire none",
    "retire --job none named",
    "retire --host none named",
    "retire --dismiss none",
    "retire --dismiss named",
    "retire --job first named",
    "freeze cold --for 1h",
    "run -k cold -n true",
    "run -k cold --skip true",
    "status cold",
    "unfreeze cold",
    "unfreeze none",
    "freeze none* --for 1h",
    "freeze held --for 1h -w 0.5",
    "init",
    "hold -k free 77",
    "metrics",
    "metrics --output missing/file",
    "export",
    "export none",
    "import",
    "import missing",
    "import plain",
    "force-release held",
    "force-release --yes free",
    "force-release --yes held --claim 0123456789abcdef0123456789abcdef",
    "force-release --yes held -w 0.5",
    "fence --state fence --token 5 false",
    "fence --state fence --token 4 true",
    "fence --state fence --token x true",
    "fence --state fence --token 5 ./plain",
    "fence --state fence --token 5 ./missing",
    "fence --state missing/fence --token 5 true",
    "fence --state plain --token 5 true",
    "doctor",
    "completions no-such-shell",
    "help run",
    "no-such-subcommand",
];

/// One use of each subcommand that needs a store, but for those that take a claim.
const ON_A_STORE: &[&str] = &[
    "run -k free true",
    "acquire -k free --ttl 30s",
    "inspect free",
    "list",
    "ttl free",
    "force-release --yes free",
    "history free",
    "stats",
    "check free --max-age 1h",
    "metrics",
    "status",
    "retire free",
    "freeze free --for 1h",
    "unfreeze free",
    "export",
    "doctor",
];

/// How the process ended, and the outcome in its report. Empties the report for the next one.
fn ending<P: TestStore>(fixture: &Fixture<P>, done: &Done) -> Vec<String> {
    let signal = || format!("signal={}", done.status.signal().unwrap());
    let mut args = vec![done.status.code().map_or_else(signal, |code| code.to_string())];
    for report in fixture.reports("report") {
        args.push(format!("report={},{}", report["outcome"].as_str().unwrap(), report["code"]));
    }
    fixture.write("report", "");
    args
}

fn reported(line: &str) -> String {
    line.strip_prefix("run ").map_or(line.into(), |rest| format!("run --report report {rest}"))
}

#[test]
#[ignore = "needs Redis"]
fn exit_codes_remain() {
    let fixture = Fixture::single();
    let mut facts = Facts::default();
    let mut note = |subject: &str, done: Done| facts.add(subject, ending(&fixture, &done));
    fixture.write("plain", "text");
    output(&fixture, "fence --state fence --token 5 true");
    // Its stopped holder cannot answer force-release.
    let holder = started(&fixture, typed(&fixture, "run -k held --ttl 1h"));
    holder.signal(Signal::SIGSTOP);
    for line in LINES {
        note(line, typed(&fixture, &reported(line)).done());
    }
    for line in ["-k script 9", "-n -k held 9", "-n -E 9 -k held 9", "-n -E 0 -k held 9", "-n -w 1 -k held 9", "-u 9"] {
        let script = format!("exec 9< plain; \"$R\" hold {line}");
        note(&format!("hold {line}"), fixture.through("sh", &["-c", &script]).done());
    }
    holder.signal(Signal::SIGKILL);
    holder.ended();

    // Should it miss the wake-up of force-release, its next renewal comes soon enough.
    let holder = started(&fixture, typed(&fixture, &reported("run -k job --ttl 1m")));
    let waiter = fixture.waiter("job", 1, &["--report", "report", "true"]);
    waiter.signal(Signal::SIGTERM);
    note("run, terminated while it waits", waiter.done());
    let forced = typed(&fixture, "force-release --yes job").done();
    note("run, force-released", holder.done());
    note("force-release of a run", forced);
    note("run, its command terminated", fixture.run("job", &["--report", "report", "-c", "kill $$"]).done());
    let orphan = ["fence", "--state", "fence", "--token", "5", "-c", "kill -9 $PPID; sleep 600"];
    note("fence, its guard killed", fixture.rlock(orphan).done());

    claims(&fixture, &mut note);
    let absent = format!("unix://{}", fixture.path("missing").display());
    let stranger = fixture.url().replace("://", "://stranger:wrong@");
    for line in ON_A_STORE {
        let hasty = format!("--store-timeout 0.1 {}", reported(line));
        note(&format!("{line}, no server"), typed(&fixture, &hasty).env("RLOCK_URL", &absent).done());
        note(&format!("{line}, wrong login"), typed(&fixture, &reported(line)).env("RLOCK_URL", &stranger).done());
    }
    facts.include("exit-codes.txt");
}

fn claims(fixture: &Fixture<Redis>, note: &mut impl FnMut(&str, Done)) {
    let claim = output(fixture, "acquire -k job --ttl 1h");
    note("renew", typed(fixture, &format!("renew {claim}")).done());
    note("release", typed(fixture, &format!("release {claim}")).done());
    note("release, again", typed(fixture, &format!("release {claim}")).done());
    note("release, an empty word", fixture.rlock(["release", ""]).done());
    note("renew, after the release", typed(fixture, &format!("renew {claim}")).done());
    let claim = output(fixture, "acquire -k job --ttl 1h");
    output(fixture, "force-release --yes --now job");
    output(fixture, "acquire -k job --ttl 1h");
    note("renew, held by another", typed(fixture, &format!("renew {claim}")).done());
    note("release, held by another", typed(fixture, &format!("release {claim}")).done());
}
