//! `export` and `import`, as users run them.

mod round_trips;

use std::fs;

use kit::{Directory, Done, Fixture, Quorum, TestStore, pasted};

/// Two IDs of `--once` in an export. Without its quotes, an ID could also match the random path in the header.
const ID: &str = r#""v1""#;
const OTHER_ID: &str = r#""v2""#;

fn rlock(fixture: &Fixture<impl TestStore>, line: &str) -> Done {
    fixture.rlock(pasted(line)).done()
}

fn export(fixture: &Fixture<impl TestStore>) -> String {
    rlock(fixture, "export").code(0).stdout
}

fn import(fixture: &Fixture<impl TestStore>, export: &str) -> Done {
    fixture.write("export", export);
    fixture.rlock(["import"]).stdin(fs::File::open(fixture.path("export")).unwrap()).done()
}

/// A local store after these lines, whatever their exit codes.
fn after(lines: &[&str]) -> Fixture<Directory> {
    let fixture = Fixture::new();
    for line in lines {
        rlock(&fixture, line);
    }
    fixture
}

fn state(fixture: &Fixture<impl TestStore>, key: &str) -> String {
    fixture.rlock(["status", "--json", key]).done().json()[0]["state"].as_str().unwrap().into()
}

fn keys_in(export: &Done) -> Vec<String> {
    export.json().iter().filter_map(|line| Some(line["key"].as_str()?.into())).collect()
}

on_record_stores!(stores_merge_in_any_order keys_without_a_log_are_found);

#[test]
#[ignore = "needs Redis"]
fn on_redis_and_in_a_directory() {
    stores_merge_in_any_order(&Fixture::single());
    stores_merge_in_any_order(&after(&[]));
    keys_without_a_log_are_found(&Fixture::single());
    keys_without_a_log_are_found(&after(&[]));
}

fn stores_merge_in_any_order<S: TestStore>(new: &Fixture<S>) {
    let failed = "run -k a --once v1 false";
    let hosts = [
        after(&[
            failed,
            failed,
            failed,
            "run -k b true",
            "run -k c -k x --once v1 true",
            "run -k d --supersede=7 true",
        ]),
        after(&["run -k a --once v1 true", "run -k b false", "run -k c --once v1 true", "run -k d --supersede=5 true"]),
    ];
    for host in [0, 1, 0] {
        import(new, &export(&hosts[host])).code((!new.features().supersede).into());
    }
    assert_eq!([state(new, "a"), state(new, "b")], ["ok", "failing"]);
    for keys in ["-k a", "-k c", "-k c -k x"] {
        let line = format!("run {keys} --once v1 --skip --report - true");
        let skipped = rlock(new, &line).code(0);
        assert!(skipped.json()[0]["outcome"] == "already_done" && skipped.stderr.is_empty(), "{skipped:?}");
    }
    rlock(new, "run -k d --supersede=6 true").code(if new.features().supersede { 75 } else { 78 });
}

fn keys_without_a_log_are_found<S: TestStore>(old: &Fixture<S>) {
    rlock(old, "export").code(1);
    rlock(old, "run --log-entries 0 -k job:é --once v1 true").code(0);
    let option = if old.features().supersede { "--supersede=7" } else { "--once=v7" };
    rlock(old, &format!("run --log-entries 0 -k other {option} true")).code(0);
    assert_eq!(keys_in(&rlock(old, "export").code(0)), ["job:é", "other"]);
    assert_eq!(keys_in(&rlock(old, "export 'job:*'").code(0)), ["job:é"]);
    assert_eq!(keys_in(&rlock(old, "export none other").code(0)), ["other"]);
}

