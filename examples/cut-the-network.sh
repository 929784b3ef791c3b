#!/usr/bin/env bash
# usage: bash cut-the-network.sh
#
# Shows what happens to a command when its host loses the network while it holds a lock: under rlock, and under
# `etcdctl lock` if etcd is installed. It takes half a minute, and needs redis-server and Perl, but no root.
#
# The "hosts" are two processes, which reach a throwaway server through a relay each. All of them use unix sockets in a
# temporary directory, and none sees your variables or config files, so no real store is touched.
[ -n "${BASH_VERSION-}" ] || exec bash "$0" "$@"
set -eu

readonly TTL=6

# The command under the lock. It logs the time ten times a second, in hundredths of a second since the boot.
# shellcheck disable=SC2016
readonly WORK='
    echo "${RLOCK_CLAIM%%@*}" >>../claims
    while read -r now _ </proc/uptime && echo "${now%.*}${now#*.}" >>"$1.times"; do sleep 0.1; done'

# Passes bytes between a host and the server. Once the file HOST.cut exists, it drops them, and tells neither side.
# shellcheck disable=SC2016
readonly RELAY='
    use IO::Select; use IO::Socket::UNIX;
    $SIG{PIPE} = "IGNORE";
    my ($host, %peer) = @ARGV;
    my $listener = IO::Socket::UNIX->new(Local => "$host:0", Listen => 16) or die "cannot listen: $!\n";
    my $sockets = IO::Select->new($listener);
    while (my ($from) = $sockets->can_read) {
        if ($from == $listener) {
            my ($client, $server) = (scalar $listener->accept, scalar IO::Socket::UNIX->new(Peer => "server:0"));
            next unless $client && $server;
            @peer{$client, $server} = ($server, $client);
            $sockets->add($client, $server);
        } elsif (sysread $from, my $bytes, 65536) {
            print { $peer{$from} } $bytes unless -e "$host.cut";
        } else {
            $sockets->remove($from);
            shutdown $peer{$from}, 1 unless -e "$host.cut";
        }
    }'

fail() {
    printf 'cut-the-network.sh: %s\n' "$1" >&2
    exit 1
}

has() {
    command -v "$1" >/dev/null
}

# Starts a program in a process group of its own, without your variables.
start() {
    setsid env -i PATH="$PATH" "$@" </dev/null >>log 2>&1 &
}

