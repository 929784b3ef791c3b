# shellcheck shell=bash
# What the scenarios share. A check that fails says so and lets the scenario go on. Any other failure ends it.

DOCS=/usr/share/doc/rlock
UNITS=/etc/systemd/system

fail() {
    echo "FAILED: $1"
    shift
    (($# == 0)) || printf '%s\n' "$@" | sed 's/^/    /'
}

# What the command of the last check has printed.
output() {
    cat /run/output
}

# exits CODE WHAT COMMAND...
exits() {
    local expected=$1 what=$2 code=0
    shift 2
    "$@" >/run/output 2>&1 || code=$?
    if ((code == expected)); then echo "ok: $what"; else fail "$what" "$* exits $code, not $expected" "$(output)"; fi
}

# printed PATTERN WHAT: the last output must match the extended regular expression.
printed() {
    if [[ $(output) =~ $1 ]]; then echo "ok: $2"; else fail "$2" "expected '$1' in:" "$(output)"; fi
}

# prints PATTERN WHAT COMMAND...: whatever its exit code.
prints() {
    "${@:3}" >/run/output 2>&1 || true
    printed "$1" "$2"
}

# await WHAT SECONDS COMMAND...: repeats the command until it succeeds, or ends the scenario.
await() {
    local what=$1 seconds=$2 deadline=$((SECONDS + $2))
    shift 2
    until "$@" >/run/output 2>&1; do
        if ((SECONDS > deadline)); then
            fail "$what" "$* still fails after $seconds s" "$(output)"
            exit 1
        fi
        sleep 0.5
    done
}

# within SECONDS WHAT COMMAND...: `await` as a check.
within() {
    if (await "$2" "$1" "${@:3}"); then echo "ok: $2"; fi
}

cut_power() {
    echo cut_power >/run/ending
}

shut_down() {
    echo shut_down >/run/ending
}

# program NAME: installs the shell script on stdin.
program() {
    { echo '#!/bin/sh' && cat; } >"/usr/local/bin/$1"
    chmod 755 "/usr/local/bin/$1"
}

# unit NAME SETTING...: a service with these settings.
unit() {
    printf '%s\n' '[Service]' "${@:2}" >"$UNITS/$1.service"
}

install_examples() {
    local name
    for name; do cp "$DOCS/examples/$name" $UNITS; done
}

# block PAGE HEADING: the first code block under that heading of the installed manual.
block() {
    sed -n "/^#* $2\$/,\$p" "$DOCS/docs/$1" | awk '/^```/ { fences++; next } fences == 1' | grep .
}

# The example's config file names the Redis at db1, which is this host.
use_redis() {
    install -D -m 644 $DOCS/examples/config.toml /etc/rlock/config.toml
}

# shows UNIT PROPERTY VALUE
shows() {
    systemctl show --property "$2" --value "$1" | grep -x -- "$3"
}

# service SETTING... -- COMMAND...: runs the command as a service, with its output and its exit code.
service() {
    local options=()
    while [[ $1 != -- ]]; do
        options+=(--property "$1")
        shift
    done
    systemd-run --quiet --collect --wait --pipe "${options[@]}" "$@"
}

as_app() {
    setpriv --reuid app --regid app --init-groups env HOME=/home/app "$@"
}

# Makes the image `rlock`, of busybox, rlock and its libraries.
import_image() {
    local libraries
    mapfile -t libraries < <(ldd /usr/bin/rlock | grep -o '/[^ ]*')
    systemctl start docker
    tar -c --dereference --absolute-names /bin/busybox /usr/bin/rlock "${libraries[@]}" |
        docker import - rlock >/dev/null
}
