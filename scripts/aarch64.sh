#!/bin/sh
# Builds rlock for aarch64 Linux, and runs it under qemu-user. As root on Debian, installs the programs for that.
#
# qemu-user cannot run rlock as it is: it refuses to make a process a subreaper, and has a thread of its own, so rlock
# rightly declines to fork its keeper. A preloaded library hides both facts. This script therefore checks the build, the
# keeper's start, timers, signals and the local store, but not that orphans are killed, and not pausing, which needs
# ptrace. Those need an aarch64 host.
set -eu
cd "$(dirname "$0")/.."

target=aarch64-unknown-linux-gnu
libraries=/usr/aarch64-linux-gnu
build=$(realpath -m "${CARGO_TARGET_DIR:-target}")

die() {
    echo "scripts/aarch64.sh: $*" >&2
    exit 1
}

install_programs() {
    set --
    command -v aarch64-linux-gnu-gcc >/dev/null || set -- "$@" gcc-aarch64-linux-gnu
    [ -e $libraries/include/stdio.h ] || set -- "$@" libc6-dev-arm64-cross
    command -v qemu-aarch64 >/dev/null || set -- "$@" qemu-user
    [ $# -gt 0 ] || return 0
    [ "$(id -u)" -eq 0 ] || die "as root: apt-get install $*"
    apt-get update -q
    DEBIAN_FRONTEND=noninteractive apt-get install -y -q --no-install-recommends "$@"
}

# The target's standard library must come from exactly the compiler's version.
install_std() {
    sysroot=$(rustc --print sysroot)
    [ ! -d "$sysroot/lib/rustlib/$target" ] || return 0
    version=$(rustc --version | cut -d ' ' -f 2)
    std=$build/rust-std-$target-$version
    if [ ! -d "$std/lib/rustlib/$target" ]; then
        if [ "$(rustup which rustc 2>/dev/null)" = "$sysroot/bin/rustc" ] && rustup target add $target; then
            return
        fi
        command -v micromamba >/dev/null || die "rust-std for $target is missing; install rustup or micromamba"
        micromamba create -q -y -p "$std" --override-channels -c conda-forge "rust-std-$target==$version" ||
            die "found no rust-std $version for $target; use another version of Rust"
    fi
    # With --target, the flags do not apply to build scripts and macros, which need the host's library.
    export CARGO_ENCODED_RUSTFLAGS="--sysroot=$std"
}

install_programs
install_std
CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc cargo build --locked --target $target --bin rlock

binary=$build/$target/debug/rlock

scratch=$(mktemp -d)
trap 'rm -rf "$scratch"' EXIT
aarch64-linux-gnu-gcc -shared -fPIC -o "$scratch/shim.so" -x c - <<'END'
#include <linux/prctl.h>
#include <sys/syscall.h>
#include <unistd.h>

int prctl(int option, long a, long b, long c, long d) {
    if (option == PR_SET_CHILD_SUBREAPER || option == PR_GET_SECCOMP) return 0;
    return syscall(SYS_prctl, option, a, b, c, d);
}

/* rlock asks with unshare whether it is the only thread. */
int unshare(int flags) { return 0; }
END

# LD_PRELOAD would also reach the command, which is a program of the host.
rlock() {
    timeout 60 qemu-aarch64 -L $libraries $libraries/lib/ld-linux-aarch64.so.1 --preload "$scratch/shim.so" "$binary" "$@"
}

# expect CODE WHAT COMMAND...
expect() {
    expected=$1
    what=$2
    shift 2
    code=0
    "$@" || code=$?
    [ "$code" -eq "$expected" ] || die "$what: exit code $code instead of $expected"
    echo "ok: $what"
}

unset RLOCK_CLAIM RLOCK_KEY RLOCK_TOKEN
export RLOCK_URL="local:$scratch/store" RLOCK_CONFIG=/dev/null

expect 0 "--version" qemu-aarch64 -L $libraries "$binary" --version

# The holder prints its token, and ends when its input closes.
mkfifo "$scratch/in" "$scratch/out"
rlock run -k job -- sh -c 'printenv RLOCK_TOKEN; cat; exit 3' <"$scratch/in" >"$scratch/out" &
holder=$!
exec 3>"$scratch/in" 4<"$scratch/out"
read -r token <&4 || die "the first run did not start its command"
echo "ok: the first run holds the lock, with token $token"

expect 75 "a second run is refused as busy" rlock run -k job -n -- true
expect 75 "a waiting run times out" rlock run -k job --wait 200ms -- true
exec 3>&-
expect 3 "the first run passes on its command's exit code" wait $holder
expect 0 "the lock is free again" rlock run -k job -n -- true
