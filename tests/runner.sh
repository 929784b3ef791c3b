#!/bin/sh
# Cargo starts its programs through this script, which gives each test or benchmark a /dev/shm of its own, if it may.
# A killed run and an `acquire` leave their gates there for two days. The tests make thousands of both, and could not
# tell their gates from those of the user's real locks.
set -eu

case $1:$PWD:${TMPDIR-} in
    # The new mount would hide these.
    */dev/shm*) ;;
    # Not `cargo run`: its gates must outlive it.
    */deps/*:*:*)
        if unshare --mount mount -t tmpfs none /dev/shm 2>/dev/null; then
            exec unshare --mount sh -c 'mount -t tmpfs none /dev/shm && exec "$@"' sh "$@"
        fi
        ;;
esac
exec "$@"
