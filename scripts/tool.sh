#!/usr/bin/env bash
# usage: scripts/tool.sh NAME
#
# Installs a tool from conda-forge under target/tools, and prints the directory of its programs.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

case ${1-} in
act) version=0.2.87 ;;
actionlint) version=1.7.12 ;;
cargo-deny) version=0.19.0 ;;
kubernetes-server) version=1.34.3 ;;
rust) version=$(sed -n 's/^rust-version = "\(.*\)"/\1.0/p' Cargo.toml) ;;
*) die "name one of: act actionlint cargo-deny kubernetes-server rust" ;;
esac
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")/$1-$version
if [[ ! -d $dir/bin ]]; then
    command -v micromamba >/dev/null || die "$1 comes from conda-forge; install micromamba"
    micromamba create -q -y -p "$dir" --override-channels -c conda-forge "$1=$version" >&2
fi
echo "$dir/bin"
