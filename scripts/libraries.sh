#!/usr/bin/env bash
# usage: scripts/libraries.sh
#
# Installs the lock libraries of the applications in tests/cli/redis/applications, and prints their directory.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

dir=$(realpath -m "${CARGO_TARGET_DIR:-target}/tools")/libraries-1
mkdir -p "$dir"
# Several tests may call this at once.
exec 9>"$dir/lock"
flock 9
if [[ ! -e $dir/installed ]]; then
    need pip3 python3-pip
    need npm npm
    need mvn maven
    install_missing
    pip3 install --quiet --upgrade --target "$dir/python" python-redis-lock==4.0.1 redis==8.2.1 async-timeout==5.0.1
    npm install --silent --ignore-scripts --prefix "$dir" redlock@5.0.0-beta.2 ioredis@5.8.2
    # In the C locale, Java garbles a path that is not ASCII.
    LC_ALL=C.UTF-8 mvn --quiet --batch-mode --file scripts/libraries/pom.xml \
        dependency:copy-dependencies -DoutputDirectory="$dir/jars"
    touch "$dir/installed"
fi >&2
echo "$dir"
