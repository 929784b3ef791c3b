#!/bin/sh
# Builds rlock from a checkout, or takes that of a release's archive, and installs it. See ./install.sh --help.
set -eu

usage() {
    cat <<'END'
usage: [PREFIX=DIR] ./install.sh [--static | --binary FILE] [--uninstall]

Installs the binary, man pages, completions, examples and changelog under PREFIX.
The default is /usr/local for root, otherwise ~/.local.
In a checkout, it builds rlock first. Files are replaced atomically, so a running rlock is not disturbed.

  --static       build a binary that needs no libraries, to copy to any Linux host with the same kind of processor
  --binary FILE  install this prebuilt binary instead of building one
  --uninstall    remove the installed files
  --help         print this help
END
}

say() {
    printf 'install.sh: %s\n' "$1"
}

fail() {
    say "$1" >&2
    exit 1
}

# Prints the source and destination of every file except the binary.
files() {
    for page in man/*.[1-8]; do
        printf '%s %s\n' "$page" "share/man/man${page##*.}/${page##*/}"
    done
    for example in examples/*; do
        printf '%s %s\n' "$example" "share/doc/rlock/$example"
    done
    printf '%s %s\n' CHANGELOG.md share/doc/rlock/CHANGELOG.md
    printf '%s %s\n' completions/rlock.bash share/bash-completion/completions/rlock
    printf '%s %s\n' completions/_rlock share/zsh/site-functions/_rlock
    printf '%s %s\n' completions/rlock.fish share/fish/vendor_completions.d/rlock.fish
}

# Sets triple to the musl target for this processor, and checks for its tools.
choose_static_target() {
    host=$(rustc --print host-tuple)
    triple=$(printf '%s' "$host" | sed 's/-gnu/-musl/')
    [ -d "$(rustc --print target-libdir --target "$triple")" ] ||
        fail "Rust's $triple target is not installed; run: rustup target add $triple"
    [ "$host" = "$triple" ] || [ -n "${CC:-}" ] || command -v musl-gcc >/dev/null ||
        fail "musl-gcc is not in PATH; install it (Debian: musl-tools), or name a C compiler for musl in CC"
}

build() {
    command -v cargo >/dev/null || fail "cargo is not in PATH; install Rust (https://rustup.rs), or give --binary FILE"
    triple=''
    [ -z "$static" ] || choose_static_target
    say "building (a few minutes the first time)"
    target=${CARGO_TARGET_DIR:-target}
    cargo build --release --locked --bin rlock --target-dir "$target" ${triple:+--target "$triple"} ||
        fail "the build failed; nothing was installed"
    binary=$target${triple:+/$triple}/release/rlock
}

# Installs by rename, so that readers never see a partial file.
put() {
    from=$1 to=$prefix/$2 mode=$3
    mkdir -p "${to%/*}" || fail "cannot make ${to%/*}; choose another PREFIX"
    temporary=$to.new.$$
    if ! cp "$from" "$temporary" || ! chmod "$mode" "$temporary" || ! mv -f "$temporary" "$to"; then
        rm -f "$temporary"
        fail "cannot write $to; choose another PREFIX, or be root"
    fi
    say "installed $to"
}

# Says how to load the completions, for each installed shell that may not search their folder.
explain_completions() {
    share=$prefix/share own=${HOME:-}/.local
    if command -v fish >/dev/null && [ "$prefix" != /usr ] && [ "$prefix" != "$own" ]; then
        say "for completions in fish, add to config.fish: source \"$share/fish/vendor_completions.d/rlock.fish\""
    fi
    if command -v zsh >/dev/null && [ "$prefix" != /usr/local ]; then
        say "for completions in zsh, add to .zshrc, before compinit: fpath+=(\"$share/zsh/site-functions\")"
    fi
    if command -v bash >/dev/null && [ "$prefix" != /usr ] && [ "$prefix" != /usr/local ] && [ "$prefix" != "$own" ]; then
        say "for completions in bash, add to .bashrc: source \"$share/bash-completion/completions/rlock\""
    fi
}

install_all() {
    if [ -z "$binary" ] && [ ! -e Cargo.toml ] && [ -f rlock ]; then
        binary=rlock
        ./rlock --version >/dev/null 2>&1 || fail "this archive's rlock does not run here; take the one for $(uname -m)"
    elif [ -z "$binary" ]; then
        build
    fi
    [ -f "$binary" ] || fail "there is no program $binary"
    put "$binary" bin/rlock 755
    files | while read -r from to; do
        put "$from" "$to" 644
    done
    explain_completions
    case :$PATH: in
        *:"$prefix/bin":*) ;;
        *) say "$prefix/bin is not in PATH; add it: export PATH=\"$prefix/bin:\$PATH\"" ;;
    esac
}

uninstall_all() {
    found=$({ echo - bin/rlock && files; } | while read -r _ to; do
        if [ -e "$prefix/$to" ] || [ -L "$prefix/$to" ]; then
            printf '%s\n' "$to"
        fi
    done)
    [ -n "$found" ] || fail "rlock is not installed under $prefix"
    printf '%s\n' "$found" | while read -r to; do
        rm -f "$prefix/$to" || fail "cannot remove $prefix/$to"
        say "removed $prefix/$to"
    done
}

binary='' static='' uninstall=''
while [ $# -gt 0 ]; do
    case $1 in
        --binary)
            [ $# -ge 2 ] || fail "--binary needs a FILE"
            binary=$2
            shift
            ;;
        --static) static=yes ;;
        --uninstall) uninstall=yes ;;
        -h | --help)
            usage
            exit 0
            ;;
        *) fail "unknown argument $1; try: ./install.sh --help" ;;
    esac
    shift
done

[ -z "$static" ] || [ -z "$binary" ] || fail "--static builds a binary and --binary names one; give only one of them"

# Resolve relative paths before changing directory.
case $binary in
    '' | /*) ;;
    *) binary=$PWD/$binary ;;
esac
if [ -n "${PREFIX:-}" ]; then
    prefix=$PREFIX
elif [ "$(id -u)" -eq 0 ]; then
    prefix=/usr/local
else
    prefix=${HOME:?is not set; set PREFIX}/.local
fi
case $prefix in
    /*) ;;
    *) prefix=$PWD/$prefix ;;
esac
cd "$(dirname "$0")"

if [ -n "$uninstall" ]; then
    uninstall_all
else
    install_all
fi
