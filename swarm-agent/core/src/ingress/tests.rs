use alloc::{string::ToString as _, vec::Vec};

use swarm_model::{id::NodeId, types::AddressHolder};

use super::*;

/// Three nodes on one link, of which the first is the recorded holder.
struct Lan {
    record: AddressHolder,
    nodes: [NodeId; 3],
    elections: [Election; 3],
    has_session: bool,
    cut_off: Option<usize>,
    /// The nodes whose frames are lost, while their claims arrive over another network.
    dead_ports: &'static [usize],
    shuts_down: Option<usize>,
    /// The node to which a client on the link sends.
    announced: Option<usize>,
}

impl Lan {
    fn without_quorum(has_hook: bool) -> Self {
        let nodes: [NodeId; 3] = ["a", "b", "c"].map(|it| it.repeat(25).parse().unwrap());
        let mut lan = Self {
            record: AddressHolder {
                node: nodes[0].clone(),
                epoch: 7,
                successors: nodes[1..].to_vec(),
                has_hook,
                ..AddressHolder::default()
            },
            nodes,
            elections: Default::default(),
            has_session: true,
            cut_off: None,
            dead_ports: &[],
            shuts_down: None,
            announced: None,
        };
        assert_eq!(lan.holders_after(5), [0]);
        lan.has_session = false;
        lan
    }

    fn step(&mut self, own: usize, event: &Event) {
        let at = Situation {
            record: &self.record,
            node: &self.nodes[own],
            is_on_link: true,
            has_session: self.has_session,
            is_shutting_down: self.shuts_down == Some(own),
        };
        let (actions, cut_off) = (self.elections[own].step(at, event), self.cut_off);
        let message = Event::Peer(self.nodes[own].clone(), self.elections[own].claim());
        let is_dead = self.dead_ports.contains(&own);
        if actions.announce && cut_off != Some(own) && !is_dead {
            self.announced = Some(own);
        }
        for other in (0..3).filter(|it| *it != own && ![Some(own), Some(*it)].contains(&cut_off)) {
            if actions.notify.contains(&self.nodes[other]) {
                self.step(other, &message);
            }
            if is_dead || self.dead_ports.contains(&other) {
                continue;
            }
            if actions.announce {
                self.step(other, &Event::Rival);
            }
            if actions.probe && self.elections[other].token().is_some() {
                self.step(own, &Event::Reply);
            }
        }
    }

    fn holders_after(&mut self, ticks: usize) -> Vec<usize> {
        for turn in 0..3 * ticks {
            self.step(turn % 3, &Event::Tick);
        }
        (0..3)
            .filter(|it| self.elections[*it].claim().is_some())
            .collect()
    }
}

#[test]
fn the_first_successor_takes_a_silent_address_and_keeps_it_when_the_holder_returns() {
    let mut lan = Lan::without_quorum(false);
    assert_eq!(lan.holders_after(100), [0]);
    lan.cut_off = Some(0);
    assert_eq!(lan.holders_after(3), [0]);
    assert_eq!(lan.holders_after(1), [0, 1]);
    assert_eq!(lan.holders_after(50), [0, 1]);
    assert_eq!(lan.elections[1].lost(), Some(&lan.nodes[0]));
    lan.cut_off = None;
    assert_eq!(lan.holders_after(1), [1]);
    assert_eq!(lan.elections[1].lost(), None);
    // The first host reboots with its saved record.
    lan.elections[0] = Election::default();
    assert_eq!(
        (lan.holders_after(50), lan.announced),
        ([1].into(), Some(1))
    );
}

#[test]
fn a_successor_that_was_cut_off_itself_moves_nothing() {
    let mut lan = Lan::without_quorum(false);
    lan.cut_off = Some(1);
    assert_eq!(lan.holders_after(50), [0, 1]);
    lan.cut_off = None;
    assert_eq!((lan.holders_after(1), lan.announced), ([0].into(), Some(0)));
}

