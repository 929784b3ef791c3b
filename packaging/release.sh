#!/usr/bin/env bash
# usage: packaging/release.sh [TAG]
#
# Builds a release in target/dist: static archives for x86_64 and aarch64, a Debian package for this host's processor, and
# their checksums. It installs and runs those that this host can run. A TAG must match the version in Cargo.toml.
#
# Needs root on Debian, and micromamba unless Rust's targets for musl are installed.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

tag=v$(rlock_version)
[[ ${1:-$tag} == "$tag" ]] || die "Cargo.toml has the version of $tag, not '$1'; usage: packaging/release.sh [TAG]"
((EUID == 0)) || die "run it as root, since it installs its tools and tests in a chroot"
build=$(realpath -m "${CARGO_TARGET_DIR:-target}")

# Messages of panics name source files, which would show the builder's directories.
export CARGO_ENCODED_RUSTFLAGS="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"

make_archive() (
    target=$1-unknown-linux-musl
    use_musl "$target"
    if [[ $1 != "$(uname -m)" ]]; then
        export "CC_${target//-/_}=$1-linux-gnu-gcc" "CARGO_TARGET_${1^^}_UNKNOWN_LINUX_MUSL_LINKER=$1-linux-gnu-gcc"
    fi
    cargo build --profile dist --locked --bin rlock --target "$target" --target-dir "$build/packaging"
    binary=$build/packaging/$target/dist/rlock
    packaging/archive.sh "$binary" "$target" "$work"
    if [[ $1 == "$(uname -m)" ]]; then
        scripts/archive.sh "$work"/*-"$target".tar.gz
    else
        # qemu-user cannot run the keeper.
        "qemu-$1" "$binary" --version
    fi
)

need musl-gcc musl-tools
need aarch64-linux-gnu-gcc crossbuild-essential-arm64
need x86_64-linux-gnu-gcc crossbuild-essential-amd64
need qemu-aarch64 qemu-user
install_missing
packaging/deb.sh --tools

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
make_archive aarch64
make_archive x86_64
cargo build --profile dist --locked --bin rlock --target-dir "$build/packaging"
packaging/deb.sh "$build/packaging/dist/rlock" "$work"
scripts/deb.sh "$work"/*.deb

rm -rf "$build/dist"
install -D -m 644 -t "$build/dist" "$work"/*
cd "$build/dist"
sha256sum rlock* | tee SHA256SUMS
