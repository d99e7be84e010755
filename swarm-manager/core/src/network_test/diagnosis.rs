//! Finds the likely cause of each failed probe from what its sender and its receiver have seen, and
//! writes the report.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::net::IpAddr;

use swarm_abi::hdr::{ipv4, ipv6};
use swarm_model::agent_call::{
    CallFailure, NetworkProblem, NetworkTestReport, ProbeLink, ProbeObservations, ProbePath,
    ProbeResult, UntestedNode,
};
use swarm_model::exposure::name_ports;

use super::pairs::{ALL_PAIRS_UP_TO, Member, NetworkTest};

/// The [`NetworkProblem::cause`] of an agent that could not run its part.
pub const NODE_FAILED: &str = "node-failed";
/// The [`NetworkProblem::cause`] of a path that loses some packets.
pub const PACKET_LOSS: &str = "packet-loss";
/// The [`NetworkProblem::cause`] of a path that loses bursts of TCP or UDP.
pub const OFFLOAD: &str = "offload";
/// The loss from which a path fails. One probe is 5 %.
const FAILING_LOSS_PERCENT: u16 = 10;
/// Number of pairs that a message names.
const NAMED_PAIRS: usize = 6;
/// What VXLAN and WireGuard add to a packet, each without its outer IP header, in bytes.
const VXLAN_LEN: usize = 30;
const WIREGUARD_LEN: usize = 40;

/// What a member has reported.
pub type Outcome = Result<ProbeObservations, CallFailure>;

/// The names of a sender and of a receiver.
type Direction<'a> = (&'a str, &'a str);

/// Why probes are lost. The order is that of the report: what explains others comes first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Cause<'a> {
    WrongAddress {
        node: &'a str,
        advertised: IpAddr,
        seen: IpAddr,
        /// Whether its packets take a tunnel.
        is_public: bool,
    },
    UnknownSender(IpAddr),
    PortBlocked,
    ChecksumOffload,
    /// With the longest packet that passes the underlay.
    MtuBlackHole(usize),
    NoTunnel,
    WireGuardBlocked,
    MeshFailed,
    Offload,
    UdpOffload,
    PacketLoss,
}

/// How else the cause of a failed test shows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Coverage {
    /// The agents' background probes are lost, too.
    Probes,
    /// Only encrypted networks suffer.
    Encryption,
    TestOnly,
}

impl Coverage {
    /// `cause` is a [`NetworkProblem::cause`].
    pub(crate) fn of(cause: &str) -> Self {
        match cause {
            "wrong-address" | "unknown-sender" | "port-blocked" | PACKET_LOSS => Self::Probes,
            "no-tunnel" | "wireguard-blocked" => Self::Encryption,
            _ => Self::TestOnly,
        }
    }
}

/// A member that has reported.
#[derive(Clone, Copy)]
struct Witness<'a> {
    member: &'a Member,
    seen: &'a ProbeObservations,
}

impl<'a> Witness<'a> {
    fn name(self) -> &'a str {
        &self.member.name
    }

    /// The fault of a path that has passed a full-size probe.
    fn partial_loss(self, to: Self, link: &ProbeLink) -> Option<(Cause<'a>, Direction<'a>)> {
        let (there, back) = ((self.name(), to.name()), (to.name(), self.name()));
        if link.loss_percent >= FAILING_LOSS_PERCENT {
            return Some((Cause::PacketLoss, there.min(back)));
        }
        if link.loses_bursts {
            return Some((Cause::UdpOffload, there));
        }
        let mut lost = self.seen.lost_bursts.iter();
        let lost = lost.find(|it| (it.partner, ProbePath::Mesh) == (link.partner, link.path))?;
        Some((Cause::Offload, if lost.is_reply { back } else { there }))
    }

    fn link(self, partner: Self, path: ProbePath) -> Option<&'a ProbeLink> {
        let key = (partner.member.request.number, path);
        let mut links = self.seen.links.iter();
        links.find(|link| (link.partner, link.path) == key)
    }
}

/// All members that have reported, by their numbers.
struct Evidence<'a>(BTreeMap<u16, Witness<'a>>);

