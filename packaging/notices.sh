#!/usr/bin/env bash
# usage: packaging/notices.sh TARGET
#
# Prints the licences of all that a build for TARGET links. Needs Debian, jq, w3m and, for a static build, musl-tools.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh
target=${1:?give a target, such as x86_64-unknown-linux-musl}

echo "rlock contains the following works of others."
directories=$(cargo metadata --locked --format-version 1 --filter-platform "$target" |
    jq -r '.packages[] | "\(.name) v\(.version) \(.manifest_path | rtrimstr("/Cargo.toml"))"')
cargo tree --locked --target "$target" --edges normal,no-proc-macro --prefix none --no-dedupe --format '{p} {l}' |
    tail -n +2 | sort -u | while read -r name version licence; do
    printf '\n==== %s %s: %s ====\n\n' "$name" "$version" "$licence"
    directory=$(sed -n "s/^$name $version //p" <<<"$directories")
    find "$directory" -type f -regextype egrep -iregex '.*/(licen[cs]e|copying|copyright|notice)[^/]*' -print0 |
        sort -z | xargs -0 -r cat | grep -a '' || die "$name has no licence file; find its text, and add it here"
done

printf "\n==== Rust's standard library ====\n\n"
w3m -dump -cols 120 -O UTF-8 "$(rustc --print sysroot)/share/doc/rust/COPYRIGHT-library.html"
printf '\nIts backtraces also use addr2line, adler2, memchr, miniz_oxide and object. For those not above, see LICENSE-APACHE.\n'
if [[ $target == *-musl ]]; then
    printf '\n==== musl ====\n\n'
    cat /usr/share/doc/musl/copyright
    printf "\n==== LLVM's libunwind: Apache-2.0 WITH LLVM-exception ====\n\nSee LICENSE-APACHE.\n"
fi
