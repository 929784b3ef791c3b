#!/usr/bin/env bash
# Installs the static binary as a user would, and runs the command-line suite on it.
#
#   scripts/static.sh                     the optimised build, and the whole suite
#   scripts/static.sh --short             an unoptimised build, and the core of the suite: what the full tier does
#   scripts/static.sh --short --no-run    only builds
#
# Needs what scripts/test.sh --install installs. If Rust's target for musl is not installed, scripts/musl.sh builds it.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

# Where musl differs from glibc: starting a program, signal numbers, scheduling, and looking up names.
C_LIBRARY='^cli::run::(hosts|inheritance|startup)::|^cli::redis::open_connections::the_last_good_address|^cli::.*::tls::the_files'
# These set rlock's clock with LD_PRELOAD.
PRELOADING='::standalone::(alerts|once_edits|once_periods)::|::a_free_lock_on_a_healthy_server|::the_store_timeout_bounds_the_grace'
PRELOADING+='|::after_a_release_that_was_declined|::a_signal_ends_the_first_request|::a_host_whose_clock_is_in'

prefix=$(realpath -m "${CARGO_TARGET_DIR:-target}/static")

build() (
    need musl-gcc musl-tools
    install_missing
    host=$(rustc --print host-tuple)
    use_musl "${host/-gnu/-musl}"
    if [[ $1 == --short ]]; then
        export CARGO_PROFILE_RELEASE_OPT_LEVEL=0
    else
        # As in the profile dist, so that the tests run on what a release ships.
        export CARGO_PROFILE_RELEASE_LTO=fat CARGO_PROFILE_RELEASE_CODEGEN_UNITS=1
    fi
    CARGO_TARGET_DIR=$prefix/build PREFIX=$prefix ./install.sh --static >/dev/null
)

build "${1-}"
# There are no libraries in this root.
chroot "$prefix" /bin/rlock --version
[[ ${2-} != --no-run ]] || exit 0

export RLOCK_TEST_BINARY=$prefix/bin/rlock
if [[ ${1-} == --short ]]; then
    RLOCK_UNWANTED=$PRELOADING scripts/deployments.sh --short tcp local
    run_matching integration "$C_LIBRARY" "$LONG" --include-ignored --quiet
else
    begin_long_form
    run_matching integration ^cli:: "$LONG|$PRELOADING" --include-ignored
    RLOCK_DEPLOYMENT=tcp run_matching integration "$EVERY_STORE" "$LONG|$PRELOADING" --include-ignored
fi
