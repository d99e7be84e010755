//! The lean path of the ingress node, in XDP and in tc: a client's packet for a backend on another
//! node. It reads the records of its port, its flow and its backend, and a new flow reads the Maglev
//! table as well.
//!
//! Whatever is unusual takes the general path (`ingress_node`): failover, probes, fragments, and
//! packets that do not fit or are refused. That path comes to the same result for all others.

use core::ffi::c_void;

use swarm_abi::Addr;
use swarm_abi::conntrack::{tcp_state, tcp_window};
use swarm_abi::hdr::{EthHdr, ipproto, tcp};
use swarm_abi::layout::LAYOUT_HASH;
use swarm_abi::lb::maglev_slot;
use swarm_abi::mac::{self, Handoff, HandoffStep};
use swarm_abi::maps::{
    BackendKey, DSR, ENDPOINT_DRAINING, FLOW_DSR, FLOW_REPLY, Flow, INGRESS_FORWARD_VNI,
    INGRESS_VNI, IPSEC_IN, IPSEC_OUT, MASQUERADE_VNI, ServiceStatsKey,
};
use swarm_abi::verdict::DropReason;

use super::port::Port;
use super::probe;
use crate::conntrack::{self, Kind, snat_ports, table, track};
use crate::forward::{encap, path_mtu};
use crate::global::global;
use crate::lb::{self, Search, ejections, failover};
use crate::maps::Record;
use crate::maps::{self, Records};
use crate::observe::explain::Reason;
use crate::observe::service_stats;
use crate::packet::Bytes;
use crate::route::{PeerRoute, Route, ipsec};
use crate::scratch::Guard;
use crate::scratch::{self, Context};
use crate::shared::{Shared, field, load, store};
use crate::{config, ip, policy, rate_limit};

/// The record of a backend.
#[repr(C)]
pub struct Backend {
    stamp: u32,
    /// Its number in the Maglev tables, or else its address. New flows find it by the former.
    key: u32,
    is_number: bool,
    /// Whether it is on another node, and VXLAN to there needs no IPsec. If not, the other fields
    /// mean nothing.
    is_relayed: bool,
    is_draining: bool,
    /// Its IPv4 address on the ingress network, network byte order.
    name_be: u32,
    /// The longest inner packet.
    pub mtu: u32,
    node: Addr,
    pub route: Route,
}

// SAFETY: integers and booleans, and the only type of this range.
unsafe impl Record for Backend {
    const RANGE: Records = Records::BACKENDS;
}

/// The kind of program that relays.
pub trait Hook: Copy {
    /// The kernel's pointer, for helpers.
    fn context(self) -> *mut c_void;
    /// The interface through which the packet has come.
    fn ifindex(self) -> u32;
    /// The length of the frame.
    fn len(self) -> u32;
    /// Calls [`describe`] from a global function of this kind of program.
    fn describe(self, cx: &Context, backend: &mut Backend);
    /// Whether the program needs the next hop's MAC address, which the kernel may have by now.
    fn awaits_neighbour(self, _route: &Route) -> bool {
        false
    }
    /// Whether the program can send the packet to a backend.
    fn can_send(self, cx: &Context, backend: &Backend) -> bool;
}

/// A packet that is tracked and counted, and only has to be encapsulated.
pub struct Relayed {
    pub backend: Guard<'static, Backend>,
    outer_sport_be: u16,
    /// The first two bytes of its inner destination, which [`Backend::name_be`] completes.
    mac: [u8; 2],
}

impl Relayed {
    /// Writes its outer headers, after room was made for them.
    #[inline(always)]
    pub fn write_headers(&self, cx: &Context, bytes: impl Bytes) -> Result<(), DropReason> {
        let ([flags, step], [a, b, c, d]) = (self.mac, self.backend.name_be.to_ne_bytes());
        let inner = EthHdr {
            dst: [flags, step, a, b, c, d],
            src: cx.src_mac,
            ether_type_be: ip::ether_type_be(cx.is_v6),
        };
        let ends = [&config::node_addr(), &self.backend.node];
        encap::write_headers(
            cx,
            bytes,
            ends,
            (INGRESS_FORWARD_VNI, self.outer_sport_be),
            &inner,
        )
    }
}

