//! Which clients the rules admit to a published port. The addresses are divided into ranges that no
//! rule or route tells apart, and the first packet of one client from each is sent through the
//! chains.

use alloc::{collections::BTreeSet, string::String, vec::Vec};
use core::{
    net::{IpAddr, Ipv4Addr, Ipv6Addr},
    ops::RangeInclusive,
};

use ipnet::{IpAdd as _, IpNet, IpSub as _, Ipv4Subnets, Ipv6Subnets};

use super::{Hook, Match, Rule, Ruleset, Test, Topology, Verdict, addresses_of, iptables};
use crate::types::Protocol;

/// The address to which dockerd translates the ports of its routing mesh, by default.
const CONTAINER: IpAddr = IpAddr::V4(Ipv4Addr::new(172, 18, 0, 2));
/// The bridges behind which dockerd's containers are. Its own networks have `br-` and an ID.
const BRIDGES: [&str; 3] = ["docker_gwbridge", "docker0", "br-"];
/// The most ranges of a family. Each costs a pass through the rules.
const MAX_RANGES: usize = 1024;
/// The kernel's limit for nested jumps.
const MAX_DEPTH: usize = 16;

/// A published port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Publication {
    pub protocol: Protocol,
    pub port: u16,
    /// The port after dockerd's DNAT: a container's own, or in the routing mesh the published one.
    pub translated_port: u16,
}

/// The effect of rules that keep some clients from a port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Restriction {
    pub admitted: Vec<IpNet>,
    /// The first rule that drops a client.
    pub rule: String,
    /// A rule that the list does not reflect, because it tests more than addresses and ports.
    pub lost_rule: Option<String>,
}

impl Ruleset {
    /// The effect of the rules that name a port and drop it. Bans and all other rules close nothing.
    pub fn closure(&self, port: Publication, host: &Topology) -> Option<Restriction> {
        let numbers = [port.port, port.translated_port];
        let is_named =
            |range: &RangeInclusive<u16>| numbers.iter().any(|port| range.contains(port));
        if !self.named_ports.iter().any(is_named) {
            return None;
        }
        Walk::new(self, port, host, Scope::NamedPorts).restriction(&self.hooks)
    }

    /// The effect of all rules in `DOCKER-USER`.
    pub fn docker_user(&self, port: Publication, host: &Topology) -> Option<Restriction> {
        Walk::new(self, port, host, Scope::All).restriction(&iptables::docker_user_hooks())
    }
}

/// The drops that count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Scope {
    NamedPorts,
    All,
}

/// A client's first packet at a hook.
#[derive(Clone, Copy)]
struct Packet<'a> {
    source: IpAddr,
    /// `None` if the host has no route to the client.
    interface: Option<&'a str>,
    is_after_dnat: bool,
}

/// The result of a test. That of several is the least.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Truth {
    No,
    Unknown,
    Yes,
}

struct Walk<'a> {
    ruleset: &'a Ruleset,
    port: Publication,
    host: &'a Topology,
    scope: Scope,
    /// The first rule that has dropped a client.
    dropping: Option<&'a Rule>,
    /// The first rule that may drop more clients than the walk does.
    unapplied_drop: Option<&'a Rule>,
    /// The first rule that may admit more clients than the walk does.
    unapplied_accept: Option<&'a Rule>,
}

impl<'a> Walk<'a> {
    const fn new(
        ruleset: &'a Ruleset,
        port: Publication,
        host: &'a Topology,
        scope: Scope,
    ) -> Self {
        Self {
            ruleset,
            port,
            host,
            scope,
            dropping: None,
            unapplied_drop: None,
            unapplied_accept: None,
        }
    }

    fn restriction(mut self, hooks: &[Hook]) -> Option<Restriction> {
        let starts = self.starts(hooks);
        let mut admitted = self.admitted(hooks, &starts, false);
        let closes_ipv4 = self.dropping.is_some();
        let mut ipv6 = self.admitted(hooks, &starts, true);
        // dockerd's mesh has no IPv6, so operators have had no reason to repeat their rules for it.
        if closes_ipv4 && ipv6.iter().any(|subnet| subnet.prefix_len() == 0) {
            ipv6.clear();
        }
        admitted.append(&mut ipv6);

        let unapplied_drop = self.unapplied_drop.filter(|_| self.scope == Scope::All);
        let lost_rule = unapplied_drop.or(self.unapplied_accept);
        Some(Restriction {
            admitted,
            rule: self.dropping.or(unapplied_drop)?.text.clone(),
            lost_rule: lost_rule.map(|rule| rule.text.clone()),
        })
    }

