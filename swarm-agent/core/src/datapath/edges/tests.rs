use alloc::{format, string::String, vec};

use swarm_abi::{
    hdr::ipproto,
    maps::{PARTY_OUTSIDE, PEER_UNKNOWN, Traffic},
};
use swarm_model::{
    assignments::{Assignment, AssignmentKey, ServiceInfo},
    labels::policy::ALLOW,
    types::{PortConfig, PublishMode},
};

use super::*;
use crate::{
    datapath::{
        DesiredMaps, HostNetwork, party,
        policy::{Scope, plan_policies},
    },
    fixtures::id,
};

fn facts() -> LocalFacts {
    LocalFacts {
        node: id("here"),
        network: HostNetwork::default(),
        interfaces: Vec::new(),
        tunnels: crate::network_encryption::Tunnels::default(),
        allowed_sources: None,
        floating: BTreeMap::new(),
        held: BTreeMap::new(),
        sub_interfaces: Vec::new(),
    }
}

/// `web`, and `db` with a policy.
fn assignments() -> Assignments {
    let mut all = ["web", "db"].map(|name| ServiceInfo {
        id: id(name),
        name: name.into(),
        ..ServiceInfo::default()
    });
    all[1].labels.insert(ALLOW.into(), "web:80".into());
    all[1].ports.push(PortConfig {
        publish_mode: PublishMode::Host,
        ..PortConfig::default()
    });
    let item = |it: ServiceInfo| {
        let key = AssignmentKey::Service(it.id.clone());
        (key, Assignment::Service(it))
    };
    all.map(item).into()
}

fn to_db(source: u32) -> EdgeKey {
    EdgeKey {
        source,
        destination: party::of_service(&id("db")),
        port_be: 80_u16.to_be(),
        proto: ipproto::TCP,
        is_other_ports: 0,
    }
}

fn reading(edges: &[(EdgeKey, u64)]) -> EdgeReading {
    let counts = |connections| EdgeCounts {
        connections,
        ..EdgeCounts::ZERO
    };
    EdgeReading {
        edges: edges.iter().map(|(key, it)| (*key, counts(*it))).collect(),
        ..EdgeReading::default()
    }
}

fn lines(added: &Added) -> Vec<String> {
    let line = |(key, counts): &(matrix::EdgeKey, Counts)| {
        let (source, destination) = (&key.source.name, &key.destination.name);
        format!("{source} {destination} {}", counts.connections)
    };
    added.edges.iter().map(line).collect()
}

const fn minute(number: u64) -> Duration {
    Duration::from_mins(number)
}

#[test]
fn an_idle_edge_is_freed_with_its_last_counts_and_keeps_the_name_of_a_removed_service() {
    let (key, facts) = (to_db(PARTY_OUTSIDE), facts());
    let mut reader = EdgeReader::new(reading(&[(key, 100)]));
    reader.follow(&assignments(), &facts.node);
    reader.follow(&Assignments::new(), &facts.node);
    for at in [1, 11, 21, 31] {
        let added = reader.advance(reading(&[(key, 101 + at / 10)]), minute(at));
        assert_eq!(lines(&added), ["outside db 1"]);
        assert_eq!(reader.idle(&facts, minute(at + 9)), IdleEdges::default());
    }
    assert_eq!(reader.idle(&facts, minute(41)).edges, [key]);
    let last = reader.forget(&reading(&[(key, 106)]));
    assert_eq!(lines(&last), ["outside db 2"]);

    // The name goes as well, and a new entry begins at zero.
    for at in [51, 61] {
        assert_eq!(reader.idle(&facts, minute(at)), IdleEdges::default());
    }
    let added = reader.advance(reading(&[(key, 1)]), minute(62));
    assert_eq!(lines(&added), ["outside unknown 1"]);
}

#[test]
fn an_edge_counts_against_its_pair_its_source_and_the_node() {
    let quotas = edge_quotas(&[to_db(20), to_db(21)]);
    assert_eq!(to_db(20).quotas().map(|key| quotas[&key].edges), [1, 1, 2]);
}

#[test]
fn a_verdict_goes_to_its_edge_with_its_rule_or_the_labels_of_its_policy() {
    let (assignments, mut maps) = (assignments(), DesiredMaps::default());
    let (policies, db) = (Policies::of(&assignments), id("db"));
    plan_policies(&policies, &mut maps);
    let policy = policies.number(Scope::Incoming(Some(&db), None));
    let web = policies.identity(Some(&id("web")));
    let rule = (maps.policy_rules.iter()).find(|(key, _)| key.traffic.peer == web);
    let verdict = |peer, rule| VerdictKey {
        traffic: Traffic {
            policy,
            peer,
            pad: 0,
            proto: ipproto::TCP,
            port_be: 80_u16.to_be(),
        },
        rule,
        ..VerdictKey::default()
    };
    let mut reader = EdgeReader::default();
    reader.follow(&assignments, &id("here"));
    let [denied, other] = ["denied", "other"].map(|name| {
        reader.name_container(name, name);
        to_db(party::of_container(name))
    });
    let allowed = to_db(party::of_service(&id("web")));
    let mut counted = reading(&[(allowed, 1), (denied, 0), (other, 0)]);
    let reason = DropReason::Policy.index();
    let edge = denied;
    counted.drops.insert(EdgeDropKey { edge, reason }, 3);
    counted.verdicts = BTreeMap::from([
        (verdict(web, rule.unwrap().1.rule), 1),
        (verdict(PEER_UNKNOWN, RULE_DENIED), 3),
    ]);

    let added = reader.advance(counted.clone(), minute(1)).edges.into_iter();
    let seen: BTreeMap<_, _> = added.map(|it| (it.0.source.name, it.1.verdicts)).collect();
    let label = format!("{ALLOW}=web:80");
    let words = |verdict: &str, rule: &str, labels, packets| VerdictPackets {
        verdict: verdict.into(),
        is_egress: false,
        rule: rule.into(),
        labels,
        packets,
    };
    let wanted = [
        ("denied", words("denied", "", vec![label.clone()], 3)),
        ("web", words("allowed", &label, Vec::new(), 1)),
    ];
    let wanted = wanted.map(|(name, verdict)| (String::from(name), vec![verdict]));
    assert_eq!(seen, BTreeMap::from(wanted));
    assert_eq!(reader.advance(counted, minute(2)), Added::default());
    let standing = reader.standing_verdicts().into_iter().map(|it| it.1);
    assert!(standing.eq([words("allowed", &label, Vec::new(), 0)]));
}
