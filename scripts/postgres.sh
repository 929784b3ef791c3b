#!/usr/bin/env bash
# Runs the tests of PostgreSQL on other versions, from conda-forge.
#
#   scripts/postgres.sh         the oldest that rlock supports, and the newest
#   scripts/postgres.sh 16 17   those named
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

command -v micromamba >/dev/null || die "the servers come from conda-forge; install micromamba"
# The user postgres must be able to run them, wherever the project is.
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
chmod 755 "$work"

begin_long_form
(($# > 0)) || set -- 14 newest
for version; do
    micromamba create -q -y -p "$work/$version" --override-channels -c conda-forge "postgresql=${version/newest/*}"
    export RLOCK_POSTGRES=$work/$version/bin
    # That psql ignores HOME, and prints only the last of several results.
    [[ $version != 14 ]] || ln -sf "$(find /usr/lib/postgresql -name psql | sort -V | tail -n 1)" "$RLOCK_POSTGRES/psql"
    "$RLOCK_POSTGRES/postgres" --version
    run_matching integration '^store::.*postgres' "$LONG" --include-ignored
    run_matching chaos postgres "$LONG" --include-ignored
    scripts/deployments.sh --short postgres postgres_pooled
done