    /// The first addresses of the ranges of clients, of both families.
    fn starts(&mut self, hooks: &[Hook]) -> BTreeSet<IpAddr> {
        let mut starts =
            BTreeSet::from([Ipv4Addr::UNSPECIFIED.into(), Ipv6Addr::UNSPECIFIED.into()]);
        let routes = self.host.routes.iter();
        let routes: Vec<_> = routes
            .map(|route| addresses_of(route.subnet.into()))
            .collect();
        for rule in self.ruleset.reachable(hooks) {
            for found in rule.matches.iter().filter(|_| !rule.is_ban()) {
                let ranges = if let Test::Source(ranges) = &found.test {
                    ranges.as_slice()
                } else if matches!(found.test, Test::Input(_) | Test::Destination(_)) {
                    routes.as_slice()
                } else {
                    continue;
                };
                if starts.len() + 2 * ranges.len() > MAX_RANGES {
                    self.unapplied_accept.get_or_insert(rule);
                    continue;
                }
                starts.extend(
                    ranges
                        .iter()
                        .flat_map(|range| [*range.start(), after(*range.end())]),
                );
            }
        }
        starts
    }

    /// The clients of one family that pass all hooks.
    fn admitted(&mut self, hooks: &[Hook], starts: &BTreeSet<IpAddr>, is_ipv6: bool) -> Vec<IpNet> {
        let starts = starts.iter().filter(|start| start.is_ipv6() == is_ipv6);
        let mut starts = starts.copied().peekable();
        let mut admitted = Vec::new();
        while let Some(source) = starts.next() {
            let interface = self.interface_of(source);
            let mut own = hooks.iter().filter(|hook| hook.is_ipv6 != Some(!is_ipv6));
            let is_dropped = own.any(|hook| {
                let packet = Packet {
                    source,
                    interface,
                    is_after_dnat: hook.is_after_dnat,
                };
                self.chain(&hook.chain, packet, false, 0) == Some(&Verdict::Drop)
            });
            if !is_dropped {
                admitted.extend(subnets(source, starts.peek().copied()));
            }
        }
        IpNet::aggregate(&admitted)
    }

