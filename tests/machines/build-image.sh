#!/usr/bin/env bash
# build-image.sh MIRROR DIRECTORY: makes the base image of the test's virtual machines, a Debian 13
# host with containerd and without our package. Writes disk.img, vmlinuz, initrd.img and the SSH
# key `key`. Needs root.
set -euo pipefail
mirror=$1
image=$2
work=$image.new
root=$work/root

# The cloud kernel has no igb.
packages=(
    linux-image-amd64 linux-sysctl-defaults kmod udev e2fsprogs zstd
    systemd-sysv systemd-resolved dbus apparmor containerd runc ca-certificates
    openssh-server iproute2 procps curl bpftool ethtool tcpdump
)
# An initramfs with the disk's drivers only: the default one takes long to unpack under emulation.
# shellcheck disable=SC2016 # mmdebstrap passes the root as $1
small_initramfs='mkdir -p "$1/etc/initramfs-tools/conf.d"
    echo MODULES=list >"$1/etc/initramfs-tools/conf.d/small"
    printf "%s\n" virtio_pci virtio_blk ext4 crc32c >"$1/etc/initramfs-tools/modules"'

# Docker's packages, which only the scenario `import` installs.
# shellcheck disable=SC2016
docker_packages='mkdir -p "$1/opt/docker/partial"
    APT_CONFIG=$MMDEBSTRAP_APT_CONFIG apt-get --yes --download-only \
        -o Dir::Cache::Archives="$1/opt/docker" install docker.io docker-cli'

rm -rf --one-file-system "$work"
mkdir -p "$work"
trap 'rm -rf --one-file-system "$work"' EXIT
# In a mount namespace of its own, so that an interrupted run leaves no mount.
unshare --mount mmdebstrap --mode=root --variant=minbase --include="${packages[*]}" \
    --aptopt='Acquire::Check-Valid-Until "false"' \
    --dpkgopt=force-unsafe-io --dpkgopt=force-confold \
    --essential-hook="$small_initramfs" --customize-hook="$docker_packages" \
    trixie "$root" "$mirror"

# The machines have no package source, and their dpkg syncs as it does on any host.
rm -f "$root"/etc/apt/{sources.list,apt.conf.d/99mmdebstrap} "$root"/etc/dpkg/dpkg.cfg.d/99mmdebstrap
rm -f "$root"/etc/{hostname,machine-id} "$root"/var/lib/dbus/machine-id
echo '/dev/vda / ext4 defaults 0 1' >"$root/etc/fstab"
printf '127.0.0.1 localhost\n::1 localhost\n' >"$root/etc/hosts"
mkdir -p "$root"/{etc/systemd/resolved.conf.d,root/.ssh,var/log/journal}

systemctl --root="$root" enable systemd-networkd.service systemd-resolved.service
printf '[Resolve]\nFallbackDNS=\nLLMNR=no\nMulticastDNS=no\n' \
    >"$root/etc/systemd/resolved.conf.d/offline.conf"
ln -sf ../run/systemd/resolve/stub-resolv.conf "$root/etc/resolv.conf"
# As on many cloud images. The package must keep its interfaces out of this match.
printf '[Match]\nType=ether\n\n[Network]\nDHCP=yes\n' >"$root/etc/systemd/network/99-catch-all.network"

# Slow under emulation and not under test: the AppArmor profiles of desktop applications, cache
# updates, generators, timers, terminals and login sessions.
find "$root/etc/apparmor.d" -maxdepth 1 -type f ! -name runc -delete
find "$root/usr/lib/systemd/system-generators" -type f ! -name systemd-fstab-generator -delete
touch "$root"/{etc,var}/.updated
systemctl --root="$root" mask {apt-daily,apt-daily-upgrade,dpkg-db-backup,e2scrub_all,fstrim}.timer \
    {e2scrub_reap,getty@tty1,serial-getty@ttyS0,getty-static,modprobe@}.service \
    systemd-{logind,binfmt,pstore,random-seed,network-generator}.service \
    {dev-hugepages,dev-mqueue,sys-kernel-debug,sys-kernel-config,sys-fs-fuse-connections}.mount
printf 'UsePAM no\nMaxSessions 100\n' >"$root/etc/ssh/sshd_config.d/test.conf"
# So are the seccomp filters of systemd's own services, and udev events for all other devices.
units=$root/etc/systemd/system
mkdir -p "$units"/systemd-{,udev-trigger}.service.d
printf '%s\n' '[Service]' SystemCall{Filter,Architectures}= RestrictAddressFamilies= \
    {LockPersonality,MemoryDenyWriteExecute,Restrict{Namespaces,Realtime,SUIDSGID}}=no \
    >"$units/systemd-.service.d/no-seccomp.conf"
printf '%s\n' '[Service]' ExecStart= \
    "ExecStart=udevadm trigger --action=add $(printf -- '-s %s ' virtio net block)" \
    >"$units/systemd-udev-trigger.service.d/few.conf"

ssh-keygen -q -t ed25519 -N '' -C machines -f "$work/key"
cp "$work/key.pub" "$root/root/.ssh/authorized_keys"
cp -L "$root"/boot/vmlinuz-* "$work/vmlinuz"
cp -L "$root"/boot/initrd.img-* "$work/initrd.img"
mke2fs -q -t ext4 -E lazy_itable_init=0 -d "$root" "$work/disk.img" 6G
rm -rf --one-file-system "$root" "$image"
mv "$work" "$image"
