# shellcheck shell=bash
# Both copies of a record are damaged without a reboot, so its holder may be alive.

boot_1() {
    as_app rlock acquire -k job:a --ttl 1h >/dev/null
    shred --iterations 0 --zero --exact /home/app/.local/state/rlock/keys/job:a/{a,b}
    exits 78 "the job does not run" as_app rlock run -n -k job:a -- true
    exits 1 "doctor finds a problem" as_app rlock doctor
    printed 'job:a' "doctor names the key"
    exits 0 "force-release clears it" as_app rlock force-release --now --yes -k job:a
    exits 0 "the job runs again" as_app rlock run -n -k job:a -- true
}
