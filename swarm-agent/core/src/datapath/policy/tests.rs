use alloc::{format, string::String, vec::Vec};
use core::net::IpAddr;

use proptest::prelude::*;
use swarm_abi::{
    Addr,
    allow_list::{AllowedClient, AllowedKey},
    maps::{PEER_ANY, PEER_OUTSIDE, Traffic},
};
use swarm_model::{
    assignments::AssignmentKey,
    labels::policy::{ALLOW, Party, Ports, Verdict, digest},
    types::{PortConfig, Protocol},
};

use super::*;
use crate::{datapath::DesiredMaps, fixtures::id};

const NAMES: [&str; 3] = ["db", "web", "job"];
const PEERS: [&str; 9] = [
    "web",
    "stack=job",
    "label=name=web",
    "any",
    "outside",
    "10.0.0.0/8",
    "10.0.0.0/30",
    "10.0.0.2",
    "[::/0]",
];
const CLIENTS: [&str; 5] = ["10.0.0.1", "10.0.0.2", "10.0.0.9", "192.0.2.1", "fd00::1"];

fn assignments(rules: String) -> Assignments {
    let service = |name: &str| ServiceInfo {
        id: id(name),
        name: name.into(),
        stack: name.into(),
        label_digests: [digest("name", name)].into(),
        ..ServiceInfo::default()
    };
    let mut all = NAMES.map(service);
    all[0].labels.insert(ALLOW.into(), rules);
    all[0].ports.push(PortConfig::default());
    all.map(|it| {
        (
            AssignmentKey::Service(it.id.clone()),
            Assignment::Service(it),
        )
    })
    .into()
}

/// The lookups of the programs, in tries that are searched entry by entry.
fn admits(
    maps: &DesiredMaps,
    policy: u32,
    (peer, addr): (u32, Option<Addr>),
    proto: u8,
    port: u16,
) -> bool {
    let has_rule = |peer| {
        maps.policy_rules.keys().any(|key| {
            let own = key.traffic;
            let differing =
                u32::from(own.proto ^ proto) << 16 | u32::from(u16::from_be(own.port_be) ^ port);
            (own.policy, own.peer) == (policy, peer)
                && differing.leading_zeros() >= key.prefix_len - Traffic::PEER_BITS
        })
    };
    let range = addr.and_then(|addr| {
        let is_around = |key: &AllowedKey| {
            let mask = addr.netmask(u8::try_from(key.subnet_prefix_len()).unwrap());
            key.client.list == AllowedClient::list_of(policy, addr)
                && addr.shares_prefix(&key.client.addr, &mask)
        };
        let around = maps.policy_ranges.iter().filter(|(key, _)| is_around(key));
        around
            .max_by_key(|(key, _)| key.prefix_len)
            .map(|(_, it)| it.peer)
    });
    [peer, PEER_ANY].into_iter().chain(range).any(has_rule)
}

fn rule() -> impl Strategy<Value = String> {
    let port = || prop_oneof![1..40_u16, 65_500..=65_535_u16];
    let protocols = prop::sample::select(&["", "/tcp", "/udp"][..]);
    let range = (port(), port(), protocols)
        .prop_map(|(a, b, protocol)| format!(":{}-{}{protocol}", a.min(b), a.max(b)));
    let ports = prop_oneof![8 => range, 1 => Just(String::new()), 1 => Just(String::from(":icmp"))];
    (prop::sample::select(&PEERS[..]), ports).prop_map(|(peer, ports)| format!("{peer}{ports}"))
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(64))]
    #[test]
    fn the_entries_admit_what_the_rules_do(rules in prop::collection::vec(rule(), 1..6)) {
        let assignments = assignments(rules.join(","));
        let (policies, mut maps) = (Policies::of(&assignments), DesiredMaps::default());
        plan_policies(&policies, &mut maps);
        let (number, policy) = policies.numbered.values().next().unwrap();
        let services = NAMES.map(|name| {
            let id = id(name);
            (Party::Service(policies.selectable(&id).unwrap()), (policies.identity(Some(&id)), None))
        });
        let clients = CLIENTS.map(|text| {
            let address: IpAddr = text.parse().unwrap();
            (Party::Outside(Some(address)), (PEER_OUTSIDE, Some(address.into())))
        });
        let mut all: Vec<_> = alloc::vec![(Ports::Icmp, 1, 0)];
        for port in (1..42).chain(65_498..=65_535) {
            all.extend([(Ports::single(Protocol::Tcp, port), 6, port), (Ports::single(Protocol::Udp, port), 17, port)]);
        }
        for (party, peer) in services.into_iter().chain(clients) {
            for &(ports, proto, port) in &all {
                let expected = policy.judge(party, ports) != Verdict::Denied;
                prop_assert_eq!(admits(&maps, *number, peer, proto, port), expected, "{:?} {:?}", party, ports);
            }
        }
    }
}
