#!/usr/bin/env bash
# Runs the command-line suite on other deployments than one plain Redis and one private directory.
#
#   tests/deployments.sh                  all of them, a few minutes each
#   tests/deployments.sh tls cluster      those named
#
# It lists the tests that do not apply, by the store's own word. The logs are kept in target/deployments.
set -euo pipefail
cd "$(dirname "$0")/.."

logs=${CARGO_TARGET_DIR:-target}/deployments
mkdir -p "$logs"
unset RLOCK_URL RLOCK_CONFIG RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN
# The tests mostly wait.
export RUST_TEST_THREADS=${RUST_TEST_THREADS:-4}

# Runs the current deployment's suites with these filters.
run() {
    RLOCK_DEPLOYMENT=$name env --default-signal=HUP,INT,QUIT \
        cargo test --locked --no-fail-fast "${suites[@]}" -- --show-output "$@" >>"$logs/$name" 2>&1 || status=1
}

(($# > 0)) || set -- unix tls sentinel cluster quorum3 quorum5 group etcd zk consul
status=0
for name; do
    suites=(--test cli) crowd=
    case $name in
    tcp | tls | sentinel | cluster | quorum[35]) filters=(redis::) ;;
    # The store suite has a line for each of those, but not for these two.
    unix) filters=(redis::) suites+=(--test store) ;;
    group) filters=(local::) suites+=(--test store) ;;
    etcd | zk | consul)
        # The modules that Redis and the local store share.
        mapfile -t filters < <(sed -n 's/^    mod \(.*\);/redis::\1::/p' tests/cli/main.rs | sort | uniq -d)
        # And those that need a server, but neither Redis's protocol nor its keys.
        filters+=(redis::{chance,local_first,lost,risen}::)
        # The crowd runs alone, afterwards: tests beside it would rightly be warned of a slow store.
        crowd=redis::kinds::two_hundred
        ;;
    *)
        echo "tests/deployments.sh: no deployment is called '$name'" >&2
        exit 64
        ;;
    esac
    : >"$logs/$name"
    run "${filters[@]}" ${crowd:+--skip "$crowd"}
    [[ -z $crowd ]] || run "$crowd"
    sed -En "s/^(does not apply|test result|test .*FAILED|error)/$name: &/p" "$logs/$name"
done
exit $status
