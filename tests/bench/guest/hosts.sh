#!/bin/bash
# The hosts in the guest of `cargo xtask bench ipvs`. xtask calls `start` once, then `measure` for each figure.
#
# The sets of hosts are plain, ipvs, docker and ours. Each has a client and two nodes, joined by veth pairs:
#   SET0 192.0.2.9 -- 192.0.2.1 SET1 192.168.100.1 -- 192.168.100.2 SET2
# The network namespace of a service's only task is SET-NAME, and its addresses are in /run/SET-NAME.{ip,vip}.
# The guest's clock skips idle time, so a sleep costs only what the daemons do meanwhile.
set -eEu
export PATH=/usr/sbin:/usr/bin:/busybox HOME=/root
cgroups=/sys/fs/cgroup
trap 'echo "failed: $BASH_COMMAND"; tail -n 20 /hosts/*.log' ERR

at() { nsenter --net="/run/netns/$1" "${@:2}"; }
batch() { printf '%s\n' "${@:2}" | ip -n "$1" -b -; }
client() { docker -H "unix:///hosts/$1/run/swarm.sock" "${@:2}"; }
join_cgroup() { mkdir -p "$cgroups/$1" && echo 0 >"$cgroups/$1/cgroup.procs"; }
daemon() { (join_cgroup "daemons-$1" && exec setsid "${@:3}" &>"/hosts/$2.log") & }

await() {
    for _ in {1..60}; do
        "$@" &>/dev/null && return
        sleep 2
    done
    echo "timed out: $*"
    return 1
}

# start SET...
start() {
    prepare_guest
    swarm-count calibrate
    for set in "$@"; do
        echo "starting the hosts: $set"
        hosts "$set"
        "start_$set"
    done
}

prepare_guest() {
    busybox mkdir -p /busybox /hosts
    /usr/bin/busybox --install -s /busybox
    mount -t proc proc /proc
    mount -t sysfs sys /sys
    mount -t devtmpfs dev /dev
    mount -t tmpfs run /run
    mount -t cgroup2 cgroup $cgroups
    mount --make-rshared /
    for tool in ip{,6}tables; do
        for end in '' -save -restore; do ln -s "$tool-nft$end" "/usr/sbin/$tool$end"; done
    done
    rm -rf /var/run
    ln -s /run /var/run
    echo 'root:x:0:0::/root:/bin/sh' >/etc/passwd
    echo 'root:x:0:' >/etc/group
    echo 'nameserver 127.0.0.1' >/etc/resolv.conf
    echo '127.0.0.1 localhost' >/etc/hosts
    ulimit -n 65536
    sysctl -qw kernel.modprobe=/bin/modprobe kernel.perf_cpu_time_max_percent=0 net.core.bpf_jit_kallsyms=1
    modprobe -a aesni_intel overlay vxlan ip_vs br_netfilter
    # A netfilter hook in any namespace adds a few instructions in all. With this one, our counts hardly depend on whether Docker runs.
    iptables -A FORWARD -m conntrack --ctstate INVALID
}

hosts() {
    for host in "$1"{0,1,2}; do
        ip netns add "$host"
        mkdir -p "/hosts/$host"/{run,state,bpf}
    done
    batch "${1}1" 'link set lo up' "link add eth0 up type veth peer eth0 netns ${1}2" "link add eth1 up type veth peer eth0 netns ${1}0" \
        'addr add 192.168.100.1/24 dev eth0' 'addr add 192.0.2.1/24 dev eth1' 'route add default via 192.0.2.9'
    batch "${1}2" 'link set lo up' 'link set eth0 up' 'addr add 192.168.100.2/24 dev eth0' 'route add default via 192.168.100.1'
    batch "${1}0" 'link set lo up' 'link set eth0 up' 'addr add 192.0.2.9/24 dev eth0' 'route add 192.168.100.0/24 via 192.0.2.1'
    # Every set is counted with the controllers of a container, whose accounting costs instructions.
    mkdir "$cgroups/$1"{1,2}
    for cgroup in $cgroups "$cgroups/${1}1"; do
        sed 's/[a-z]\+/+&/g' "$cgroup/cgroup.controllers" >"$cgroup/cgroup.subtree_control"
    done
}

start_plain() { at plain1 sysctl -qw net.ipv4.ip_forward=1; }

