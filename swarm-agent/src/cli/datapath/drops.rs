//! `swarm-agent datapath drops`: for each reason the number of dropped packets, the last one, and what an operator can do.

use std::{collections::BTreeMap, fmt::Write as _, time::Duration};

use nix::{
    net::if_::if_indextoname,
    time::{ClockId, clock_gettime},
};
use swarm_common::{
    maps::{DropCount, Event},
    verdict::{DropReason, Program},
};

use super::{Seen, trace::packet};
use crate::inspect::names::Directory;

/// A paragraph for each reason, the most frequent first.
pub(super) fn table(seen: &Seen) -> anyhow::Result<String> {
    let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
    Ok(text(&seen.observer.counters()?.drops, &seen.directory, now))
}

fn text(drops: &BTreeMap<DropReason, DropCount>, directory: &Directory, now: Duration) -> String {
    if drops.is_empty() {
        return "this node has dropped no packets\n".to_owned();
    }
    let mut sorted: Vec<_> = drops.iter().collect();
    sorted.sort_by_key(|(reason, count)| (std::cmp::Reverse(count.packets), **reason));
    let mut text = String::new();
    for (reason, DropCount { packets, last }) in sorted {
        let _infallible = writeln!(
            text,
            "{packets} packets: {reason}\n  last: {}\n  {}",
            describe(last, directory, now),
            advice(*reason)
        );
    }
    text
}

fn describe(last: &Event, directory: &Directory, now: Duration) -> String {
    let ago = now.saturating_sub(Duration::from_nanos(last.time_ns));
    let program = Program::from_index(last.program).map_or("?", Program::text);
    // The interface of a task is gone with it.
    let interface = if_indextoname(last.ifindex).map_or_else(
        |_gone| format!("interface {}, which is gone", last.ifindex),
        |name| name.to_string_lossy().into_owned(),
    );
    let (ago, packet) = (ago.as_secs(), packet(directory, &last.flow));
    if last.ifindex == 0 {
        return format!("{ago} s ago, {packet}, {program}: by a process of this node");
    }
    format!(
        "{ago} s ago, {} bytes, {packet}, {program} on {interface}",
        last.length
    )
}

/// What the reason means for an operator.
fn advice(reason: DropReason) -> &'static str {
    use DropReason as R;
    match reason {
        R::Truncated | R::Checksum => {
            "The sender builds broken packets. Programs that use ordinary sockets do not."
        }
        R::IpOptions | R::Protocol | R::Multicast => {
            "The overlay carries IPv4 without options, to single addresses: TCP, UDP and ICMP. IPv6 and multicast need another network."
        }
        R::Fragment => {
            "A fragment came before the first one of its packet. Have the program send shorter datagrams if this number grows."
        }
        R::UnknownInterface => {
            "The task was starting or ending. If the number grows, compare `ip link` with `swarm-agent datapath verify`."
        }
        R::SourceSpoofed => {
            "The sender used an address that is not its own: a task with raw sockets, or a host that forwards for others. Find out who it is."
        }
        R::NoEndpoint => {
            "Nobody has this address. The client remembers the address of a task that has ended: it should ask for the service's name again."
        }
        R::NoBackend => {
            "The service has no task that can serve. `swarm-manager service ps` says why."
        }
        R::NoFlow => {
            "The packet belongs to a connection that has ended or was idle for too long. Have long-lived connections use keep-alive."
        }
        R::UnknownPeer => {
            "A host that is no node of this swarm, or has another address than it announced, sends to the data path port. `swarm-manager node ls` has the nodes."
        }
        R::UnknownVni | R::NotLocal | R::ForeignSource => {
            "Another node did not know yet that a task has moved. If the number grows, `swarm-agent datapath verify` on both nodes shows who is behind."
        }
        R::PortsExhausted => {
            "The tasks of this node have too many connections to one address and port outside. Spread them over more nodes, or re-use connections."
        }
        R::TooBig => {
            "A router on the way carries only shorter packets than this node's interface. Set the interface's MTU to what the way carries."
        }
        R::Rewrite => "The kernel had no memory for the packet. Look at `dmesg` and `free`.",
        R::TtlExpired => {
            "Ordinary for `traceroute`, and for replies of a cloud's metadata service with a hop limit of 1. Otherwise two routers send the packet to each other: look at `ip route`."
        }
        R::OwnNode => {
            "The node joins the ingress network within seconds of its start. If the number grows, `swarm-manager node inspect self` has the node's state."
        }
        R::NotPublished => {
            "Another node did not know yet that the port is not published any more. The number should stop growing within seconds."
        }
        R::DataPathPort => {
            "A task, a process or a machine behind this host tried to speak to the port that carries the overlay. No ordinary program does that: find out who it is."
        }
        R::Unasked => {
            "A task tried to reach a program of the node through the ingress network. It has to use an address of the node."
        }
        R::NoRoute => "The node has no route to this address: `ip route get ADDRESS`.",
        R::NotAllowed => {
            "The published port or the node has a list of allowed clients, and this one is not on it: see docs/networking.md. Or a machine behind this host has sent into the ingress network: it has to use a published port."
        }
        R::Internal => {
            "The network was created with `--internal`: its tasks reach only each other."
        }
        R::Suppressed => {
            "Somebody sends very many packets to ports that nobody serves. Stop the sender, or let a firewall drop them."
        }
        R::NoTunnel => {
            "The two nodes have not exchanged keys yet. If the number grows, see the encrypted networks in docs/networking.md."
        }
        R::Cleartext => {
            "A node has sent a packet of an encrypted network in clear text, or somebody has forged it. If the number grows, look for a node with another version."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_common::{Addr, maps::FlowKey};

    #[test]
    fn the_most_frequent_reason_is_first_and_has_its_last_packet_and_advice() {
        let last = Event {
            time_ns: 5_000_000_000,
            program: Program::TaskIngress.index(),
            ifindex: 1,
            length: 60,
            flow: FlowKey {
                src: Addr::v4([10, 0, 0, 2]),
                dst: Addr::v4([10, 0, 0, 9]),
                dport_be: 80_u16.to_be(),
                proto: 6,
                ..FlowKey::default()
            },
            ..Event::default()
        };
        let count = |packets| DropCount { packets, last };
        let drops = BTreeMap::from([
            (DropReason::NoFlow, count(1)),
            (DropReason::NoRoute, count(7)),
        ]);
        let text = text(&drops, &Directory::default(), Duration::from_secs(12));
        let lines: Vec<&str> = text.lines().collect();
        assert_eq!(lines[0], "7 packets: no route to the destination");
        assert!(
            lines[1]
                .starts_with("  last: 7 s ago, 60 bytes, tcp 10.0.0.2:0 > 10.0.0.9:80, tc_task"),
            "{text}"
        );
        assert!(lines[2].contains("ip route get"), "{text}");
        assert!(lines[3].starts_with("1 packets"), "{text}");
    }
}
