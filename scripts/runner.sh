#!/bin/sh
# The scripts in this folder have cargo start each test program through this one.
#
# It ends a program that hangs, after RLOCK_TEST_LIMIT. And it gives the program a /dev/shm of its own, if it may: a
# killed run and an `acquire` leave their claim files there for two days. The tests make thousands of both, and could not
# tell their files from those of the user's real locks.
set -eu

set -- timeout --foreground --verbose --signal=KILL "${RLOCK_TEST_LIMIT:-6h}" "$@"
case $*:$PWD:${TMPDIR-} in
    # The new mount would hide these.
    */dev/shm*) ;;
    *)
        if unshare --mount mount -t tmpfs none /dev/shm 2>/dev/null; then
            exec unshare --mount sh -c 'mount -t tmpfs none /dev/shm && exec "$@"' sh "$@"
        fi
        ;;
esac
exec "$@"
