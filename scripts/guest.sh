#!/usr/bin/env bash
# usage: scripts/guest.sh [PACKAGE.deb] [SCENARIO...]
#
# Installs the Debian package in a guest with systemd, cron, sshd, Redis, PostgreSQL and Docker, and runs the scenarios
# of scripts/guest/scenarios there, each from the same snapshot. Without a package, it builds one.
#
# Needs root on Debian. The guest is emulated and has no network. Its image and the logs are kept in target/guest.
set -euo pipefail
deb=
if [[ ${1-} == *.deb ]]; then
    deb=$(realpath -e "$1")
    shift
fi
cd "$(dirname "$0")/.."
# shellcheck source=scripts/common.sh
source scripts/common.sh

# How long the guest may print nothing, in seconds.
PATIENCE=600

# start_guest DISK [OPTION...]: the options go to qemu.
start_guest() {
    local disk=$1
    shift
    rm -f "$work"/{agent,monitor}.{in,out}
    mkfifo "$work"/{agent,monitor}.{in,out}
    # Without address randomisation, qemu can reuse the code that it has translated. Docker would need more packages
    # for AppArmor.
    qemu-system-x86_64 -accel tcg -smp 1 -m 1024 -nodefaults -display none -nic none -no-reboot \
        -kernel "$image/kernel" -initrd "$image/initrd" \
        -append 'console=ttyS0 quiet panic=-1 apparmor=0 norandmaps mitigations=off' \
        -drive "file=$disk,if=virtio,cache=unsafe" -drive "file=$work/tests.tar,if=virtio,format=raw,readonly=on" \
        -chardev "file,id=console,path=$console,append=on" -serial chardev:console -monitor "pipe:$work/monitor" \
        -chardev "pipe,id=agent,path=$work/agent" -device virtio-serial -device virtserialport,chardev=agent "$@" &
    qemu=$!
    exec 3<>"$work/agent.in" 4<>"$work/agent.out"
}

# What the guest has not written to its disk is lost.
cut_power() {
    [[ -n $qemu ]] || return 0
    { kill -KILL "$qemu" && wait "$qemu"; } 2>/dev/null || true
    qemu=
}

await_power_off() {
    timeout $PATIENCE tail --pid="$qemu" --sleep-interval=0.1 --follow /dev/null ||
        die "the guest does not stop; see $console"
    wait "$qemu" || die "qemu has failed"
    qemu=
}

# run_stage FILE STAGE: has the agent call that function of the file. Prints its output, and sets `ending` and `failed`.
run_stage() {
    local line part deadline=$((SECONDS + PATIENCE))
    echo "$1 $2" >&3
    line=
    while ((SECONDS < deadline)) && kill -0 "$qemu" 2>/dev/null; do
        if ! IFS= read -r -t 1 -u 4 part; then
            line+=$part
            continue
        fi
        line+=$part
        if [[ $line == @* ]]; then
            ending=${line#@}
            return
        fi
        [[ $line != FAILED:* ]] || failed=1
        echo "    $line"
        line=
        deadline=$((SECONDS + PATIENCE))
    done
    echo "    FAILED: the guest does not answer; see $console"
    failed=1
    ending=finish
}

make_snapshot() {
    console=$logs/install
    failed=
    echo "install"
    qemu-img create -q -f qcow2 -b "$image/disk" -F raw "$work/installed"
    start_guest "$work/installed"
    run_stage install.sh boot_1
    [[ -z $failed ]] || die "cannot install the package in the guest; see $console"
    printf 'savevm installed\nquit\n' >"$work/monitor.in"
    await_power_off
}

run_scenario() {
    local boot=1
    console=$logs/$1
    failed=
    echo "$1"
    cp "$work/installed" "$work/disk"
    start_guest "$work/disk" -loadvm installed
    while run_stage "scenarios/$1.sh" "boot_$boot" && [[ $ending != finish ]]; do
        if [[ $ending == shut_down ]]; then await_power_off; else cut_power; fi
        start_guest "$work/disk"
        boot=$((boot + 1))
    done
    cut_power
}

scenarios=("$@")
(($# > 0)) || mapfile -t scenarios < <(basename -s .sh scripts/guest/scenarios/*.sh)
for scenario in "${scenarios[@]}"; do
    [[ -f scripts/guest/scenarios/$scenario.sh ]] ||
        die "'$scenario' is no package and no scenario of scripts/guest/scenarios; usage: $0 [PACKAGE.deb] [SCENARIO...]"
done
((EUID == 0)) || die "run it as root, since it builds the guest in a chroot"
[[ $(uname -m) == x86_64 ]] || die "the guest is for x86_64, and so must this host be"
need cpio cpio
need mkfs.ext4 e2fsprogs
need mmdebstrap mmdebstrap
need qemu-img qemu-utils
need qemu-system-x86_64 qemu-system-x86
need systemctl systemd
install_missing

build=$(realpath -m "${CARGO_TARGET_DIR:-target}")
logs=$build/guest/logs
rm -rf "$logs"
mkdir -p "$logs"
image=$build/guest/image-$(cat scripts/guest/build.sh /etc/os-release | sha256sum | cut -c 1-12)
if [[ ! -d $image ]]; then
    rm -rf --one-file-system "$build"/guest/image-*
    scripts/guest/build.sh "$image"
fi

qemu=
work=$(mktemp -d)
trap 'cut_power; rm -rf "$work"' EXIT
if [[ -z $deb ]]; then
    cargo build --release --locked --bin rlock
    packaging/deb.sh "$build/release/rlock" "$work"
    deb=$(echo "$work"/rlock_*.deb)
fi
cp "$deb" "$work/rlock.deb"
tar -c -f "$work/tests.tar" -C scripts guest -C "$work" rlock.deb

SECONDS=0
make_snapshot
failures=()
for scenario in "${scenarios[@]}"; do
    started=$SECONDS
    run_scenario "$scenario"
    [[ -z $failed ]] || failures+=("$scenario")
    echo "    took $((SECONDS - started)) s"
done
((${#failures[@]} == 0)) || die "FAILED after $SECONDS s: ${failures[*]}; the consoles are in $logs"
echo "scripts/guest.sh: ${#scenarios[@]} scenarios passed in $SECONDS s"
