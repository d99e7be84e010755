//! Packets that belong to no conversation: spoofed, truncated, damaged. None reaches another
//! network, or a node's own processes.

use fastrand::Rng;
use swarm_abi::maps::INGRESS_VNI;

use crate::cluster::{Cluster, Fate, Party, TASKS};
use crate::ipv6;
use crate::packet::{Body, Ip, ip};
use crate::received::Tuple;
use crate::world::{self, CLIENT, NODE_A, NODE_B, PUBLISHED, TARGET};

/// A host outside that takes part in nothing else.
const OUTSIDER: [u8; 4] = [192, 0, 2, 5];
/// The UDP port on which nodes accept VXLAN.
const DATA_PATH_PORT: u16 = 4789;
const ADDRESSES: [[u8; 4]; 16] = [
    world::ONE,
    world::TWO,
    world::FAR,
    world::GATEWAY,
    world::VIP,
    world::VIP_EMPTY,
    world::VIP_SELF,
    world::TWO_INGRESS,
    world::FAR_INGRESS,
    world::HOST_A,
    world::HOST_B,
    NODE_A,
    NODE_B,
    CLIENT,
    OUTSIDER,
    [255; 4],
];
/// Conversations use none of these as the source port.
const PORTS: [u16; 6] = [0, 7, TARGET, PUBLISHED, DATA_PATH_PORT, 60_000];
/// A port of the range for connections to the outside. Only an off-path sender uses it: what others
/// send might be a reply.
const MASQUERADED: u16 = 61_003;
/// The source port of a node's own processes, to which nothing here is sent: it would be a reply.
const OWN_PORT: u16 = 1;

/// Sends one, and checks where it arrives.
///
/// # Panics
/// If it arrives where it must not.
pub fn send(cluster: &mut Cluster, random: &mut Rng) {
    let from = match random.usize(..8) {
        own @ 0..=1 => Party::Own(own),
        7 => Party::Outside(OUTSIDER),
        task => Party::Task(task - 2),
    };
    let sent = stray(from, random);
    let is_v6 = random.bool();
    let mut bytes = if is_v6 {
        ipv6::from_ipv4(&sent.bytes())
    } else {
        sent.bytes()
    };
    if random.u8(..4) == 0 {
        damage(&mut bytes, is_v6, random);
    }
    if let Fate::Arrived(party, frame) = cluster.send_as(from, &bytes, is_v6) {
        let tuple = Tuple::seen(&frame);
        assert!(
            may_reach(from, party, tuple),
            "{from:?} has reached {party:?} with {sent:?}, which looks like {tuple:?} there"
        );
    }
}

fn stray(from: Party, random: &mut Rng) -> Ip {
    let dst = ADDRESSES[random.usize(..ADDRESSES.len())];
    let own = match from.attachment(dst) {
        Some((_, addr, _)) => addr,
        None => OUTSIDER,
    };
    let is_forged = own != OUTSIDER && random.bool();
    let src = if is_forged {
        ADDRESSES[random.usize(..ADDRESSES.len())]
    } else {
        own
    };
    let mut port = || PORTS[random.usize(..PORTS.len())];
    let (sport, dport) = match from {
        Party::Own(_) => (OWN_PORT, port()),
        Party::Outside(_) => (port(), [port(), MASQUERADED][random.usize(..2)]),
        Party::Task(_) | Party::Stack(_) => (port(), port()),
    };
    let body = match random.u8(..8) {
        0..=2 => Body::Tcp(sport, dport, random.u8(..32)),
        3..=5 => Body::Udp(sport, dport),
        6 => Body::Icmp([0, 3, 8, 11][random.usize(..4)], sport),
        _ => Body::Other(random.u8(..)),
    };
    Ip {
        ttl: random.u8(..),
        fragment: [0, 0x4000, 0x2000, 1][random.usize(..4)],
        payload: random.usize(..40),
        ..ip(src, dst, body)
    }
}

/// Changes the header before the addresses, or truncates the packet behind them.
fn damage(bytes: &mut Vec<u8>, is_v6: bool, random: &mut Rng) {
    let (addresses_at, header) = if is_v6 { (8, 40) } else { (12, 20) };
    if random.bool() {
        bytes[random.usize(..addresses_at)] ^= 1 << random.u8(..8);
    } else {
        bytes.truncate(random.usize(header..=bytes.len()));
    }
}

fn may_reach(from: Party, to: Party, tuple: Option<Tuple>) -> bool {
    let is_published = tuple.is_some_and(|tuple| tuple.dport == TARGET || tuple.dport == 0);
    let is_from_a_node = tuple
        .is_some_and(|tuple| [NODE_A, NODE_B, world::HOST_A, world::HOST_B].contains(&tuple.src));
    let is_for_the_data_path =
        tuple.is_some_and(|tuple| tuple.proto == 17 && tuple.dport == DATA_PATH_PORT);
    match (from, to) {
        (Party::Task(from), Party::Task(to)) if share_a_network(from, to) => true,
        // Through a published port, which is open to every host that can reach a node.
        (Party::Task(_), Party::Task(to)) => {
            let is_translated = tuple.is_some_and(|tuple| tuple.src == world::INGRESS_GATEWAY);
            (is_from_a_node || is_translated) && is_published && is_in(to, INGRESS_VNI)
        }
        (Party::Outside(_), Party::Task(to)) => is_published && is_in(to, INGRESS_VNI),
        (Party::Own(_), Party::Task(to)) => is_in(to, INGRESS_VNI),
        (Party::Task(_), Party::Outside(_) | Party::Stack(_)) => {
            is_from_a_node && !is_for_the_data_path
        }
        // Up the stack of its own node, where the node's firewall sees it.
        (Party::Task(from), Party::Own(to))
            if tuple.is_some_and(|tuple| tuple.src == world::INGRESS_GATEWAY) =>
        {
            TASKS[from].node == to && !is_for_the_data_path
        }
        (Party::Own(from), Party::Own(to)) if from == to => true,
        // Later fragments are useless without the first one.
        (_, Party::Own(_)) => tuple.is_some_and(|tuple| tuple.sport == 0 && tuple.dport == 0),
        (Party::Outside(_), Party::Stack(_) | Party::Outside(_)) => true,
        (Party::Own(_), Party::Outside(_) | Party::Stack(_)) => false,
        (Party::Stack(_), _) => unreachable!("it sends nothing here"),
    }
}

fn share_a_network(one: usize, other: usize) -> bool {
    let mut networks = TASKS[one].attachments.iter().map(|(vni, _, _)| *vni);
    networks.any(|vni| is_in(other, vni))
}

fn is_in(task: usize, vni: u32) -> bool {
    let mut attachments = TASKS[task].attachments.iter();
    attachments.any(|(own, _, _)| *own == vni)
}
