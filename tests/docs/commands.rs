//! Runs every command in the README and checks the result. Each section runs verbatim, top to bottom, on a fresh host.
//! A block that no test covers is an error.

#![allow(clippy::print_stdout, reason = "what was left out")]

mod host;
mod steps;

use std::path::Path;
use std::thread;

use rlock::cli::{self, ParseExit};

use crate::markdown::{Section, inline_code, sections};
use host::{Place, follow};

/// Sections that begin in a checkout.
const IN_CHECKOUT: &str = "Try it";

fn file(name: &str) -> String {
    std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(name)).unwrap()
}

/// The failures on a page, or `None` if namespaces are unavailable.
fn wrong(page: &str) -> Option<Vec<String>> {
    let sections = sections(page);
    let try_out = |section: &Section| {
        let place = if section.title == IN_CHECKOUT { Place::Checkout } else { Place::Work };
        match steps::of(section) {
            Ok(steps) if steps.is_empty() => Some(Ok(())),
            Ok(steps) => follow(place, &steps),
            Err(why) => Some(Err(why)),
        }
    };
    let results: Vec<_> = thread::scope(|scope| {
        let threads: Vec<_> = sections.iter().map(|section| scope.spawn(move || try_out(section))).collect();
        threads.into_iter().map(|thread| thread.join().unwrap()).collect()
    });
    if results.contains(&None) {
        assert!(std::env::var_os("CI").is_none(), "CI must run as root, where namespaces are allowed");
        println!("left out: the README is followed by root, where namespaces are allowed");
        return None;
    }
    Some(results.into_iter().flatten().filter_map(Result::err).collect())
}

#[test]
fn every_command_does_what_the_page_says() {
    let wrong = wrong(&file("README.md")).unwrap_or_default();
    assert!(wrong.is_empty(), "README.md, {}", wrong.join("\nREADME.md, "));
}

#[test]
fn ci_runs_the_blocks_skipped_here() {
    let ci = file(".ci/run");
    for (line, reason) in steps::ELSEWHERE {
        assert!(ci.lines().any(|own| own == line), "{line} ({reason}) is not a line of .ci/run");
    }
}

#[test]
fn every_inline_command_parses() {
    let page = file("README.md");
    // Quotes need a shell. Commands that have them are in the flock table, which is executed.
    let is_whole = |code: &str| code.starts_with("rlock ") && !code.contains(['…', '\'']);
    let commands = inline_code(&page).into_iter().filter(|(_, code)| is_whole(code));
    let mut count = 0;
    for (line, code) in commands {
        count += 1;
        let parsed = cli::parse(code.split_whitespace());
        assert!(!matches!(parsed, Err(ParseExit::Usage(_))), "README.md, line {line}: {code}: {parsed:?}");
    }
    assert!(count > 5, "only {count} were found");
}

#[test]
fn planted_mistakes_are_caught() {
    for (slip, part) in [
        ("```sh\nrlock rnu -k job -- true\n```", "rlock rnu"),
        ("```sh\ntrue\nrlock run -k job -- echo $UNSET\n```", "UNSET"),
        ("```sh\nredis-cli -h db1 CONFIG STE appendonly yes\n```", "an error of Redis"),
        ("```console\n$ rlock ttl job\nheld\n```", "the page says otherwise"),
        ("```console\n$ echo one\n```", "the page says otherwise"),
        ("```toml /etc/rlock/config.toml\nurll = \"redis://db1\"\n```", "urll"),
        ("```crontab\n*/5 * * *  rlock run -k job -- report\n```", "five fields"),
        ("```crontab\n* * * * *  /usr/bin/rlock run -k job -- report\n```", "it failed"),
        ("```ini /etc/systemd/system/x.service\n[Service]\nType=oneshot\nExecStart=/usr/bin/rlok\n```", "it failed"),
        ("```ini /etc/systemd/system/x.service\n[Service]\nTipe=oneshot\nExecStart=/usr/bin/true\n```", "Tipe"),
        ("```yaml\nsteps:\n  - run: rlock run -k job -- ./deploy\n```", "it failed"),
        ("```text\nnobody makes this\n```", "no test"),
        ("```python\nprint()\n```", "no test"),
        (
            "| with flock | with rlock |\n|---|---|\n| `flock -n -E 0 /run/lock/job cmd` | `rlock run -n -k job -- cmd` | 0 → 0 |",
            "0 75",
        ),
        (
            "| with flock | with rlock |\n|---|---|\n| `flock /run/lock/job cmd` | `rlock run -k job -- cdm` | waits |",
            "it failed",
        ),
    ] {
        let Some(found) = wrong(&format!("# Page\n\n## Section\n\n{slip}\n")) else { return };
        assert!(found.len() == 1 && found[0].contains(part) && found[0].starts_with("line "), "{slip}: {found:?}");
    }
}

#[test]
fn a_process_that_the_self_locking_script_left_behind_does_not_run_it_unlocked() {
    let page = file("README.md");
    let row = page.lines().find(|line| line.starts_with("| `exec 9>")).unwrap();
    let pattern = row.split('`').nth(3).unwrap().replace(r"\|", "|");
    let stage = kit::Fixture::<kit::Directory>::new();
    stage.fifo("again");
    let body = r#"[ "$1" = first ] || exit 0; (read x < again; ./script second; echo $? > code) > /dev/null 2>&1 &"#;
    stage.write("text", format!("#!/bin/sh\n{}\n", pattern.replace("rlock", "\"$R\"").replace("cmd", body)));
    stage.through("sh", &["-c", "install text script && ./script first"]).done().is(0, "");
    let holder = stage.holder_until_go(&[]);
    stage.write("again", "x\n");
    assert_eq!(stage.written("code"), "75");
    stage.go();
    holder.done().code(0);
}
