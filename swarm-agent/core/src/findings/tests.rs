use alloc::{format, string::String, vec::Vec};
use core::{net::Ipv4Addr, time::Duration};

use swarm_model::{
    assignments::{Assignment, Assignments, EndpointInfo, Peer, key_of},
    ca::Validity,
    matrix::{Counts, EdgeKey, EdgeRow, Party, PartyKind, VerdictPackets},
    requests::ManagerFinding,
    types::{HostFindings, TunnelKey},
};

use super::*;
use crate::fixtures::{at, id};

fn address(number: u32) -> Ipv4Addr {
    Ipv4Addr::from_bits(0x0aff_0000 + number)
}

/// The monitor of node 1, whose peers have the next numbers.
struct Lab {
    monitor: PathMonitor,
    set: Assignments,
    requests: u32,
    /// The peer that full-size probes do not reach.
    narrow: Option<u32>,
}

impl Lab {
    fn new(peers: u32) -> Self {
        let items = (2..2 + peers).flat_map(|number| {
            let node = || id(&format!("n{number}x"));
            let endpoint = EndpointInfo {
                address: address(number),
                node: node(),
                ..EndpointInfo::default()
            };
            let peer = Peer {
                node: node(),
                ..Peer::default()
            };
            [Assignment::Endpoint(endpoint), Assignment::Peer(peer)]
        });
        Self {
            monitor: PathMonitor::default(),
            set: items.map(|item| (key_of(&item), item)).collect(),
            requests: 0,
            narrow: None,
        }
    }

    /// Returns the findings after some seconds. `returns` gets a peer and the number of a request.
    fn run(&mut self, seconds: u64, returns: impl Fn(u32, u32) -> bool) -> String {
        let mut now = Duration::ZERO;
        while now < Duration::from_secs(seconds) {
            let (due, pause) = self.monitor.tick(address(1), &self.set);
            for (probe, peer) in due {
                if probe == Probe::FullSizeRequest {
                    if self.narrow.map(address) != Some(peer) {
                        self.monitor.carries_full_size(peer);
                    }
                    continue;
                }
                self.requests += 1;
                if returns(peer.to_bits() & 0xffff, self.requests) {
                    self.monitor.replied(peer);
                }
            }
            now += pause;
        }
        let mut found = HostFindings::default();
        self.monitor.report(&mut found);
        let faults = found.paths.iter().map(|it| {
            let state = if it.is_broken {
                "broken"
            } else if it.is_narrow {
                "narrow"
            } else {
                "lossy"
            };
            format!("{} {state}", &it.peer.as_str()[..2])
        });
        let cut_off = found.is_cut_off.then(|| String::from("cut off"));
        faults.chain(cut_off).collect::<Vec<_>>().join(", ")
    }
}

#[test]
fn a_healthy_swarm_of_any_size_costs_a_node_one_probe_in_five_seconds() {
    for peers in [1, 2, 999] {
        let mut lab = Lab::new(peers);
        assert_eq!(
            (lab.run(100, |_, _| true), lab.requests),
            (String::new(), 20)
        );
    }
}

#[test]
fn a_path_that_loses_only_full_size_probes_is_narrow_after_four_periods() {
    let mut lab = Lab::new(2);
    lab.narrow = Some(2);
    assert_eq!(lab.run(20, |_, _| true), "");
    assert_eq!(lab.run(5, |_, _| true), "n2 narrow");

    lab.narrow = None;
    assert_eq!(lab.run(10, |_, _| true), "");
}

#[test]
fn a_new_peer_has_a_period_to_learn_of_this_node_before_its_first_probe() {
    let mut lab = Lab::new(0);
    lab.run(5, |_, _| true);
    lab.set = Lab::new(1).set;
    for expected in [0, 1] {
        lab.run(5, |_, _| true);
        assert_eq!(lab.requests, expected);
    }
}

#[test]
fn a_faulty_path_is_found_within_half_a_minute_and_ends_with_its_cause() {
    type Wire = fn(u32, u32) -> bool;
    let rows: [(Wire, &str); 3] = [
        (|peer, _| peer != 3, "n3 broken"),
        (|peer, request| peer != 2 || request % 3 != 1, "n2 lossy"),
        (|_, _| false, "n2 broken, n3 broken, cut off"),
    ];
    for (wire, expected) in rows {
        let mut lab = Lab::new(2);
        assert_eq!(lab.run(30, wire), expected);
        assert_eq!(lab.run(60, wire), expected);
        assert_eq!(lab.run(15, |_, _| true), "");
    }
}

#[test]
fn the_restart_of_a_peers_agent_is_no_fault() {
    for before in 0..10 {
        let mut lab = Lab::new(1);
        lab.run(before, |_, _| true);
        assert_eq!(lab.run(10, |_, _| false), "");
        for _ in 0..20 {
            assert_eq!(lab.run(1, |_, _| true), "");
        }
    }
}

