#!/bin/sh
# usage: sh copy-records.sh OLD-CONFIG NEW-CONFIG [KEY...]
#
# Copies the records of all keys from an idle store to another store. It can be repeated. The export finds the keys by
# itself, so give KEY only if a warning asks for the name of a key. See "Moving several hosts" in rlock-stores(7).
set -eu
# This would override both files.
unset RLOCK_URL

fail() {
    printf 'copy-records.sh: %s\n' "$1" >&2
    exit 1
}

[ $# -ge 2 ] || fail 'give the config files of the old store and of the new store'
old=$1
new=$2
shift 2
# Escape the characters that have a meaning in a pattern.
for key; do
    shift
    set -- "$@" "$(printf '%s\n' "$key" | sed 's/[[*?\\]/\\&/g')"
done

in_use=$(rlock list --config "$old" --json)
[ -z "$in_use" ] || fail "the old store is still in use; see: rlock list --config $old"
status=0
records=$(rlock export --config "$old" -- '*' "$@") || status=$?
printf '%s\n' "$records" | rlock import --config "$new"
exit $status
