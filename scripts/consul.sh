#!/usr/bin/env bash
# Runs the tests of the Consul store, long forms included, on Consul 1.14. The first run builds that with Go, which
# takes some minutes. Other tests use 1.7 from conda-forge, unless RLOCK_CONSUL=1.14.
#
#   scripts/consul.sh           the tests
#   scripts/consul.sh --path    installs the version in use under target/servers, and prints its directory
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

if [[ ${1-} != --path ]]; then
    export RLOCK_CONSUL=${RLOCK_CONSUL:-1.14}
    scripts/consul.sh --path >/dev/null
    run_store_tests consul
    exit
fi

version=${RLOCK_CONSUL:-1.7}
dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/servers")/consul-$version
[[ -x $dir/bin/consul ]] || case $version in
1.7)
    command -v micromamba >/dev/null || die "Consul 1.7 comes from conda-forge; install micromamba"
    micromamba create -q -y -p "$dir" --override-channels -c conda-forge consul=1.7.3
    ;;
1.14)
    command -v go >/dev/null || die "Consul 1.14 is built from its source; install Go"
    module=github.com/hashicorp/consul@v1.14.11
    go mod download $module
    mkdir -p "$dir"
    cp -rT --no-preserve=mode "$(go env GOMODCACHE)/$module" "$dir/source"
    cd "$dir/source"
    # The published module lacks the nested modules that these lines point to.
    sed -i '/^replace .* => \.\//d' go.mod
    CGO_ENABLED=0 go build -mod=mod -gcflags=all='-N -l -dwarf=false' -ldflags='-s -w' -o ../bin/consul .
    ;;
*) die "RLOCK_CONSUL=$version is neither 1.7 nor 1.14" ;;
esac >&2
echo "$dir/bin"
