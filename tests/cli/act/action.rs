//! The inputs of the action, and how rlock gets on to a runner.

use std::env;

use kit::{Cmd, Done};

use super::{Fixture, act, project, workflow};
use crate::cli::support::manual;
use crate::cli::support::pipeline::gitlab_lines;
use crate::cli::support::runner::{Executor, Nesting, Runner};

/// A PATH without rlock.
const SYSTEM: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
const VERSION: &str = env!("CARGO_PKG_VERSION");

/// The manual's job, with these further inputs.
fn job(fixture: &Fixture, inputs: &[(&str, &str)]) -> Cmd {
    let inputs: Vec<_> = inputs.iter().map(|(name, value)| format!("\n      {name}: {value:?}")).collect();
    let steps = manual::example("The action").replace("with:", &format!("with:{}", inputs.concat()));
    act(fixture, &workflow(&["a"], &steps)).env("PATH", SYSTEM)
}

/// Packs a release as packaging/archive.sh lays it out. Returns the archive's path and checksum.
fn release(fixture: &Fixture) -> (String, String) {
    let directory = fixture.path(&format!("OWNER/rlock/releases/download/v{VERSION}")).display().to_string();
    let name = format!("rlock-{VERSION}-{}-unknown-linux-musl", env::consts::ARCH);
    let script = r#"mkdir -p "$0/$1"; cd "$0"; cp "$R" $1/rlock; tar -I 'gzip -1' -cf $1.tar.gz $1; sha256sum *.gz | tee SHA256SUMS"#;
    let sums = fixture.through("sh", &["-ec", script, &directory, &name]).done().code(0).stdout;
    (format!("{directory}/{name}.tar.gz"), sums[..64].into())
}

#[track_caller]
fn says(done: Done, code: i32, text: &str) {
    let output = done.code(code).stdout;
    assert!(output.contains(text), "{output}");
}

#[test]
#[ignore = "needs root, iproute2 and micromamba"]
fn inputs_are_data_and_the_label_is_the_address_of_the_run() {
    let fixture = project("rlock list --json > held");
    let hack = format!("touch {}", kit::quoted(fixture.path("hacked")));
    let key = &*format!(r#"-x "; {hack}; " '; {hack} #"#);
    let with_key = |key| {
        let keys = format!("{:?}", format!("job:deploy\n{key}\n"));
        act(&fixture, &workflow(&["a"], &manual::example("The action").replace("job:deploy", &keys)))
    };
    with_key(key).done().code(0);
    let held = fixture.reports("held");
    assert_eq!(held.iter().map(|view| view["key"].as_str().unwrap()).collect::<Vec<_>>(), [key, "job:deploy"]);
    let label = held[0]["holders"][0]["label"].as_str().unwrap();
    assert!(label.starts_with("https://github.com/") && label.ends_with("/actions/runs/1"), "{label}");

    let key = r#"-x "$(touch $TEST/hacked)" `touch $TEST/hacked` '; touch $TEST/hacked #"#;
    says(with_key(key).done(), 1, "unexpanded placeholder");
    says(job(&fixture, &[("archive", key), ("sha256", key)]).done(), 1, "no cargo");
    says(job(&fixture, &[("wait", key)]).env("PATH", manual::path()).done(), 1, "rlock: --wait");
    assert!(!fixture.path("hacked").exists());
}

#[test]
#[ignore = "needs root, iproute2, curl and micromamba"]
fn an_archive_is_used_only_with_its_checksum() {
    let fixture = project("");
    let (archive, checksum) = release(&fixture);
    let mut from_own_repository = job(&fixture, &[]);
    let server = format!("file://{}", fixture.dir.path().display());
    from_own_repository.0.arg(format!("--env=GITHUB_SERVER_URL={server}"));
    from_own_repository
        .0
        .arg(format!("--local-repository={server}/OWNER/rlock@v0.9.0={}", fixture.path("action").display()));
    from_own_repository.done().code(0);
    says(job(&fixture, &[("archive", &archive), ("sha256", "0a")]).done(), 1, &format!("{checksum}, not 0a"));
    fixture.write(&format!("{}/SHA256SUMS", archive.rsplit_once('/').unwrap().0), "");
    says(job(&fixture, &[("archive", &archive)]).done(), 1, "give the input sha256");
    fixture.write("lacks-freeze", "#!/bin/sh\n[ \"$1\" != freeze ] || exit 64\n");
    fixture.through("install", &["-D", "lacks-freeze", "old/rlock"]).done().is(0, "");
    let path = format!("{}:{SYSTEM}", fixture.path("old").display());
    says(job(&fixture, &[("archive", &archive), ("sha256", &checksum)]).env("PATH", path).done(), 0, "is older");
    assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"].repeat(2));
}

#[test]
#[ignore = "needs root, iproute2 and micromamba; builds rlock"]
fn without_an_archive_rlock_is_built() {
    let fixture = project("");
    let toolchain = env!("CARGO").strip_suffix("/cargo").unwrap();
    let mut job = job(&fixture, &[("archive", "missing")])
        .env("PATH", format!("{toolchain}:{SYSTEM}"))
        .env("CARGO_HOME", env::var("CARGO_HOME").unwrap_or_else(|_| format!("{}/.cargo", env::var("HOME").unwrap())))
        .env("CARGO_NET_OFFLINE", "true")
        .env("CARGO_PROFILE_RELEASE_OPT_LEVEL", "0")
        .env("CARGO_PROFILE_RELEASE_LTO", "off");
    says(job.0.output().unwrap().into(), 0, "so rlock is built");
    assert_eq!(fixture.lines("log"), ["./migrate.sh", "./deploy.sh"]);
}

#[test]
#[ignore = "needs curl"]
fn a_gitlab_job_fetches_the_archive() {
    let fixture = project("");
    let (archive, checksum) = release(&fixture);
    let lines = gitlab_lines(&manual::example("Installing rlock on a runner"));
    let script = format!("cd project; PATH={SYSTEM}\n{lines}");
    for (checksum, code) in [("0a", 1), (&checksum, 0)] {
        let shell = manual::shell(&fixture, "bash", "").env("TEST", fixture.path(""));
        let shell = shell.env("ARCHIVE_URL", format!("file://{archive}")).env("ARCHIVE_SHA256", checksum);
        Runner::GitLab(Executor::Shell, Nesting::Subshell).start(&fixture, shell, &script).done().is(code, "");
    }
    assert_eq!(fixture.lines("log"), ["./deploy.sh"]);
}
