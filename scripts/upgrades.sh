#!/usr/bin/env bash
# Lets the latest release and the present build contend on every store. It builds the release from the git history.
#
#   scripts/upgrades.sh                 all stores
#   scripts/upgrades.sh local etcd      those named
#   scripts/upgrades.sh --capture       adds what the release stores to tests/upgrade/fixtures; needs root
#
# RLOCK_LATEST_RELEASE may name a binary of the release that is already built, by absolute path.
set -euo pipefail
cd "$(dirname "$0")/.."
# Each test runs ten workers.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-2}
# shellcheck source=scripts/common.sh
source scripts/common.sh

commit=1aa683d7

if [[ -z ${RLOCK_LATEST_RELEASE-} ]]; then
    releases=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
    source=$releases/$commit
    if [[ ! -x $source/rlock ]]; then
        if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
            echo "scripts/upgrades.sh: the history lacks $commit; run git fetch --unshallow, or set RLOCK_LATEST_RELEASE" >&2
            exit 66
        fi
        mkdir -p "$source"
        git archive "$commit" | tar -x -C "$source"
        cargo build --locked --bin rlock --manifest-path "$source/Cargo.toml" --target-dir "$releases/build"
        cp "$releases/build/debug/rlock" "$source/rlock"
    fi
    export RLOCK_LATEST_RELEASE=$source/rlock
fi

if [[ ${1-} == --capture ]]; then
    # Claims record their host, and no fixture may have the name of this one.
    export -f cargo_test
    exec unshare --uts bash -c 'hostname localhost && cargo_test integration --ignored ::capture_'
fi
begin_long_form
filters=("${@/#/long_contend::}")
cargo_test integration --ignored --show-output "${filters[@]:-long_contend::}"
