//! A freeze survives a reboot, and so does its end.

use crate::cli::support::sandbox::in_sandbox;

/// `reboot` empties /run and changes the boot id. It also spoils the files of tom's keys, as a power cut may.
const HOST: &str = r#"
    export RLOCK_URL=local:
    reboot() {
        for file in tom/.local/state/rlock/keys/b/?; do test ! -e "$file" || head -c 4096 /dev/zero > "$file"; done
        rm -rf /run/rlock; boot=$(mktemp -p .); cat /proc/sys/kernel/random/uuid > $boot; chmod 644 $boot
        mount --bind $boot /proc/sys/kernel/random/boot_id
    }
    "#;

const WINDOW: &str = r#"
    for key in a b c; do $R run -k $key true; done; $R acquire -k lock --ttl 1h > /dev/null
    $R freeze -q '?' --for 1h --reason 'new kernel'; reboot
    $R run -n -k a echo WRONG 2>&1 | grep -c 'new kernel'; $R run -n -k lock echo free; reboot
    $R status | grep -c ' frozen '; $R status -q; reboot
    eval "$($R freeze -q a --for 2h --format sh)"; $R run -k a echo under; unset RLOCK_CLAIM; reboot
    $R ttl a | grep -c '^1h59\|^2h'; $R unfreeze --all a b > /dev/null; reboot
    for key in a b c; do $R run -qq -n -k $key echo $key; done
    "#;

#[test]
#[ignore = "needs root"]
fn a_freeze_and_its_end_survive_a_reboot() {
    for rlock in ["./rlock", "as_tom ./rlock"] {
        let (_, out, err) = in_sandbox(&format!("{HOST} R='{rlock}'; {WINDOW}"));
        assert_eq!((&*out, &*err), ("1\nfree\n3\nunder\n1\na\nb\n", ""), "{rlock}");
    }
}
