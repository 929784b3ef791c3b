#!/usr/bin/env bash
# Measures the processor time that waiters cost PostgreSQL, with TLS and SCRAM. Then measures how often a queue logs in
# while it stands still, and how long it takes to drain, with SCRAM alone. Needs root on Debian.
#
#   benches/postgres-waiters.sh [RLOCK]    the default is a build with the profile dist
set -euo pipefail
cd "$(dirname "$0")/.."

(($# > 0)) || cargo build --locked --profile dist
rlock=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/dist/rlock}")
programs=$(find /usr/lib/postgresql -name bin | sort -V | tail -n 1)
work=$(mktemp -d)
chown postgres "$work"
cd "$work"

PORT=54329
SECONDS_MEASURED=30
LONGEST_WAIT=600
export RLOCK_URL=postgres://postgres:secret@127.0.0.1:$PORT/postgres RLOCK_CONFIG=/dev/null RLOCK_RECOVERY_GRACE=0

as_postgres() {
    setpriv --reuid=postgres --regid=postgres --clear-groups "$@"
}

start_server() {
    echo secret >password
    as_postgres "$programs/initdb" -D data --auth scram-sha-256 --pwfile password >/dev/null
    as_postgres openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=localhost \
        -keyout data/server.key -out data/server.crt 2>/dev/null
    as_postgres "$programs/pg_ctl" -D data -l log -s -w start \
        -o "-p $PORT -k $work -c listen_addresses=127.0.0.1 -c ssl=on -c log_connections=on"
    server=$(head -n 1 data/postmaster.pid)
    "$rlock" init --quiet
}

# Prints the clock ticks that the server and its processes have used, those that have ended included.
ticks() {
    local pid
    for pid in "$server" $(pgrep -P "$server"); do
        cat "/proc/$pid/stat" 2>/dev/null || true
    done | sed 's/.*) //' | awk '{ sum += $12 + $13 + $14 + $15 } END { print sum }'
}

logins() {
    grep -c 'connection authorized' log
}

# measure WAITERS: prints a row of the table.
measure() {
    local runs=() began_ticks began_logins
    "$rlock" run -k "job:$1" -- sleep 600 &
    local holder=$!
    until "$rlock" ttl "job:$1" >/dev/null; do sleep 0.1; done
    for _ in $(seq "$1"); do
        "$rlock" run -qq -k "job:$1" -- true &
        runs+=($!)
        sleep 0.05
    done
    sleep 10

    began_ticks=$(ticks) began_logins=$(logins)
    sleep $SECONDS_MEASURED
    awk -v waiters="$1" -v seconds=$SECONDS_MEASURED -v hertz="$(getconf CLK_TCK)" \
        -v ticks=$(($(ticks) - began_ticks)) -v logins=$(($(logins) - began_logins)) 'BEGIN {
        ms = ticks * 1000 / hertz
        printf "| %d | %.1f | %.1f ms | %.0f %% |\n",
            waiters, logins / seconds, ms / seconds / waiters, ms / seconds / 10
    }'

    kill "${runs[@]}"
    wait "${runs[@]}" || true
    kill $holder
    wait $holder || true
}

# Prints the claims that wait for the key $1, in their order.
queue() {
    "$programs/psql" -XAt "$RLOCK_URL" \
        -c "SELECT claim || '@$1' FROM rlock.rlock_claims WHERE key = '$1' AND role = 'waiter' ORDER BY arrival"
}

# drain WAITERS: prints a row of the second table. A run is out of order if one that queued behind it has run before it.
drain() {
    local key=queue:$1 claim began began_logins standing started gives_up=$((SECONDS + LONGEST_WAIT))
    claim=$("$rlock" acquire -k "$key" --ttl 1h)
    : >served
    for started in $(seq "$1"); do
        "$rlock" run -qq -w $LONGEST_WAIT -k "$key" -- printenv RLOCK_CLAIM >>served &
        # Start them in batches, as fast as the server admits them.
        until ((started % 50 || SECONDS > gives_up || $(queue "$key" | wc -l) == started)); do sleep 0.1; done
    done
    queue "$key" >queued

    began_logins=$(logins)
    sleep $SECONDS_MEASURED
    standing=$((($(logins) - began_logins) / SECONDS_MEASURED))

    began=$EPOCHREALTIME began_logins=$(logins)
    "$rlock" release "$claim"
    wait
    awk -v waiters="$1" -v standing=$standing -v began="$began" -v ended="$EPOCHREALTIME" \
        -v logins=$(($(logins) - began_logins)) '
        NR == FNR { place[$0] = NR; next }
        { served++; if (place[$0] < last) late++; else last = place[$0] }
        END {
            printf "| %d | %d | %.1f s | %.1f | %d | %d |\n",
                waiters, standing, ended - began, logins / waiters, served, late
        }
    ' queued served
}

start_server
trap 'kill -INT "$server"; while kill -0 "$server" 2>/dev/null; do sleep 0.1; done; rm -rf "$work"' EXIT
echo '| waiters | logins a second | processor time for each waiter and second | of one core |'
echo '|---|---|---|---|'
for waiters in 10 50 100 200; do
    measure $waiters
done

RLOCK_URL+='?sslmode=disable'
echo
echo '| waiters | logins a second before | drained in | logins for each waiter | served | out of order |'
echo '|---|---|---|---|---|---|'
for waiters in 50 100 500 1000; do
    drain $waiters
done
