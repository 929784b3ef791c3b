#!/bin/sh
# Runs every test. Installs the Debian packages that the tests need and this host lacks, if it may.
set -eu
cd "$(dirname "$0")/.."

missing=''
need() {
    command -v "$1" >/dev/null 2>&1 || missing="$missing $2"
}
need redis-server redis-server
need redis-cli redis-tools
need shellcheck shellcheck
need zsh zsh
need fish fish
need man man-db
need script bsdutils
need setsid util-linux
need tmux tmux
need ps procps
need perl perl
need strace strace
need setfacl acl
need cc gcc
need make make
need dash dash
need ip iproute2
need hostname hostname
need sqlite3 sqlite3
need systemd-analyze systemd
need git git
need openssl openssl
need promtool prometheus
need nutcracker nutcracker
need haproxy haproxy
need etcd etcd-server
need etcdctl etcd-client
need javac default-jdk-headless
[ -e /usr/share/java/zookeeper.jar ] || missing="$missing libzookeeper-java"
[ -e /usr/share/java/curator-recipes.jar ] || missing="$missing libcurator-recipes-java"
[ -e /usr/lib/python3/dist-packages/kazoo ] || missing="$missing python3-kazoo"
need psql postgresql-client
# Debian keeps the server's programs out of PATH.
ls /usr/lib/postgresql/*/bin/pg_ctl >/dev/null 2>&1 || need pg_ctl postgresql

if [ -n "$missing" ]; then
    if [ "$(id -u)" -eq 0 ] && command -v apt-get >/dev/null 2>&1; then
        echo "tests/run.sh: installing$missing"
        apt-get update -q
        # shellcheck disable=SC2086 # it is a list of words
        DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends $missing
    else
        echo "tests/run.sh: missing:$missing; tests that need them will fail. As root: apt-get install$missing" >&2
    fi
fi

# Most tests wait, so run two on each core.
export RUST_TEST_THREADS="${RUST_TEST_THREADS:-$((2 * $(nproc)))}"
# The user's own lock settings must not affect the tests.
unset RLOCK_URL RLOCK_CONFIG RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN
# Nor must signals that nohup or a background job ignores: rlock would rightly leave them ignored.
exec env --default-signal=HUP,INT,QUIT cargo test --locked --no-fail-fast --lib --bins --tests "$@"