/// Decides about a client's packet, whose flow [`conntrack::locate`] has looked for. `None` leaves it
/// to the general path.
#[inline(always)]
pub fn relay(cx: &mut Context, hook: impl Hook, port: &Port) -> Option<Relayed> {
    let flow = conntrack::found(cx);
    if cx.fragment || flow.is_some_and(|flow| !flow.is_forwarded()) {
        return None;
    }
    let (is_new, mut relayed) = match flow {
        Some(flow) if cx.tcp_flags & tcp::SYN == 0 => (false, follow(cx, hook, port, flow)?),
        Some(flow)
            if flow.is_established()
                || !tcp_state::is_reopened(load!(flow.state), cx.tcp_flags, true) =>
        {
            return None;
        }
        _ => (true, open(cx, hook, port)?),
    };
    // Other nodes may not reach a client that came through another interface, such as a container
    // behind a bridge of this node.
    if port.published.flags & DSR != 0 && relayed.backend.route.ifindex == hook.ifindex() {
        relayed.mac[0] |= mac::DSR;
    }
    let (service, backend_be) = (port.published.service, relayed.backend.name_be);
    service_stats::segment(
        cx,
        ServiceStatsKey {
            service,
            backend_be,
        },
        hook.len(),
        is_new,
    );
    Some(relayed)
}

/// The stamp of a flow whose client passes the checks now. Flows outlive an upgrade that counts the
/// flips from zero again.
#[inline(always)]
fn checked(cx: &Context, flow: &Shared<Flow>) -> u32 {
    flow.snapshot()
        .checked(cx.flips().wrapping_add(LAYOUT_HASH as u32), cx.now_s())
}

#[inline(always)]
fn follow(cx: &mut Context, hook: impl Hook, port: &Port, flow: &Shared<Flow>) -> Option<Relayed> {
    if port.has_checks && load!(flow.stamp) != checked(cx, flow) {
        admits(cx, port).then(|| store!(flow.stamp, checked(cx, flow)))?;
    }
    let (backend, outer_sport_be) = (
        backend(cx, hook, load!(flow.backend_be), false)?,
        load!(flow.outer_sport_be),
    );
    if backend.is_draining && cx.tuple.proto == ipproto::UDP {
        return None;
    }
    if track::is_mid_flow(cx, flow)
        && tcp_window::continues(&flow.snapshot(), cx.tcp_flags, cx.seq, cx.acked)
    {
        field!(flow.seen_s).update(cx.now_s());
        track::acknowledge(cx, flow, false);
    } else if (port.published.backend_count == 0 && tcp::is_syn(cx.tcp_flags))
        || probe::may_be_another_connection(cx, flow)
        || !track::update(cx, false)
    {
        return None;
    }
    let [flags, step, ..] = mac::of([0; 4]);
    Some(Relayed {
        backend,
        outer_sport_be,
        mac: [flags, step],
    })
}

#[inline(always)]
fn open(cx: &mut Context, hook: impl Hook, port: &Port) -> Option<Relayed> {
    let number = select(cx, port);
    let backend = backend(cx, hook, (number != 0).then_some(number)?, true)?;
    let (tuple, query) = (&cx.parsed.tuple, &mut cx.query);
    let query = query.set([&tuple.src, &tuple.dst], (tuple.sport_be, tuple.dport_be));
    if query.is_received(hook.context(), tuple.proto) {
        return None;
    }
    let outer_sport_be = encap::flow_sport_be(cx);
    if rate_limit::admits_remote_flow(cx) {
        let state = if port.published.flags & DSR == 0 {
            0
        } else {
            FLOW_DSR
        };
        conntrack::create_forwarded(cx, backend.name_be, state, outer_sport_be);
    } else {
        Reason::Flood.note();
        // Its next packets must not follow the flow of an earlier connection.
        table::remove(&mut cx.ct.found);
    }
    let is_offered = failover::applies(cx.tcp_flags, port.published.backend_count);
    let offer = Handoff {
        step: HandoffStep::Offer,
        hops: 0,
        dsr: 0,
        subject: 0,
    };
    let [flags, step, ..] = if is_offered {
        offer.mac()
    } else {
        mac::of([0; 4])
    };
    Some(Relayed {
        backend,
        outer_sport_be,
        mac: [flags, step],
    })
}

