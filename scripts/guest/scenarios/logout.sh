# shellcheck shell=bash
# A user logs in by ssh and out again while their jobs hold keys. logind then empties their part of /dev/shm.
# shellcheck source=scripts/guest/claims.sh
source /opt/tests/guest/claims.sh

boot_1() {
    local claim
    systemctl start ssh
    take_claims on-redis app redis://db1
    take_claims on-local app local:
    # No step touches this claim between the logout and the release.
    claim=$(as_app rlock acquire --url redis://db1 -k job:idle --ttl 1h)
    as_app env "RLOCK_CLAIM=$claim" rlock run --url redis://db1 -k job:idle -- true

    as_app touch /dev/shm/witness
    as_app ssh -q -o StrictHostKeyChecking=no 127.0.0.1 true
    await "logind removes the user's files" 90 test ! -e /dev/shm/witness

    exits 0 "release works as the first call" as_app rlock release --url redis://db1 -w 10s "$claim"
    check_claims on-redis
    check_claims on-local
}
