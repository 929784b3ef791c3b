#!/usr/bin/env bash
# Runs the tests of the ZooKeeper store, long forms included, on ZooKeeper 3.9 from Maven Central. Other tests use
# Debian's, unless RLOCK_ZOOKEEPER names a directory of jars.
#
#   scripts/zookeeper.sh           the tests
#   scripts/zookeeper.sh --path    installs 3.9 under target/servers, and prints its directory
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")/zookeeper-3.9/jars
if [[ ! -d $dir ]]; then
    command -v mvn >/dev/null || die "ZooKeeper 3.9 comes from Maven Central; install maven"
    mvn --quiet --batch-mode --file scripts/zookeeper/pom.xml dependency:copy-dependencies -DoutputDirectory="$dir.new" >&2
    mv "$dir.new" "$dir"
fi

if [[ ${1-} == --path ]]; then
    echo "$dir"
else
    RLOCK_ZOOKEEPER=$dir RLOCK_SECTIONS=200 run_store_tests zk::
fi