impl<'a> Evidence<'a> {
    fn partners(&self, of: Witness<'a>) -> impl Iterator<Item = Witness<'a>> {
        let partners = of.member.request.partners.iter();
        partners.filter_map(|partner| self.0.get(&partner.number).copied())
    }

    /// A node whose agent connects from another address than its data path has may just have two
    /// networks. Its address is suspect if no node reaches it, or if its VXLAN has the other.
    fn wrong_address(&self, node: Witness<'a>) -> Option<Cause<'a>> {
        let advertised = node.member.address;
        let seen = node.member.session_address.map(|it| it.to_canonical());
        let seen = seen.filter(|seen| *seen != advertised && !seen.is_loopback())?;
        let mut overlay = (node.seen.links.iter()).filter(|it| it.path == ProbePath::Overlay);
        let is_unreached = overlay.all(|it| it.longest_request == 0 && it.longest_reply == 0);
        let is_dropped = (self.partners(node)).any(|it| it.seen.unknown_sender == Some(seen));
        let exposure = &node.member.exposure;
        (is_unreached || is_dropped).then(|| Cause::WrongAddress {
            is_public: (self.partners(node))
                .any(|partner| partner.member.exposure.needs_tunnel(exposure)),
            node: node.name(),
            advertised,
            seen,
        })
    }

    /// Why the probes of a link have failed, and in which direction; `None` if they have not.
    fn cause(
        &self,
        (from, to): (Witness<'a>, Witness<'a>),
        link: &ProbeLink,
    ) -> Option<(Cause<'a>, Direction<'a>)> {
        if link.longest_reply >= link.full_size {
            return from.partial_loss(to, link);
        }
        let overlay =
            (from.link(to, ProbePath::Overlay)).filter(|_| link.path != ProbePath::Overlay);
        let of_overlay = overlay.and_then(|overlay| self.cause((from, to), overlay));
        let is_partial = |cause| matches!(cause, Cause::PacketLoss | Cause::UdpOffload);
        let of_overlay = of_overlay.filter(|(cause, _)| !is_partial(*cause));
        let is_narrow = matches!(of_overlay, Some((Cause::MtuBlackHole(_), _)));
        let arrived = to.link(from, link.path).map_or(0, |it| it.longest_request);
        let (there, back) = ((from.name(), to.name()), (to.name(), from.name()));
        let is_public = from.member.exposure.needs_tunnel(&to.member.exposure);
        let path = if is_public {
            ProbePath::Encrypted
        } else {
            link.path
        };
        if link.longest_reply > 0 {
            let (longest, direction) = if arrived >= link.full_size {
                (link.longest_reply, back)
            } else {
                (arrived.max(link.longest_reply), there)
            };
            let mtu = usize::from(longest) + overhead(path, to.member.address);
            let own = (Cause::MtuBlackHole(mtu), direction);
            return Some(of_overlay.filter(|_| is_narrow).unwrap_or(own));
        }
        let (receiver, direction) = if arrived > 0 {
            (from, back)
        } else {
            (to, there)
        };
        let has_pinged = (from.link(to, ProbePath::Overlay)).is_some_and(|link| link.has_pinged);
        if has_pinged && link.path == ProbePath::Overlay {
            return Some((Cause::ChecksumOffload, direction));
        }
        let wrong_address = self.wrong_address(to).or_else(|| self.wrong_address(from));
        if let Some(cause) = wrong_address.filter(|_| !has_pinged) {
            return Some((cause, there));
        }
        let pair = there.min(back);
        let has_tunnel = (from.link(to, ProbePath::Encrypted)).is_some_and(|link| link.has_sent);
        Some(match link.path {
            ProbePath::Overlay if !is_public => (self.of_lost_vxlan(receiver), direction),
            ProbePath::Overlay | ProbePath::Encrypted if has_tunnel => {
                (Cause::WireGuardBlocked, pair)
            }
            ProbePath::Overlay | ProbePath::Encrypted => (Cause::NoTunnel, pair),
            ProbePath::Mesh => {
                let shared = of_overlay.filter(|_| !is_narrow);
                shared.unwrap_or((Cause::MeshFailed, there))
            }
        })
    }

    /// The commands that turn off the senders' offloads, if those may be the cause.
    fn ethtool_advice(
        &self,
        cause: Cause<'_>,
        directions: &BTreeSet<Direction<'_>>,
    ) -> Option<String> {
        const SEGMENTATION: &str = "tx-udp_tnl-segmentation off tx-udp_tnl-csum-segmentation off";
        let settings = [
            (Cause::MeshFailed, "tx off"),
            (Cause::ChecksumOffload, "tx-checksum-ip-generic off"),
            (Cause::Offload, SEGMENTATION),
            (Cause::UdpOffload, SEGMENTATION),
        ];
        let (_, setting) = settings.into_iter().find(|it| it.0 == cause)?;
        let nics = self
            .0
            .values()
            .map(|it| (it.name(), it.seen.interface.as_str()));
        let sends = |node| directions.iter().any(|it| it.0 == node);
        let nics: BTreeSet<_> = nics
            .filter(|(node, nic)| sends(*node) && !nic.is_empty())
            .collect();
        let commands = list(&nics, |(node, nic)| {
            format!("`ethtool -K {nic} {setting}` on {node}")
        });
        (!nics.is_empty()).then(|| format!(" Try {commands}."))
    }

    /// Why a node has not got the VXLAN packets of another.
    fn of_lost_vxlan(&self, receiver: Witness<'a>) -> Cause<'a> {
        let is_explained = |source: &IpAddr| {
            let mut causes = self
                .partners(receiver)
                .filter_map(|it| self.wrong_address(it));
            causes.any(|it| matches!(it, Cause::WrongAddress { seen, .. } if seen == *source))
        };
        let source = receiver.seen.unknown_sender.filter(|it| !is_explained(it));
        source.map_or(Cause::PortBlocked, Cause::UnknownSender)
    }
}

/// The bytes that a probe grows by on the underlay.
fn overhead(path: ProbePath, node: IpAddr) -> usize {
    let ip = if node.is_ipv4() { ipv4::LEN } else { ipv6::LEN };
    match path {
        ProbePath::Overlay | ProbePath::Mesh => ip + VXLAN_LEN,
        ProbePath::Encrypted => ip + VXLAN_LEN + ip + WIREGUARD_LEN,
    }
}

impl Cause<'_> {
    const fn name(self) -> &'static str {
        match self {
            Self::WrongAddress { .. } => "wrong-address",
            Self::UnknownSender(_) => "unknown-sender",
            Self::PortBlocked => "port-blocked",
            Self::ChecksumOffload => "checksum-offload",
            Self::MtuBlackHole(_) => "mtu-black-hole",
            Self::NoTunnel => "no-tunnel",
            Self::WireGuardBlocked => "wireguard-blocked",
            Self::MeshFailed => "mesh-failed",
            Self::Offload | Self::UdpOffload => OFFLOAD,
            Self::PacketLoss => PACKET_LOSS,
        }
    }

    fn message(self, directions: &BTreeSet<Direction<'_>>, test: &NetworkTest) -> String {
        let ways = list(directions, |(from, to)| format!("from {from} to {to}"));
        let pairs = list(directions, |(one, other)| {
            format!("between {one} and {other}")
        });
        let (port, tunnel_ports) = (test.data_path_port, name_ports(&test.tunnel_ports));
        match self {
            Self::WrongAddress {
                node,
                advertised,
                seen,
                is_public,
            } => {
                let ports = if is_public {
                    tunnel_ports
                } else {
                    name_ports(&[port])
                };
                wrong_address_message(node, [advertised, seen], &ports)
            }
            Self::UnknownSender(source) => format!(
                "VXLAN {ways} is dropped on arrival, as from the unknown node {source}. It must \
                 come from the sender's data path address, through the interface that leads there: \
                 check NAT and routes."
            ),
            Self::PortBlocked => format!(
                "UDP port {port} (VXLAN) is blocked {ways}. Open it in the firewalls and security \
                 groups between the nodes."
            ),
            Self::ChecksumOffload => format!(
                "UDP and TCP on the overlay are lost {ways}, although ping passes. The sender's NIC \
                 probably breaks offloaded checksums inside VXLAN, as VMware's vmxnet3 does unless \
                 the swarm has another --data-path-port."
            ),
            Self::MtuBlackHole(mtu) => format!(
                "MTU black hole {ways}: packets longer than {mtu} bytes are lost without an ICMP \
                 error. Let these errors through, or lower the MTU of the nodes' interfaces to \
                 {mtu} and restart their agents."
            ),
            Self::NoTunnel => format!(
                "There is no WireGuard tunnel {pairs}, so nothing encrypted passes. See the \
                 agents' logs; another process may have {tunnel_ports}."
            ),
            Self::WireGuardBlocked => format!(
                "WireGuard is blocked {pairs}, so nothing encrypted passes. Open {tunnel_ports} in \
                 both directions."
            ),
            Self::MeshFailed => format!(
                "The routing mesh fails {ways}, although the overlay works. See `swarm-manager \
                 drops`, and the first node's `ip rule`. A NIC's checksum offload can cause it too."
            ),
            Self::Offload => burst_message("TCP through the routing mesh", &ways),
            Self::UdpOffload => burst_message("UDP, as QUIC sends them,", &ways),
            Self::PacketLoss => format!(
                "Packets are lost {pairs}. Look for errors and drops in `ip -s link` of the nodes, \
                 and for congestion or rate limits on UDP between them."
            ),
        }
    }
}

fn burst_message(traffic: &str, ways: &str) -> String {
    format!(
        "Bursts of {traffic} are lost {ways}, although single packets pass. The sender's NIC \
         probably segments VXLAN wrongly."
    )
}

fn wrong_address_message(node: &str, [advertised, seen]: [IpAddr; 2], ports: &str) -> String {
    format!(
        "{node} advertises the data path address {advertised}, which does not work, and connects \
         from {seen}. Join it again with the right --advertise-addr or --data-path-addr, or let \
         {ports} through to {advertised}."
    )
}

fn list(directions: &BTreeSet<Direction<'_>>, text: impl Fn(&Direction<'_>) -> String) -> String {
    let mut named: Vec<String> = directions.iter().take(NAMED_PAIRS).map(text).collect();
    if directions.len() > NAMED_PAIRS {
        named.push(format!("and {} more", directions.len() - NAMED_PAIRS));
    }
    named.join(", ")
}

