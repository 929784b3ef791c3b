# shellcheck shell=bash
# The example standby boots while another holds the key, takes over, serves, hangs and stops.

# Checks its variables as sd_listen_fds(3) and sd_watchdog_enabled(3) do.
install_server() {
    cat >/usr/local/bin/server <<'END'
#!/usr/bin/perl
use Socket;
$ENV{LISTEN_PID} == $$ && $ENV{LISTEN_FDS} == 1 or die "the socket is for another process\n";
$ENV{WATCHDOG_PID} == $$ && $ENV{WATCHDOG_USEC} > 0 or die "the watchdog is for another process\n";
open my $listener, '+<&=', 3 or die $!;
socket my $systemd, AF_UNIX, SOCK_DGRAM, 0 or die $!;
sub notify { send $systemd, shift, 0, pack_sockaddr_un $ENV{NOTIFY_SOCKET} or die $! }
notify 'READY=1';
until (unlink '/srv/work/hang') {
    notify 'WATCHDOG=1';
    vec(my $ready, 3, 1) = 1;
    next if select($ready, undef, undef, 1) < 1;
    accept my $client, $listener;
    print $client "served by $$\n";
}
sleep;
END
    chmod 755 /usr/local/bin/server
}

ask() {
    timeout 5 bash -c 'cat </dev/tcp/127.0.0.1/8080' | grep served
}

boot_1() {
    use_redis
    install_server
    install_examples standby.service standby.socket
    mkdir "$UNITS/standby.service.d"
    printf '[Service]\nWatchdogSec=10s\nTimeoutStartSec=30s\n' >"$UNITS/standby.service.d/haste.conf"
    systemctl --quiet enable standby.service
    # Stands for the host that runs the server. Redis saves the key when it stops.
    rlock acquire -k job:server --ttl 1d >claim
    shut_down
}

boot_2() {
    local first
    within 60 "the boot ends while the standby waits" systemctl is-system-running
    prints '^Waiting$' "the status says that it waits" shows standby StatusText '.*'
    sleep 35
    prints '^0$' "it outlasts the start timeout and the watchdog" shows standby NRestarts '.*'
    exits 0 "it is active" systemctl is-active standby

    rlock release "$(<claim)"
    await "it takes over, and the server gets the socket" 40 ask
    first=$(ask)
    prints '^Running$' "the status says that it runs" shows standby StatusText '.*'
    sleep 15
    prints "^$first$" "the server's pings reach the watchdog" ask

    touch /srv/work/hang
    within 60 "the watchdog ends a server that hangs" shows standby NRestarts 1
    exits 1 "that server is dead" test -e "/proc/${first##* }"
    within 60 "a new server answers" ask

    systemctl stop standby.socket
    exits 3 "stopping the socket stops the service" systemctl is-active standby
    exits 1 "a stop frees the key at once" rlock ttl job:server
}
