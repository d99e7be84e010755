#!/bin/sh
# boot.sh ADDRESS GATEWAY REGISTRY: makes a host of the machine that tests/bpf/vm.sh has booted, and
# offers a root shell on port 23. Its only network is the lab's switch.
set -eu
if [ ! -e /host ]; then
    # runc cannot pivot away from the initramfs itself.
    mkdir /host
    mount --rbind / /host
    cd /host
    mount --move . /
    exec chroot . sh "$0" "$@"
fi
chmod 755 /
ln -sf busybox /bin/sh
umount /sys/fs/cgroup/unified /sys/fs/cgroup
mount -t cgroup2 cgroup /sys/fs/cgroup
mkdir -p /dev/pts /var/lib
mount -t devpts devpts /dev/pts
echo 'root:x:0:0::/:/bin/sh' >/etc/passwd
echo 'root:x:0:' >/etc/group
hostname arm
for module in virtio_pci virtio_net vmxnet3 overlay; do modprobe $module; done
ip link set eth0 up
ip addr add "$1/24" dev eth0
# A lower second address, for which the lab has no route.
ip addr add 10.10.0.2/16 dev eth0
ip route add default via "$2"
# vmxnet3 is only here for its LRO.
ip link set eth1 up
mkdir -p /etc/containerd
printf 'version = 2\ndisabled_plugins = ["io.containerd.grpc.v1.cri"]\n' >/etc/containerd/config.toml
containerd --log-level warn &
export SWARM_REGISTRY_MIRRORS="http://$3" SWARM_INSECURE_REGISTRIES="$3"
exec nc -ll -p 23 -e /bin/sh
