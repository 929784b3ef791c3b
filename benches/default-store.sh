#!/usr/bin/env bash
# Times a run of `true` on root's default store, which keeps a copy on disk, and on a plain directory in /run.
# The builds take turns in random order. Needs root, and leaves the host's own store alone.
#
#   benches/default-store.sh RLOCK...
set -euo pipefail
export LC_ALL=C RLOCK_CONFIG=/dev/null
: "${1:?give one or more release builds of rlock}"
readonly ROUNDS=500

# Prints the build, the store and the microseconds of each run. Call it in a mount namespace of its own.
measure() {
    local disk=$1 rounds=$2 builds=("${@:3}") round index url began
    mount -t tmpfs -o mode=755 none /run
    mount --bind "$disk" /var/lib
    for ((round = 0; round < rounds; round++)); do
        for index in $(shuf -e "${!builds[@]}"); do
            for url in $(shuf -e local: local:/run/plain); do
                began=${EPOCHREALTIME/./}
                "${builds[index]}" run --url "$url" -k "job:$index:$((round % 20))" -- true
                printf '%s on %s\t%d\n' "${builds[index]}" "$url" $((${EPOCHREALTIME/./} - began))
            done
        done
    done
}
export -f measure

disk=$(mktemp -d -p /var/tmp)
trap 'rm -rf "$disk"' EXIT
unshare --mount bash -euc 'measure "$@"' - "$disk" $ROUNDS "$@" | sort -t $'\t' -k 1,1 -k 2n |
    awk -F '\t' -v middle=$((ROUNDS / 2)) '++seen[$1] == middle { printf "%s: median %.2f ms\n", $1, $2 / 1000 }'
