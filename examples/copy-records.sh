#!/bin/sh
# usage: sh copy-records.sh OLD-CONFIG NEW-CONFIG [KEY...]
#
# Copies the IDs of --once, their attempts and the highest build numbers from one idle store to another. It takes all
# keys that have a log, and those named. It needs jq, and can be repeated. See rlock-changing-stores(7).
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

# record TEST OPTION... -- COMMAND: a run on the new store, whose report must pass jq's TEST. It is not logged, and
# ignores the settings of its job.
record() {
    test=$1
    shift
    report=$(rlock run --config "$new" --log-entries 0 -qq --nonblock --report - \
        --unset attempts,expect,hold-at-least,jitter,max-queue,metrics,once-name,once-per,permits "$@") || true
    [ "$(printf '%s' "$report" | jq ".outcome == \"already_done\" or $test")" = true ] ||
        fail "not recorded: $*; repeat this once the new store answers, and the key is free there"
}

copy_success() {
    record .recorded "$@" -- true
    printf 'done: %s\n' "$*"
}

copy_attempts() {
    count=$1
    shift
    for _ in $(seq "$count"); do
        record '.outcome == "ran" or .cause == "no_attempts_left"' "$@" --attempts "$count" -- false
    done
    printf 'started: %s\n' "$*"
}

copy_build() {
    record '.outcome == "ran" or .outcome == "superseded"' "$@" -- true
    printf 'built: %s\n' "$*"
}

leave_out() {
    warn "$1"
    is_whole=false
}

[ $# -ge 2 ] || fail 'give the config files of the old store and of the new one'
command -v jq >/dev/null || fail 'jq is not in PATH; install it'
old=$1
new=$2
shift 2

in_use=$(rlock list --config "$old" --json)
[ -z "$in_use" ] || fail "the old store is still in use; see: rlock list --config $old"
logs=$(rlock stats --config "$old" --json)
keys=$(printf '%s' "$logs" | jq -rs 'map(.key) + $ARGS.positional | unique | @sh' --args -- "$@")
eval "set -- $keys"
[ $# -gt 0 ] || fail 'no key of the old store has a log; name the keys'

# Exit code 1 means that a key is free.
states=$(rlock inspect --config "$old" --json -v -- "$@") || [ $? -eq 1 ]
calls=$(printf '%s' "$states" | jq -rs '
    # Each key of a job has a record, which says only how many keys there are.
    def jobs:
        map(.ids[] + {key} | .key_count //= 1)
        | group_by([.id, .name, .host, .cmd, .done, .key_count, (select(.key_count == 1) | .key)])
        | sort_by(.[0].recorded_at)[];
    def id: "--once=\(.[0].id)", "--once-name=\(.[0].name // empty)";
    def by_hand:
        "it is unclear which of \(map(.key) | unique | @sh) form a job; for each "
        + (if .[0].done then "job" else "attempt" end)
        + ", run on the new store: rlock run -k KEY -k KEY \([id] | @sh) -- \(.[0].done)";
    def call:
        if length != .[0].key_count or length != (unique_by(.key) | length) then ["leave_out", by_hand]
        elif .[0].done then ["copy_success", "--key=\(.[].key)", id]
        else ["copy_attempts", .[0].attempts, "--key=\(.[].key)", id] end;
    def builds: .blocks[] | select(.kind == "build") | .reason | capture("build (?<n>[0-9]+)").n;

    (.[] | select(any(.ids[]; .key_count == null))
        | ["warn", "\(.key) has IDs of rlock 0.2.0; if their job has several keys, run for each done ID on the new store: "
            + "rlock run -k KEY -k KEY --once ID -- true"]),
    (jobs | call),
    (.[] | {key, build: builds} | ["copy_build", "--key=\(.key)", "--supersede=\(.build)"]),
    (.[] | select(.ids == [] and [builds] == []) | ["printf", "nothing to copy: %s\\n", .key])
    | @sh')
is_whole=true
eval "$calls"
$is_whole || fail 'all else is copied; record the jobs above by hand before you open the new store'