    fn interface_of(&self, client: IpAddr) -> Option<&'a str> {
        let routes = self.host.routes.iter().filter(|route| {
            route.subnet.prefix_len == 0 || IpNet::from(route.subnet).contains(&client)
        });
        let longest = routes.max_by_key(|route| route.subnet.prefix_len)?;
        Some(&longest.interface)
    }

    /// The host's addresses to which a client connects: those in its subnet, or else all.
    fn destinations(&self, client: IpAddr) -> Vec<IpAddr> {
        let all = self
            .host
            .addresses
            .iter()
            .filter(|address| !address.is_loopback());
        let subnets = self
            .host
            .routes
            .iter()
            .map(|route| IpNet::from(route.subnet));
        let subnets = subnets.filter(|subnet| subnet.prefix_len() > 0 && subnet.contains(&client));
        let subnet = subnets.max_by_key(IpNet::prefix_len);

        let is_near = |address: &&IpAddr| subnet.is_some_and(|subnet| subnet.contains(*address));
        let has_near = all.clone().any(|address| is_near(&address));
        all.filter(|address| !has_near || is_near(address))
            .copied()
            .collect()
    }

    /// A chain's verdict, or `None` if it returns. `names_port`: a jump to it has named the port.
    fn chain(
        &mut self,
        name: &str,
        packet: Packet<'_>,
        names_port: bool,
        depth: usize,
    ) -> Option<&'a Verdict> {
        let rules = self
            .ruleset
            .chains
            .get(name)
            .filter(|_| depth < MAX_DEPTH)?;
        for rule in rules {
            let names_port = names_port || rule.names_port();
            let is_left_out = rule.verdict == Verdict::Drop
                && self.scope == Scope::NamedPorts
                && (!names_port || rule.is_ban());
            if is_left_out || !self.applies(rule, packet) {
                continue;
            }

            match &rule.verdict {
                Verdict::Accept => return Some(&rule.verdict),
                Verdict::Drop => {
                    self.dropping.get_or_insert(rule);
                    return Some(&rule.verdict);
                }
                Verdict::Return => return None,
                Verdict::Goto(target) => return self.chain(target, packet, names_port, depth + 1),
                Verdict::Jump(target) => {
                    if let Some(verdict) = self.chain(target, packet, names_port, depth + 1) {
                        return Some(verdict);
                    }
                }
            }
        }
        None
    }

    /// Whether a rule matches. One that may match does not, and is noted.
    fn applies(&mut self, rule: &'a Rule, packet: Packet<'_>) -> bool {
        let is_ban = rule.is_ban();
        let mut truth = Truth::Yes;
        let mut spares_set = false;
        // A rate limit closes no port, also where a drop follows it.
        let ignores_limit = self.scope == Scope::NamedPorts && rule.verdict != Verdict::Drop;
        let matches = rule.matches.iter();
        for found in matches.filter(|found| !ignores_limit || found.test != Test::WithinLimit) {
            // A client from an unread set is rare, so "all but the set" stands for all clients.
            if found.is_negated && found.test == Test::SourceSet && rule.verdict == Verdict::Drop {
                spares_set = true;
            } else if is_ban && matches!(found.test, Test::Source(_)) {
                truth = truth.min(Truth::Unknown);
            } else {
                truth = truth.min(self.truth(found, packet));
            }
        }

        match (truth, &rule.verdict) {
            (Truth::Unknown, Verdict::Accept | Verdict::Return) => {
                self.unapplied_accept.get_or_insert(rule);
            }
            (Truth::Unknown, Verdict::Drop | Verdict::Jump(_) | Verdict::Goto(_)) => {
                self.unapplied_drop.get_or_insert(rule);
            }
            (Truth::Yes, _) if spares_set => {
                self.unapplied_accept.get_or_insert(rule);
            }
            (Truth::Yes | Truth::No, _) => {}
        }
        truth == Truth::Yes
    }

    fn truth(&self, found: &Match, packet: Packet<'_>) -> Truth {
        let port = if packet.is_after_dnat {
            self.port.translated_port
        } else {
            self.port.port
        };
        let is_true = match &found.test {
            Test::Ipv6 => packet.source.is_ipv6(),
            Test::Protocol(protocols) => protocols.contains(&self.port.protocol),
            Test::Port(ranges) => is_within(ranges, &port),
            Test::OriginalPort(ranges) => is_within(ranges, &self.port.port),
            Test::Source(ranges) => is_within(ranges, &packet.source),
            Test::Destination(ranges) if packet.is_after_dnat => is_within(ranges, &CONTAINER),
            Test::Destination(ranges) => {
                let own = self.destinations(packet.source);
                own.iter().any(|address| is_within(ranges, address))
            }
            Test::Input(patterns) => match packet.interface {
                Some(interface) => is_among(patterns, interface),
                // Without a default route, the rest of the world is behind any NIC.
                None => !is_bridge(patterns) && !is_among(patterns, "lo"),
            },
            Test::Output(patterns) => is_bridge(patterns),
            Test::Constant(result) => *result,
            Test::SourceSet | Test::WithinLimit | Test::Unknown => return Truth::Unknown,
        };
        if is_true == found.is_negated {
            Truth::No
        } else {
            Truth::Yes
        }
    }
}

fn is_within<T: PartialOrd>(ranges: &[RangeInclusive<T>], value: &T) -> bool {
    ranges.iter().any(|range| range.contains(value))
}

fn is_among(patterns: &[String], interface: &str) -> bool {
    patterns.iter().any(|pattern| {
        let prefix = pattern.strip_suffix('*');
        prefix.map_or(pattern == interface, |prefix| interface.starts_with(prefix))
    })
}

fn is_bridge(patterns: &[String]) -> bool {
    let is_named = |bridge: &str| patterns.iter().any(|pattern| pattern.starts_with(bridge));
    (BRIDGES.iter()).any(|bridge| is_among(patterns, bridge) || is_named(bridge))
}

/// The next address, or the last one of its family again.
fn after(address: IpAddr) -> IpAddr {
    match address {
        IpAddr::V4(address) => address.saturating_add(1).into(),
        IpAddr::V6(address) => address.saturating_add(1).into(),
    }
}

/// The subnets from `first` to before `next`, or to the end of the family.
fn subnets(first: IpAddr, next: Option<IpAddr>) -> Vec<IpNet> {
    match first {
        IpAddr::V4(first) => {
            let last = match next {
                Some(IpAddr::V4(next)) => next.saturating_sub(1),
                Some(IpAddr::V6(_)) | None => Ipv4Addr::BROADCAST,
            };
            Ipv4Subnets::new(first, last, 0).map(IpNet::V4).collect()
        }
        IpAddr::V6(first) => {
            let last = match next {
                Some(IpAddr::V6(next)) => next.saturating_sub(1),
                Some(IpAddr::V4(_)) | None => Ipv6Addr::from_bits(u128::MAX),
            };
            Ipv6Subnets::new(first, last, 0).map(IpNet::V6).collect()
        }
    }
}
