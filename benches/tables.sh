#!/usr/bin/env bash
# Compares the CPU time of `status` with 1,000 and with 3,000 tables in the config file. A third of them are globs.
#
#   benches/tables.sh [RLOCK]    the default is a build with the profile dist
set -euo pipefail
cd "$(dirname "$0")/.."

(($# > 0)) || cargo build --locked --profile dist
rlock=${1:-${CARGO_TARGET_DIR:-target}/dist/rlock}
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
export RLOCK_URL=local:$work/locks RLOCK_CONFIG=$work/config
TIMEFORMAT='%U %S'

# The median of three runs, in seconds.
cpu_time() {
    seq "$1" | awk '{ printf "[keys.\"job:%d%s\"]\nexpect = \"1h\"\n", $1, $1 % 3 ? "" : ":*" }' >"$RLOCK_CONFIG"
    for _ in 1 2 3; do
        # No job has run, so it exits 1.
        { time "$rlock" status >/dev/null 2>"$work/stderr" || (($? == 1)); } 2>&1
    done | awk '{ print $1 + $2 }' | sort -n | sed -n 2p
}

few=$(cpu_time 1000)
many=$(cpu_time 3000)
awk -v few="$few" -v many="$many" \
    'BEGIN { printf "1,000 tables take %.2f s, and 3,000 take %.2f s: %.1f times as much\n", few, many, many / few }'
