# shellcheck shell=bash
# The host shuts down under the example service and under cron's jobs, and the stores are on the same host.

declare -A URLS=(
    [redis]=redis://db1
    [valkey]=redis://db1:6380
    [postgres]='postgres://root@/postgres?host=/run/postgresql&port=5432'
)

start_stores() {
    systemctl start valkey-server postgresql
}

boot_1() {
    local store name
    use_redis
    # Not every Debian has Valkey, and only the name of its unit matters here.
    unit valkey-server Type=notify StateDirectory=valkey \
        'ExecStart=redis-server --bind 127.0.0.1 --port 6380 --dir /var/lib/valkey --supervised systemd'
    start_stores
    runuser -u postgres -- env --chdir=/ createuser --superuser root
    rlock init --quiet --url "${URLS[postgres]}"

    # It needs longer to stop than a store does.
    program backup <<'END'
trap 'sleep 8; exit 1' TERM
touch "/srv/work/started-${NAME:-$(whoami)}"
while :; do sleep 1; done
END
    # The second job is for another user, and has its own key.
    block reference/processes.md 'A cron job at shutdown' | sed -E 's/^30 2 /* * /; s/job:backup/job:cron-root --skip/' >lines
    sed -n '/^\*/ { s/SCOPE/& --uid=app/; s/cron-root/cron-app/; p }' lines | cat lines - >/etc/cron.d/backup
    for store in "${!URLS[@]}"; do
        cp "$DOCS/examples/backup.service" "$UNITS/on-$store.service"
        mkdir "$UNITS/on-$store.service.d"
        printf '[Service]\nEnvironment=NAME=%s RLOCK_URL=%s\n' "$store" "${URLS[$store]}" \
            >"$UNITS/on-$store.service.d/store.conf"
        systemctl start --no-block "on-$store"
    done
    for name in "${!URLS[@]}" root app; do
        await "the job of $name starts" 150 test -e "/srv/work/started-$name"
    done
    rm /etc/cron.d/backup
    shut_down
}

boot_2() {
    local store user
    start_stores
    await "Redis starts" 60 redis-cli ping
    # The leases have expired by now, but only a release writes the end of a run to the log.
    for store in "${!URLS[@]}"; do
        prints 'job:backup +finished' "the service has released on $store" rlock history --url "${URLS[$store]}"
    done
    for user in root app; do
        prints "finished .* $user@guest" "the cron job of $user has released" rlock history "job:cron-$user"
    done
}
