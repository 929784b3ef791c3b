#!/usr/bin/env bash
# usage: scripts/musl.sh [TARGET]
#
# Builds Rust's standard library for musl, for a host on which `rustup target add` is not possible. Prints
# a directory to put first in PATH, whose rustc has that target. The toolchain itself is left as it is.
#
# Needs micromamba, for conda-forge's copy of the library's source, and Debian with gcc for the target's processor. All
# is kept in target/musl.
set -euo pipefail
cd "$(dirname "$0")/.."

version=$(rustc --version | cut -d ' ' -f 2)
host=$(rustc --print host-tuple)
triple=${1:-${host/-gnu/-musl}}
processor=${triple%%-*}
cc=$processor-linux-gnu-gcc
rustc=$(rustc --print sysroot)/bin/rustc
root=$(realpath -m "${CARGO_TARGET_DIR:-target}/musl/$version-$processor")
lib=$root/lib/rustlib/$triple/lib

# Unpacks Debian packages for the target's processor into debian/. The host's lists of packages stay as they are.
unpack() {
    local architecture apt
    architecture=$(CC=$cc dpkg-architecture -t "$processor-linux-gnu" -q DEB_HOST_ARCH)
    apt=(apt-get -qq -o APT::Sandbox::User=root -o "Dir::State::lists=$PWD/lists" -o "Dir::Cache=$PWD/lists"
        -o "APT::Architecture=$architecture" -o "APT::Architectures=$architecture")
    mkdir -p lists
    "${apt[@]}" update
    for package; do
        "${apt[@]}" download "$package"
        dpkg-deb --extract "$package"_*.deb debian
    done
}

build() {
    [[ -d $root/lib/rustlib/src ]] || micromamba create -q -y -p "$root" --override-channels -c conda-forge "rust-src=$version"
    mkdir -p "$root/bin" "$root/work" "$lib/self-contained"
    cd "$root/work"

    # What rustup's target brings along: the C library, its start-up code, and LLVM's unwinder. GCC's unwinder needs glibc.
    unpack musl-dev "$(apt-cache depends libc++-dev | sed -n 's/.*libc++\(-[0-9]*-dev\)$/libunwind\1/p')"
    cp "debian/usr/lib/$processor-linux-musl"/{*crt*.o,libc.a} "$(dirname "$("$cc" -print-libgcc-file-name)")"/crt{begin,end}{,S}.o \
        "$(find debian -name libunwind.a -type f)" "$lib/self-contained"
    # Debian's build of it prints its fatal errors with a function that only glibc has.
    "$cc" -nostdinc -isystem "debian/usr/include/$processor-linux-musl" -x c -c -fPIC -o fprintf.o - <<'END'
#include <stdarg.h>
#include <stdio.h>
int __fprintf_chk(FILE *file, int flag, const char *format, ...) {
    va_list args;
    va_start(args, format);
    int count = vfprintf(file, format, args);
    va_end(args);
    return count;
}
END
    "$processor-linux-gnu-ar" rs "$lib/self-contained/libunwind.a" fprintf.o

    # Cargo builds the standard library only for a crate, and only with its unstable options.
    printf '[package]\nname = "empty"\nedition = "2024"\n[lib]\npath = "lib.rs"\n[workspace]\n' >Cargo.toml
    : >lib.rs
    printf '#!/bin/sh\nexec "%s" --sysroot "%s" "$@"\n' "$rustc" "$root" >rustc
    chmod +x rustc
    ln -sfn "$("$rustc" --print sysroot)/lib/rustlib/$host" "$root/lib/rustlib/$host"
    local remap="--remap-path-prefix=${CARGO_HOME:-$HOME/.cargo}=cargo"
    # The dist profile's link-time optimisation needs the bitcode.
    RUSTC=$PWD/rustc RUSTC_BOOTSTRAP=1 CARGO_PROFILE_RELEASE_OPT_LEVEL=1 \
        CARGO_ENCODED_RUSTFLAGS=-Cembed-bitcode=yes$'\x1f'"--remap-path-prefix=$root/lib/rustlib/src/rust=rust"$'\x1f'"$remap" \
        cargo build -q --release -Z build-std=std,panic_abort,panic_unwind --target "$triple" --target-dir build
    cp "build/$triple/release/deps"/*.{rlib,rmeta} "$lib"

    cat >"$root/bin/rustc" <<END
#!/bin/sh
case "\$*" in
    *"--target $triple"*) exec "$rustc" --sysroot "$root" "\$@" ;;
    *) exec "$rustc" "\$@" ;;
esac
END
    chmod +x "$root/bin/rustc"
}

[[ -x $root/bin/rustc ]] || build >&2
echo "$root/bin"
