#!/usr/bin/env bash
# usage: packaging/deb.sh BINARY DIRECTORY | --tools
#
# Makes a Debian package of BINARY in DIRECTORY. --tools only installs what that takes.
set -euo pipefail
[[ ${1:?give a release build of rlock} == --tools ]] || binary=$(realpath -e "$1")
[[ $1 == --tools ]] || output=$(realpath -e "${2:?give a directory}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

need jq jq
need lintian lintian
need w3m w3m
install_missing
PATH=$PATH:$PWD/target/tools/bin
command -v cargo-deb >/dev/null ||
    cargo install -q --locked --debug --no-default-features --config profile.dev.debug=0 --root target/tools cargo-deb@3.8.0
[[ $1 != --tools ]] || exit 0

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install -D "$binary" "$work/release/rlock"
packaging/notices.sh "$(rustc --print host-tuple)" >"$work/release/THIRD-PARTY-NOTICES"
CARGO_TARGET_DIR=$work cargo deb --locked --no-build --output "$work/"
# lintian leaves a temporary file behind.
TMPDIR=$work lintian --allow-root --fail-on error "$work"/*.deb
mv "$work"/*.deb "$output"
