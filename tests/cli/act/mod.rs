//! The examples for GitHub Actions and `action.yml`, under the real act in host mode.

mod action;
mod workflows;

use std::fs;

use kit::{Cmd, Directory};

use crate::cli::support::manual;

type Fixture = kit::Fixture<Directory>;

/// Logs its name and a missing lock, then does what the test has put into `then`.
const WORK: &str =
    "#!/bin/sh\ncd \"$TEST\"\necho $0 >> log\nrlock ttl job:deploy > /dev/null || echo unlocked >> log\n. ./then\n";
/// act probes for an outbound address, so it gets a network with nothing but loopback.
const WITHOUT_NETWORK: [&str; 6] = ["unshare", "--net", "sh", "-ec", r#"ip link set lo up; exec "$@""#, "sh"];

/// A project with two scripts, and in `action` the files of the action's repository that a job needs.
fn project(then: &str) -> Fixture {
    let fixture = Fixture::new();
    fixture.write("work", WORK);
    fixture.write("then", then);
    let script = r#"install -D work project/migrate.sh; install work project/deploy.sh; mkdir action
        cd "$0"; cp -r Cargo.* README.md action.yml benches packaging src tests "$OLDPWD/action""#;
    fixture.through("sh", &["-ec", script, env!("CARGO_MANIFEST_DIR")]).done().is(0, "");
    fixture
}

/// A workflow whose `jobs` each check out the project, and then run these `steps`.
fn workflow(jobs: &[&str], steps: &str) -> String {
    let steps = steps.replace("steps:\n", "steps:\n  - uses: actions/checkout@v5\n").replace('\n', "\n    ");
    let jobs: Vec<_> = jobs.iter().map(|name| format!("  {name}:\n    runs-on: self-hosted\n    {steps}\n")).collect();
    format!("on: push\njobs:\n{}", jobs.concat())
}

fn act(fixture: &Fixture, workflow: &str) -> Cmd {
    let home = tempfile::tempdir_in(fixture.path("")).unwrap().keep();
    fs::write(home.join("workflow.yml"), workflow).unwrap();
    let mut act = fixture.through(&format!("{}/act", crate::docs::tool("act")), &["push", "--rm", "--no-cache-server"]);
    act.0.args(["--platform=self-hosted=-self-hosted", "--container-daemon-socket=-", "--concurrent-jobs=2"]);
    act.0.arg("--directory=project").arg("--workflows").arg(home.join("workflow.yml"));
    act.0.arg(format!("--local-repository=OWNER/rlock@v0.9.0={}", fixture.path("action").display()));
    act.0.arg(format!("--secret=RLOCK_URL={}", fixture.url()));
    act.env("HOME", &home)
        .env("DOCKER_HOST", format!("unix://{}/none", home.display()))
        .env("ACT_DISABLE_VERSION_CHECK", "1")
        .env("TEST", fixture.path(""))
        .env("PATH", manual::path().trim_start_matches("bin:"))
        .under(&WITHOUT_NETWORK)
}
