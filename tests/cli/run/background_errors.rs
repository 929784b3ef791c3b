//! A system call fails in `hold` or `acquire --follow-job`, which leave their work to a background process.

use kit::{Directory, Fixture, quoted};

use crate::cli::support::github_job::GitHubJob;

/// The calls with which the foreground process waits for the background process.
const WAITING: [&str; 3] = ["ioctl", "waitid", "timerfd_settime"];

/// The start of a shell line that runs rlock under strace with these options.
fn traced(options: &str) -> String {
    format!("strace -qqq -o /dev/null {options} {}", quoted(kit::binary().display().to_string()))
}

#[test]
#[ignore = "needs strace"]
fn a_failed_wait_for_the_background_process_exits_71() {
    let fixture = Fixture::<Directory>::new();
    fixture.rlock(["acquire", "-k", "job", "--ttl", "1h"]).done().code(0);
    let mut job = GitHubJob::start(&fixture, "ci");

    for call in WAITING {
        let rlock = traced(&format!("-e inject={call}:error=EINVAL"));
        for line in [format!("exec 9< .; {rlock} hold -q -k job 9"), format!("{rlock} acquire -q -k job --follow-job")]
        {
            let output = job.step(&line, 71);
            assert!(
                output.starts_with("rlock: cannot wait for the process that renews the lock: "),
                "{line}: {output}"
            );
        }
    }
}

#[test]
#[ignore = "needs strace"]
fn a_renewer_that_cannot_close_its_output_exits_71() {
    let fixture = Fixture::<Directory>::new();
    let mut job = GitHubJob::start(&fixture, "ci");

    // The first such call replaces stdin.
    for nth in [2, 3] {
        let rlock = traced(&format!("-f -e inject=dup2,dup3:error=EBADF:when={nth}"));
        let output = job.step(&format!("{rlock} acquire -k job{nth} --follow-job"), 71);
        assert!(output.contains("rlock: cannot detach the process that renews the lock: "), "{output}");
    }
}
