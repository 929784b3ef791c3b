#!/usr/bin/env bash
# Installs Kvrocks from conda-forge under target/servers, and prints its directory.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

version=2.14
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")/kvrocks-$version/package
if [[ ! -x $dir/bin/kvrocks ]]; then
    command -v micromamba >/dev/null || die "Kvrocks comes from conda-forge; install micromamba"
    micromamba create -q -y -p "$dir" --override-channels -c conda-forge kvrocks=$version >&2
fi
echo "$dir/bin"