# IPVS in the namespace of the client or of the ingress node, over VXLAN and a bridge, without conntrack, SNAT or any rule.
start_ipvs() {
    for node in 1 2; do
        batch ipvs$node 'link add br0 mtu 1450 up type bridge forward_delay 0' \
            "link add vx0 mtu 1450 master br0 up type vxlan id 4097 dstport 4789 local 192.168.100.$node remote 192.168.100.$((3 - node))"
        at ipvs$node sysctl -qw net.ipv4.ip_forward=1 net.bridge.bridge-nf-call-iptables=0
    done
    ip -n ipvs1 addr add 10.1.0.254/24 dev br0
    bare_task client 1 1
    bare_task near 1 2 8080
    bare_task far 2 3 8081
    bare_task udp 2 4 8082
}

# bare_task NAME NODE NUMBER [PUBLISHED_PORT]
bare_task() {
    ip netns add "ipvs-$1"
    ip -n "ipvs$2" link add "port$3" mtu 1450 master br0 up type veth peer eth0 mtu 1450 netns "ipvs-$1"
    batch "ipvs-$1" 'link set lo up' 'link set eth0 up' "addr add 10.1.0.$3/24 dev eth0" 'route add default via 10.1.0.254'
    [ $# = 4 ] || return 0
    echo "10.1.0.10$3" >"/run/ipvs-$1.vip"
    balance ipvs-client "10.1.0.10$3:7000" "10.1.0.$3:7000"
    balance ipvs1 "192.0.2.1:$4" "10.1.0.$3:7000"
}

# balance NAMESPACE FRONTEND BACKEND
balance() { printf '%s\n' "-A -"{t,u}" $2 -s rr" "-a -"{t,u}" $2 -r $3 -m" | at "$1" ipvsadm --restore; }

start_docker() {
    dockerd --version
    # dockerd sets this on a real host, and the namespaces of its load balancers inherit it.
    sysctl -qw net.ipv4.ip_forward=1
    for host in docker{1,2}; do
        daemon docker "$host" nsenter --net="/run/netns/$host" unshare --mount --uts sh -c "hostname $host; mount -t tmpfs run /run
            exec dockerd -H unix:///hosts/$host/run/swarm.sock --data-root /hosts/$host/state --exec-opt native.cgroupdriver=cgroupfs"
    done
    swarm docker
}

# Each agent attaches its socket programs to a cgroup of its own, so a socket of ours meets them once, and the others' never.
start_ours() {
    daemon ours containerd containerd
    await test -S /run/containerd/containerd.sock
    for host in ours{1,2}; do
        mount -t bpf bpf "/hosts/$host/bpf"
        daemon ours "$host" nsenter --net="/run/netns/$host" swarm-agent --state-dir "/hosts/$host/state" --run-dir "/hosts/$host/run" \
            --bpffs "/hosts/$host/bpf" --containerd-namespace "$host" --hostname "$host" --cgroup-root "$cgroups/$host"
    done
    swarm ours
}

swarm() {
    for host in "$1"{1,2}; do
        await test -S "/hosts/$host/run/swarm.sock"
        tar -cC /usr/bin swarm-count | client "$host" import - count:1 >/dev/null
    done
    client "${1}1" swarm init --advertise-addr 192.168.100.1 --dispatcher-heartbeat 1h >/dev/null
    client "${1}2" swarm join --advertise-addr 192.168.100.2 --token "$(client "${1}1" swarm join-token -q worker)" 192.168.100.1:2377
    client "${1}1" network create -d overlay --subnet 10.1.0.0/24 net >/dev/null
    service "$1" client 1 --network net
    service "$1" near 1 --network net -p 8080:7000
    service "$1" far 2 --network net -p 8081:7000
    freeze "$1" client near far
}

# service SET NAME NODE OPTION...
service() {
    client "${1}1" service create -d --no-resolve-image --name "$2" --constraint "node.hostname==$1$3" "${@:4}" \
        count:1 /swarm-count task "$1-$2" >/dev/null
}

all_run() { [ "$(client "${1}1" service ls --format '{{.Replicas}}' | sort -u)" = 1/1 ]; }

# freeze SET NAME...: waits for these new services, freezes the daemons, and has the tasks free their port.
freeze() {
    local name task
    await all_run "$1"
    for name in "${@:2}"; do
        task=$1-$name
        ip netns attach "$task" "$(ps -o pid,args | awk -v task="$task" '$2 == "/swarm-count" && $4 == task {print $1}')"
        ip -n "$task" -4 -br addr | grep -o '10\.1\.[0-9.]*' >"/run/$task.ip"
        client "${1}1" service inspect -f '{{.Endpoint.VirtualIPs}}' "$name" | grep -o '10\.1\.[0-9.]*' >"/run/$task.vip"
    done
    # The other node learns of the tasks. A probe that came too early could change the path of later packets.
    sleep 3
    echo 1 >"$cgroups/daemons-$1/cgroup.freeze"
    for name in "${@:2}"; do at "$1-$name" bash -c 'echo >/dev/udp/127.0.0.1/7000'; done
    sleep 1
}

# add_service SET NAME: these services start only for their own rows, because their rules make Docker's other paths dearer.
add_service() {
    local names=("$2")
    echo 0 >"$cgroups/daemons-$1/cgroup.freeze"
    await all_run "$1"
    case $2 in
    packet) service "$1" packet 2 --network net --label swarm.traffic.translate=packet ;;
    udp) service "$1" udp 2 --network net -p 8082:7000/udp ;;
    dsr)
        join_segment "$1"
        service "$1" dsr 2 --network net -p 8083:7000 --label swarm.traffic.return=direct
        ;;
    encrypted2)
        client "${1}1" network create -d overlay --opt encrypted --subnet 10.1.1.0/24 encrypted >/dev/null
        for node in 1 2; do service "$1" encrypted$node $node --network encrypted; done
        names+=(encrypted1)
        ;;
    esac
    freeze "$1" "${names[@]}"
}