#[test]
fn clients_are_led_to_a_port_that_forwards_whichever_one_is_dead() {
    let cases: [(&[usize], &[usize], usize); 4] = [
        (&[0], &[0, 1], 1),
        (&[1], &[0, 1], 0),
        (&[0, 1], &[0, 1, 2], 2),
        (&[1, 2], &[0, 1, 2], 0),
    ];
    for (dead_ports, holders, serving) in cases {
        for has_session in [false, true] {
            let mut lan = Lan::without_quorum(false);
            (lan.dead_ports, lan.has_session) = (dead_ports, has_session);
            lan.holders_after(10);
            for _ in 0..100 {
                assert_eq!(lan.holders_after(1), holders);
                assert_eq!(lan.announced, Some(serving));
                assert!(lan.elections.iter().all(|it| it.lost().is_none()));
            }
            lan.dead_ports = &[];
            assert_eq!((lan.holders_after(1), lan.announced), ([0].into(), Some(0)));
        }
    }
}

#[test]
fn a_backup_outlasts_a_restart_of_its_agent_and_a_new_epoch() {
    let mut lan = Lan::without_quorum(false);
    (lan.dead_ports, lan.has_session) = (&[0], true);
    lan.holders_after(8);
    lan.elections[1] = Election::new(lan.elections[1].claim(), 50);
    lan.record.epoch += 1;
    assert_eq!(lan.holders_after(1), [0, 1]);
    assert!(lan.elections[1].is_backup());
}

#[test]
fn a_link_that_loses_six_of_seven_probes_has_no_backup() {
    let mut lan = Lan::without_quorum(false);
    for tick in 0..100 {
        lan.dead_ports = if tick % 7 == 0 { &[] } else { &[0] };
        assert_eq!(lan.holders_after(1), [0]);
    }
}

#[test]
fn ports_that_were_always_isolated_from_each_other_have_no_backup() {
    let mut lan = Lan::without_quorum(false);
    (lan.dead_ports, lan.has_session) = (&[0, 1, 2], true);
    lan.elections = Default::default();
    assert_eq!(lan.holders_after(100), [0]);
    lan.record.has_replies = true;
    assert_eq!(lan.holders_after(8), [0, 1]);
}

#[test]
fn a_holder_that_shuts_down_has_clients_until_its_successor_has_announced() {
    let mut lan = Lan::without_quorum(false);
    lan.shuts_down = Some(0);
    assert_eq!(lan.holders_after(4), [1]);
    assert!(lan.elections[0].has_clients());
    lan.holders_after(4);
    assert!(!lan.elections[0].has_clients());
}

#[test]
fn only_the_holder_announces_its_new_mac_address() {
    let mut lan = Lan::without_quorum(false);
    lan.announced = None;
    for (node, announced) in [(1, None), (0, Some(0))] {
        lan.step(node, &Event::NewMac);
        assert_eq!(lan.announced, announced);
    }
}

#[test]
fn only_the_leader_moves_an_address_with_a_hook() {
    let mut lan = Lan::without_quorum(true);
    lan.elections[0] = Election::default();
    assert!(lan.holders_after(50).is_empty());
    lan.has_session = true;
    assert_eq!(lan.holders_after(1), [0]);
}

#[test]
fn a_machine_that_does_not_give_way_is_a_conflict_and_causes_few_plans() {
    let mut lan = Lan::without_quorum(false);
    lan.has_session = true;
    for _ in 0..100 {
        lan.step(0, &Event::Rival);
        assert_eq!(lan.holders_after(1), [0]);
    }
    assert!(lan.elections[0].has_conflict() && lan.elections[0].token() < Some(10));
    lan.holders_after(10);
    assert!(!lan.elections[0].has_conflict());
}

#[test]
fn a_claim_is_told_from_other_notifications() {
    for text in ["@192.0.2.10 7 1", "@2001:db8::a 0 0"] {
        assert_eq!(ClaimMessage::parse(text).unwrap().to_string(), text);
    }
    assert_eq!(
        ["?", "@192.0.2.10 7", "abc"].map(ClaimMessage::parse),
        [None; 3]
    );
}
