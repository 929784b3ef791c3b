#!/usr/bin/env bash
# Takes the README's picture, assets/terminal.png: an xterm on a throwaway host with its own Redis. Needs root on Debian.
#
# RLOCK_TEST_BINARY names a build to use.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

enter() {
    xdotool type "$1"
    xdotool key Return
    sleep 1
}

take_picture() {
    hostname web1
    # X looks up its cookie by the host's name.
    xauth add "$DISPLAY" . "$(xauth list | awk '{ print $3 }')"
    ip link set lo up
    redis-server --bind 127.0.0.1 --save '' --dir "$HOME" >/dev/null &
    mount -t tmpfs none /run
    cp -a /etc /run/etc
    mount --bind /run/etc /etc
    mkdir -p /etc/rlock
    echo 'url = "redis://localhost"' >/etc/rlock/config.toml
    rlock run -q -k job:report --expect 15m -- true

    LANG=C.UTF-8 PS1='$ ' xterm -T rlock -geometry 136x16+0+0 -b 16 -bw 0 -fa 'DejaVu Sans Mono' -fs 14 \
        -bg '#1c2128' -fg '#e6edf3' -e sh &
    window=$(xdotool search --sync --onlyvisible --name rlock)
    xdotool windowfocus --sync "$window"
    enter 'rlock run --trace -k job:backup -- sleep 600 &'
    sleep 10
    enter ''
    enter 'rlock run -k job:backup -n -- echo second'
    enter 'rlock status'
    import -window "$window" -strip assets/terminal.png
}

need import imagemagick
need ip iproute2
need redis-server redis-server
need xauth xauth
need xdotool xdotool
need xterm xterm
need xvfb-run xvfb
need /usr/share/fonts/truetype/dejavu/DejaVuSansMono.ttf fonts-dejavu-core
install_missing
[[ ${RLOCK_TEST_BINARY-} ]] || cargo build --locked

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install "${RLOCK_TEST_BINARY:-${CARGO_TARGET_DIR:-target}/debug/rlock}" "$work/rlock"
HOME=$work PATH=$work:$PATH xvfb-run -a -s '-noreset -screen 0 1920x600x24' \
    unshare --mount-proc --net --pid --uts --fork timeout 60 bash -euc "$(declare -f enter take_picture); take_picture"
