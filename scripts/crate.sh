#!/usr/bin/env bash
# usage: scripts/crate.sh
#
# Builds the .crate, installs rlock from its contents outside the checkout, and runs a command under a lock.
set -euo pipefail
cd "$(dirname "$0")/.."
build=$(realpath -m "${CARGO_TARGET_DIR:-target}")/crate

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
cargo package --locked --allow-dirty --no-verify --target-dir "$work"
cd "$work"
mkdir source
# With the archive's fixed file times, Cargo would take an earlier build for current.
tar -C source --strip-components=1 --touch -xzf package/rlock-*.crate
# A missing file fails the build in any profile, so use the quickest.
cargo install --locked --debug --path source --root installed --target-dir "$build"
# `ttl` fails unless the key is held.
RLOCK_CONFIG=/dev/null RLOCK_URL=local:$work/locks installed/bin/rlock run -k job -- installed/bin/rlock ttl job
echo "scripts/crate.sh: ok"
