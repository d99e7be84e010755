//! The state of translated flows: look-up, creation, establishment and closing.
//!
//! A flow has two entries, one for each direction. Each entry is the reverse of the other ([`Half::reversed`]). Each kind of flow has
//! two maps:
//!
//! - The *established* map contains flows that both sides have confirmed. It never evicts an entry. A program removes a flow when it
//!   closes; the agent removes flows that have been idle for a day.
//! - The *opening* map contains all other flows: connections before their third packet, single requests with their answers, and closed
//!   connections whose last packets may be retransmitted. It evicts the least recently used entry, so a flood of new flows can only
//!   displace other new flows, never an established connection.
//!
//! When the established map is full, further flows remain in the opening map.

mod collision;
pub(crate) mod fragments;
pub(crate) mod quota;
pub(crate) mod related;
pub(crate) mod rewrite;
pub(crate) mod snat_ports;
pub mod snat_preferred;
mod tcp_seq;
pub(crate) mod unconfirmed;

use aya_ebpf::bindings::{__sk_buff, bpf_sock_tuple};
use aya_ebpf::btf_maps::PerCpuArray;
use aya_ebpf::helpers::bpf_ktime_get_coarse_ns;
use aya_ebpf::macros::btf_map;
use core::hint::black_box;
use core::ptr;
use swarm_common::Addr;
use swarm_common::flow::Half;
use swarm_common::hdr::{icmp, ipv4, tcp};
use swarm_common::lb;
use swarm_common::maps::{
    FLOW_ANSWERED, FLOW_RST, FLOW_UNSEEN, FlowValue, MASQUERADE_VNI, ShareKey,
};
use swarm_common::verdict::DropReason;

pub use self::tcp_seq::Segment;
use self::tcp_seq::{acknowledge, is_answering};
use crate::conntrack::fragments::{self, Fragments};
use crate::conntrack::snat_ports::Part;
use crate::maps::{
    Established, NAT_FLOWS, NAT_OPENING, Opening, PORT_FLOWS, PORT_OPENING, VIP_FLOWS, VIP_OPENING,
};
use crate::observe::explain::Reason;
use crate::packet::Packet;
use crate::packet::parsed::Parsed;
use crate::{
    conntrack::{quota, related, snat_ports, unconfirmed},
    maps::lookup,
    observe::service_stats,
    socket::sk_lookup,
};

const NANOSECONDS: u64 = 1_000_000_000;
/// How many ports are tried for one flow before its packet is dropped.
const ATTEMPTS: u32 = 48;
/// After so many attempts a new flow takes the port of any flow that is not established. Without that, a task that opens flows faster than
/// they end would keep all others of its node from a server. It also takes a published port then,
/// because a published range may cover all SNAT ports.
const PATIENT_ATTEMPTS: u32 = 24;

