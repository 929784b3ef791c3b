//! A whole run on a store that has passed through the released `Store` trait, and so through both adapters.

use std::env;
use std::ffi::OsString;
use std::process::ExitCode;

use kit::{Cmd, until};
use rlock::settings::{Settings, Task};

type Fixture = kit::Fixture<kit::Redis>;

/// The first argument that makes this program act as rlock.
pub(crate) const ROLE: &str = "rlock-through-adapters";

pub(crate) const TESTS: &[crate::Test] = named![
    an_adapted_store_keeps_its_slots_and_its_recovery => "needs Redis",
    an_adapted_store_keeps_its_grace => "needs Redis",
];

pub(crate) fn main(args: &[OsString]) -> ExitCode {
    let cli = rlock::cli::parse(args.to_vec()).map_err(|_| "usage").unwrap();
    let (settings, Task::Run(run)) = Settings::read(&cli).unwrap() else { panic!("not a run") };
    ExitCode::from(rlock::run::run_on(&settings, &run, |cancel| settings.store.open(cancel)).unwrap().shown())
}

fn run(fixture: &Fixture, args: &[&str]) -> Cmd {
    fixture.through(env::current_exe().unwrap().to_str().unwrap(), &[&[ROLE, "run", "-kjob"], args].concat())
}

fn an_adapted_store_keeps_its_slots_and_its_recovery() {
    let fixture = Fixture::single();
    fixture.rlock(["acquire", "-kjob", "--permits=2", "--ttl=1h"]).done().code(0);
    fixture.fifo("go");
    let line = "echo $RLOCK_SLOT > slots; read x < go";
    let holder = run(&fixture, &["-kother", "--permits=2", "--report=report", "-c", line]).start();
    assert_eq!(fixture.written("slots"), "2 1");
    fixture.redis::<()>(&["DEL", "job"]);
    holder.await_message();
    until("it has its slot again", || fixture.held("job").record.starts_with(r#""slot":2"#));
    fixture.go();
    holder.done().assert_message(0, &["another run may have held it meanwhile"]);
    assert_eq!(fixture.report()["unproven_reclaims"], 1);
    assert_eq!(fixture.keys(), [""; 0]);
}

/// The wait would run out if the run did not learn that it is put off for a grace.
fn an_adapted_store_keeps_its_grace() {
    let fixture = Fixture::single();
    run(&fixture, &["-q", "-w1", "echo", "ran"]).with_default_grace().done().is(0, "ran\n");
    assert!(fixture.redis::<redis::InfoDict>(&["INFO"]).get::<u64>("uptime_in_seconds") >= Some(3));
}
