# shellcheck shell=bash
# The manual's script with `hold`, in a oneshot service.

is_released() {
    exits 1 "$1: the key is free at once" rlock ttl job:sync
    exits 0 "$1: the job is not failing" rlock status job:sync
    redis-cli flushall >/dev/null
}

boot_1() {
    use_redis
    block reference/scripts.md 'In a systemd service' | program sync-default
    { block reference/scripts.md 'In a systemd service' && echo 'rlock hold -u 9'; } | program sync-mixed
    unit default Type=oneshot WorkingDirectory=/usr/local/bin ExecStart=sync-default
    unit mixed Type=oneshot WorkingDirectory=/usr/local/bin ExecStart=sync-mixed KillMode=mixed
    unit careless Type=oneshot WorkingDirectory=/usr/local/bin ExecStart=sync-default KillMode=mixed

    # systemd and the release race. With a slow store, the release loses unless systemd waits for it.
    program report.sh <<<'redis-cli client pause 1500'
    exits 0 "the default KillMode: the service succeeds" systemctl start default
    is_released "the default KillMode"
    exits 0 "KillMode=mixed with -u: the service succeeds" systemctl start mixed
    is_released "KillMode=mixed with -u"
    systemctl start careless
    exits 0 "KillMode=mixed without -u leaves the lease, as the manual says" rlock ttl job:sync
    redis-cli flushall >/dev/null

    # systemd sends a second TERM once the main process has died, so check the senders instead of counting.
    program report.sh <<'END'
exec perl -MPOSIX -e '
    open my $log, ">", "/srv/work/signals";
    my $note_sender = sub { syswrite $log, "TERM from $_[1]{pid}\n" };
    sigaction SIGTERM, POSIX::SigAction->new($note_sender, POSIX::SigSet->new, SA_SIGINFO);
    open my $started, ">", "/srv/work/started";
    sleep 1 until -s $log;
    sleep 1 for 1 .. 3;
    syswrite $log, "held\n" if system("rlock ttl job:sync") == 0'
END
    systemctl start --no-block default
    await "the script starts" 60 test -e /srv/work/started
    systemctl stop default
    prints '^(TERM from 1.)+held$' "only systemd sends TERM, and the lock lasts until the work has ended" \
        cat /srv/work/signals
    exits 1 "a stop frees the key at once" rlock ttl job:sync
}
