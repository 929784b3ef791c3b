#!/usr/bin/env bash
# Runs the command-line suite on other deployments than one plain Redis and one private directory.
#
#   scripts/deployments.sh                  all of them, some minutes each
#   scripts/deployments.sh tls cluster      those named; also `tcp` for one plain Redis, and `local`
#   scripts/deployments.sh --short          only those that `kit::core_tests!` names: what the full tier does
#
# With --short, RLOCK_UNWANTED may be a regular expression for tests to leave out.
#
# Needs what scripts/test.sh --install installs. It counts the tests that do not apply to a store; tests/kit/skips.rs pins the
# reasons that each store may have. The logs are kept in target/deployments.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

# What knows neither Redis's protocol nor its keys.
ANY_STORE="$EVERY_STORE|^cli::redis::(random_signals|local_first|lost_lease|setuid)::"
# Tests beside this one would rightly be warned of a slow store.
CROWD=::two_hundred_contenders

# run WANTED [UNWANTED]: on the present deployment.
run() {
    RLOCK_DEPLOYMENT=$name run_matching integration "$1" "$LONG${2:+|$2}" --include-ignored >>"$log" 2>&1 ||
        has_failed=yes
}

run_everything() {
    case $name in
    etcd | zk | consul | postgres*)
        run "$ANY_STORE" $CROWD
        run $CROWD
        ;;
    *) run "$EVERY_STORE|^cli::$half::" ;;
    esac
    # The store suite has a line for each of the others.
    [[ $name != @(unix|group) ]] || run "^store::(.*::)?$half::"
}

# The names of the core tests, as alternatives of a regular expression.
core_pattern() {
    test_names integration | grep -v once_failed | sed -n 's/::on_redis::/::/p' | paste -sd '|'
}

core=
if [[ ${1-} == --short ]]; then
    shift
    core=$(core_pattern)
    [[ $core ]] || die "no test is declared with kit::core_tests!"
    # The core tests mostly wait for leases.
    RUST_TEST_THREADS=$((RUST_TEST_THREADS * 3 / 2))
else
    begin_long_form
fi
cargo test -q --locked --no-run --test integration

# The members of the group must be able to run rlock, wherever the project is.
bin=$(mktemp -d)
trap 'rm -rf "$bin"' EXIT
chmod 755 "$bin"
install "${RLOCK_TEST_BINARY:-${CARGO_TARGET_DIR:-target}/debug/rlock}" "$bin/rlock"
export RLOCK_TEST_BINARY=$bin/rlock

logs=${CARGO_TARGET_DIR:-target}/deployments
mkdir -p "$logs"
(($# > 0)) || set -- unix tls sentinel cluster quorum3 quorum5 group etcd zk consul postgres postgres_pooled
failed=()
for name; do
    case $name in
    tcp | unix | tls | sentinel | cluster | quorum[35] | etcd | zk | consul | postgres | postgres_pooled) half=redis other=local ;;
    local | group) half=local other=redis ;;
    *) die "no deployment is called '$name'" ;;
    esac
    log=$logs/$name
    has_failed=
    : >"$log"
    if [[ $core ]]; then
        run "^($core)\$" "^cli::$other::${RLOCK_UNWANTED:+|$RLOCK_UNWANTED}"
    else
        run_everything
    fi
    if [[ $has_failed ]]; then
        failed+=("$name")
        sed -En '/^(failures:|error)/,$p' "$log"
    fi
    result_in "$log" | sed "s/^/$name: /; \$s/\$/$(not_applying_in "$log")/"
done
((${#failed[@]} == 0)) || die "failed on ${failed[*]}; the logs are in $logs"
