#!/usr/bin/env bash
# Installs actionlint from conda-forge under target/tools, and prints its directory.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=tests/common.sh
source tests/common.sh

version=1.7.12
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")/actionlint-$version
if [[ ! -x $dir/bin/actionlint ]]; then
    command -v micromamba >/dev/null || die "actionlint comes from conda-forge; install micromamba"
    micromamba create -q -y -p "$dir" --override-channels -c conda-forge actionlint=$version >&2
fi
echo "$dir/bin"