/// The number of the backend for a packet that may begin a flow, or 0.
#[global(select_for_relay)]
fn select(cx: &mut Context, port: &Port) -> u32 {
    let (published, is_udp) = (&port.published, cx.tuple.proto == ipproto::UDP);
    let may_open = (is_udp || tcp::is_syn(cx.tcp_flags))
        && published.backend_count != 0
        && policy::is_outside(cx, &port.ingress)
        && (!port.has_checks || admits(cx, port))
        && !((is_udp || snat_ports::may_be_allocated(cx.tuple.dport_be)) && is_reply_of_task(cx));
    if !may_open {
        return 0;
    }
    if ejections::may_have_marks(cx.now_ns()) && has_marks(cx, port) {
        return 0;
    }
    let slot = maglev_slot(lb::hash_published(published, &cx.tuple));
    lb::number_in(cx.side(), published.service, slot as usize).unwrap_or(0)
}

/// Whether the client passes all checks, and no IPsec policy of the host has a say.
#[global(admits_client)]
fn admits(cx: &Context, port: &Port) -> bool {
    policy::check_allow_list(cx, &port.published).is_ok()
        && policy::check_bans(cx).is_ok()
        && policy::check_client_source(cx).is_ok()
        // The host may forward for others, and its reply would be VXLAN of this node.
        && !policy::is_data_path_port(cx.tuple.proto, cx.tuple.sport_be)
        && !ipsec::selects_received(cx, &cx.tuple, IPSEC_IN)
        && !ipsec::selects_received(cx, &cx.tuple, IPSEC_OUT)
}

/// Whether a task of this node has sent from the published port, and this is its reply.
#[global]
fn is_reply_of_task(cx: &mut Context) -> bool {
    cx.parsed
        .tuple
        .write_key(&mut cx.ct.other.key, MASQUERADE_VNI, FLOW_REPLY);
    table::find(&cx.ct.other.key, Kind::Nat, &mut cx.ct.rival)
}

/// Whether a backend of the port has a mark, which only a search respects.
#[global(has_port_marks)]
fn has_marks(cx: &mut Context, port: &Port) -> bool {
    Search::reset(cx);
    cx.search.for_port(&port.published, 0, cx.is_v6);
    ejections::begin(&mut cx.search);
    cx.search.has_marks
}

/// The record of a backend to which the program can send the packet.
#[inline(always)]
fn backend(
    cx: &Context,
    hook: impl Hook,
    key: u32,
    is_number: bool,
) -> Option<Guard<'static, Backend>> {
    let mut backend = Backend::at(key.swap_bytes())?;
    if (backend.stamp, backend.key, backend.is_number) != (cx.stamp(), key, is_number)
        || hook.awaits_neighbour(&backend.route)
    {
        (backend.stamp, backend.key, backend.is_number) = (cx.stamp(), key, is_number);
        hook.describe(cx, &mut backend);
    }
    (backend.is_relayed && hook.can_send(cx, &backend)).then_some(backend)
}

/// Completes a record that has its key. `route` looks up the route to a node.
#[inline(always)]
pub fn describe(
    cx: &Context,
    backend: &mut Backend,
    route: impl FnOnce(&Addr) -> Result<PeerRoute, DropReason>,
) {
    (backend.is_relayed, backend.route.ifindex) = (false, 0);
    if find_task(cx, backend)
        && let Ok(peer) = route(&backend.node)
    {
        let route = &peer.route;
        scratch::copy(&mut backend.route, route);
        backend.mtu = path_mtu::inner_mtu_by_route(route);
        backend.is_relayed = route.is_ipsec == 0 && !route.is_encrypted();
    }
}

/// Copies what the tables say about a backend. Returns `false` unless it is on another node.
#[global(describe_backend_task)]
fn find_task(cx: &Context, backend: &mut Backend) -> bool {
    backend.name_be = backend.key;
    if backend.is_number {
        let named = cx.side().backend(&BackendKey {
            backend: backend.key,
        });
        backend.name_be = named
            .filter(|it| it.vni == INGRESS_VNI)
            .map_or(0, |it| ip::name(&it.addr));
    }
    let task = maps::endpoint_v4(cx, INGRESS_VNI, backend.name_be);
    let Some(task) = task.filter(|task| !task.is_local()) else {
        return false;
    };
    scratch::copy(&mut backend.node, &task.node);
    backend.is_draining = task.flags & ENDPOINT_DRAINING != 0;
    true
}
