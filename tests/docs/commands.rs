//! Runs every command in the README and in docs/, and checks the result. Each section runs verbatim, top to bottom, on
//! a fresh host with the login of docs/stores/redis.md. A block that is neither run nor listed here is an error.

pub(crate) mod host;
pub(crate) mod steps;

use std::thread;

use rlock::cli::{self, ParseExit};

use self::host::{Step, Workdir};
use crate::docs::markdown::{Block, Section, blocks, inline_code, sections};
use crate::docs::{pages, read, stores, tutorial};

/// The section of the README that begins in a checkout.
const IN_CHECKOUT: &str = "Try it";

/// The README's test command. It runs this test, and CI runs it.
const TEST_COMMAND: &str = "cargo test";

/// The section of docs/stores/redis.md that creates the login.
const LOGIN: &str = "Setting up a server";

/// The section that begins with the lock of another program, and the command that leaves that lock.
const STUCK_LOCK: &str = "An application's lock is stuck";
const KILLED_SCHEDULER: &str = "REDISCLI_AUTH=$(cat /etc/rlock/password) redis-cli -h db1 --user app \
                                SET job:framework/schedule-3f9a aB3dE6gH9jK2mN5p\n";

/// The pages and headings whose blocks are not run here.
const NOT_RUN: &[(&str, &[&str])] = &[
    // Run by tests/docs/fencing.rs.
    ("docs/reference/fencing.md", &["A host", "SQLite", "PostgreSQL", "etcd"]),
    // Run by tests/docs/remote.rs.
    ("docs/reference/fencing.md", &["ssh", "docker run", "docker exec", "psql", "sudo"]),
    // Run by tests/docs/recipes.rs.
    ("docs/recipes/containers.md", &["In a Dockerfile"]),
    ("docs/recipes/make.md", &["A Makefile"]),
    ("docs/recipes/ping.md", &["A ping to a monitor"]),
    // Run or compared with the program by tests/cli.
    ("docs/recipes/github-actions.md", &["GitHub Actions", "The action"]),
    ("docs/recipes/gitlab-ci.md", &["GitLab CI"]),
    ("docs/recipes/jenkins.md", &["Jenkins"]),
    (
        "docs/reference/ci.md",
        &[
            "Releasing one of several locks",
            "One step",
            "A store behind a tunnel",
            "A step under sudo",
            "A late cancel",
            "Several lines",
            "Installing rlock on a runner",
        ],
    ),
    ("README.md", &["Let deploys take turns"]),
    ("docs/recipes/flock.md", &["Coming from flock"]),
    ("docs/stores/redis.md", &["Commands by subcommand"]),
    // scripts/archive.sh, scripts/deb.sh and tests/store do the same with commands of their own.
    ("docs/install.md", &["Static binary", "Debian package"]),
    ("docs/stores/postgres.md", &["Rights"]),
    ("docs/stores/etcd-zookeeper-consul.md", &["Permissions"]),
    ("docs/stores/etcd-zookeeper-consul.md", &["Sessions and the lock delay", "Access"]),
    // Run by tests/store/postgres/backups.rs.
    ("docs/stores/postgres.md", &["Restoring a whole database"]),
    // Run by scripts/guest.sh.
    ("docs/reference/processes.md", &["A cron job at shutdown"]),
    // Run by no test.
    ("docs/reference/fencing.md", &["MariaDB", "An object store", "ZooKeeper"]),
    ("benches/README.md", &["Running it"]),
    ("docs/stores/redis.md", &["Hosted Redis", "Short-lived tokens"]),
    // Diagrams.
    ("docs/how-it-works.md", &["When a host is cut off"]),
    ("docs/dev/architecture.md", &["Processes and threads"]),
];

fn is_run(path: &str, block: &Block) -> bool {
    let is_listed = NOT_RUN.iter().any(|(page, headings)| *page == path && headings.contains(&block.heading.as_str()));
    !is_listed && path != tutorial::PAGE && !stores::runs(path, block) && block.text.trim() != TEST_COMMAND
}

fn steps_of(path: &str, mut section: Section) -> Result<Vec<Step>, String> {
    section.blocks.retain(|block| is_run(path, block));
    steps::of(&section)
}

fn workdir_of(section: &Section) -> Workdir {
    if section.title == IN_CHECKOUT { Workdir::Checkout } else { Workdir::Stubs }
}

/// What a reader has done by the end of docs/stores/redis.md, but without the jobs that try the config file.
pub(crate) fn with_login() -> Vec<Step> {
    let mut all = Vec::new();
    for block in blocks(&read("docs/stores/redis.md")).iter().filter(|block| block.heading == LOGIN) {
        all.push(match block.language.as_str() {
            "toml" => Step::new(0, steps::write_file(block).unwrap()),
            "console" => continue,
            _ => Step::new(0, block.text.clone()),
        });
    }
    all
}

/// Runs the sections of a page that begin in `workdir`, all at once, and returns their failures.
fn failures(path: &str, page: &str, workdir: Workdir) -> Vec<String> {
    let sections = sections(page).into_iter().filter(|section| workdir_of(section) == workdir);
    let run = |section: Section| {
        let before = match section.title.as_str() {
            IN_CHECKOUT | LOGIN => Vec::new(),
            STUCK_LOCK => with_login().into_iter().chain([Step::new(0, KILLED_SCHEDULER.into())]).collect(),
            _ => with_login(),
        };
        let steps = steps_of(path, section)?;
        if steps.is_empty() { Ok(()) } else { host::run(workdir, &before.into_iter().chain(steps).collect::<Vec<_>>()) }
    };
    thread::scope(|scope| {
        let threads: Vec<_> = sections.map(|section| scope.spawn(move || run(section))).collect();
        threads.into_iter().filter_map(|thread| thread.join().unwrap().err()).collect()
    })
}

