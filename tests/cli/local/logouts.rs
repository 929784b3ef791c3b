//! When a user logs out, logind deletes all their files in /dev/shm.

use crate::cli::support::sandbox::in_sandbox;

/// Runs a script of tom's, in which `./logout` does what logind does. It must say nothing on stderr.
#[track_caller]
fn toms(script: &str) -> String {
    let (_, out, err) = in_sandbox(&format!(
        "mount -t tmpfs none /dev/shm; echo 'rm -f /dev/shm/*' > logout; chmod 755 logout; mkfifo -m 666 in go
         cat > script <<'END'\n{script}\nEND\nRLOCK_URL=local: as_tom bash script"
    ));
    assert_eq!(err, "", "{out}");
    out
}

#[test]
#[ignore = "needs root"]
fn nested_runs_adopt_a_claim_and_keep_it_held() {
    let script = r#"
        ./rlock run -k job -c './logout; ./rlock run -k job ./rlock run -k job echo nested'
        (eval "$(./rlock hold -k job --format sh 9)"; ./logout; ./rlock run -k job -n echo in a hold) 9> tom/file
        outer='./logout; ./rlock run -k job -c "echo > in; read x < go" & read x < in; touch tom/ended'
        ./rlock run -q -k job -c "$outer" &
        until [ -e tom/ended ]; do sleep 0.01; done; sleep 0.5
        ./rlock run -k job -n true 2> /dev/null; echo $?; echo > go; wait; ./rlock run -k job -n echo free"#;
    assert_eq!(toms(script), "nested\nin a hold\n75\nfree\n");
}

#[test]
#[ignore = "needs root"]
fn an_acquired_claim_is_adopted_and_released_but_not_under_an_adopter() {
    // A spare that has stood in stays, to tell a later `release` that the claim is released.
    for (before, during, spares) in [("./logout", "true", 1), ("true", "./logout", 1), ("true", "true", 0)] {
        let script = format!(
            r#"export RLOCK_CLAIM=$(./rlock acquire -k job --ttl 1h); ./rlock run -k job echo first; {before}
            ./rlock run -k job -c 'echo > in; read x < go' & read x < in; {during}
            ./rlock release -w 100ms "$RLOCK_CLAIM" 2>&1 | grep -c 'pid .* (rlock)'; echo > go; wait
            ./rlock run -k job echo last; ./rlock renew "$RLOCK_CLAIM"; ./rlock release "$RLOCK_CLAIM"; echo $?
            rm -fv /tmp/rlock-*-${{RLOCK_CLAIM%@*}} | wc -l; RLOCK_CLAIM= ./rlock run -k job -n echo free"#
        );
        assert_eq!(toms(&script), format!("first\n1\nlast\n0\n{spares}\nfree\n"));
    }
}
