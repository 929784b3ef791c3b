#!/usr/bin/env bash
# usage: packaging/archive.sh BINARY TARGET DIRECTORY
#
# Packs a static BINARY for TARGET, with its manual, into an archive in DIRECTORY.
set -euo pipefail
binary=$(realpath -e "${1:?give a static build of rlock}")
target=${2:?give its target}
output=$(realpath -e "${3:?give a directory}")
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
name=rlock-$(rlock_version)-$target
install -D "$binary" "$work/$name/rlock"
cp -r --parents ./*.md LICENSE-* assets benches/README.md completions docs examples install.sh man "$work/$name"
packaging/notices.sh "$target" >"$work/$name/THIRD-PARTY-NOTICES"
tar -C "$work" --sort=name --owner=0 --group=0 --mode=u+w,go=rX -czf "$output/$name.tar.gz" "$name"