# Ends what was started, the newest first, so that the server goes last.
stop_all() {
    rm -f "$work"/*/a.cut
    for pid in $(jobs -rp | tac); do
        kill -- "-$pid" "$pid" || true
        wait "$pid" || true
    done 2>/dev/null
}

clean_up() {
    trap '' HUP INT PIPE QUIT TERM
    stop_all
    # A run that has lost its lock leaves an empty file.
    while read -r claim; do
        [[ -z $claim ]] || rm -f /{dev/shm,tmp}/rlock-*-"$claim"
    done <"$work/claims"
    rm -rf "$work"
}

# await WHAT COMMAND...: waits until the command succeeds.
await() {
    local deadline=$((SECONDS + 30))
    until "${@:2}"; do
        ((SECONDS < deadline)) || { tail -n 5 log >&2 && fail "$1 did not start; the last messages are above"; }
        sleep 0.1
    done
}

rlock_server() {
    start redis-server --port 0 --unixsocket server:0 --save ''
}

rlock_host() {
    start "$rlock" run --config /dev/null --url "unix:///proc/$$/cwd/$1:0" \
        --ttl $TTL --key job:demo -- sh -c "$WORK" sh "$1"
}

# The sockets end in :0 because etcd wants them to look like HOST:PORT.
etcdctl_server() {
    start etcd --listen-client-urls unix://server:0 --advertise-client-urls unix://server:0 \
        --listen-peer-urls unix://peer:0 --initial-advertise-peer-urls unix://peer:0 \
        --initial-cluster default=unix://peer:0
}

etcdctl_host() {
    start ETCDCTL_API=3 etcdctl lock --endpoints "unix://$1:0" --dial-timeout 30s \
        --ttl $TTL job:demo -- sh -c "$WORK" sh "$1"
}

# The same experiment for both tools. It sets a_times, b_times, and the time of the cut.
experiment() {
    mkdir "$work/$1"
    cd "$work/$1"
    "$1_server"
    await "the server" test -S server:0
    for host in a b; do
        start perl -e "$RELAY" $host
        await "the relay" test -S $host:0
    done
    "$1_host" a
    await "A's command" test -s a.times
    "$1_host" b
    sleep 2.5
    : >a.cut
    read -r cut _ </proc/uptime
    cut=${cut/./}
    await "B's command" test -s b.times
    sleep 4
    # Only what the commands did until now counts.
    mapfile -t a_times <a.times
    mapfile -t b_times <b.times
    stop_all
}

# bar NAME FIRST LAST: a row of the timeline, which begins 2 s before the cut.
bar() {
    local row='' time
    for ((time = cut - 200; time <= $3; time += step)); do
        if ((time + step > $2)); then row+='#'; else row+='.'; fi
    done
    echo "  $1  $row"
}

seconds() {
    echo "$(($1 / 100)).$(($1 % 100 / 10)) s"
}

report() {
    local a_end=${a_times[-1]} b_start=${b_times[0]} b_end=${b_times[-1]} step=20 axis='' column
    # A column is 0.2 s, or more if the timeline would not fit.
    while (((b_end - cut + 200) / step > 68)); do step=$((step * 2)); done
    for ((column = 0; column * step <= b_end - cut + 200; column += 10)); do
        printf -v axis '%-*s%s' $((5 + column)) "$axis" "$(((column * step - 200) / 100))s"
    done
    printf '%*s%s\n' $((5 + 200 / step)) '' 'v A is cut off'
    bar A "${a_times[0]}" "$a_end"
    bar B "$b_start" "$b_end"
    echo "$axis"
    if ((a_end < b_start)); then
        echo "  ${green}ONE AT A TIME:$plain A's command ended $(seconds $((b_start - a_end))) before B's began."
    else
        echo "  ${red}BOTH AT ONCE:$plain A's command still ran $(seconds $((a_end - b_start))) after B's began."
    fi
}

(($# == 0)) || fail "it takes no arguments; run: bash cut-the-network.sh"
# In a checkout, what Cargo has built will do.
built=$(dirname "$0")/../target
rlock=$(PATH=$PATH:$built/release:$built/debug type -P rlock) ||
    fail "rlock is not in PATH; in a checkout, run: cargo build"
[[ $rlock == /* ]] || rlock=$PWD/$rlock
has redis-server || fail "install redis-server first (Debian: redis-server)"
has perl || fail "install Perl first (Debian: perl-base)"
has setsid || fail "install setsid first (Debian: util-linux)"

bold='' green='' red='' plain=''
[[ ! -t 1 || ${NO_COLOR-} || ${TERM-} == dumb ]] || bold=$'\e[1m' green=$'\e[1;32m' red=$'\e[1;31m' plain=$'\e[m'

work=$(mktemp -d 2>/dev/null) || fail "cannot create a temporary directory; set TMPDIR to another place"
[[ $work == /* ]] || work=$PWD/$work
: >"$work/claims"
trap clean_up EXIT
# Left to itself, bash would run clean_up inside its signal handler, where `wait` can hang.
trap 'exit 130' INT
trap 'exit 1' HUP PIPE QUIT TERM

echo "Hosts A and B each run a command under the same lock, with a ttl of $TTL s."
echo "A gets the lock first. Then its network silently drops everything."
echo "  #### the command runs    .... it waits for the lock"

printf '\n%s\n' "${bold}rlock run$plain, on Redis"
experiment rlock
report

if has etcd && has etcdctl; then
    printf '\n%s\n' "${bold}etcdctl lock$plain, on etcd"
    experiment etcdctl
    report
else
    printf '\n%s\n' "etcdctl lock is left out: install etcd and etcdctl to compare."
fi
