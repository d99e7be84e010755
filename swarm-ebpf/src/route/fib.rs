//! Routing of packets that leave the node, by the node's own routing tables, including policy rules and routes of VPNs.
//!
//! The look-up is made as for a packet of the node itself, with the loopback interface as input interface. The kernel refuses such a
//! look-up unless forwarding is enabled for that interface; the agent enables it. If it is disabled again, packets leave through the
//! interface that has the node's address.
//!
//! Routes to other nodes are needed for every packet and are cached for a fraction of a second. Packets to the outside need a look-up each,
//! because policy rules may depend on ports.

use aya_ebpf::bindings::{__sk_buff, bpf_fib_lookup, bpf_fib_lookup__bindgen_ty_1};
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_jiffies64;
use aya_ebpf::macros::btf_map;
use core::ffi::c_void;
use core::hint::black_box;
use core::ptr;
use swarm_common::Addr;
use swarm_common::flow::FiveTuple;
use swarm_common::hdr::{EthHdr, eth, ipv4};
use swarm_common::maps::{LocalAddressKey, NIC_APART, NicKey};
use swarm_common::verdict::DropReason;

use crate::packet::Packet;
use crate::{config, maps};

/// Address family of IPv4 (`AF_INET`, linux/socket.h).
pub const AF_INET: u8 = 2;
/// Index of the loopback interface in every network namespace (`LOOPBACK_IFINDEX`, net/flow.h).
const LOOPBACK: u32 = 1;

/// Answers of the routing table (`BPF_FIB_LKUP_RET_*`, linux/bpf.h).
const FOUND: i32 = 0;
/// The destination is the node's own, or no unicast address, or there is no route.
const NOT_FORWARDED: i32 = 4;
const FORWARDING_IS_OFF: i32 = 5;
/// Found, but the next hop's hardware address is not known yet.
const NO_NEIGHBOUR: i32 = 7;

/// Do not look up the next hop's hardware address (`BPF_FIB_LOOKUP_SKIP_NEIGH`, linux/bpf.h).
const SKIP_NEIGHBOUR: u32 = 4;

/// The MTU of an interface whose real MTU is unknown.
const USUAL_MTU: u32 = 1500;

/// A route: interface, next hop, source address and MTU.
#[derive(Clone, Copy)]
pub struct Hop {
    pub ifindex: u32,
    /// Address family of the next hop; 0: the kernel looks it up on that interface.
    family: u32,
    next_hop_be: [u32; 4],
    /// The source address that belongs to this route.
    src_be: u32,
    /// Longest IP packet.
    pub mtu: u32,
    /// Whether the hardware addresses are there. XDP needs them. Elsewhere the kernel can fill them in.
    is_addressed: u32,
    /// From the interface to the next hop.
    pub ethernet: EthHdr,
}

impl Hop {
    /// Redirects a packet along this route.
    #[inline(always)]
    pub fn take(&self) {
        if self.family == 0 {
            Packet::redirect_neigh(self.ifindex);
        } else {
            Packet::redirect_to_neighbour(self.ifindex, self.family, self.next_hop_be);
        }
    }
}

/// Arguments and result of a look-up. They are in a map, because the stack has no room for them.
#[btf_map(name = "question")]
static QUESTION: PerCpuArray<bpf_fib_lookup, 1> = PerCpuArray::new();

#[inline(always)]
fn question() -> Result<&'static mut bpf_fib_lookup, DropReason> {
    let question = QUESTION.get_ptr_mut(0).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here, and each asks one question at a time.
    Ok(unsafe { &mut *question })
}

/// Looks up the route for UDP packets with these addresses. The source address is 0 for a flow that has none yet.
#[inline(always)]
fn prepare(
    src_be: u32,
    dst_be: u32,
    dport_be: u16,
) -> Result<&'static mut bpf_fib_lookup, DropReason> {
    let question = question()?;
    question.family = AF_INET;
    question.l4_protocol = ipv4::UDP;
    question.sport = 0;
    question.dport = dport_be;
    // With a length the answer contains the MTU of the route; every packet is longer than this one.
    question.__bindgen_anon_1 = bpf_fib_lookup__bindgen_ty_1 { tot_len: 1 };
    question.ifindex = LOOPBACK;
    question.__bindgen_anon_2.rt_metric = 0;
    question.__bindgen_anon_3.ipv4_src = src_be;
    question.__bindgen_anon_4.ipv4_dst = dst_be;
    question.__bindgen_anon_5.tbid = 0;
    Ok(question)
}

