# shellcheck shell=bash
# rlock names the features of systemd that get in its way.

boot_1() {
    exits 78 "the local store refuses ProcSubset=pid" service ProcSubset=pid -- rlock run -k job:a -- true
    printed 'ProcSubset=pid' "the message names that setting"
    exits 0 "Redis works under it" service ProcSubset=pid -- rlock run --url redis://db1 -k job:a -- true

    exits 124 "--max-runtime stops systemd-run" \
        rlock run -k job:a --max-runtime 5s -- systemd-run --quiet --wait --unit work sleep 600
    printed 'systemd-run.*rlock-fencing' "rlock warns that its work may go on"
    exits 0 "the work does go on" systemctl is-active work
}
