#!/usr/bin/env bash
# Lets each release since 0.2.0 and the present build contend on every store. It builds them from the git history.
#
#   scripts/upgrades.sh                 all stores, about 40 minutes on two cores with the builds
#   scripts/upgrades.sh local etcd      those named
#   scripts/upgrades.sh --capture       adds what the latest release stores to tests/upgrade/fixtures; needs root
#
# A variable such as RLOCK_RELEASE_4C7F1F7 may name a binary that is already built, by absolute path.
set -euo pipefail
cd "$(dirname "$0")/.."
# Each test runs ten workers.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-2}
# shellcheck source=scripts/common.sh
source scripts/common.sh

commits=(4c7f1f7 6ddf7f6 0effb77 a0ee2a31 1bd7dd45 880c8290 1b0b24e7)
[[ ${1-} != --capture ]] || commits=("${commits[-1]}")

releases=$(realpath -m "${CARGO_TARGET_DIR:-target}/releases")
for commit in "${commits[@]}"; do
    variable=RLOCK_RELEASE_${commit^^}
    [[ -z ${!variable-} ]] || continue
    source=$releases/$commit
    if [[ ! -x $source/rlock ]]; then
        if ! git cat-file -e "$commit^{commit}" 2>/dev/null; then
            echo "scripts/upgrades.sh: the history lacks $commit; run git fetch --unshallow, or set $variable" >&2
            exit 66
        fi
        mkdir -p "$source"
        git archive "$commit" | tar -x -C "$source"
        # Otherwise cargo takes it for a member of the workspace around it.
        grep -qx '\[workspace]' "$source/Cargo.toml" || printf '\n[workspace]\n' >>"$source/Cargo.toml"
        cargo build --locked --bin rlock --manifest-path "$source/Cargo.toml" --target-dir "$releases/build"
        cp "$releases/build/debug/rlock" "$source/rlock"
    fi
    export "$variable=$source/rlock"
done

if [[ ${1-} == --capture ]]; then
    # Claims record their host, and no fixture may have the name of this one.
    export -f cargo_test
    exec unshare --uts bash -c 'hostname localhost && cargo_test integration --ignored ::capture_'
fi
begin_long_form
filters=("${@/#/long_contend::}")
cargo_test integration --ignored --show-output "${filters[@]:-long_contend::}"
