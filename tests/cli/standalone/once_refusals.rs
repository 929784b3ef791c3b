//! A second job with the same `--once` ID fails, and its message has a command that works in a shell.

use kit::{Directory, Fixture};

const BACKUP: &str = "echo backup";
const VACUUM: &str = "printf vacuum";

#[test]
fn another_programs_id_is_refused_at_once_until_it_is_named_or_marked() {
    let fixture = Fixture::<Directory>::new();
    let run = |rest: &str| fixture.rlock(format!("run -k job -k db --once v7 {rest}").split(' ')).done();
    run(BACKUP).is(0, "backup\n");
    run("true").code(0);
    let done = run(VACUUM);
    done.assert_message(64, &["by `echo`", "--name NAME"]);
    assert!(fixture.rlock(["status", "job"]).done().code(1).stdout.contains("needs a --name"));
    run(&format!("--name vacuum {VACUUM}")).is(0, "vacuum");

    let mark = done.stderr.split_once("with: rlock").unwrap().1;
    fixture.through("sh", &["-c", &format!("\"$R\" {mark}")]).done().is(0, "");
    for command in [BACKUP, VACUUM] {
        run(command).is(0, "");
    }
    fixture.rlock(["status"]).done().code(0);
}