/// The report of a test. `outcomes` are in the order of its members.
pub fn report(test: &NetworkTest, outcomes: &[Outcome]) -> NetworkTestReport {
    let mut report = NetworkTestReport {
        is_sample: test.members.len() > ALL_PAIRS_UP_TO,
        untested: test.untested.clone(),
        ..NetworkTestReport::default()
    };
    let mut evidence = Evidence(BTreeMap::new());
    for (member, outcome) in test.members.iter().zip(outcomes) {
        match outcome {
            Ok(seen) => {
                report.nodes.push(member.name.clone());
                let witness = Witness { member, seen };
                evidence.0.insert(member.request.number, witness);
            }
            Err(failure) => add_absent(&member.name, failure, &mut report),
        }
    }
    for (cause, directions) in add_results(&evidence, &mut report.results) {
        let advice = evidence.ethtool_advice(cause, &directions);
        report.problems.push(NetworkProblem {
            cause: cause.name().into(),
            message: cause.message(&directions, test) + &advice.unwrap_or_default(),
        });
    }
    report.nodes.sort();
    (report.untested).sort_by(|one, other| one.node.cmp(&other.node));
    (report.results).sort_by_cached_key(|it| (it.path, it.from.clone(), it.to.clone()));
    report
}

/// A node that cannot be called is no failure of the network, but an error of its agent is one.
fn add_absent(name: &str, failure: &CallFailure, report: &mut NetworkTestReport) {
    if let CallFailure::Error(error) = failure {
        report.problems.push(NetworkProblem {
            cause: NODE_FAILED.into(),
            message: format!("{name} cannot run the test: {error}"),
        });
    } else {
        report.untested.push(UntestedNode {
            node: name.into(),
            reason: failure.to_string(),
        });
    }
}

/// Adds a result for each link between two witnesses. Returns where each cause was found.
fn add_results<'a>(
    evidence: &Evidence<'a>,
    results: &mut Vec<ProbeResult>,
) -> BTreeMap<Cause<'a>, BTreeSet<Direction<'a>>> {
    let mut causes: BTreeMap<_, BTreeSet<_>> = BTreeMap::new();
    for &from in evidence.0.values() {
        for link in &from.seen.links {
            let Some(&to) = evidence.0.get(&link.partner) else {
                continue;
            };
            let found = evidence.cause((from, to), link);
            if let Some((cause, direction)) = found {
                causes.entry(cause).or_default().insert(direction);
            }
            results.push(ProbeResult {
                from: from.name().into(),
                to: to.name().into(),
                path: link.path,
                rtt_micros: link.rtt.and_then(|rtt| rtt.as_micros().try_into().ok()),
                full_size: link.full_size,
                longest: link.longest_reply,
                loss_percent: link.loss_percent,
                cause: found.map(|(cause, _)| cause.name().into()),
            });
        }
    }
    causes
}