# DSR serves only clients that arrive on the nodes' own link. A macvlan puts the client there, and a veth pair carries the replies.
join_segment() {
    modprobe macvlan
    batch "${1}2" "link add segment link eth0 netns ${1}0 type macvlan" "link add eth1 up type veth peer eth1 netns ${1}0" \
        'addr add 203.0.113.2/24 dev eth1' 'route add 192.168.100.9 via 203.0.113.9'
    batch "${1}0" 'link set eth1 up' 'addr add 203.0.113.9/24 dev eth1' 'link set segment up' 'addr add 192.168.100.9 peer 192.168.100.1 dev segment'
    # A reply through the ingress node is lost, so the count fails unless DSR is in effect.
    ip -n "${1}1" neigh add 192.168.100.9 lladdr 02:00:00:00:00:01 dev eth0
}

# ends SET PATH: the client's namespace, the server's, and the destination: an address and port, or the server's `ip` or `vip`.
ends() {
    case ${2%-frames} in
    pair) echo "${1}1 ${1}2 192.168.100.2:7000" ;;
    router) echo "${1}0 ${1}2 192.168.100.2:7000" ;;
    task) echo "$1-client $1-far ip" ;;
    vip) echo "$1-client $1-far vip" ;;
    vip-local) echo "$1-client $1-near vip" ;;
    vip-packet) echo "$1-near $1-packet vip" ;;
    mesh-local) echo "${1}0 $1-near 192.0.2.1:8080" ;;
    mesh-remote) echo "${1}0 $1-far 192.0.2.1:8081" ;;
    mesh-udp) echo "${1}0 $1-udp 192.0.2.1:8082" ;;
    mesh-dsr) echo "${1}0 $1-dsr 192.168.100.1:8083" ;;
    outbound) echo "$1-client ${1}0 192.0.2.9:7000" ;;
    encrypted) echo "$1-encrypted1 $1-encrypted2 vip" ;;
    esac
}

# offload SET TSO GRO: without TSO, the link between the nodes carries frames of 1,500 bytes.
offload() {
    for host in "$1"{1,2}; do
        at "$host" ethtool -K eth0 tso "$2" tx-udp_tnl-segmentation "$2" tx-udp_tnl-csum-segmentation "$2" gro "$3" >/dev/null
    done
}

# measure count|profile SET PATH MODE
measure() {
    local from to target
    read -r from to target <<<"$(ends "$2" "$3")"
    [ -e "/run/netns/$to" ] || add_service "$2" "${to#*-}"
    [[ $target = *:* ]] || target=$(<"/run/$to.$target"):7000
    [[ $1 = count || -e /run/kallsyms ]] || cp /proc/kallsyms /run/
    [[ $3 != *-frames ]] || offload "$2" off on
    echo "$2 $3/$4: $(join_cgroup "${2}1/measure" && swarm-count "$1" "$4" "$from" "$to" "$target" 2>&1 || echo failed)"
    [[ $3 != *-frames ]] || offload "$2" on off
    # Closed connections expire, so that no other row pays for them.
    [[ $4 != many ]] || sleep 140
}
