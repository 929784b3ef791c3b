#!/usr/bin/env bash
# Compares the time to stop a job on an idle host with that beside 300,000 unrelated descriptors. Needs perl.
#
#   benches/stopping.sh [RLOCK]    the default is a build with the profile dist
set -euo pipefail
cd "$(dirname "$0")/.."

(($# > 0)) || cargo build --locked --profile dist
rlock=$(realpath "${1:-${CARGO_TARGET_DIR:-target}/dist/rlock}")
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cd "$work"
export RLOCK_URL=local:$work/locks RLOCK_CONFIG=/dev/null
mkfifo ready alive crowd
token=0

# Leaves an orphan, which has the FIFO `alive` open for as long as it lives.
JOB='(sh -c "echo > ready; exec sleep 100" > alive &); exec sleep 100'

# Prints the microseconds from the demand to stop until the orphan is dead.
measure() {
    token=$((token + 2))
    case $1 in
        run) "$rlock" run -k job -c "$JOB" & ;;
        hold) ("$rlock" hold -k job 9 && sh -c "$JOB") 9>file & ;;
        fence) "$rlock" fence --state state --token $token -c "$JOB" & ;;
    esac 2>/dev/null
    exec 3<alive
    read -r <ready
    sleep "0.$((RANDOM % 200 + 200))"
    local began=${EPOCHREALTIME/[.,]/}
    if [[ $1 == fence ]]; then
        "$rlock" fence --state state --token $((token + 1)) --evict true &
    else
        "$rlock" force-release --yes job >/dev/null 2>&1 &
    fi
    read -r <&3 || true
    echo $((${EPOCHREALTIME/[.,]/} - began))
    wait
}

medians() {
    for subcommand in run hold fence; do
        for _ in $(seq 15); do measure $subcommand; done >samples
        echo "$subcommand $(sort -n samples | sed -n 8p)"
    done
}

medians >idle
# 300 processes with 1,000 descriptors each, which end when the FIFO `crowd` is closed.
(perl -e 'open $f[$_], "<", "/dev/null" for 1 .. 1000; fork or <STDIN>, exit for 2 .. 300; print "\n"; close STDOUT; <STDIN>' <crowd >ready &)
exec 4>crowd
read -r <ready
medians >crowded
join --nocheck-order idle crowded |
    awk '{ printf "%s: %.1f ms when idle, and %.2f times that in the crowd\n", $1, $2 / 1000, $3 / $2 }'
