# shellcheck shell=bash
# The example timer catches up at boot, and the store comes up only after rlock has given up on it.

# The example waits ten minutes.
retry_after() {
    mkdir -p "$UNITS/backup.service.d"
    printf '[Unit]\nStartLimitIntervalSec=0\n[Service]\nRestartSec=%s\n' "$1" >"$UNITS/backup.service.d/haste.conf"
}

boot_1() {
    use_redis
    install_examples backup.service backup.timer
    retry_after 30s
    program backup <<<'echo ran >>/srv/work/backups'
    systemctl --quiet enable backup.timer
    systemctl --quiet disable redis-server
    mkdir -p /var/lib/systemd/timers
    touch -d '3 days ago' /var/lib/systemd/timers/stamp-backup.timer
    shut_down
}

boot_2() {
    await "the first try finds no store" 150 shows backup ExecMainStatus 69
    systemctl start redis-server
    await "the backup is retried" 90 test -e /srv/work/backups
    within 30 "the service succeeds" shows backup ActiveState inactive
    exits 0 "the service starts again" systemctl start backup
    prints '^ran$' "the backup has run once" cat /srv/work/backups

    # As install.sh would have it.
    mv /usr/bin/rlock /usr/local/bin
    hash -r
    redis-cli flushall >/dev/null
    program backup <<<'echo ran >>/srv/work/failures; exit 1'
    retry_after 1s
    systemctl daemon-reload
    systemctl start --no-block backup
    within 120 "a backup that fails is retried, with rlock in /usr/local/bin" grep -qz 'ran.ran.ran' /srv/work/failures
    echo 'url = ' >/etc/rlock/config.toml
    within 60 "a mistake in the config file is not retried" shows backup ActiveState failed
}