/// A kind of flow, with its maps and the functions that work on them.
///
/// The functions are global BPF functions. The verifier checks a global function once, independently of its callers; inlined into every
/// caller, they would exceed its limit. Global functions can only take numbers and the context, so all other arguments are in
/// [`Scratch`]. `black_box` prevents the compiler from removing an argument that one of the kinds does not use: the kernel expects the
/// arguments of the declaration.
pub trait Kind {
    /// Index in [`names::OPENING`](swarm_common::maps::names::OPENING) and in the map of turnovers.
    const NUMBER: u32;
    /// Whether a flow keeps its client's source port unless that port is already in use.
    const KEEPS_PORT: bool;
    fn established() -> &'static Established;
    fn opening() -> &'static Opening;
    fn forward() -> u32;
    fn reply() -> u32;
    fn open(skb: *mut __sk_buff, tcp_flags: u32) -> u32;
    fn follow(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32;
}

macro_rules! kind {
    (
        $(#[$meta:meta])* $name:ident, $number:literal, $established:ident, $opening:ident, $keeps_port:literal,
        $forward:ident, $reply:ident, $open:ident, $follow:ident
    ) => {
        $(#[$meta])*
        pub struct $name;

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $forward() -> u32 {
            scratch().map_or(0, |scratch| find_forward::<$name>(scratch).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $reply() -> u32 {
            scratch().map_or(0, |scratch| find_reply::<$name>(scratch).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $open(skb: *mut __sk_buff, tcp_flags: u32) -> u32 {
            let packet = Packet::new(black_box(skb));
            scratch().map_or(0, |scratch| enter::<$name>(packet, scratch, tcp_flags as u8).into())
        }

        #[unsafe(no_mangle)]
        #[inline(never)]
        extern "C" fn $follow(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32 {
            related::find_and_rewrite::<$name>(
                Packet::new(black_box(skb)),
                black_box(vni),
                black_box(direction) as u8,
            )
        }

        impl Kind for $name {
            const NUMBER: u32 = $number;
            const KEEPS_PORT: bool = $keeps_port;
            #[inline(always)]
            fn established() -> &'static Established {
                &$established
            }
            #[inline(always)]
            fn opening() -> &'static Opening {
                &$opening
            }
            #[inline(always)]
            fn forward() -> u32 {
                $forward()
            }
            #[inline(always)]
            fn reply() -> u32 {
                $reply()
            }
            #[inline(always)]
            fn open(skb: *mut __sk_buff, tcp_flags: u32) -> u32 {
                $open(skb, tcp_flags)
            }
            #[inline(always)]
            fn follow(skb: *mut __sk_buff, vni: u32, direction: u32) -> u32 {
                $follow(skb, vni, direction)
            }
        }
    };
}

kind!(
    /// Flows to virtual addresses, and everything that the node itself sends on the ingress network.
    Vip, 0, VIP_FLOWS, VIP_OPENING, true, vip_forward, vip_reply, vip_open, vip_follow
);
kind!(
    /// Flows to published ports.
    Port, 1, PORT_FLOWS, PORT_OPENING, true, port_forward, port_reply, port_open, port_follow
);
kind!(
    /// Masqueraded flows: from tasks to the outside, with the node's address as source.
    Nat, 2, NAT_FLOWS, NAT_OPENING, false, nat_forward, nat_reply, nat_open, nat_follow
);

/// Memory for keys and values under construction. They would take half of a program's stack of 512 bytes.
pub struct Scratch {
    /// The entry for the direction in which the current packet goes.
    pub this: Half,
    /// The entry for the opposite direction.
    pub other: Half,
    /// An older entry for the same direction.
    former: Half,
    /// Arguments of a socket look-up.
    pub ends: bpf_sock_tuple,
    /// Whose flow it is (`shares`).
    pub client: ShareKey,
    /// The packet that is looked at.
    pub segment: Segment,
    /// Where its port is from, if it gets one of the node's.
    part: Part,
    /// Whether [`snat_preferred::prepare`] has given the new flow its port.
    has_port: bool,
    /// Whether the last packet that [`forward`] has seen begins a new connection with the addresses and ports of one that was closing.
    pub begins_anew: bool,
    /// Whether that packet could go to another backend without harm: it is a datagram, or a SYN that its backend has not accepted.
    pub may_move: bool,
}

#[btf_map(name = "scratch")]
static SCRATCH: PerCpuArray<Scratch, 1> = PerCpuArray::new();

impl Scratch {
    #[inline(always)]
    pub fn note_segment(&mut self, parsed: &Parsed) {
        self.segment.flags = parsed.tcp_flags;
        self.segment.is_request = parsed.is_request;
        self.segment.seq = parsed.seq;
        self.segment.acked = parsed.acked;
    }

    /// Gives the new flow this source port, or an echo this identifier.
    #[inline(always)]
    fn set_source_port(&mut self, port_be: u16) {
        self.this.value.sport_be = port_be;
        if self.this.key.proto == ipv4::ICMP {
            self.this.value.dport_be = port_be;
        }
    }

    /// Writes what the packets of a new flow become: they get these addresses and ports in the network `vni`. Field by field, because the whole
    /// value would first be built on the stack.
    #[inline(always)]
    pub fn translate_to(&mut self, vni: u32, ends: (Addr, Addr), ports_be: (u16, u16)) {
        let value = &mut self.this.value;
        value.vni = vni;
        (value.src, value.dst) = ends;
        (value.sport_be, value.dport_be) = ports_be;
        value.node = Addr::NONE;
        value.acked = 0;
        value.seen_s = 0;
        value.mac = [0; 6];
        value.state = 0;
        value.pad = 0;
    }
}

/// The scratch memory of this CPU.
#[inline(always)]
pub fn scratch() -> Result<&'static mut Scratch, DropReason> {
    let scratch = SCRATCH.get_ptr_mut(0).ok_or(DropReason::NoFlow)?;
    // SAFETY: this CPU's own element; programs of one CPU do not interrupt each other here, and each asks once.
    Ok(unsafe { &mut *scratch })
}

/// Seconds of the monotonic clock.
#[inline(always)]
pub fn now_s() -> u32 {
    // SAFETY: no arguments.
    (unsafe { bpf_ktime_get_coarse_ns() } / NANOSECONDS) as u32
}

macro_rules! reader {
    ($visibility:vis $name:ident, $map:ty) => {
        /// Copies the value of `half.key` from the map into `half.value`. The returned reference to the map's own value is only for
        /// writing `state` and `seen_s`.
        #[expect(
            clippy::mut_from_ref,
            reason = "the entry is the kernel's memory, not the map handle's"
        )]
        #[inline(always)]
        $visibility fn $name(map: &'static $map, half: &mut Half) -> Option<&'static mut FlowValue> {
            let Half { key, value } = half;
            // SAFETY: plain data; the element lives as long as the map, and is not the memory behind `half`. An assignment would call a
            // function that allows for that, and takes more stack.
            let copy = |entry: *mut FlowValue| unsafe { ptr::copy_nonoverlapping(entry, value, 1) };
            let (entry, ()) = lookup::read(|| map.get_ptr_mut(&*key), copy)?;
            // SAFETY: as above. Two CPUs may write `state` and `seen_s` of one flow at once; each write is a single store.
            Some(unsafe { &mut *entry })
        }
    };
}
reader!(read_established, Established);
reader!(read_opening, Opening);
reader!(pub read_fragment, Fragments);

/// Looks up the flow of a packet from the side that opened the flow, and updates the flow's state. The translation is in
/// `scratch.this.value` afterwards.
///
/// Returns `false` if there is no such flow, or if the packet opens a new connection while the old one is closing: the new connection may
/// get another backend. A masqueraded connection keeps its port in that case, because the server may still have the old connection in
/// TIME_WAIT. Such a server answers the first SYN with an ACK, the task replies with a RST, which ends TIME_WAIT, and the server
/// accepts the task's second SYN if it comes from the same port.
#[inline(always)]
pub fn forward<K: Kind>(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> bool {
    scratch.this.key = parsed.tuple.forward_key(vni);
    scratch.note_segment(parsed);
    let is_known = K::forward() != 0;
    if is_known && parsed.fragment {
        fragments::lead(scratch, parsed, K::NUMBER);
    }
    is_known
}

/// Looks up the flow that a packet answers, and updates the flow's state. An echo request is never an answer, even if an echo request
/// with the same identifier was sent in the opposite direction.
#[inline(always)]
pub fn reply<K: Kind>(scratch: &mut Scratch, parsed: &Parsed, vni: u32) -> bool {
    if parsed.icmp_kind == icmp::ECHO_REQUEST {
        return false;
    }
    scratch.this.key = parsed.tuple.reply_key(vni);
    scratch.note_segment(parsed);
    let is_known = K::reply() != 0;
    if is_known && parsed.fragment {
        fragments::lead(scratch, parsed, K::NUMBER);
    }
    is_known
}

#[inline(always)]
fn find_forward<K: Kind>(scratch: &mut Scratch) -> bool {
    let now_s = now_s();
    let tcp_flags = scratch.segment.flags;
    scratch.begins_anew = false;
    scratch.may_move = scratch.this.key.proto == ipv4::UDP;
    // Tasks cannot forge their addresses.
    let is_outside = K::NUMBER == Port::NUMBER;
    if let Some(entry) = read_established(K::established(), &mut scratch.this) {
        if is_outside && tcp_seq::is_forged::<K>(scratch) {
            Reason::Forged.note_with(scratch.segment.seq, scratch.segment.acked);
            return true;
        }
        let state = scratch.this.value.state;
        scratch.begins_anew = !is_outside && lb::reselect(state, tcp_flags, false);
        if !scratch.begins_anew {
            let state = lb::state_forward(state, tcp_flags);
            note::<K>(scratch, entry, state, now_s);
            return true;
        }
        if !K::KEEPS_PORT {
            scratch.this.reverse_into(&mut scratch.other);
            release::<K>(scratch, 0, now_s);
        }
        return !K::KEEPS_PORT;
    }
    // Another CPU may establish the connection between the look-ups in the two maps.
    let is_under_way = scratch.this.key.proto == ipv4::TCP && !lb::opens(tcp_flags);
    find_opening::<K>(scratch, is_outside, now_s)
        || (is_under_way && read_established(K::established(), &mut scratch.this).is_some())
}

/// The part of [`find_forward`] for a flow that is not established.
#[inline(always)]
fn find_opening<K: Kind>(scratch: &mut Scratch, is_outside: bool, now_s: u32) -> bool {
    let tcp_flags = scratch.segment.flags;
    let Some(entry) = read_opening(K::opening(), &mut scratch.this) else {
        return false;
    };
    scratch.this.reverse_into(&mut scratch.other);
    let Some(back) = read_opening(K::opening(), &mut scratch.other) else {
        return false;
    };
    let proto = scratch.this.key.proto;
    let before = scratch.this.value.state | scratch.other.value.state;
    scratch.begins_anew = lb::reselect(before, tcp_flags, is_outside);
    if !scratch.other.value.answers(&scratch.this.key) // the way back was given to another flow
        || lb::is_void(&scratch.other.value, proto, now_s)
        || (K::KEEPS_PORT && scratch.begins_anew)
    {
        return false;
    }
    let before = if scratch.begins_anew { 0 } else { before };
    if lb::opens(tcp_flags) {
        tcp_seq::note_syn(scratch, entry, back, before);
    }
    if !is_answering(scratch, before) {
        return true;
    }
    let state = lb::state_forward(before, tcp_flags) | lb::seen_by_client(before, tcp_flags);
    set(entry, state, now_s);
    acknowledge(entry, &scratch.segment);
    set(back, state, now_s);
    // The programs see one side only of a connection that the node's own stack has, and a stranger could invent any number of them.
    let is_of_the_node = K::NUMBER == Port::NUMBER && scratch.this.value.vni == MASQUERADE_VNI;
    if !is_of_the_node && lb::is_established(state, proto, tcp_flags) {
        acknowledge(&mut scratch.this.value, &scratch.segment);
        establish::<K>(scratch, state, now_s);
    }
    true
}

#[inline(always)]
fn find_reply<K: Kind>(scratch: &mut Scratch) -> bool {
    let now_s = now_s();
    let tcp_flags = scratch.segment.flags;
    if let Some(entry) = read_established(K::established(), &mut scratch.this) {
        let state = lb::state_reply(scratch.this.value.state, tcp_flags);
        note::<K>(scratch, entry, state, now_s);
        return true;
    }
    let Some(entry) = read_opening(K::opening(), &mut scratch.this) else {
        return false;
    };
    let state = scratch.this.value.state;
    if lb::is_void(&scratch.this.value, scratch.this.key.proto, now_s) {
        return false;
    }
    if lb::is_closed(state) && lb::decides(tcp_flags) {
        // This answers a newer connection between the same two ends that is not translated, so the closed flow is obsolete.
        unconfirmed::remove::<K>(&scratch.this.key);
        return false;
    }
    let is_asked = scratch.this.key.proto == ipv4::TCP && state & FLOW_ANSWERED == 0;
    if is_asked && !lb::is_first_answer(tcp_flags, scratch.segment.acked, scratch.this.value.acked)
    {
        return true;
    }
    if lb::accepts(tcp_flags) {
        service_stats::accepted(scratch.segment.acked);
        // The client's next segment has to acknowledge this one.
        scratch.this.reverse_into(&mut scratch.other);
        if let Some(there) = K::opening().get_ptr_mut(&scratch.other.key) {
            // SAFETY: plain data; should the element be given to another key meanwhile, then that one is not established at its next packet.
            unsafe { (*there).acked = scratch.segment.seq };
        }
    }
    set(entry, lb::state_reply(state, tcp_flags), now_s);
    acknowledge(entry, &scratch.segment);
    true
}

/// Whether a socket of the node's own processes would receive this packet.
#[inline(always)]
pub fn is_for_the_node(packet: Packet, parsed: &Parsed) -> Result<bool, DropReason> {
    let tuple = &parsed.tuple;
    let scratch = scratch()?;
    scratch.ends = sk_lookup::ends(tuple.src, tuple.dst, tuple.sport_be, tuple.dport_be);
    Ok(sk_lookup::receives(
        packet.context(),
        tuple.proto,
        &mut scratch.ends,
    ))
}

/// Looks up the flow with the key in `scratch.this` without changing its state.
#[inline(always)]
pub fn find<K: Kind>(scratch: &mut Scratch) -> bool {
    read_established(K::established(), &mut scratch.this).is_some()
        || read_opening(K::opening(), &mut scratch.this).is_some()
}

/// Whether the flow that [`find`] has found was answered. Until the client's next packet only the entry of the answers says so.
#[inline(always)]
pub fn is_answered<K: Kind>(scratch: &mut Scratch) -> bool {
    if scratch.this.value.state & FLOW_ANSWERED != 0 {
        return true;
    }
    scratch.this.reverse_into(&mut scratch.other);
    read_opening(K::opening(), &mut scratch.other).is_some()
        && scratch.other.value.answers(&scratch.this.key)
        && scratch.other.value.state & FLOW_ANSWERED != 0
}

/// Writes only fields that differ, because all CPUs that handle the flow share the cache line.
#[inline(always)]
fn set(entry: &mut FlowValue, state: u8, now_s: u32) {
    if entry.state != state {
        entry.state = state;
    }
    if entry.seen_s != now_s {
        entry.seen_s = now_s;
    }
}

/// Updates an established flow after a packet. FIN and RST are recorded in both directions. After the second FIN, or a RST that is certain, the flow moves to
/// the opening map. Strangers can forge both, but not their sequence numbers.
#[inline(always)]
fn note<K: Kind>(scratch: &mut Scratch, entry: &mut FlowValue, state: u8, now_s: u32) {
    if state == scratch.this.value.state {
        set(entry, state, now_s);
        acknowledge(entry, &scratch.segment);
        return;
    }
    scratch.this.reverse_into(&mut scratch.other);
    let Some(back) = read_established(K::established(), &mut scratch.other) else {
        set(entry, state, now_s);
        return;
    };
    if lb::opens(scratch.segment.flags) {
        set(entry, state, now_s);
        set(back, state, now_s);
        return;
    }
    let expected = if state & FLOW_UNSEEN == 0 {
        scratch.other.value.acked
    } else {
        scratch.this.value.acked
    };
    if !lb::is_credible(scratch.segment.seq, expected) {
        return;
    }
    acknowledge(entry, &scratch.segment);
    let state = state | scratch.other.value.state & !FLOW_RST;
    // A reset counts at once if its number is the next one. Any other is one that the receiver doubts as well: it asks whether the connection goes on
    // (RFC 5961, section 3.2), and so does the agent after a while.
    let is_doubtful = scratch.segment.flags & tcp::RST != 0 && scratch.segment.seq != expected;
    if lb::is_closed(state) && !is_doubtful {
        release::<K>(scratch, state, now_s);
    } else {
        set(entry, state, now_s);
        set(back, state, now_s);
    }
}

/// Moves both directions to the map of established flows. If that map is full, or the client has its share, they remain in the opening map.
#[inline(always)]
fn establish<K: Kind>(scratch: &mut Scratch, state: u8, now_s: u32) {
    set(&mut scratch.this.value, state, now_s);
    set(&mut scratch.other.value, state, now_s);
    if !K::KEEPS_PORT && scratch.this.key.proto == ipv4::TCP {
        quota::completed(scratch);
    }
    if !quota::take(scratch, K::NUMBER) {
        Reason::NoShare.note();
        return;
    }
    let (this, other) = (&scratch.this, &scratch.other);
    let established = K::established();
    if established.insert(&other.key, &other.value, 0).is_err() {
        return;
    }
    if established.insert(&this.key, &this.value, 0).is_err() {
        let _undone = established.remove(&other.key);
        return;
    }
    unconfirmed::remove::<K>(&other.key);
    unconfirmed::remove::<K>(&this.key);
    Reason::Established.note();
}

/// Moves both directions back to the opening map, where retransmitted packets still find them.
#[inline(never)]
fn release<K: Kind>(scratch: &mut Scratch, state: u8, now_s: u32) {
    set(&mut scratch.this.value, state, now_s);
    set(&mut scratch.other.value, state, now_s);
    let (this, other) = (&scratch.this, &scratch.other);
    let established = K::established();
    unconfirmed::put::<K>(other);
    unconfirmed::put::<K>(this);
    let _moved = established.remove(&other.key);
    let _moved = established.remove(&this.key);
    quota::give(scratch, K::NUMBER);
    Reason::Closed.note();
}

/// Records that the client of a known flow now sends through another node. The answers must return through the same node.
#[inline(always)]
pub fn move_to<K: Kind>(scratch: &mut Scratch, node: Addr) {
    if find::<K>(scratch) {
        scratch.this.value.node = node;
        collision::replace::<K>(scratch);
    }
}

/// Creates the flow in `scratch.this`. It gets another source port if its answers could not be told apart from those of an existing flow.
#[inline(always)]
pub fn open<K: Kind>(
    packet: Packet,
    scratch: &mut Scratch,
    parsed: &Parsed,
) -> Result<(), DropReason> {
    scratch.this.value.acked = if scratch.this.value.state & FLOW_UNSEEN == 0 {
        parsed.acked
    } else {
        parsed.seq
    };
    scratch.note_segment(parsed);
    if !K::KEEPS_PORT {
        scratch.has_port = snat_preferred::prepare(packet);
    }
    if K::open(packet.skb(), parsed.tcp_flags.into()) == 0 {
        return Err(DropReason::PortsExhausted);
    }
    Reason::Opened.note_with(u16::from_be(scratch.this.value.sport_be).into(), 0);
    if parsed.fragment {
        fragments::lead(scratch, parsed, K::NUMBER);
    }
    Ok(())
}

/// Returns `false` if no port is free.
#[inline(always)]
fn enter<K: Kind>(packet: Packet, scratch: &mut Scratch, tcp_flags: u8) -> bool {
    let now_s = now_s();
    if K::KEEPS_PORT {
        collision::forget::<K>(scratch); // `snat_preferred::prepare` does it for the others
    }
    let state = lb::first_state(tcp_flags) | scratch.this.value.state & FLOW_UNSEEN;
    set(&mut scratch.this.value, state, now_s);
    let has_port = K::KEEPS_PORT || scratch.has_port;
    for attempt in 0..ATTEMPTS {
        let is_chosen = attempt > 0 || !has_port;
        if is_chosen {
            let is_tcp = scratch.this.key.proto == ipv4::TCP;
            let port_be = if is_tcp && !K::KEEPS_PORT {
                snat_ports::of_the_node(attempt, scratch.part)
            } else {
                snat_ports::candidate(attempt, !K::KEEPS_PORT, is_tcp)
            };
            scratch.set_source_port(port_be);
        }
        let is_patient = attempt < PATIENT_ATTEMPTS;
        let is_taken =
            !K::KEEPS_PORT && is_chosen && collision::is_of_the_node(packet, scratch, is_patient);
        let judged_at_s = if is_patient { now_s } else { u32::MAX };
        if !is_taken && collision::claim::<K>(scratch, judged_at_s) {
            unconfirmed::put::<K>(&scratch.this);
            return true;
        }
    }
    false
}
