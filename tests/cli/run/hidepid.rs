//! A command that /proc hides from rlock, as under systemd's `ProtectProc=invisible`.

use kit::{Directory, Fixture, LOGS_SIGNALS, Running, until};
use nix::sys::signal::Signal;

/// The command's first process makes itself undumpable, as a setuid program or a file capability does. Its child is an
/// ordinary program.
fn hidden_run(hidepid: u8, options: &[&str]) -> (Fixture<Directory>, Running) {
    let fixture = Fixture::<Directory>::new();
    fixture.write("logger", format!("{LOGS_SIGNALS} exit;").replace(r#"-e "stop""#, r#"-e "got""#));
    let prctl = libc::SYS_prctl;
    fixture.write("hidden", format!("syscall {prctl}, 4, 0; fork or exec 'perl', 'logger'; sleep 600"));
    // Without these, root is like any user.
    let script = format!(
        "mount -t proc -o hidepid={hidepid},gid=64340 proc /proc && \
         exec setpriv --bounding-set=-sys_ptrace \"$R\" run -k job --kill-after 30s \"$@\" perl hidden"
    );
    let run = fixture.through("unshare", &[&["--mount", "sh", "-c", &script, "sh"], options].concat()).start();
    fixture.written("pid");
    (fixture, run)
}

#[test]
#[ignore = "needs root"]
fn a_hidden_command_that_is_stopped_ends_its_run() {
    for hidepid in [1, 2] {
        let (fixture, run) = hidden_run(hidepid, &[]);
        run.signal(Signal::SIGTERM);
        run.done().died(Signal::SIGTERM);
        assert!(fixture.lines("got").contains(&"TERM".into()) && !fixture.is_held("job"), "{hidepid}");
    }
}

#[test]
#[ignore = "needs root"]
fn the_children_of_a_hidden_command_get_term() {
    for hidepid in [1, 2] {
        let (fixture, run) = hidden_run(hidepid, &[]);
        fixture.rlock(["force-release", "--yes", "job"]).done().code(0);
        until("the child gets TERM", || fixture.lines("got").contains(&"TERM".into()));
        run.done().assert_message(79, &["force-release"]);
    }
}
