#!/bin/sh
# usage: sh copy-records.sh OLD-CONFIG NEW-CONFIG [KEY...]
#
# Copies the IDs of --once, their attempts and the highest build numbers from one idle store to another. Without a KEY,
# it takes all keys that have a log. It needs jq, and can be repeated. See rlock-changing-stores(7).
set -eu
# This would override both files.
unset RLOCK_URL

warn() {
    printf 'copy-records.sh: %s\n' "$1" >&2
}

fail() {
    warn "$1"
    exit 1
}

# A run on the new store that is not logged, and ignores the settings of its job.
record() {
    rlock run --config "$new" --log-entries 0 -qq --wait forever -E 75 \
        --unset attempts,expect,hold-at-least,jitter,max-queue,metrics,once-name,once-per,permits,report "$@"
}

copy_success() {
    record "$@" -- true
    printf 'done: %s\n' "$*"
}

copy_attempts() {
    count=$1
    shift
    for _ in $(seq "$count"); do
        record "$@" --attempts "$count" -E 1 -- false || [ $? -eq 1 ]
    done
    printf 'started %s times: %s\n' "$count" "$*"
}

copy_build() {
    record "$@" -E 0 -- true
    printf 'built: %s\n' "$*"
}

# Each key of a job has a record, which says only how many keys there are.
leave_out() {
    warn "not copied, since it is unclear which keys form a job: $*"
    is_whole=false
}

[ $# -ge 2 ] || fail 'give the config files of the old store and of the new one'
old=$1
new=$2
shift 2

in_use=$(rlock list --config "$old" --json)
[ -z "$in_use" ] || fail "the old store is still in use; see: rlock list --config $old"
if [ $# -eq 0 ]; then
    logs=$(rlock stats --config "$old" --json)
    keys=$(printf '%s' "$logs" | jq -rs 'map(.key) | @sh')
    eval "set -- $keys"
fi
[ $# -gt 0 ] || fail 'no key of the old store has a log; name the keys'

# Exit code 1 means that a key is free.
states=$(rlock inspect --config "$old" --json -v -- "$@") || [ $? -eq 1 ]
calls=$(printf '%s' "$states" | jq -rs '
    def jobs:
        map(.ids[] + {key} | .key_count //= 1)
        | group_by([.id, .name, .host, .cmd, .done, .key_count, (select(.key_count == 1) | .key)])
        | sort_by(.[0].recorded_at)[];
    def action:
        if length != .[0].key_count or length != (unique_by(.key) | length) then "leave_out"
        elif .[0].done then "copy_success"
        else "copy_attempts", .[0].attempts end;
    def builds: .blocks[] | select(.kind == "build") | .reason | capture("build (?<n>[0-9]+)").n;
    (jobs | [action, "--key=\(.[].key)", "--once=\(.[0].id)", "--once-name=\(.[0].name // empty)"]),
    (.[] | {key, build: builds} | ["copy_build", "--key=\(.key)", "--supersede=\(.build)"]),
    (.[] | select(any(.ids[]; .key_count == null))
        | ["warn", "\(.key) has IDs of rlock 0.2.0; if their job has several keys, record them by hand"])
    | @sh')
is_whole=true
eval "$calls"
$is_whole || fail "record those by hand: rlock run --config $new -k KEY -k KEY --once ID -- true"