/// Looks up the route for packets with these addresses and ports.
#[inline(always)]
fn prepare_for(ends: &FiveTuple, src_be: u32) -> Result<(), DropReason> {
    let question = prepare(src_be, ends.dst.to_be32(), ends.dport_be)?;
    question.l4_protocol = ends.proto;
    question.sport = ends.sport_be;
    Ok(())
}

/// Asks the routing table. The result is one of `BPF_FIB_LKUP_RET_*`, or an error below 0.
#[inline(always)]
fn find(context: *mut c_void, question: &mut bpf_fib_lookup, flags: u32) -> i32 {
    let size = size_of::<bpf_fib_lookup>() as i32;
    // SAFETY: valid context; the question is initialised and as long as said.
    (unsafe { aya_ebpf::helpers::bpf_fib_lookup(context, question, size, flags) }) as i32
}

/// Makes the look-up whose arguments have been written. `context`: of the running program. `addressed`: fails if the kernel does not know the hardware
/// address of the next hop.
#[inline(always)]
fn answer(context: *mut c_void, hop: &mut Hop, addressed: bool) -> Result<(), DropReason> {
    let question = question()?;
    let flags = if addressed {
        config::route_flags() & !SKIP_NEIGHBOUR
    } else {
        config::route_flags()
    };
    let code = find(context, question, flags);
    if addressed && code != FOUND {
        return Err(DropReason::NoRoute);
    }
    if code == FORWARDING_IS_OFF {
        through_own_interface(hop);
        return Ok(());
    }
    if code != FOUND && code != NO_NEIGHBOUR {
        return Err(DropReason::NoRoute);
    }
    hop.ifindex = question.ifindex;
    hop.is_addressed = addressed.into();
    if addressed {
        hop.ethernet = EthHdr {
            dst: question.dmac,
            src: question.smac,
            ether_type_be: eth::IPV4_BE,
        };
    }
    hop.family = question.family.into();
    // SAFETY: every content is valid.
    let next_hop_be = unsafe { &question.__bindgen_anon_4.ipv6_dst };
    // SAFETY: elements of two maps. An assignment would call a function that allows for overlaps, and takes more stack.
    unsafe { ptr::copy_nonoverlapping(next_hop_be, &raw mut hop.next_hop_be, 1) };
    if config::route_flags() == 0 {
        (hop.src_be, hop.mtu) = of_interface(hop.ifindex);
    } else {
        // SAFETY: as above.
        hop.src_be = unsafe { question.__bindgen_anon_3.ipv4_src };
        // SAFETY: as above.
        hop.mtu = unsafe { question.__bindgen_anon_1.mtu_result }.into();
    }
    Ok(())
}

/// Address and MTU of an interface, for kernels whose look-up does not return them.
#[inline(always)]
fn of_interface(ifindex: u32) -> (u32, u32) {
    let own = config::node_addr().to_be32();
    match maps::nic(&NicKey { ifindex }) {
        Some(nic) if nic.addr.is_none() => (own, nic.mtu),
        Some(nic) => (nic.addr.to_be32(), nic.mtu),
        None => (own, USUAL_MTU),
    }
}

#[inline(always)]
fn through_own_interface(hop: &mut Hop) {
    hop.is_addressed = 0;
    let addr = config::node_addr();
    let own = maps::local_address(&LocalAddressKey { addr });
    hop.ifindex = own.map_or(0, |own| own.ifindex);
    hop.family = 0;
    (_, hop.mtu) = of_interface(hop.ifindex);
    hop.src_be = addr.to_be32();
}

/// The route of one packet.
#[btf_map(name = "hop")]
static HOP: PerCpuArray<Hop, 1> = PerCpuArray::new();