#[test]
#[ignore = "needs root, iproute2, jq and systemd"]
fn every_command_does_what_its_page_says() {
    let mut found = Vec::new();
    for path in pages() {
        found.extend(failures(&path, &read(&path), Workdir::Stubs).iter().map(|failure| format!("{path}, {failure}")));
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

#[test]
#[ignore = "needs root and iproute2, and builds rlock"]
fn the_readme_builds_and_installs_from_a_checkout() {
    let page = read("README.md");
    assert!(blocks(&page).iter().any(|block| block.heading == IN_CHECKOUT));
    let found = failures("README.md", &page, Workdir::Checkout);
    assert!(found.is_empty(), "README.md, {}", found.join("\n"));
}

#[test]
fn every_block_is_run_or_listed() {
    for path in pages() {
        for section in sections(&read(&path)) {
            assert_eq!(steps_of(&path, section).err(), None, "{path}");
        }
    }
    for (path, headings) in NOT_RUN {
        let blocks = blocks(&read(path));
        for heading in *headings {
            assert!(blocks.iter().any(|block| block.heading == *heading), "{path} has no block under {heading}");
        }
    }
}

#[test]
fn ci_runs_the_test_command_of_the_readme() {
    assert!(blocks(&read("README.md")).iter().any(|block| block.text.trim() == TEST_COMMAND));
    let script = read(".ci/run");
    assert!(script.contains(&format!(" {TEST_COMMAND} >")) && script.contains("\ncheck quick_tier\n"));
}

#[test]
fn the_ci_job_of_the_readme_is_the_one_that_is_tested() {
    let first = |path, heading| blocks(&read(path)).into_iter().find(|block| block.heading == heading).unwrap().text;
    assert_eq!(first("README.md", "Let deploys take turns"), first("docs/recipes/github-actions.md", "GitHub Actions"));
}

#[test]
fn every_inline_command_parses() {
    // Quotes need a shell. Commands that have them are in the flock table, which is executed.
    let is_whole = |code: &str| code.starts_with("rlock ") && !code.contains(['…', '\'']);
    let mut count = 0;
    for path in pages() {
        for (line, code) in inline_code(&read(&path)).into_iter().filter(|(_, code)| is_whole(code)) {
            count += 1;
            // A bare subcommand is a name, not an example.
            let is_name = code.split_whitespace().count() == 2;
            let args = code.split_whitespace().chain(is_name.then_some("--help"));
            let parsed = cli::parse(args);
            assert!(!matches!(parsed, Err(ParseExit::Usage(_))), "{path}, line {line}: {code}: {parsed:?}");
        }
    }
    assert!(count > 20, "only {count} were found");
}

#[test]
#[ignore = "needs root, iproute2 and systemd"]
fn planted_mistakes_are_caught() {
    for (mistake, part) in [
        ("```sh\nrlock rnu -k job:a -- true\n```", "rlock rnu"),
        ("```sh\ntrue\nrlock run -k job:a -- echo $UNSET\n```", "UNSET"),
        ("```sh\nredis-cli -h db1 CONFIG STE appendonly yes\n```", "an error of Redis"),
        ("```console\n$ rlock ttl job\nheld\n```", "the page says otherwise"),
        ("```console\n$ echo one\n```", "the page says otherwise"),
        ("```console\n$ echo 75\n1\n```", "the page says otherwise"),
        ("```console\n$ seq 3\n1\n...\n2\n```", "the page says otherwise"),
        (
            "```crontab\nRLOCK_URL=redis://db1\n* * * * * /usr/local/bin/rlock run -k job:a -- true\n```",
            "exit status: 77",
        ),
        ("```toml /etc/rlock/config.toml\nurll = \"redis://db1\"\n```", "urll"),
        ("```crontab\n*/5 * * *  rlock run -k job:a -- report\n```", "five fields"),
        ("```crontab\n* * * * *  /usr/bin/rlock run -k job:a -- report\n```", "it failed"),
        ("```ini /etc/systemd/system/x.service\n[Service]\nType=oneshot\nExecStart=/usr/bin/rlok\n```", "it failed"),
        ("```ini /etc/systemd/system/x.service\n[Service]\nTipe=oneshot\nExecStart=/usr/bin/true\n```", "Tipe"),
        ("```yaml\nsteps:\n  - run: rlock run -k job:a -- ./deploy\n```", "no test"),
        ("```text\nnobody makes this\n```", "no test"),
        ("```python\nprint()\n```", "no test"),
        (
            "| with flock | with rlock |\n|---|---|\n| `flock -n -E 0 /run/lock/job cmd` | `rlock run -n -k job:sync -- cmd` | 0 and 0 |",
            "0 75",
        ),
        (
            "| with flock | with rlock |\n|---|---|\n| `flock /run/lock/job cmd` | `rlock run -k job:sync -- cdm` | waits |",
            "it failed",
        ),
    ] {
        let found = failures("", &format!("# Page\n\n## Section\n\n{mistake}\n"), Workdir::Stubs);
        assert!(found.len() == 1 && found[0].contains(part) && found[0].starts_with("line "), "{mistake}: {found:?}");
    }
}
