//! What `inspect`, `list` and `ttl` show.

use super::Fixture;

#[test]
fn inspect_list_and_ttl_show_a_held_key() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job:backup", &["--label", "nightly", "--", "sleep", "100"]);
    let _waiter = fixture.waiter("job:backup", 1, &["-q", "--", "true"]);
    let pid = holder.pid().as_raw();

    let json = |args: &[&str]| fixture.rlock(args).done().code(0).json();
    let inspect = &json(&["inspect", "--json", "job:backup"])[0];
    assert_eq!((&inspect["v"], &inspect["key"]), (&1.into(), &"job:backup".into()), "{inspect}");
    assert_eq!(inspect["holders"][0]["pid"], pid, "{inspect}");
    assert_eq!((&inspect["holders"][0]["cmd"], &inspect["holders"][0]["label"]), (&"sleep".into(), &"nightly".into()));
    assert_eq!(inspect["queue"].as_array().unwrap().len(), usize::from(fixture.features().ordered), "{inspect}");
    let list = json(&["list", "--json"]);
    assert_eq!((list.len(), &list[0]["key"]), (1, &"job:backup".into()));
    assert!(json(&["list", "--json", "other:*"]).is_empty());
    let ttl = &json(&["ttl", "--json", "job:backup"])[0];
    assert!((1..=30_000).contains(&ttl["left_ms"].as_i64().unwrap()), "{ttl}");

    let done = fixture.rlock(["inspect", "job:backup"]).done().code(0);
    for word in ["job:backup", &pid.to_string(), "sleep", "nightly"] {
        assert!(done.stdout.contains(word), "{word} in {}", done.stdout);
    }
    assert!(fixture.rlock(["list"]).done().code(0).stdout.contains("job:backup"));
    let ms: i64 = fixture.rlock(["ttl", "--ms", "job:backup"]).done().code(0).stdout.trim().parse().unwrap();
    assert!((1..=30_000).contains(&ms));
}

#[test]
fn escape_sequences_never_reach_the_terminal() {
    let fixture = Fixture::new();
    let _holder = fixture.holder("job", &["--label", "a\u{1b}[31mb\u{202e}c", "--", "sleep", "100"]);
    for args in [&["inspect", "job"][..], &["inspect", "--json", "job"], &["list"], &["ttl", "job"]] {
        let done = fixture.rlock(args).done().code(0);
        for bad in ['\u{1b}', '\u{7}', '\u{202e}', '\r'] {
            assert!(!done.stdout.contains(bad) && !done.stderr.contains(bad), "{bad:?} in {done:?}");
        }
    }
    let busy = fixture.run("job", &["-n", "--", "true"]).done().code(75);
    assert!(!busy.stderr.contains('\u{1b}'), "{busy:?}");
}

/// Runs the command that `inspect` gives for the one thing that blocks `job`, with `filled_in` placeholders.
#[track_caller]
fn clear(fixture: &Fixture, kind: &str, filled_in: impl Fn(&str) -> String) -> String {
    let blocks = fixture.rlock(["inspect", "--json", "job"]).done().json().remove(0)["blocks"].clone();
    let Some([block]) = blocks.as_array().map(Vec::as_slice) else { panic!("{blocks}") };
    assert!(block["kind"] == kind && block["left_ms"].as_u64() > Some(0) && block["until_at"].is_string(), "{block}");
    let command = block["command"].as_str().unwrap();
    let name = if kind == "done" { "bypass" } else { "clear" };
    assert!(fixture.rlock(["inspect", "job"]).done().stdout.contains(&format!("  {name:8}{command}\n")));
    let line = filled_in(command).replace("COMMAND", "echo ran").replacen("rlock ", "\"$R\" ", 1);
    fixture.through("sh", &["-c", &line]).done().code(0).stdout
}

#[test]
fn inspect_gives_the_command_that_clears_a_holder_or_an_id() {
    let fixture = Fixture::new();
    let holder = fixture.holder("job", &["sleep", "100"]);
    clear(&fixture, "holder", |command| format!("{command} --yes"));
    holder.done().code(79);
    fixture.run("job", &["--once=it's v1", "--attempts=1", "false"]).done().code(1);
    assert_eq!(clear(&fixture, "attempts", str::to_owned), "ran\n");
    assert_eq!(clear(&fixture, "done", str::to_owned), "ran\n");
}

#[test]
fn inspect_shows_the_build_that_refuses_lower_ones() {
    let fixture = Fixture::new();
    kit::needs!(fixture.features().supersede);
    fixture.run("job", &["--supersede=42", "true"]).done().code(0);
    assert!(fixture.rlock(["inspect", "job"]).done().code(1).stdout.contains("--supersede below build 42 of "));
    assert_eq!(clear(&fixture, "build", |command| command.replace("=N ", "=7 ")), "ran\n");
    fixture.run("job", &["--supersede=8", "true"]).done().code(0);
}

kit::core_tests![inspect_list_and_ttl_show_a_held_key];
