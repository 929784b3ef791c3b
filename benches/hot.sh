#!/usr/bin/env bash
# Writes packaging/hot.txt, the list of functions that a run executes, which the linker puts side by side. An outdated
# list costs only time and memory. Renew it before a release and after an upgrade of Rust. Needs valgrind, Redis, musl.
#
#   benches/hot.sh [DYNAMIC STATIC]      release builds with symbols; without them, it builds both
set -euo pipefail
export LC_ALL=C
checkout=$(realpath "$(dirname "$0")/..")

if (($# == 0)); then
    musl=$(rustc --print host-tuple | sed s/-gnu/-musl/) target=${CARGO_TARGET_DIR:-$checkout/target}
    build=(cargo rustc --manifest-path "$checkout/Cargo.toml" --release --bin rlock)
    "${build[@]}" -- -C strip=none
    RUSTFLAGS=' -C relocation-model=static' "${build[@]}" --target "$musl" -- -C strip=none
    set -- "$target/release/rlock" "$target/$musl/release/rlock"
fi
binary=$(realpath "$1") static=$(realpath "$2")
work=$(mktemp -d)
cd "$work"
redis-server --port 0 --unixsocket "$work/socket" --save '' >/dev/null &
server=$!
trap 'kill $server; rm -r "$work"' EXIT

# valgrind cannot run a process that shares its parent's memory.
cc -shared -fPIC -o fork.so -xc - <<'END'
#include <unistd.h>
int clone(int (*run)(void *), void *stack, int flags, void *with) { int pid = fork(); if (!pid) _exit(run(with)); return pid; }
END

# trace NAME URL ARGUMENTS...
trace() {
    LD_PRELOAD=$work/fork.so RLOCK_URL=$2 valgrind -q --tool=callgrind --demangle=no --show-below-main=yes \
        --compress-strings=no --dump-before={execve,clone} --callgrind-out-file="$1.%p" --log-file=log \
        "$binary" run -q -k job "${@:3}"
}

echo 'ttl = "30s"' >config
for url in "local:$work/locks" "unix://$work/socket"; do
    trace long "$url" --config config true
    trace "${url%%:*}" "$url" true
    "$binary" run --url "$url" -k job --hold-at-least 5s true
    trace long "$url" --ttl 6s sleep 3
    # Nothing can be preloaded into it, so its run fails at the command's start. Most of the rest is the same.
    "$binary" run --url "$url" -k job --hold-at-least 3s true
    binary=$static trace musl "$url" --config config true 2>/dev/null || true
done

# Hashes differ from build to build.
patterns() {
    sed -E 's/17h[0-9a-f]{16}E.*/17h*/; /^_R/ { s/Cs[0-9A-Za-z]+_/Cs*/g; s/B[0-9A-Za-z]{0,2}_/B*/g; }' | sort
}
functions() {
    nm "$1" | awk '$2 ~ /[tT]/ { print $3 }' | patterns
}
{ functions "$binary" && functions "$static"; } >all
# A generic function's pattern also matches its unused instances, so those go last.
functions "$binary" | uniq -d >generic
for name in local unix long musl; do
    sed -n "s/^fn=\([^']*\).*/\1/p" "$name".* | patterns | uniq | grep -Fxf all >"$name"
done

{
    grep -hFxvf generic local unix
    cat local unix long musl
} | awk '!seen[$0]++' >"$checkout/packaging/hot.txt"
