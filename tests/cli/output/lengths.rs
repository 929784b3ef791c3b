//! The commonest messages are short, and begin with their verdict.

use std::io::{Read as _, Write as _};
use std::net::TcpListener;
use std::thread;

use rlock::report::Notice;

use crate::cli::support::tmux::raw;

type Fixture = kit::Fixture<kit::Directory>;

/// How a message must begin, after `rlock: `, and the message.
type Case = (&'static str, String);

const BUSY: &str = "not run: `job:backup` is held by ";
/// The store that stands for the test's own in a message.
const STORE: &str = "redis://db1:6379";

fn said(fixture: &Fixture, line: &str) -> String {
    let done = fixture.through("sh", &["-c", &format!(r#"PATH=/usr/bin:/bin; exec "$R" {line}"#)]).done();
    done.stderr.lines().last().unwrap_or_else(|| panic!("{line}: {done:?}")).into()
}

fn of_run(fixture: &Fixture, options: &str) -> String {
    said(fixture, &format!("run -k job:backup {options}"))
}

fn mistakes(fixture: &Fixture) -> Vec<Case> {
    vec![
        ("", of_run(fixture, "--bogus true")),
        ("", said(fixture, "-k job:backup true")),
        ("", said(fixture, "run true")),
        ("", said(fixture, "acquire -k job:backup")),
        ("no ", said(fixture, "status job:bakup")),
        ("`backup-db` was not found", of_run(fixture, "backup-db")),
        ("not run: ", of_run(fixture, "--once-per day -c 'pg_dump app | gzip > app.gz'")),
        ("no store is configured", format!("rlock: {}", Notice::Unconfigured("local:/run/rlock"))),
    ]
}

fn of_stores(fixture: &Fixture) -> Vec<Case> {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let url = format!("redis://{}", listener.local_addr().unwrap());
    thread::spawn(move || {
        for mut client in listener.incoming().flatten() {
            let _ = client.read(&mut [0; 4096]);
            let _ = client.write_all(b"-ERR Protocol error: unauthenticated multibulk length\r\n");
            let _ = client.read_to_end(&mut Vec::new());
        }
    });
    let with = |url: &str, options| of_run(fixture, &format!("--url {url} {options} true")).replace(url, STORE);
    vec![
        ("not run: redis://db1:6379 wants a login", with(&url, "")),
        ("not run: redis://db1:6379 cannot be reached", with("redis://127.0.0.1:1", "--store-timeout 1s")),
    ]
}

fn of_a_held_key(fixture: &Fixture) -> Vec<Case> {
    let holder = fixture.holder("job:backup", &["sleep", "600"]);
    let gave_up = fixture.run("job:backup", &["-w1", "true"]).done().code(75).stderr;
    let mut cases = vec![
        (BUSY, gave_up.lines().last().unwrap().into()),
        (BUSY, of_run(fixture, "-n true")),
        (BUSY, of_run(fixture, "-n --warn-held 1s true")),
        ("left alone: ", said(fixture, "force-release job:backup")),
    ];
    let waiter = fixture.through("sh", &["-c", r#"exec "$R" run -k job:backup true 2> waited"#]).start();
    cases.push(("waiting ", fixture.written("waited")));
    cases.push(("released: ", said(fixture, "force-release --yes job:backup")));
    cases.push(("`job:backup`: the lease is lost: ", holder.done().code(79).stderr));
    waiter.done().code(0);
    cases.push(("`job:backup`: obtained ", fixture.lines("waited").pop().unwrap()));

    fixture.rlock(["freeze", "job:backup", "--for=1h", "--reason=upgrade"]).done().code(0);
    cases.push((BUSY, of_run(fixture, "-n true")));
    fixture.rlock(["unfreeze", "job:backup"]).done().code(0);
    cases
}

fn of_commands(fixture: &Fixture) -> Vec<Case> {
    let background = "sh -c '(until [ -s said ]; do sleep 0.1; done) &' 2> said";
    fixture.through("sh", &["-c", &format!(r#"exec "$R" run -k job:backup {background}"#)]).done().code(0);
    vec![
        ("`job:backup`: the lock stays held: ", fixture.written("said")),
        ("`job:backup`: stopping the command ", of_run(fixture, "--max-runtime 1s sleep 600")),
    ]
}

fn of_once(fixture: &Fixture) -> Vec<Case> {
    let ran = |options: &[&str]| fixture.run("job:backup", options).done().code(0);
    let mut cases = Vec::new();
    // The period of this expression began half a day ago.
    let hour = (rlock::clock::wall_ms() / 3_600_000 + 12) % 24;
    let new = fixture.run("job:backup", &["--once-per", &format!("30 {hour} * * *"), "env"]).env("TZ", "UTC");
    cases.push(("not run: `job:backup`: period ", new.done().code(0).stderr));

    ran(&["--once=v7", "echo"]);
    cases.push(("not run: `job:backup`: ID `v7` was done ", of_run(fixture, "--once=v7 sleep 0")));
    ran(&["--name=a", "--once-per=month", "echo", "a"]);
    let on_terminal = raw(fixture, r#"NO_COLOR=1 "$R" run -k job:backup --name=a --once-per=month echo a"#, 0);
    cases.push(("not run: `job:backup`: period ", on_terminal.lines().next().unwrap().into()));
    ran(&["--once-per=month", "echo", "a"]);
    cases.push(("not run: `job:backup`: period ", of_run(fixture, "--once-per=month echo b")));
    cases
}

#[test]
fn the_commonest_messages_are_short_and_begin_with_their_verdict() {
    let sources = [mistakes, of_stores, of_a_held_key, of_commands, of_once];
    let mut cases = Vec::new();
    for source in sources {
        let fixture = Fixture::new();
        let who = rlock::claim::Owner::this_process(None);
        let (user, host) = (who.user.unwrap(), who.host.unwrap());
        cases.extend(source(&fixture).into_iter().map(|(verdict, line)| {
            let line = line.replace(&format!("{user}@{host}"), "root@web1").replace(&format!("on {host} "), "on web1 ");
            let urls = [rlock::text::quoted(&fixture.url()), fixture.url(), fixture.name()];
            (verdict, urls.iter().fold(line, |line, url| line.replace(url, STORE)).trim_end().to_owned())
        }));
    }
    cases.sort_by_key(|(_, line)| line.chars().count());
    let lengths: Vec<_> = cases.iter().map(|(_, line)| line.chars().count()).collect();
    let (median, long) = (lengths[lengths.len() / 2], lengths.iter().filter(|length| **length > 120).count());
    for ((_, line), length) in cases.iter().zip(&lengths) {
        println!("{length:3} {line}");
    }
    println!("the median is {median}, and {long} exceed 120");

    assert!(cases.len() == 25 && median <= 100);
    for (verdict, line) in &cases {
        assert!(line.starts_with(&format!("rlock: {verdict}")) && !line.contains('\n'), "{line}");
    }
}

#[test]
fn a_hint_takes_a_second_line_on_a_terminal_and_needs_verbose_elsewhere() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["sleep", "600"]);
    let shown = raw(&fixture, r#"NO_COLOR=1 "$R" run -k job -n true"#, 75);
    let [busy, hint] = shown.lines().collect::<Vec<_>>()[..] else { panic!("{shown}") };
    assert!(busy.starts_with("rlock: not run: ") && hint.starts_with("rlock: see: rlock inspect "), "{shown}");

    let plain = fixture.run("job", &["-n", "true"]).done();
    plain.assert_message(75, &["not run: `job` is held by "]);
    assert!(!plain.stderr.contains("see: "), "{plain:?}");
    fixture.run("job", &["-nv", "true"]).done().assert_message(75, &["is held by ", " (see: rlock inspect "]);
}

#[test]
fn a_wait_that_gives_up_when_its_first_line_is_due_prints_only_the_last() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["sleep", "600"]);
    fixture.run("job", &["-w1", "true"]).done().assert_message(75, &["gave up after 1s"]);
    let waited = fixture.run("job", &["-vw3", "true"]).done().code(75).stderr;
    assert!(waited.starts_with("rlock: waiting ") && !waited.contains("sets a limit"), "{waited}");
}
