#!/usr/bin/env bash
# Moves 1,000 and 10,000 jobs from Redis to a directory, and from there to Redis. Needs Redis 6.2 or newer, and GNU time.
#
#   benches/transfer.sh [RLOCK]    the default is a build with the profile dist
set -euo pipefail
cd "$(dirname "$0")/.."

(($# > 0)) || cargo build --locked --profile dist
rlock=${1:-${CARGO_TARGET_DIR:-target}/dist/rlock}
work=$(mktemp -d)
redis-server --port 0 --unixsocket "$work/socket" --save '' >"$work/log" &
server=$!
trap 'kill $server; rm -rf "$work"' EXIT
export RLOCK_URL=unix://$work/socket RLOCK_CONFIG=/dev/null RLOCK_RECOVERY_GRACE=0

# Copies all that job:1 has to the jobs up to ARGV[1].
COPY="
for _, name in ipairs(redis.call('KEYS', 'job:1:rlock1:*')) do
  for number = 2, tonumber(ARGV[1]) do
    redis.call('COPY', name, (string.gsub(name, 'job:1', 'job:' .. number)))
  end
end"

# measure NAME ARGUMENT...
measure() {
    /usr/bin/time -a -o "$work/times.$jobs" -f "$1|%e|%M" "$rlock" -q "${@:2}"
}

for jobs in 1000 10000; do
    for build in $(seq 30); do
        "$rlock" run -k job:1 --expect 1h --once "v$jobs.$build" --supersede="$build" -- true
    done
    redis-cli -s "$work/socket" EVAL "$COPY" 0 $jobs >/dev/null
    measure 'export from Redis' export >"$work/file"
    measure 'import into a directory' import --url "local:$work/$jobs" "$work/file"
    measure 'export from a directory' export --url "local:$work/$jobs" >"$work/file"
    redis-cli -s "$work/socket" FLUSHALL >/dev/null
    measure 'import into Redis' import "$work/file"
    (($("$rlock" status | wc -l) == jobs + 1))
    redis-cli -s "$work/socket" FLUSHALL >/dev/null
done
printf '| step | 10,000 jobs | × 1,000 jobs | memory |\n|---|---|---|---|\n'
paste -d '|' "$work/times.1000" "$work/times.10000" |
    awk -F '|' '{ printf "| %s | %.1f s | %.1f× | %d MiB |\n", $1, $5, $5 / $2, $6 / 1024 }'