#[test]
fn a_node_with_some_lost_peers_is_not_cut_off_and_forgets_those_that_leave() {
    let mut lab = Lab::new(8);
    let lost = "n2 broken, n3 broken, n4 broken";
    lab.run(60, |peer, _| peer > 4);
    for _ in 0..10 {
        assert_eq!(lab.run(5, |peer, _| peer > 4), lost);
    }
    lab.set.clear();
    assert_eq!(lab.run(5, |_, _| false), "");
}

#[test]
fn a_certificate_is_reported_in_its_last_tenth() {
    let validity = Validity {
        not_before: at(0),
        not_after: at(100),
    };
    let found = [90, 91, 200].map(|now| overdue_certificate(validity, at(now)));
    assert_eq!(found, [None, Some(at(100)), Some(at(100))]);
}

#[test]
fn only_the_denied_connections_of_services_are_reported_until_they_are_admitted() {
    let counts = |verdicts: &[&str]| Counts {
        verdicts: verdicts
            .iter()
            .map(|it| VerdictPackets {
                verdict: (*it).into(),
                packets: 1,
                ..VerdictPackets::default()
            })
            .collect(),
        ..Counts::default()
    };
    let row = |kind, name, window, recent| EdgeRow {
        key: EdgeKey {
            source: Party::new(kind, name),
            destination: Party::new(PartyKind::Service, "db"),
            protocol: 6,
            port: 5432,
            is_other_ports: false,
        },
        counts: counts(window),
        recent: counts(recent),
    };
    let found = denials(&[
        row(PartyKind::Service, "denied", &["denied"], &[]),
        row(
            PartyKind::Service,
            "fixed",
            &["denied", "allowed"],
            &["allowed"],
        ),
        row(PartyKind::Service, "audited", &["audited"], &["audited"]),
        row(PartyKind::Outside, "outside", &["denied"], &["denied"]),
    ]);
    let found = found.iter().map(|it| (&*it.source, &*it.destination));
    assert_eq!(found.collect::<Vec<_>>(), [("denied", "db:5432/tcp")]);
}

#[test]
fn without_a_leader_the_missing_managers_are_named_and_only_a_minority_may_force_a_cluster() {
    let problem = |replies: [bool; 3]| {
        let managers = (1..)
            .zip(replies)
            .map(|(number, is_reachable)| ManagerFinding {
                name: format!("m{number}"),
                addr: format!("192.0.2.{number}:2377"),
                is_leader: false,
                is_reachable,
            });
        let mut found = without_leader(managers.collect());
        assert_eq!((found.has_quorum, found.problems.len()), (false, 1));
        let problem = found.problems.remove(0);
        assert!(problem.is_error && problem.kind == "quorum");
        assert!(problem.remedy.starts_with("swarm-manager status   # "));
        assert!(!problem.remedy.contains('\n'));
        let may_force = problem.cause.contains("force a new cluster");
        (problem.cause, may_force)
    };
    let minority = "1 of 3 managers reply, and the quorum is 2: no reply from m2 (192.0.2.2:2377), m3 (192.0.2.3:2377). Only if they are gone for good and stay off, force a new cluster on one remaining manager";
    assert_eq!(problem([true, false, false]), (minority.into(), true));
    let (cause, may_force) = problem([true, true, false]);
    assert!(cause.contains("do not reach each other") && !may_force);
    let (cause, may_force) = problem([false; 3]);
    assert!(cause.starts_with("no reply from m1") && !may_force);
}

#[test]
fn a_tunnel_is_silent_after_half_a_minute_with_a_key_and_without_a_handshake() {
    let peer = |name, keys| Peer {
        node: id(name),
        tunnel_keys: alloc::vec![TunnelKey::default(); keys],
        ..Peer::default()
    };
    let mut state = crate::network_encryption::RotationState::default();
    state.needs.has_network = true;
    state.needs.others = [peer("keyed", 1), peer("plain", 0)].into();
    state.own = [(0, Duration::ZERO), (1, Duration::ZERO)].into();
    let mut monitor = TunnelMonitor::default();
    for (second, is_live, is_silent) in [
        (5, false, false),
        (34, false, false),
        (35, false, true),
        (36, true, false),
        (99, false, false),
    ] {
        state.handshakes = is_live.then(|| (0, id("keyed"))).into_iter().collect();
        let expected: Vec<swarm_model::id::NodeId> =
            is_silent.then(|| id("keyed")).into_iter().collect();
        assert_eq!(
            monitor.silent_peers(&state, Duration::from_secs(second)),
            expected
        );
    }
}
