#!/usr/bin/env bash
# Takes the README's pictures, assets/terminal.png and assets/cut-the-network.png: an xterm on a throwaway host with its
# own servers. Needs root on Debian.
#
# RLOCK_TEST_BINARY names a build to use. Without it, the script builds one.
set -euo pipefail
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

enter() {
    xdotool type "$1"
    xdotool key Return
    sleep 1
}

# open_terminal COLUMNSxROWS
open_terminal() {
    LANG=C.UTF-8 PS1='$ ' xterm -T "$1" -geometry "$1+0+0" -b 16 -bw 0 -fa 'DejaVu Sans Mono' -fs 14 \
        -bg '#1c2128' -fg '#e6edf3' -xrm '*color1: #ff7b72' -xrm '*color9: #ff7b72' \
        -xrm '*color2: #56d364' -xrm '*color10: #56d364' -e sh &
    window=$(xdotool search --sync --onlyvisible --name "$1")
    xdotool windowfocus --sync "$window"
}

# Saves the terminal without its empty rows and columns.
save() {
    import -window "$window" png:- | convert - -trim +repage -bordercolor '#1c2128' -border 20 -strip "assets/$1.png"
}

set_up_host() {
    hostname web1
    # X looks up its cookie by the host's name.
    xauth add "$DISPLAY" . "$(xauth list | awk '{ print $3 }')"
    ip link set lo up
    redis-server --bind 127.0.0.1 --save '' --dir "$HOME" >/dev/null &
    mount -t tmpfs none /dev/shm
    mount -t tmpfs none /run
    cp -a /etc /run/etc
    mount --bind /run/etc /etc
    mkdir -p /etc/rlock
    echo 'url = "redis://localhost"' >/etc/rlock/config.toml
}

take_pictures() {
    set_up_host
    rlock run -q -k job:report --expect 15m -- true

    open_terminal 136x24
    enter 'rlock run --trace -k job:backup -- sleep 600 &'
    sleep 10
    enter ''
    enter 'rlock run -k job:backup -n -- echo second'
    enter 'rlock status'
    save terminal

    open_terminal 80x24
    enter 'examples/cut-the-network.sh'
    # Wait until the terminal's shell has no child.
    while pgrep --parent "$(pgrep --parent $!)" >/dev/null; do sleep 1; done
    sleep 1
    save cut-the-network
}

need etcd etcd-server
need etcdctl etcd-client
need import imagemagick
need ip iproute2
need pgrep procps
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
HOME=$work PATH=$work:$PATH xvfb-run -a -s '-noreset -screen 0 1920x800x24' \
    unshare --mount-proc --net --pid --uts --fork timeout 120 \
    bash -euc "$(declare -f enter open_terminal save set_up_host take_pictures); take_pictures"