#[inline(always)]
fn answer_once(context: *mut c_void, addressed: bool) -> Result<&'static Hop, DropReason> {
    let hop = HOP.get_ptr_mut(0).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    let hop = unsafe { &mut *hop };
    answer(context, hop, addressed)?;
    Ok(hop)
}

/// The address that the node's own packets to this destination would carry.
#[inline(always)]
pub fn source(packet: Packet, ends: &FiveTuple) -> Result<Addr, DropReason> {
    prepare_for(ends, 0)?;
    match source_by_route(packet.skb()) {
        0 => Err(DropReason::NoRoute),
        src_be => Ok(Addr::from_be32(src_be)),
    }
}

/// A global BPF function for the reason given at `flows::Kind`, and because it then has a stack frame of its own.
#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn source_by_route(skb: *mut __sk_buff) -> u32 {
    answer_once(black_box(skb).cast(), false).map_or(0, |hop| hop.src_be)
}

/// Redirects a packet along the route to its destination. Returns 0, or the length that fits if `length` does not.
#[inline(always)]
pub fn send(packet: Packet, ends: &FiveTuple, length: u32) -> Result<u32, DropReason> {
    prepare_for(ends, ends.src.to_be32())?;
    match send_by_route(packet.skb(), length) {
        NO_ROUTE => Err(DropReason::NoRoute),
        longest => Ok(longest),
    }
}

/// An impossible MTU.
const NO_ROUTE: u32 = 1;

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn send_by_route(skb: *mut __sk_buff, length: u32) -> u32 {
    match answer_once(black_box(skb).cast(), false) {
        Ok(hop) if black_box(length) > hop.mtu => hop.mtu,
        Ok(hop) => {
            hop.take();
            0
        }
        Err(_) => NO_ROUTE,
    }
}

/// The route that [`send`] has found last.
#[inline(always)]
fn found() -> Result<&'static Hop, DropReason> {
    let hop = HOP.get_ptr(0).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Ok(unsafe { &*hop })
}

/// The MTU of that route's interface. Not inlined: the callers' stacks have no room for the entry.
#[inline(never)]
pub fn interface_mtu() -> u32 {
    found().map_or(USUAL_MTU, |hop| of_interface(hop.ifindex).1)
}

/// Sends a packet although it is too long for the route.
#[inline(always)]
pub fn go_on() -> Result<(), DropReason> {
    found()?.take();
    Ok(())
}

/// Has a packet come in through the interface by which it would have left.
#[inline(always)]
pub fn turn_back() -> Result<(), DropReason> {
    Packet::enter(found()?.ifindex);
    Ok(())
}

/// Whether this node has an address outside the overlay. The map `local_addresses` is updated a moment after an address was added to the
/// host. The routing table is asked too, because packets of existing connections to that address must not reach the node's stack, which
/// would reset them.
#[inline(always)]
pub fn is_own(packet: Packet, addr: Addr) -> bool {
    maps::is_local_address(addr) || is_own_by_route(packet.skb(), addr.to_be32()) != 0
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn is_own_by_route(skb: *mut __sk_buff, addr_be: u32) -> u32 {
    let context = black_box(skb).cast();
    prepare(0, black_box(addr_be), 0)
        .is_ok_and(|question| find(context, question, 0) == NOT_FORWARDED)
        .into()
}

/// A cached route to another node.
struct Known {
    node_be: u32,
    /// Whether the kernel has sent a packet to the next hop in this moment. It checks only neighbours that it knows to be in use.
    is_in_use: bool,
    moment: u64,
    hop: Hop,
}

/// Size of the route cache (a power of two). Two nodes with the same index replace each other.
const PLACES: usize = 256;

#[btf_map(name = "hops")]
static HOPS: PerCpuArray<Known, PLACES> = PerCpuArray::new();

#[inline(always)]
fn place(node_be: u32) -> Result<&'static mut Known, DropReason> {
    const GOLDEN: u32 = 0x9e37_79b1; // 2^32 divided by the golden ratio, made odd
    let index = u32::from_be(node_be).wrapping_mul(GOLDEN) >> (32 - PLACES.ilog2());
    let known = HOPS.get_ptr_mut(index).ok_or(DropReason::NoRoute)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here.
    Ok(unsafe { &mut *known })
}