#[test]
#[ignore = "needs Redis"]
fn an_old_export_brings_back_nothing_that_has_ended() {
    let store = Fixture::single();
    rlock(&store, "run -k retired --once v1 --once-name gone false").code(1);
    rlock(&store, "acquire -k frozen --ttl 1h").code(0);
    rlock(&store, "force-release --yes frozen").code(0);
    assert_eq!(state(&store, "frozen"), "failing");
    let old = export(&store);
    rlock(&store, "retire retired").code(0);
    rlock(&store, "run -k retired true").code(0);
    let claim = rlock(&store, "acquire -k frozen --ttl 1h").code(0).stdout;
    rlock(&store, &format!("release {claim}")).code(0);
    import(&store, &old).code(0);
    assert_eq!([state(&store, "retired"), state(&store, "frozen")], ["ok", "idle"]);
}

#[test]
fn a_cut_export_names_its_line_and_can_be_imported_again() {
    let whole = export(&after(&["run -k a true", "run -k b false"]));
    let new = after(&[]);
    import(&new, &whole[..whole.len() - 40]).assert_message(78, &["stdin, line 3", "imported 1 key;"]);
    import(&new, &whole).assert_only_message(0, "imported 2 keys");
    assert_eq!([state(&new, "a"), state(&new, "b")], ["ok", "failing"]);
    rlock(&new, "import none").assert_message(64, &["cannot open none"]);
}

