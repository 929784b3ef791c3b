#!/bin/sh
# usage: scripts/deb.sh PACKAGE
#
# Installs, runs and removes the package in a root that holds nothing but its dependencies. Needs root, on Debian or a
# derivative.
set -eu
deb=$(realpath -e "${1:?give what packaging/deb.sh has made}")
cd "$(dirname "$0")/.."

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
root=$work/root

# The dependencies are only unpacked: configuring them would take a whole base system. apt checks their versions.
apt-get install --simulate -qq "$deb"
mkdir -p "$root/var/lib/dpkg" "$root/proc" "$root/run" "$root/usr/lib" "$root/usr/lib64"
for package in $(dpkg-deb --field "$deb" Depends | sed 's/([^)]*)//g; s/,//g'); do
    (cd "$work" && apt-get download -qq -o APT::Sandbox::User=root "$package" && dpkg-deb --extract "$package"_*.deb "$root")
done
for directory in lib lib64; do
    [ -e "$root/$directory" ] || ln -s "usr/$directory" "$root/$directory"
done

# Without the store, which belongs to the user and must outlast the package.
files() {
    find "$root" \( -path "$root/var/lib/dpkg" -o -path "$root/run" -o -path "$root/var/lib/rlock-root" \) -prune \
        -o ! -type d -print | sort
}
dpkg_in_root() {
    # Container images tell dpkg to skip documentation.
    dpkg --root "$root" --log /dev/null --path-include '*' --force-depends "$@"
}

files >"$work/before"
dpkg_in_root --install "$deb"
share=$root/usr/share
for page in man/*; do
    zcat "$share/man/man${page##*.}/${page##*/}.gz" | cmp "$page"
done
for page in docs/*.md docs/*/* CHANGELOG.md LICENSE-* CONTRIBUTING.md benches/README.md; do
    cmp "$page" "$share/doc/rlock/$page"
done
cmp completions/rlock.bash "$share/bash-completion/completions/rlock"
cmp completions/_rlock "$share/zsh/vendor-completions/_rlock"
cmp completions/rlock.fish "$share/fish/vendor_completions.d/rlock.fish"
cmp examples/config.toml "$share/doc/rlock/examples/config.toml"
grep -q '^==== ring ' "$share/doc/rlock/THIRD-PARTY-NOTICES"
zcat "$share/doc/rlock/changelog.gz" | cmp CHANGELOG.md
zgrep -F "rlock ($(dpkg-deb --field "$deb" Version))" "$share/doc/rlock/changelog.Debian.gz"
# `ttl` fails unless the key is held.
unshare --mount-proc="$root/proc" chroot "$root" /usr/bin/rlock run --url local: -k job -- /usr/bin/rlock ttl --url local: job

dpkg_in_root --remove rlock
files | diff "$work/before" -
test -s "$root/var/lib/rlock-root/logs/job"
echo "scripts/deb.sh: ok"
