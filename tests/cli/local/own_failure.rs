//! A failure of rlock itself, after the grant.

use super::Fixture;

#[test]
fn the_report_keeps_the_slot() {
    let fixture = Fixture::new();
    let line = "echo $$ > pid; exec sleep 100";
    let run = fixture.run("job", &["--permits=2", "--report=report", "-c", line]).start();
    let pid = fixture.written("pid");
    // rlock's next poll(2) fails, since it may not watch more descriptors than it may open.
    let limit = format!("prlimit --nofile=1:1 --pid {0} && kill -WINCH {0}", run.pid());
    fixture.through("sh", &["-c", &limit]).done().is(0, "");
    assert!(run.done().code(71).stderr.contains("cannot wait for events"));
    assert_eq!(fixture.report()["slot"], 1);
    kit::dies(&pid);
}
