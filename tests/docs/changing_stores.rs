//! examples/copy-records.sh, between real stores.

use kit::{Directory, Done, Etcd, Fixture, PgServer, Redis, TestStore, binary};

use crate::docs::root;

/// Runs that have succeeded on the old store.
const DONE: [&str; 7] = [
    "-k a --once v1",
    "-k b --once v1",
    "-k a -k b --once v2",
    "-k c -k d --once v2",
    "-k a --once v3 --once-name n",
    "--key=-a$Name(x)' --once=v`y\"",
    "-k table --once v1",
];

/// None of these may apply to the copying.
const TABLE: &str = "[keys.table]\nonce-per = 'day'\nonce-name = 'own'\nskip = true\nattempts = 1\n";

fn configured<S: TestStore>() -> Fixture<S> {
    let fixture = Fixture::new();
    fixture.write("config", format!("url = '{}'\n{TABLE}", fixture.url()));
    fixture
}

fn run(fixture: &Fixture<impl TestStore>, options: &str, command: &str) -> Done {
    fixture.rlock(format!("run --config config {options} -- {command}").split(' ')).done()
}

fn copy(old: &Fixture<impl TestStore>, new: &Fixture<impl TestStore>) -> Done {
    let path = format!("{}:{}", binary().parent().unwrap().display(), kit::search_path());
    let mut script = old.through("sh", &[]).env("PATH", path);
    script.0.arg(root("examples/copy-records.sh")).arg(old.path("config")).arg(new.path("config")).args(["a", "-[x"]);
    script.done()
}

fn moves<Old: TestStore, New: TestStore>() {
    let old = configured::<Old>();
    let new = configured::<New>();
    for options in DONE.into_iter().chain(["-k table --supersede=42 --unset once-per,once-name,attempts"]) {
        run(&old, options, "echo ran").is(0, "ran\n");
    }
    for _ in 0..2 {
        run(&old, "-k a --once failed", "false").code(1);
    }
    for _ in 0..2 {
        copy(&old, &new).code(0);
    }
    assert!(!new.rlock(["history"]).done().code(0).stdout.contains("acquired"));
    for options in DONE {
        assert_eq!(run(&new, options, "echo ran").code(0).stdout, "", "{options}");
    }
    run(&new, "-k a --once failed --attempts 2", "true").code(75);
    run(&new, "-k table --supersede=41 --unset skip", "true").code(75);
    for open in ["-k a --once failed --attempts 3", "-k a --once v2", "-k a --once v3", "-k table"] {
        assert_eq!(run(&new, open, "echo ran").code(0).stdout, "ran\n", "{open}");
    }
}

#[test]
#[ignore = "needs etcd and PostgreSQL"]
fn what_was_done_stays_done_and_nothing_else() {
    moves::<Directory, Redis>();
    moves::<Redis, PgServer>();
    moves::<PgServer, Etcd>();
    moves::<Etcd, Redis>();
}

#[test]
fn it_fails_on_a_store_that_is_empty_or_in_use() {
    let [old, new] = [(); 2].map(|()| configured::<Directory>());
    let fails_with = |text| assert!(copy(&old, &new).code(1).stderr.contains(text), "{text}");
    fails_with("nothing to export");
    old.rlock(["acquire", "-k", "a", "--ttl=1h"]).done().code(0);
    fails_with("still in use");
}
