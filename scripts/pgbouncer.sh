#!/usr/bin/env bash
# Builds the PgBouncer of Debian 13 under target/servers, and prints its directory. The tests use it beside the host's.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

suite=trixie
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")/pgbouncer-$suite

# The package itself would need a newer C library. The host's lists of packages stay as they are.
build() {
    need make make
    need pkg-config pkgconf
    need /usr/include/event2/event.h libevent-dev
    need /usr/include/openssl/ssl.h libssl-dev
    install_missing
    # Its Makefile fails in a path with a blank.
    source=$(mktemp -d)
    trap 'rm -rf "$source"' EXIT
    mkdir -p "$dir/lists"
    cd "$dir"
    echo "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian $suite main" >sources.list
    local apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::State::lists=$dir/lists" -o "Dir::Cache=$dir/lists"
        -o "Dir::Etc::sourcelist=$dir/sources.list" -o Dir::Etc::sourceparts=-)
    "${apt[@]}" update
    "${apt[@]}" source --download-only pgbouncer
    tar -xf pgbouncer_*.orig.tar.* -C "$source" --strip-components=1
    (cd "$source" && ./configure --quiet --without-cares CFLAGS=-O0 && make --silent pgbouncer)
    cp "$source/pgbouncer" .
}

[[ -x $dir/pgbouncer ]] || build >&2
echo "$dir"