#[test]
fn an_export_that_was_saved_through_a_terminal_is_read() {
    let old = after(&["run -k a --once v1 true", "run -k b false"]);
    let saved = |line: &str| {
        let shell = old.through("sh", &["-c", line]).env("SHELL", "/bin/sh").env("TERM", "xterm");
        shell.env("EXPORT", r#""$R" export"#).done().code(0);
        fs::read_to_string(old.path("saved")).unwrap()
    };
    for line in [
        // As with `docker run -t` or `ssh -t`.
        r#"script -qec "$EXPORT" /dev/null > saved"#,
        r#"script -qec 'script -qec "$EXPORT" /dev/null' /dev/null > saved"#,
        r#"script -ec "$EXPORT" /dev/null > saved"#,
        r#"script -qec "$EXPORT" saved"#,
        // The inner of two terminals may get a NUL byte and echo it. Here that always happens.
        r#"printf '\0' | script -qec "until grep -qF '^@' saved; do sleep 0.02; done; $EXPORT" /dev/null > saved"#,
    ] {
        let text = saved(line);
        assert!(text.contains("\x1b[33mrlock:") && text.contains("\r\n"), "{text:?}");
        let new = after(&[]);
        import(&new, &text).assert_message(0, &["imported 2 keys"]);
        assert_eq!([state(&new, "a"), state(&new, "b")], ["ok", "failing"]);
        import(&new, &format!("[sudo] password for ann: \r\n{text}Connection to web1 closed.\r\n")).code(0);

        import(&new, &text.replacen(ID, OTHER_ID, 1)).assert_message(78, &["the line of `a`"]);
        import(&new, &text.replace("end_of_keys", "")).code(78);
        import(&new, &format!("{text}\x1b[31mKilled\x1b[0m\r\n")).assert_message(78, &["not part of an export"]);
    }
    let failed = saved(r#"script -qc "$EXPORT --url none:" saved"#);
    import(&old, &failed).assert_message(78, &["is empty"]);
}

#[test]
fn damage_keeps_no_other_key_from_being_imported() {
    let whole = export(&after(&["run -k a --once v1 true", "run -k b --once v1 false"]));
    let new = after(&[]);
    new.write("edited", whole.replacen(ID, OTHER_ID, 1));
    new.write("sound", export(&after(&["run -k c true"])));
    rlock(&new, "import edited sound").assert_message(78, &["edited, line 2", "imported 2 keys"]);
    assert_eq!([state(&new, "b"), state(&new, "c")], ["failing", "ok"]);

    let damaged = after(&["run -k a --once v1 true"]);
    fs::write(damaged.store.path().join("once/a"), "x").unwrap();
    assert!(import(&damaged, &whole).code(78).stderr.contains("`a`: not fully imported"));
    assert_eq!(state(&damaged, "b"), "failing");
}

#[test]
fn a_bad_export_keeps_none_that_follow_in_its_stream_from_being_imported() {
    let bad = export(&after(&["run -k a true", "run -k b true"]));
    let following = export(&after(&["run -k c true"])) + &export(&after(&["run -k d true"]));
    let without_end = &bad[..=bad.trim_end().rfind('\n').unwrap()];
    let newer = bad.replace(r#"export":1"#, r#"export":2"#);
    for first in [without_end, &bad[..bad.len() - 40], &newer, "Welcome to web1\n"] {
        let new = after(&[]);
        import(&new, &format!("{first}{following}")).code(78);
        assert_eq!([state(&new, "c"), state(&new, "d")], ["ok"; 2], "{first}");
    }
}

#[test]
fn each_damaged_line_is_named_with_its_key() {
    let whole = export(&after(&["run -k a --once v1 true", "run -k b true", "run -k c --once v1 true"]));
    let stderr = import(&after(&[]), &whole.replace(ID, OTHER_ID)).code(78).stderr;
    let lines: Vec<_> = stderr.lines().collect();
    assert!(lines[0].contains("line 2: the line of `a`") && lines[1].contains("line 4: the line of `c`"), "{stderr}");
}

#[test]
fn a_pattern_or_a_url_that_may_be_a_mistake_is_named() {
    let store = after(&["run -k a -k b --once v1 true"]);
    assert!(rlock(&store, "export -q a").code(0).stderr.contains("`a`: a job locks it with other keys"));
    assert_eq!(rlock(&store, "export -q a b c").code(0).stderr, "rlock: `c`: has no records; check the spelling\n");
    import(&store, &export(&store)).assert_only_message(0, "the export comes from the same URL");
}

#[test]
#[ignore = "needs Redis"]
fn both_name_what_is_left_behind() {
    let old = after(&["acquire -k frozen --ttl 1h", "run -k built --supersede=7 true", "run -k pool --permits 2 true"]);
    let _holder = old.holder_until_go(&[]);
    let exported = rlock(&old, "export").code(0);
    let imported = import(&Fixture::<Quorum<3>>::new(), &exported.stdout).code(1);
    let says = |done: &Done, key: &str, text| done.stderr.lines().any(|line| line.contains(key) && line.contains(text));
    for done in [&exported, &imported] {
        assert!(says(done, "`frozen`", "take any freeze again") && says(done, "`job`", "holds it"), "{done:?}");
    }
    assert!(says(&imported, "`built`", "lacks --supersede") && says(&imported, "`pool`", "permits"), "{imported:?}");
    assert_eq!(rlock(&old, "export -q").code(0).stderr, "");
}

#[test]
fn a_damaged_key_is_named_and_the_others_move() {
    let old = after(&["run -k a --once v1 true", "run -k b --once v1 true"]);
    fs::write(old.store.path().join("once/a"), "x").unwrap();
    let exported = rlock(&old, "export -q").code(78);
    assert!(exported.stderr.contains("`a`: not fully exported"), "{exported:?}");
    let new = after(&[]);
    assert!(import(&new, &exported.stdout).code(1).stderr.contains("`a`: the export lacks"));
    assert!(rlock(&new, "run -k b --once v1 -v true").stderr.contains("was done"));
}

#[test]
#[ignore = "needs Redis"]
fn the_advised_rights_suffice_and_an_export_cannot_write() {
    let store = Fixture::single();
    let as_user = |user: &str, line: &str| {
        let url = store.url().replace("://", &format!("://{user}:pw@"));
        let rule = store.rlock(["doctor", "--acl=job:*", "--for", user]).env("RLOCK_URL", &url).done().code(0).stdout;
        let words = pasted(&format!("{} on '>pw'", rule.trim()));
        store.redis::<()>(&words.iter().map(String::as_str).collect::<Vec<_>>());
        store.rlock(pasted(line)).env("RLOCK_URL", url).done()
    };
    store.write("file", export(&after(&["run -k job:a --once v1 --supersede=1 false"])));
    as_user("export", "import file").code(77);
    as_user("import", "import file").code(0);
    let line = as_user("export", "export").code(0).json().remove(1);
    assert!(line["once"][0]["id"] == "v1" && line["build"].is_string() && line["totals"].is_object(), "{line}");
    rlock(&store, "run -k other --once v1 true").code(0);
    assert!(as_user("export", "export").code(77).stderr.contains("`other`: not fully exported"));
    store.write("file", export(&after(&["run -k adhoc true", "run -k job:b true"])).repeat(2));
    assert!(as_user("import", "import file").code(77).stderr.contains("`adhoc`: not fully imported"));
    assert_eq!(state(&store, "job:b"), "ok");
}

#[test]
#[ignore = "needs Redis"]
fn a_wrong_password_is_not_tried_for_every_key() {
    let store = Fixture::single();
    store.write("file", export(&after(&["run -k a true", "run -k b true", "run -k c true", "run -k d true"])));
    let url = store.url().replace("://", "://nobody:pw@");
    store.rlock(["import", "file"]).env("RLOCK_URL", url).done().assert_only_message(77, "nobody");
    let errors: String = store.redis(&["INFO", "errorstats"]);
    assert!(errors.contains("WRONGPASS:count=2"), "{errors}");
}

/// The file stays as it is, so that every later release is known to read it.
#[test]
fn an_export_of_format_1_is_read() {
    let new = after(&[]);
    import(&new, include_str!("transfers/format-1.jsonl")).code(0);
    assert_eq!([state(&new, "job:done"), state(&new, "job:failed")], ["ok", "failing"]);
    assert!(rlock(&new, "run -k job:done --once v1 -v true").code(0).stderr.contains("was done on web1"));
    rlock(&new, "run -k job:failed --once v1 --attempts 1 false").code(75);
    rlock(&new, "run -k job:done --supersede=41 true").code(75);
}

/// Jobs whose keys ZooKeeper and Consul spell otherwise. The slash also changes the order of `/z` and `b`.
const SLASHED: [&str; 4] = [
    "run -k /locks/job --skip --once v1 echo ran",
    "run -k /locks/job -k /z -k b --skip --once v1 echo ran",
    "run -k /z --skip --once v1 --name n echo ran",
    "run -k plain/job --skip --once v1 echo ran",
];

fn finished_jobs_stay_done_under_another_spelling<S: TestStore>() {
    fn run_all(store: &Fixture<impl TestStore>, printed: &str) {
        for line in SLASHED {
            assert_eq!(rlock(store, line).code(0).stdout, printed, "{line} on {}", store.name());
        }
    }
    let [moved, native] = [(); 2].map(|()| Fixture::<S>::new());
    import(&moved, &export(&after(&SLASHED))).code(0);
    run_all(&moved, "");
    run_all(&native, "ran\n");
    for store in [&moved, &native] {
        let back = Fixture::single();
        import(&back, &export(store)).assert_only_message(0, "imported 4 keys");
        assert_eq!(state(&back, "/locks/job"), "ok");
        run_all(&back, "");
    }
    rlock(&native, "run -k /unknown true").code(0);
    let said = import(&after(&[]), &export(&native)).code(0).stderr;
    assert!(said.contains("rlock: `unknown`: the old store ignores a leading slash"), "{said}");
    let said = import(&moved, &rlock(&after(&SLASHED), "export /z").stdout).code(0).stderr;
    assert!(said.contains("import all keys of that job together"), "{said}");
}

#[test]
#[ignore = "needs Redis, ZooKeeper and Consul"]
fn a_leading_slash_survives_a_move() {
    finished_jobs_stay_done_under_another_spelling::<kit::ZooKeeper>();
    finished_jobs_stay_done_under_another_spelling::<kit::ConsulPrefix>();
}
