#!/usr/bin/env bash
# usage: scripts/guest/build.sh DIRECTORY
#
# Builds the guest of scripts/guest.sh: a kernel, an initrd and a disk. It has this host's release of Debian, because a
# package depends on the libraries that it was built with.
set -euo pipefail
output=${1:?give a directory}
release=$(sed -n 's/^VERSION_CODENAME=//p' /etc/os-release)

work=$(mktemp -d "$output.XXXXXX")
trap 'rm -rf --one-file-system "$work"' EXIT
# apt downloads as a user of its own.
chmod 755 "$work"
root=$work/root
packages=(
    linux-image-cloud-amd64 tiny-initramfs busybox-static kmod procps systemd-sysv dbus-user-session libpam-systemd
    cron openssh-server redis-server postgresql docker.io
)
mmdebstrap --variant=apt --include="${packages[*]}" "$release" "$root"

echo guest >"$root/etc/hostname"
echo '127.0.0.1 localhost guest db1' >"$root/etc/hosts"
: >"$root/etc/resolv.conf"
mkdir -p "$root/etc/docker" "$root/opt/tests"
echo '{"bridge": "none", "iptables": false}' >"$root/etc/docker/daemon.json"
chroot "$root" useradd --create-home --uid 1000 --shell /bin/bash app
chroot "$root" runuser -u app -- ssh-keygen -q -t ed25519 -N '' -f /home/app/.ssh/id_ed25519
cp -p "$root/home/app/.ssh/"{id_ed25519.pub,authorized_keys}

cat >"$root/etc/systemd/system/tests.service" <<'END'
[Service]
ExecStartPre=tar -x -f /dev/vdb -C /opt/tests
ExecStart=bash /opt/tests/guest/agent.sh
StandardOutput=journal+console

[Install]
WantedBy=multi-user.target
END
# An emulated boot is slow, so a scenario starts the servers that it needs.
systemctl --quiet --root "$root" enable tests.service
systemctl --quiet --root "$root" disable containerd.service docker.service postgresql.service ssh.service
systemctl --quiet --root "$root" mask getty.target systemd-udevd.service systemd-udev-trigger.service \
    apt-daily.timer apt-daily-upgrade.timer dpkg-db-backup.timer fstrim.timer

kernel=$(basename "$root"/lib/modules/*)
initrd=$work/initrd
mkdir -p "$initrd/dev" "$initrd/root" "$work/guest"
cp "$root/bin/busybox" "$initrd"
{
    echo '#!/busybox sh'
    chroot "$root" modprobe --set-version "$kernel" --show-depends --all virtio_pci virtio_blk virtio_console |
        awk '$1 == "insmod" && !seen[$2]++ { print $2 }' | while read -r module; do
        cp "$root$module" "$initrd"
        echo "/busybox insmod /${module##*/}"
    done
    echo '/busybox mount -t devtmpfs none /dev'
    echo '/busybox mount -t ext4 /dev/vda /root'
    echo 'exec /busybox switch_root /root /sbin/init'
} >"$initrd/init"
chmod +x "$initrd/init"

(cd "$initrd" && find . | cpio --quiet --create --format newc) >"$work/guest/initrd"
cp "$root/boot/vmlinuz-$kernel" "$work/guest/kernel"
mkfs.ext4 -q -E lazy_itable_init=0 -d "$root" "$work/guest/disk" 3G
mv -T "$work/guest" "$output"
