#!/usr/bin/env bash
# Measures the memory that Redis keeps for each key that was used once, and for how long. Needs Redis 6.2 or newer.
#
#   benches/used-keys.sh [RLOCK]    the default is a build with the profile dist
set -euo pipefail
cd "$(dirname "$0")/.."

(($# > 0)) || cargo build --locked --profile dist
rlock=${1:-${CARGO_TARGET_DIR:-target}/dist/rlock}
work=$(mktemp -d)
redis-server --port 0 --unixsocket "$work/socket" --save '' >"$work/log" &
server=$!
trap 'kill $server; rm -rf "$work"' EXIT
export RLOCK_URL=unix://$work/socket RLOCK_CONFIG=/dev/null RLOCK_RECOVERY_GRACE=0

RUNS=1000
# Deletes the keys that expire within ARGV[1] days.
EXPIRE="
for _, name in ipairs(redis.call('KEYS', '*')) do
  local left = redis.call('TTL', name)
  if left >= 0 and left <= ARGV[1] * 86400 then
    redis.call('DEL', name)
  end
end"

redis() {
    redis-cli -s "$work/socket" "$@"
}

used_memory() {
    redis INFO memory | sed -n 's/^used_memory:\([0-9]*\).*/\1/p'
}

# measure EXIT-CODE ARGUMENT...: prints a row of the table.
measure() {
    local expected=$1 number code days kept=() empty bytes
    shift
    for number in $(seq $RUNS); do
        code=0
        "$rlock" run -k "job:order:$((100000 + number))" "$@" || code=$?
        ((code == expected))
    done
    for days in 0 1 7 45; do
        redis EVAL "$EXPIRE" 0 $days >/dev/null
        # Redis shrinks its table of keys in the background.
        sleep 1
        kept+=("$(used_memory)")
    done
    redis FLUSHALL SYNC >/dev/null
    empty=$(used_memory)
    printf '| %s |' "$*"
    for bytes in "${kept[@]}"; do
        awk -v bytes=$((bytes - empty)) -v runs=$RUNS 'BEGIN { printf " %.1f kB |", (bytes > 0 ? bytes : 0) / runs / 1000 }'
    done
    echo
}

echo '| run | at first | after a day | after 7 days | after 45 days |'
echo '|---|---|---|---|---|'
measure 0 -- true
measure 1 -- false
measure 0 --once v1 -- true
measure 0 --log-entries 0 -- true
measure 0 --log-entries 0 --once v1 -- true
