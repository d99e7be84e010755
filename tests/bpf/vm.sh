#!/bin/bash
# Runs test programs as root under another kernel, in a virtual machine that needs no hardware support. Everything is emulated, so tests
# that measure rates or have short deadlines may fail there. Needs the packages qemu-system-x86, busybox-static, cpio, ethtool, kmod and iproute2.
#
# `cargo xtask test kernels` gets kernels and calls this.
#
#     tests=$PWD/target/debug/build/swarm-tests-bpf/HASH/out/programs-HASH
#     HELPERS=$tests COMMAND="$tests load::" tests/bpf/vm.sh target/kernels/bookworm
#
# With ARCH=aarch64 the directory is a whole root of that architecture. FILES is a further tree for the machine, and further arguments are QEMU's.
# APPEND has further options for the kernel.
set -euo pipefail
kernel=$1
shift
root=$(mktemp -d)
trap 'rm -rf "$root"' EXIT
mkdir -p "$root"/{bin,usr/bin,dev,proc,sys,tmp,run,etc,lib/modules}

# Programs with the shared libraries that they name.
add() {
    cp -L "$1" "$root/$2"
    { ldd "$1" 2>/dev/null || true; } | { grep -o '/[^ ]*' || true; } | while read -r library; do
        mkdir -p "$root/${library%/*}"
        cp -Ln "$library" "$root/$library"
    done
}
# The binaries that the command runs, at the paths that they have here.
for helper in ${HELPERS:-}; do
    mkdir -p "$root/${helper%/*}"
    add "$helper" "$helper"
done
# What the machine runs.
echo "${COMMAND:-}" > "$root/command"
cp /etc/protocols "$root/etc/"

release=$(ls "$kernel/lib/modules")
depmod -b "$kernel" "$release"
if [ "${ARCH:-}" = aarch64 ]; then
    tar -C "$kernel" --exclude=./{boot,usr/share,lib/modules/*/kernel,usr/lib/linux-image-*} -c . | tar -C "$root" -x
    modprobe -d "$kernel" -S "$release" --show-depends -a veth bridge sch_ingress cls_bpf tun wireguard vxlan overlay \
        virtio_pci virtio_net vmxnet3 tcp_diag udp_diag xfrm_user | while read -r verb file _; do
        [ "$verb" != insmod ] || install -D "$file" "$root/lib/modules/${file##*/lib/modules/}"
    done
    # The core of Graviton 2 and Ampere Altra.
    qemu=(qemu-system-aarch64 -machine virt -cpu neoverse-n1)
    console=ttyAMA0
else
    for tool in busybox ethtool ip modprobe nsenter; do add "$(command -v $tool)" bin/$tool; done
    (cd "$kernel" && cp -r --parents "lib/modules/$release"/modules.* "lib/modules/$release"/kernel/{net,drivers/net,crypto,lib,arch/x86/crypto,fs/overlayfs} "$root")
    # Without cx16, because QEMU's emulation of that instruction breaks newer kernels.
    qemu=(qemu-system-x86_64 -cpu 'max,-cx16')
    console=ttyS0
fi
[ -z "${FILES:-}" ] || cp -a "$FILES/." "$root"

cat > "$root/init" << 'INIT'
#!/bin/busybox sh
/bin/busybox --install -s /usr/bin
export PATH=/bin:/sbin:/usr/sbin:/usr/bin RUST_BACKTRACE=0
mount -t proc proc /proc
mount -t sysfs sys /sys
mount -t devtmpfs dev /dev
# A checkout in /tmp has put the helpers there.
rmdir /tmp 2>/dev/null && mkdir /tmp && mount -t tmpfs tmp /tmp
mount -t tmpfs run /run
mount -t bpf bpf /sys/fs/bpf
mount -t tmpfs cgroup /sys/fs/cgroup
mkdir /sys/fs/cgroup/unified
mount -t cgroup2 cgroup /sys/fs/cgroup/unified
for module in veth bridge sch_ingress cls_bpf tun wireguard; do modprobe $module; done
ip link set lo up
uname -r
cut -d ' ' -f 1 /proc/modules | tr '\n' ' '; echo
sh /command
poweroff -f
INIT
chmod +x "$root/init"
(cd "$root" && find . | cpio --quiet -o -H newc) > "$root.cpio"
trap 'rm -rf "$root" "$root.cpio"' EXIT
"${qemu[@]}" -m 3000 -smp 2 -nographic -no-reboot -nic none "$@" \
    -kernel "$(find "$kernel" -type f -name "vmlinuz*")" -initrd "$root.cpio" -append "console=$console quiet cryptomgr.notests panic=-1 ${APPEND:-}" < /dev/null
