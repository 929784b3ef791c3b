//! A subcommand over many keys shows the others, names a damaged one, and exits 78.

use std::fs;
use std::path::Path;

use kit::{Directory, Fixture, Quorum, Redis, Server, TestStore};

use crate::cli::support::tmux::Terminal;

fn holding<P: TestStore>(fixture: Fixture<P>, bad: &str) -> Fixture<P> {
    fixture.rlock(["acquire", "--ttl=1h", "-k", "ant", "-k", bad, "-k", "zebra"]).done().code(0);
    fixture
}

/// Applies `damage` to the entry of the bad key in a `folder` of the store.
fn damaged(bad: &str, folder: &str, damage: fn(&Path)) -> Fixture<Directory> {
    let fixture = holding(Fixture::<Directory>::new(), bad);
    let mut entries = fs::read_dir(fixture.store.path().join(folder)).unwrap().flatten();
    damage(&entries.find(|entry| entry.file_name().to_string_lossy().starts_with("bad")).unwrap().path());
    fixture
}

fn overwrite(directory: &Path) {
    for copy in ["a", "b"] {
        fs::write(directory.join(copy), "junk").unwrap();
    }
}

fn replace_by_directory(file: &Path) {
    fs::remove_file(file).unwrap();
    fs::create_dir(file).unwrap();
}

/// A short key, and one that is too long for a file name.
fn bad_keys() -> [String; 2] {
    ["bad".into(), "bad".repeat(100)]
}

#[track_caller]
fn shows_the_others<P: TestStore>(fixture: &Fixture<P>, bad: &str, lines: &[&str]) {
    for line in lines {
        for json in [None, (*line != "metrics").then_some("--json")] {
            let done = fixture.rlock(line.replace("bad", bad).split(' ').chain(json)).done();
            assert!(done.stdout.contains("ant") && done.stdout.contains("zebra"), "{line}: {done:?}");
            let is_about_bad = |line: &&str| [r#""key":"bad"#, r#"key="bad"#].iter().any(|key| line.contains(key));
            let shown: Vec<_> =
                done.stdout.lines().filter(is_about_bad).filter_map(|it| it.split('{').next()).collect();
            assert_eq!(shown, Vec::from_iter((*line == "metrics").then_some("rlock_problem")), "{line}: {done:?}");
            done.assert_message(78, &["`bad", "is not shown"]);
        }
    }
}

#[test]
fn a_damaged_record_hides_no_other_key() {
    for bad in bad_keys() {
        let fixture = damaged(&bad, "keys", overwrite);
        shows_the_others(&fixture, &bad, &["list", "list -qq", "list --watch", "metrics", "ttl bad zebra ant free"]);
        shows_the_others(&fixture, &bad, &["inspect ant bad zebra", "inspect --watch ant bad zebra"]);
        let rlock = |line: &str| fixture.rlock(line.replace("bad", &bad).split(' ')).done();
        assert!(rlock("ttl bad ant").stdout.starts_with("ant "));
        assert!(rlock("list z*").code(0).stdout.contains("zebra"));
        assert!(rlock("check bad zebra --max-held=1h").code(78).stdout.contains("OK - zebra"));
        rlock("metrics --output=out.prom").code(78);
        assert!(fixture.written("out.prom").contains("zebra"));
        rlock("force-release --yes --now *").assert_message(64, &["ant", "zebra"]);
        rlock("force-release --yes bad zebra").code(78);
        assert!(!fixture.is_held("zebra"));
        rlock("force-release --yes --now bad ant").code(0);
        assert!(!fixture.is_held(&bad) && !fixture.is_held("ant"));
    }
}

#[test]
#[ignore = "needs tmux"]
fn a_watch_leaves_the_others_on_the_terminal() {
    let fixture = damaged("bad", "keys", overwrite);
    let terminal = Terminal::open(&fixture);
    terminal.line(r#""$R" list --watch; echo code $?"#);
    terminal.shows("code 78");
    let screen = terminal.screen();
    assert!(screen.contains("zebra") && screen.contains("`bad` is not shown"), "{screen}");
}

#[test]
fn an_unreadable_local_log_hides_no_other() {
    let damages: [fn(&Path); 2] = [replace_by_directory, |file| fs::write(file, "junk\njunk\njunk").unwrap()];
    for (bad, damage) in bad_keys().into_iter().flat_map(|bad| damages.map(|damage| (bad.clone(), damage))) {
        let fixture = damaged(&bad, "logs", damage);
        shows_the_others(&fixture, &bad, &["stats", "history bad zebra ant", "history *"]);
        let metrics = fixture.rlock(["metrics"]).done().code(78).stdout;
        assert!(metrics.contains("rlock_runs_total{key=\"zebra\""), "{metrics}");
        assert!(metrics.contains(&format!("rlock_problem{{key=\"{bad}\"")), "{metrics}");
        assert!(metrics.lines().all(|line| !line.contains("bad") || line.starts_with("rlock_problem")), "{metrics}");
    }
}

#[test]
fn a_damaged_log_keeps_no_other_key_from_being_retired() {
    for bad in bad_keys() {
        for operands in [["*"].as_slice(), &["ant", &bad, "zebra"]] {
            let fixture = damaged(&bad, "logs", |file| fs::write(file, "junk\njunk\njunk").unwrap());
            for key in ["ant", "zebra"] {
                fixture.rlock(["force-release", "--yes", key]).done().code(0);
            }
            let stderr = fixture.rlock(["retire"].iter().chain(operands)).done().code(78).stderr;
            for part in ["`ant`: retired", "`bad", "is not retired", "`zebra`: retired"] {
                assert!(stderr.contains(part), "{stderr}");
            }
        }
    }
}

#[test]
#[ignore = "needs Redis"]
fn a_damaged_log_on_redis_hides_no_other() {
    fn on(fixture: &Fixture<impl TestStore>, servers: &[Server]) {
        for server in servers {
            server.query::<()>(&["SET", "bad:rlock1:log:{bad}", "junk"]);
        }
        shows_the_others(fixture, "bad", &["stats", "metrics", "history bad zebra ant"]);
        fixture.rlock(["metrics", "bad"]).done().assert_message(78, &["`bad` is not shown"]);
    }
    let single = holding(Fixture::<Redis>::on(Server::start()), "bad");
    on(&single, std::slice::from_ref(single.server()));
    let quorum = holding(Fixture::<Quorum<3>>::new(), "bad");
    on(&quorum, quorum.store.servers());
}

#[test]
fn inspect_shows_a_key_whose_ids_are_damaged_and_exits_78() {
    let fixture = kit::Fixture::<kit::Directory>::new();
    fixture.run("job", &["--once=v1", "true"]).done().code(0);
    std::fs::write(fixture.store.path().join("once/job"), "garbage\n").unwrap();
    let done = fixture.rlock(["inspect", "job"]).done().code(78);
    assert!(done.stdout.contains("free") && done.stderr.contains("once/job"), "{done:?}");
}
