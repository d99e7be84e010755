//! Packets that the host would forward for others: containers of another engine, virtual machines,
//! clients of a VPN. A host usually gives them its own address, and the programs and other nodes
//! would then take them for the node's. So they get neither into the ingress network nor to the
//! port on which a node accepts VXLAN.

use swarm_abi::hdr::{UdpHdr, udp};
use swarm_abi::maps::{ENDPOINT_HOST, InterfaceValue};
use swarm_abi::verdict::{DropReason, Verdict};

use crate::global::{Outcome, global};
use crate::ip::{Family, by_family};
use crate::packet::{Bare, Bytes, Packet};
use crate::scratch::Context;
use crate::{config, maps, route};

/// Lets a packet pass to the host, unless the host could turn it, or the reply to it, into VXLAN of
/// this node.
#[global]
pub fn check_transit(cx: &mut Context, packet: Packet, has_ethernet: bool) -> Outcome {
    let is_forbidden = by_family!(config::is_underlay_v6(), U => if has_ethernet {
        is_forbidden::<U>(cx, packet, packet)
    } else {
        is_forbidden::<U>(cx, packet, Bare(packet))
    });
    if is_forbidden == Some(true) {
        return Err(DropReason::DataPathPort);
    }
    Ok(Verdict::Pass)
}

/// Reads the headers itself, because the host also takes packets that `ip::parse` rejects.
#[inline(always)]
fn is_forbidden<U: Family>(cx: &mut Context, packet: Packet, bytes: impl Bytes) -> Option<bool> {
    if !packet.is_for_host() || packet.protocol_be() != U::ETHER_TYPE_BE {
        return None;
    }
    packet.make_linear(U::L4 + udp::LEN);
    // A later fragment is useless without the first one.
    let (is_udp, hides_ports) = U::peek_udp(bytes).filter(|found| *found != (false, false))?;
    let (udp, tuple): (UdpHdr, _) = (bytes.load(U::L4).ok()?, &mut cx.other.tuple);
    let port_be = config::data_path_port_be();
    // No node accepts a packet with hidden ports as VXLAN, but the reply to it need not hide them.
    let (to_port, from_port) = (
        is_udp && udp.dport_be == port_be,
        hides_ports || udp.sport_be == port_be,
    );
    if !to_port && !from_port {
        return None;
    }
    U::load_addr(bytes, U::SRC_OFFSET, &mut tuple.src).ok()?;
    U::load_addr(bytes, U::DST_OFFSET, &mut tuple.dst).ok()?;
    let tuple = &cx.other.tuple;
    if !maps::is_peer(cx, &tuple.src) {
        return Some(to_port && maps::is_peer(cx, &tuple.dst));
    }
    // It must arrive through the interface that leads to that node.
    let is_from_peer = route::to_node(cx, packet, &tuple.src)
        .is_ok_and(|peer| peer.route.ifindex == packet.ifindex());
    Some(!is_from_peer && (from_port || maps::is_peer(cx, &tuple.dst)))
}

/// Whether a packet from the node's own interface on the ingress network was forwarded by the host,
/// not sent by one of its processes. Only replies to masqueraded flows may then pass.
#[inline(always)]
pub fn is_forwarded_by_host(packet: Packet, interface: &InterfaceValue) -> bool {
    interface.flags & ENDPOINT_HOST != 0 && packet.socket().is_null()
}
