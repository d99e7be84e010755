//! The dropped packets by reason: their number, the last one, and what an operator can do.

use std::{cmp::Reverse, collections::BTreeMap, time::Duration};

use nix::{
    net::if_::if_indextoname,
    time::{ClockId, clock_gettime},
};
use swarm_abi::{
    maps::DropCount,
    verdict::{DropReason, Program},
};
use swarm_model::agent_call::DropReport;

use super::{Inspector, names::Names, protocol};

impl Inspector {
    /// A row for each reason, the most frequent first.
    pub(crate) fn drops(&self) -> anyhow::Result<Vec<DropReport>> {
        let drops = self.observer.counters()?.drops;
        let now = Duration::from(clock_gettime(ClockId::CLOCK_MONOTONIC)?);
        Ok(rows(drops, &self.names, now))
    }
}

fn rows(drops: BTreeMap<DropReason, DropCount>, names: &Names, now: Duration) -> Vec<DropReport> {
    let rows = drops
        .into_iter()
        .map(|(reason, DropCount { packets, last })| {
            let [source, destination] = names.labels(&last.flow);
            let program = Program::from_index(last.program).map_or("?", Program::text);
            DropReport {
                reason: format!("{reason:?}"),
                description: reason.text().to_owned(),
                advice: advice(reason).to_owned(),
                packets,
                age: now
                    .saturating_sub(Duration::from_nanos(last.time_ns))
                    .as_secs(),
                protocol: protocol(last.flow.proto).to_owned(),
                source,
                destination,
                bytes: last.length,
                program: program.to_owned(),
                interface: (last.ifindex != 0).then(|| interface_name(last.ifindex)),
            }
        });
    let mut rows: Vec<_> = rows.collect();
    rows.sort_by_key(|row| Reverse(row.packets));
    rows
}

/// The interface of a task is deleted with the task.
fn interface_name(ifindex: u32) -> String {
    if_indextoname(ifindex).map_or_else(
        |_gone| format!("interface {ifindex}, which is gone"),
        |name| name.to_string_lossy().into_owned(),
    )
}

/// What the reason means for an operator.
#[expect(clippy::too_many_lines, reason = "a table with a row for each reason")]
fn advice(reason: DropReason) -> &'static str {
    use DropReason as R;
    match reason {
        R::Truncated | R::Checksum => {
            "The sender builds malformed packets. Processes that use ordinary sockets do not."
        }
        R::IpOptions | R::ExtensionHeader | R::Protocol => {
            "Networks carry IPv4 without options, and IPv6 without other extension headers than that of fragments. Protocols without ports reach the outside only from containers with NET_ADMIN."
        }
        R::Multicast => {
            "Multicast stays within one network, and the ingress network carries none. A task that publishes ports has to name the interface of its own network."
        }
        R::MulticastRate => {
            "A container sends more multicast than its limit allows: see docs/reference/limits.md."
        }
        R::RouterAdvertisement => {
            "A container has sent a router advertisement or a redirect. Routes come from the agent alone."
        }
        R::Policy => {
            "No rule of the destination's policy admits the source. `swarm-manager policy ls` names both, and `policy check` tries a rule."
        }
        R::EgressPolicy => {
            "No rule in the label swarm.policy.egress of the source admits the destination. `swarm-manager policy ls` names both."
        }
        R::Fragment => {
            "A fragment arrived before the first fragment of its packet. If the number grows, have the application send shorter datagrams."
        }
        R::UnknownInterface => {
            "The task was starting or stopping. If the number grows, compare `ip link` with `swarm-agent datapath verify`."
        }
        R::SourceSpoofed => {
            "The sender used an address that is not its own: a task with raw sockets, or a host that forwards for others. Identify the sender."
        }
        R::NoEndpoint => {
            "No task has this address. The client has cached the address of a task that has ended: it should resolve the service's name again."
        }
        R::NoBackend => {
            "The service has no task that can serve. `swarm-manager service ps` shows why."
        }
        R::NoFlow => {
            "The packet belongs to a connection that was closed, or was idle for longer than --idle-connection-hours."
        }
        R::TableFull => {
            "The node holds as many connections as it can, and refuses new ones. Raise SWARM_CONNTRACK_MAX in /etc/default/swarm-agent and restart the agent: open connections stay."
        }
        R::UnknownPeer => {
            "A host that is not a node of this swarm, or a node with another address than it advertised, sends to the data path port. `swarm-manager node ls` lists the nodes."
        }
        R::UnknownVni | R::NotLocal | R::ForeignSource => {
            "Another node did not know yet that a task has moved. If the number grows, `swarm-manager verify` shows which node is behind."
        }
        R::PortsExhausted => {
            "The tasks of this node have used all SNAT ports to one outside address and port. Spread them over more nodes, or reuse connections."
        }
        R::TooBig => {
            "The path MTU is smaller than the MTU of this node's interface. Set the interface's MTU to the path MTU."
        }
        R::Rewrite => "The kernel had no memory for the packet. Check `dmesg` and `free`.",
        R::TtlExpired => {
            "Normal for `traceroute`, and for replies of a cloud's metadata service with a hop limit of 1. Otherwise there is a routing loop: check `ip route`."
        }
        R::OwnNode => {
            "The node joins the ingress network within seconds of its start. If the number grows, check the node's state with `swarm-manager node inspect self`."
        }
        R::NotPublished => {
            "Another node did not know yet that the port is no longer published. The number should stop growing within seconds."
        }
        R::DataPathPort => {
            "A task, a process or a machine behind this host sent to the overlay's VXLAN port. No ordinary application does that: identify the sender."
        }
        R::Unasked => {
            "A task tried to connect to a process of the node through the ingress network. It has to use an address of the node."
        }
        R::NoRoute => {
            "The node has no route to this address: check `ip route get ADDRESS`. Or it is on a network that the sender is not connected to."
        }
        R::NotAllowed => {
            "The published port or the node has an allow list, and this client is not on it: see docs/network/firewall.md. Or a machine behind this host has sent into the ingress network: it has to use a published port."
        }
        R::Banned => {
            "A ban covers the client's address. `swarm-manager ban ls ADDRESS` on this node shows which one, and `ban rm` removes it."
        }
        R::Internal => {
            "The network was created with `--internal`: its tasks reach only each other."
        }
        R::Suppressed => {
            "A client sends so many packets to ports without a backend that the replies are rate limited. Stop the sender, or drop its packets in a firewall."
        }
        R::NoTunnel => {
            "The two nodes have not exchanged WireGuard keys yet. If the number grows, check that both nodes reach a manager, and run `swarm-manager network test`."
        }
        R::Cleartext => {
            "A packet of an encrypted network, or from across a public one, arrived unencrypted: a node sent it so, or it is spoofed. If the number grows, look for a node with another version."
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use swarm_abi::{
        Addr,
        maps::{Event, FlowKey},
    };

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
        let rows = rows(drops, &Names::default(), Duration::from_secs(12));
        let counts: Vec<_> = rows.iter().map(|row| (&*row.reason, row.packets)).collect();
        assert_eq!(counts, [("NoRoute", 7), ("NoFlow", 1)]);
        assert_eq!(rows[0].description, "no route to the destination");
        assert_eq!(
            rows[0].last_packet(),
            "7 s ago, 60 bytes, tcp 10.0.0.2:0 > 10.0.0.9:80, tc_task_ingress on lo"
        );
        assert!(rows[0].advice.contains("ip route get"), "{rows:?}");
    }
}
