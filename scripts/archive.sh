#!/usr/bin/env bash
# usage: scripts/archive.sh ARCHIVE
#
# Installs from the archive into an empty root, runs a command under a lock there, and uninstalls. Needs root.
set -euo pipefail
archive=$(realpath -e "${1:?give what packaging/archive.sh has made}")
cd "$(dirname "$0")/.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root
mkdir -p "$work/unpacked" "$root"/{proc,run}
tar -C "$work/unpacked" --strip-components=1 -xzf "$archive"
grep -q '^==== musl ' "$work/unpacked/THIRD-PARTY-NOTICES"
PREFIX=$root "$work/unpacked/install.sh" >/dev/null
for page in man/*; do
    cmp "$page" "$root/share/man/man${page##*.}/${page##*/}"
done
cmp completions/rlock.bash "$root/share/bash-completion/completions/rlock"
# `ttl` fails unless the key is held.
RLOCK_URL=local: unshare --mount-proc="$root/proc" chroot "$root" /bin/rlock run -k job -- /bin/rlock ttl job

PREFIX=$root "$work/unpacked/install.sh" --uninstall >/dev/null
# As if it were for another processor.
echo false >"$work/unpacked/rlock"
(PREFIX=$root "$work/unpacked/install.sh" 2>&1 || true) | grep -q 'does not run here'
[[ -z $(find "$root"/{bin,share} -type f) ]]
echo "scripts/archive.sh: ok"
