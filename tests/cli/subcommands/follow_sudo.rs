//! Steps that run as root, under the real sudo on GitHub's runner.

use crate::cli::support::manual;
use crate::cli::support::sandbox::in_sandbox;

/// Runs `steps` in the runner's process for a job, and returns their output.
fn in_job(steps: &str) -> String {
    let (_, out, err) = in_sandbox(&format!(
        r#"printf 'Defaults !pam_acct_mgmt, !pam_session, !fqdn, secure_path="%s"\ntom ALL = NOPASSWD: ALL\n' "$PWD:$PATH" > sudoers
        mount --bind sudoers /etc/sudoers
        install -d -m 2770 -g 54321 store; ln -s /bin/bash Runner.Worker
        export PATH=$PWD:$PATH RLOCK_URL=local:$PWD/store GITHUB_ACTIONS=true RUNNER_TEMP=$PWD/tom
        cd tom; cat > job <<'END'
{steps}
END
        as_tom Runner.Worker job"#
    ));
    out + &err
}

#[test]
#[ignore = "needs root and sudo"]
fn a_run_under_sudo_does_not_wait_for_its_own_job() {
    let output = in_job(
        "export RLOCK_CLAIM=$(rlock acquire -k job --follow-job)
         sudo --preserve-env=RLOCK_URL rlock run -k job true; echo code $?; rlock release $RLOCK_CLAIM",
    );
    assert!(output.starts_with("code 64\n") && output.contains("another user (sudo?)"), "{output}");
}

#[test]
#[ignore = "needs root and sudo"]
fn a_cancel_stops_the_manuals_step() {
    let example = manual::example("A step under sudo");
    let shell = example.lines().find_map(|line| line.strip_prefix("  - shell: ")).unwrap().replace("{0}", "step");
    let output = in_job(&format!(
        "echo 'sh -c \"echo \\$$ > pid; exec sleep 600\"' > step
         env --default-signal=INT {shell} &
         until [ -s pid ]; do sleep 0.02; done
         kill -INT $!; sleep 1; kill -TERM $!
         rlock run -qk job:deploy test ! -e /proc/$(cat pid); echo code $?"
    ));
    assert!(output.starts_with("code 0\n"), "{output}");
}
