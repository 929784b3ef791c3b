# shellcheck shell=bash
# The package is installed again, and temporary files are cleaned, while jobs hold keys.
# shellcheck source=scripts/guest/claims.sh
source /opt/tests/guest/claims.sh

boot_1() {
    local name
    take_claims root-on-redis root redis://db1
    take_claims root-on-local root local:
    take_claims app-on-redis app redis://db1
    take_claims app-on-local app local:

    exits 0 "the package installs again" dpkg --install /opt/tests/rlock.deb
    # Other distributions clean these after 10 and 30 days. Here every file is old enough.
    printf 'q %s 1777 root root 1s\n' /tmp /var/tmp >/etc/tmpfiles.d/tmp.conf
    touch /tmp/witness
    sleep 2
    exits 0 "temporary files are cleaned" systemd-tmpfiles --clean
    exits 1 "the cleaning has removed a file" test -e /tmp/witness

    for name in {root,app}-on-{redis,local}; do check_claims "$name"; done
}
