# shellcheck shell=bash
# Prepares the snapshot from which every scenario starts.

boot_1() {
    exits 0 "the package installs" dpkg --install /opt/tests/rlock.deb
    install -D -m 644 <(echo 'url = "local:"') /etc/rlock/config.toml
    install -d -m 1777 /srv/work
    await "Redis starts" 60 redis-cli ping
    sync
}
