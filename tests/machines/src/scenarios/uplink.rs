//! Interfaces on top of a machine's `eth0`: a bond that takes its address, and a VLAN or a VXLAN to
//! another machine.

use anyhow::{Result, ensure};

use crate::{machine::Machine, run::Run};

/// Runs detached, because the machine is unreachable meanwhile.
const RELOAD: &str = "systemd-run --quiet --no-block sh -c \
    'ip link delete uplink; networkctl reload; networkctl reconfigure eth0'";
const DEFAULT_ROUTE: &str = "ip -4 -o route show default | grep -o 'dev [a-z0-9]*'";

pub(super) fn add_bond(run: &Run, machine: &Machine) -> Result<()> {
    machine.sh(&format!(
        "cd /etc/systemd/network
        printf '%s\\n' '[NetDev]' Name=uplink Kind=bond MACAddress=$(cat /sys/class/net/eth0/address) \\
            '[Bond]' Mode=active-backup >05-uplink.netdev
        printf '%s\\n' '[Match]' Name=eth0 '[Network]' Bond=uplink >05-port.network
        sed s/eth0/uplink/ 10-eth0.network >05-uplink.network
        {RELOAD}"
    ))?;
    run.until("the address on the bond", || {
        machine.prints(DEFAULT_ROUTE, "dev uplink")
    })
}

pub(super) fn remove_bond(run: &Run, machine: &Machine) -> Result<()> {
    machine.sh(&format!("rm /etc/systemd/network/05-*; {RELOAD}"))?;
    run.until("the address on eth0", || {
        machine.prints(DEFAULT_ROUTE, "dev eth0")
    })
}

/// Routes all traffic between two machines through a VLAN, whose tags the switch passes on.
pub(super) fn add_vlan(ends: [&Machine; 2]) -> Result<()> {
    for [machine, peer] in [ends, [ends[1], ends[0]]] {
        let own = machine.address;
        let peer = peer.address;
        machine.sh(&format!(
            "ip link add link eth0 name tagged up type vlan id 7
            ip route add {peer} dev tagged src {own}"
        ))?;
    }
    Ok(())
}

/// Fails unless the VLAN has carried so many bytes in each direction.
pub(super) fn remove_vlan(ends: [&Machine; 2], carried: usize) -> Result<()> {
    const REMOVE: &str = "cat /sys/class/net/tagged/statistics/tx_bytes; ip link delete tagged";
    for sent in ends.map(|machine| machine.sh(REMOVE)) {
        let sent: usize = sent?.parse()?;
        ensure!(sent >= carried, "the VLAN has sent only {sent} bytes");
    }
    Ok(())
}

/// Whether the second machine reaches the first one's sshd through the kernel's VXLAN. ARP must pass.
pub(super) fn kernel_vxlan_carries_tcp(ends: [&Machine; 2]) -> Result<bool> {
    for (number, [machine, peer]) in (1..).zip([ends, [ends[1], ends[0]]]) {
        machine.sh(&format!(
            "ip link add control up type vxlan id 9 dstport 8472 noudpcsum remote {} dev eth0
            ip addr add 192.168.99.{number}/24 dev control",
            peer.address
        ))?;
    }
    let banner = ends[1].sh("timeout 10 bash -c 'head -c 3 </dev/tcp/192.168.99.1/22' || true");
    let neighbour = ends[1].sh("ip neigh show 192.168.99.1");
    for machine in ends {
        machine.sh("ip link delete control")?;
    }

    ensure!(neighbour?.contains("lladdr"), "not even ARP passes");
    Ok(banner? == "SSH")
}
