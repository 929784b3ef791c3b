#!/usr/bin/env bash
# Runs etcd's tests, with their long forms, on other versions than the one in PATH.
#
#   scripts/etcd.sh               3.3, which has only /v3beta, and 3.6, also against Go's concurrency.Mutex
#   scripts/etcd.sh --path 3.6    prints a directory to put first in PATH, for any other test
#
# 3.3 comes from conda-forge (micromamba), which has nothing after 3.4; 3.6 is built from its Go modules, in about three
# minutes. They are kept in target/servers.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

cache=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")

fetch() (
    dir=$cache/etcd-$1
    [[ ! -x $dir/bin/etcd ]] || exit 0
    case $1 in
    3.3) micromamba create -q -y -p "$dir" --override-channels -c conda-forge etcd=3.3 ;;
    3.6)
        mkdir -p "$dir"
        cp scripts/etcd/mutex.go "$dir"
        cd "$dir"
        echo 'module mutex' >go.mod
        go get go.etcd.io/etcd/{server,etcdctl}/v3@v3.6.9
        go build -buildvcs=false -o bin/etcd-mutex .
        go build -o bin/etcdctl go.etcd.io/etcd/etcdctl/v3
        go build -o bin/etcd go.etcd.io/etcd/server/v3
        ;;
    *)
        echo "scripts/etcd.sh: no version is called '$1'; choose 3.3 or 3.6"
        exit 64
        ;;
    esac >&2
)

if [[ ${1-} == --path ]]; then
    fetch "${2-}"
    echo "$cache/etcd-$2/bin"
    exit
fi

begin_long_form
(($# > 0)) || set -- 3.3 3.6
for version; do
    fetch "$version"
    tests=(run_store_tests etcd::)
    [[ $version != 3.3 ]] || tests=(cargo_test integration --include-ignored store::suite::etcd::)
    PATH=$cache/etcd-$version/bin:$PATH RLOCK_SECTIONS=200 "${tests[@]}"
done