/// A clock with steps of 32 kernel ticks, which are 0.03 to 0.3 seconds. A changed route is used after one step at the latest.
#[inline(always)]
fn moment() -> u64 {
    // SAFETY: no arguments.
    (unsafe { bpf_jiffies64() }) >> 5
}

/// Redirects a packet along the route that [`to_node`] has found for a node. Writing the Ethernet header here is quicker than leaving it to the kernel.
#[inline(always)]
pub fn send_to_node(packet: Packet, node: Addr) -> Result<(), DropReason> {
    let Known { hop, is_in_use, .. } = place(node.to_be32())?;
    // Interfaces without Ethernet have shorter hardware addresses, or none.
    if *is_in_use && hop.is_addressed != 0 && hop.ethernet.src[4] | hop.ethernet.src[5] != 0 {
        packet.store(0, &hop.ethernet)?;
        Packet::redirect(hop.ifindex);
    } else {
        *is_in_use = true;
        hop.take();
    }
    Ok(())
}

/// The route to another node with hardware addresses. `context`: of the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn addressed_to_node(context: *mut c_void, node: Addr) -> Result<&'static Hop, DropReason> {
    let node_be = node.to_be32();
    let known = place(node_be)?;
    let is_fresh = known.node_be == node_be && known.moment == moment();
    if !is_fresh || known.hop.is_addressed == 0 {
        learn(context, node_be, true)?;
    }
    Ok(&known.hop)
}

/// The route to a packet's destination with hardware addresses. `context`: of the running program.
#[cfg(target_arch = "bpf")]
#[inline(always)]
pub fn addressed(context: *mut c_void, ends: &FiveTuple) -> Result<&'static Hop, DropReason> {
    prepare_for(ends, ends.src.to_be32())?;
    answer_once(context, true)
}

/// The route to another node.
#[inline(always)]
pub fn to_node(packet: Packet, node: Addr) -> Result<&'static Hop, DropReason> {
    let node_be = node.to_be32();
    let known = place(node_be)?;
    let is_known = known.node_be == node_be && known.moment == moment();
    if !is_known && learn_way(packet.skb(), node_be) != 0 {
        return Err(DropReason::NoRoute);
    }
    Ok(&known.hop)
}

#[unsafe(no_mangle)]
#[inline(never)]
extern "C" fn learn_way(skb: *mut __sk_buff, node_be: u32) -> u32 {
    let (context, node_be) = (black_box(skb).cast(), black_box(node_be));
    u32::from(learn(context, node_be, true).is_err() && learn(context, node_be, false).is_err())
}

/// Looks up the route for VXLAN packets to another node.
#[inline(always)]
fn learn(context: *mut c_void, node_be: u32, addressed: bool) -> Result<(), DropReason> {
    let own_be = config::node_addr().to_be32();
    prepare(own_be, node_be, config::data_path_port_be())?;
    let known = place(node_be)?;
    answer(context, &mut known.hop, addressed)?;
    // Not that of the route: a process of this node that is a client of the other one's published ports learns how long its packets may be to fit
    // into the tunnel, and the kernel would have that shorten the tunnel itself. `path_mtu` knows what routers report.
    (_, known.hop.mtu) = of_interface(known.hop.ifindex);
    known.node_be = node_be;
    known.is_in_use = false;
    known.moment = moment();
    Ok(())
}

/// Whether a node, and the routers on the way to it, may speak through the interface by which a packet has arrived: the routes lead there, or
/// the agent has not marked the interface as apart from the nodes' network ([`NIC_APART`]).
#[inline(always)]
pub fn leads_to(packet: Packet, node: Addr) -> Result<bool, DropReason> {
    let ifindex = packet.ifindex();
    if to_node(packet, node)?.ifindex == ifindex {
        return Ok(true);
    }
    Ok(maps::nic(&NicKey { ifindex }).is_none_or(|nic| nic.flags & NIC_APART == 0))
}
