//! Plans and names that follow random changes, beside those that are made from nothing.

use alloc::{format, vec};
use core::net::Ipv6Addr;

use proptest::prelude::*;
use swarm_model::{
    assignments::{Delta, apply, key_of, snapshot},
    id::{NetworkId, Random as _, TaskId},
    time::Timestamp,
    types::{
        FloatingAddress, GroupMembership, Ipv6Allocation, Ipv6Cidr, NetworkAttachmentConfig,
        STACK_LABEL, TaskState,
    },
};

use super::*;
use crate::{
    datapath::{NameChanges, TaskNames, diff, names},
    fixtures::SeededRandom,
    notifications::withdraw,
};

const NETWORKS: [char; 2] = ['i', 'n'];
/// The first is this one, and the last is never a peer.
const NODES: [char; 4] = ['a', 'b', 'c', 'z'];
const SERVICES: [char; 3] = ['q', 'r', 's'];
const TASKS: [char; 4] = ['t', 'u', 'v', 'w'];
const NAMES: [&str; 5] = ["web", "DB", "db", "tasks.web", "job"];
const LABELS: [(&str, &str); 7] = [
    ("swarm.traffic.prefer", "local"),
    ("swarm.traffic.affinity", "client-ip"),
    ("swarm.traffic.allow", "192.0.2.0/24"),
    ("swarm.traffic.allow.8080", "198.51.100.7"),
    ("swarm.policy.allow", "web:80,stack=shop,10.0.0.0/8"),
    ("swarm.policy.egress", "none"),
    ("swarm.traffic.return", "direct"),
];
/// On the network `n`, their hashes give the same number.
const COLLIDING: [[u8; 4]; 2] = [[10, 64, 158, 246], [10, 64, 222, 71]];

/// Chooses from few values, so that changes meet.
struct Dice(SeededRandom);

impl Dice {
    fn pick<T: Clone>(&mut self, all: &[T]) -> T {
        all[usize::try_from(self.0.below(all.len() as u64)).unwrap()].clone()
    }

    fn one_in(&mut self, count: u64) -> bool {
        self.0.below(count) == 0
    }

    fn some<T: Clone>(&mut self, all: &[T]) -> Vec<T> {
        all.iter().filter(|_| self.one_in(3)).cloned().collect()
    }

    fn names(&mut self) -> Vec<String> {
        self.some(&NAMES).into_iter().map(String::from).collect()
    }

    /// A network and the address of an endpoint there. This node's task has the one with 5.
    fn address(&mut self) -> (NetworkId, Ipv4Addr) {
        let (third, host) = (self.pick(&[0, 1]), self.pick(&[5, 6, 7, 8]));
        let is_colliding = third == 1 && self.one_in(2);
        let colliding = is_colliding.then(|| self.pick(&COLLIDING));
        let address = colliding.unwrap_or([10, 0, third, host]);
        (id(NETWORKS[usize::from(third)]), address.into())
    }

    fn endpoint(&mut self) -> Assignment {
        let (network, address) = self.address();
        let task = (!self.one_in(8)).then(|| id(self.pick(&TASKS)));
        let host = u16::from(address.octets()[3]);
        Assignment::Endpoint(EndpointInfo {
            network,
            address,
            node: id(self.pick(&NODES)),
            service: (task.is_some() && !self.one_in(8)).then(|| id(self.pick(&SERVICES))),
            task,
            names: self.names(),
            serving: !self.one_in(5),
            draining: self.one_in(4),
            weight: self.pick(&[1, 1, 3]),
            discoverable: self.one_in(4),
            health_unknown: self.one_in(4),
            stopping: self.one_in(2),
            former_targets: Vec::new(),
            ipv6: (self.one_in(4)).then(|| Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 9, host)),
            has_net_admin: self.one_in(2),
        })
    }

    fn service(&mut self) -> Assignment {
        let (letter, host) = self.pick(&[('q', 20), ('r', 21), ('s', 22)]);
        let mut info = ServiceInfo {
            id: id(letter),
            name: self.pick(&NAMES).into(),
            stack: self.pick(&["", "shop"]).into(),
            ports: self.ports(),
            per_packet: self.one_in(4),
            ..ServiceInfo::default()
        };
        let labels = self.some(&LABELS).into_iter();
        (info.labels).extend(labels.map(|(name, value)| (name.into(), value.into())));
        for (third, network) in (0..).zip(NETWORKS.map(id)) {
            let aliases = self.names();
            if self.one_in(5) {
                let config = crate::fixtures::attach(&network);
                (info.dnsrr_networks).push(NetworkAttachmentConfig { aliases, ..config });
            } else {
                info.virtual_ips.push(Attachment {
                    network,
                    address: Ipv4Addr::new(10, 0, third, host + self.pick(&[0, 0, 10])),
                    aliases,
                    ..Attachment::default()
                });
            }
        }
        Assignment::Service(info)
    }

    fn ports(&mut self) -> Vec<PortConfig> {
        let port = |(number, publish_mode)| PortConfig {
            publish_mode,
            ..crate::fixtures::port(number, 80)
        };
        let (mesh, host) = (PublishMode::Ingress, PublishMode::Host);
        let all = [(8080, mesh), (8081, mesh), (8082, mesh), (8082, host)];
        self.some(&all.map(port))
    }

    fn floating(&mut self) -> Vec<FloatingAddress> {
        let claim = |_| FloatingAddress {
            network: id('n'),
            address: (self.pick(&["10.0.1.7", "10.0.1.50", "fd00::32"]).parse()).unwrap(),
            holder: Ipv4Addr::new(10, 0, 1, self.pick(&[5, 6, 8])),
            since: Timestamp(self.0.below(4)),
        };
        (0..3).map(claim).collect()
    }

    fn peer(&mut self) -> Assignment {
        let (node, host) = self.pick(&[('b', 2), ('c', 3)]);
        let mut peer = Peer {
            node: id(node),
            data_path_addr: IpAddr::from([192, 168, 0, host]),
            ..Peer::default()
        };
        peer.announcements.addresses = self.floating();
        peer.announcements.groups = self.some(&[GroupMembership {
            network: id('n'),
            group: IpAddr::from([239, 0, 0, 1]),
        }]);
        Assignment::Peer(peer)
    }

    fn task(&mut self) -> Assignment {
        let attachments = NETWORKS.map(|network| Attachment {
            network: id(network),
            ..Attachment::default()
        });
        let mut task = Task {
            id: id('t'),
            service: id(self.pick(&SERVICES)),
            attachments: attachments.into(),
            endpoint: Some(Endpoint {
                ports: self.ports(),
                ..Endpoint::default()
            }),
            ..Task::default()
        };
        let stack = (STACK_LABEL.into(), self.pick(&["", "shop"]).into());
        task.service_annotations.labels = [stack].into();
        Assignment::Task(task)
    }

    /// `i` may also be an ordinary network, so that the task resolves names on two.
    fn network(&mut self, letter: char) -> Assignment {
        let (_, mut item) = match letter {
            'i' if self.one_in(4) => network('i', 4098, 0, false),
            'i' => network('i', INGRESS_VNI, 0, true),
            _ => network('n', 4097, 1, false),
        };
        if let Assignment::Network(network) = &mut item
            && let Some(allocation) = network.allocation.as_mut().filter(|_| !self.one_in(4))
        {
            let address = Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 0);
            let subnet = Ipv6Cidr {
                address,
                prefix_len: 64,
            };
            allocation.ipv6 = Some(Ipv6Allocation {
                subnet,
                gateway: Ipv6Addr::new(0xfd00, 0, 0, 0, 0, 0, 0, 1),
                range: subnet,
            });
        }
        item
    }

    fn facts(&mut self, set: &Assignments) -> LocalFacts {
        let mut facts = facts();
        facts.interfaces.retain(|_| !self.one_in(6));
        for interface in &mut facts.interfaces {
            let network = set.network(interface.network.as_ref().unwrap());
            interface.ipv6 =
                network.and_then(|it| it.allocation?.ipv6_link(interface.address, None));
            interface.has_net_admin = self.one_in(2);
        }
        facts.floating.insert(12, self.floating());
        facts
    }

    fn everything(&mut self) -> Delta {
        let mut upserts = vec![self.network('i'), self.network('n'), self.task()];
        for _ in 0..4 {
            upserts.extend([self.peer(), self.service(), self.endpoint()]);
        }
        Delta {
            snapshot: true,
            upserts,
            ..Delta::default()
        }
    }

    /// Most deltas concern only endpoints.
    fn delta(&mut self, set: &Assignments) -> Delta {
        let mut delta = Delta::default();
        for _ in 0..self.pick(&[1, 1, 2, 4]) {
            match self.0.below(60) {
                0 => return self.everything(),
                1 => return snapshot(set, 0),
                2 => delta.upserts.push(self.network('n')),
                3 => delta.upserts.push(self.peer()),
                4 => delta.upserts.push(self.task()),
                5 => (delta.removals).push(self.pick(&set.keys().cloned().collect::<Vec<_>>())),
                6 => delta.removals.push(key_of(&self.service())),
                7..=10 => delta.upserts.push(self.service()),
                11..=25 => delta.removals.push(key_of(&self.endpoint())),
                _ => delta.upserts.push(self.endpoint()),
            }
        }
        delta
    }
}

/// Calls `check` with the assignments in service before and after each of many changes.
fn follow_changes(seed: u64, mut check: impl FnMut(&Assignments, &Assignments, &LocalFacts)) {
    let mut dice = Dice(SeededRandom::new(seed));
    let (mut set, mut before) = (Assignments::new(), Assignments::new());
    apply(&mut set, dice.everything());
    let (mut facts, mut ended) = (dice.facts(&set), Vec::<TaskId>::new());
    for _ in 0..40 {
        match dice.0.below(20) {
            0 => facts = dice.facts(&set),
            1 => ended = dice.some(&TASKS.map(id)),
            _ => {
                let delta = dice.delta(&set);
                apply(&mut set, delta);
            }
        }
        let after = withdraw(&set, ended.iter());
        check(&before, &after, &facts);
        before = after;
    }
}

/// Every entry that differs must be among the touched ones.
fn assert_touched(before: &DesiredMaps, after: &DesiredMaps, touched: &DesiredMaps) {
    let mut rest = after.clone();
    macro_rules! tables {
        ($($table:ident),*) => {$(
            let delta = diff(&after.$table, &before.$table);
            for key in delta.puts.iter().map(|(key, _)| key).chain(&delta.removals) {
                assert!(touched.$table.contains_key(key), "{key:?}");
            }
            rest.$table.clone_from(&before.$table);
        )*};
    }
    tables!(
        endpoints, sources, services, backends, maglev, published, sites, members
    );
    assert_eq!(rest, *before);
}

/// Updates a table as the agent does. Returns `None` if it needs a new one.
fn update(mut table: TaskNames, changes: &NameChanges, task: &Task) -> Option<TaskNames> {
    let part = changes.of_task(task, false)?;
    table.is_confined = part.is_confined;
    changes.copy_names(&part.preferred, &mut table.preferred);
    for (from, to) in part.networks.iter().zip(&mut table.networks) {
        changes.copy_names(&from.names, &mut to.names);
        changes.copy_reverse(&from.network, &from.reverse, &mut to.reverse);
    }
    Some(table)
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(24))]
    #[test]
    fn a_plan_that_follows_changes_is_the_whole_plan(seed: u64) {
        let mut planner = Planner::default();
        follow_changes(seed, |_, after, facts| {
            let before = planner.maps().clone();
            let touched = planner.update(after, facts);
            assert_eq!(*planner.maps(), plan(after, facts));
            if let Some(touched) = touched {
                assert_touched(&before, planner.maps(), &touched);
            }
        });
    }

    #[test]
    fn names_that_follow_changes_are_the_whole_table(seed: u64) {
        follow_changes(seed, |before, after, _| {
            for task in swarm_model::assignments::tasks(after) {
                let changes = NameChanges::between(before, after);
                let updated = changes.and_then(|it| update(names(before, task, false), &it, task));
                if let Some(updated) = updated {
                    assert_eq!(updated, names(after, task, false));
                }
            }
        });
    }
}

#[test]
fn a_backend_gives_up_its_number_and_gets_it_back_when_hashes_collide() {
    let (mut set, mut planner) = (assignments(false), Planner::default());
    let [lower, higher] = COLLIDING.map(|address| endpoint('n', address, 'b', false));
    let number = |planner: &Planner| {
        let mut backends = planner.maps().backends.iter();
        let found = backends.find(|(_, it)| it.addr == Addr::v4(COLLIDING[1]));
        found.unwrap().0.backend
    };
    set.extend([higher]);
    planner.update(&set, &facts());
    let alone = number(&planner);
    set.extend([lower.clone()]);
    assert!(planner.update(&set, &facts()).is_some());
    assert_eq!(number(&planner), alone + 1);
    set.remove(&lower.0);
    assert!(planner.update(&set, &facts()).is_some());
    assert_eq!(number(&planner), alone);
}

#[test]
fn a_draining_task_touches_only_the_entries_and_names_of_its_service() {
    let mut before = labelled(&[]);
    for host in 100..200 {
        let mut other = before.service(&id('s')).unwrap().clone();
        (other.id, other.name) = (crate::fixtures::id(&format!("s{host}")), format!("s{host}"));
        other.ports.clear();
        other.virtual_ips.remove(0);
        other.virtual_ips[0].address = Ipv4Addr::new(10, 0, 1, host);
        before.insert(
            AssignmentKey::Service(other.id.clone()),
            Assignment::Service(other),
        );
    }
    let mut after = before.clone();
    let mut task = swarm_model::assignments::tasks(&before)
        .next()
        .unwrap()
        .clone();
    task.desired_state = TaskState::Shutdown;
    after.insert(AssignmentKey::Task(id('t')), Assignment::Task(task.clone()));
    after.extend([endpoint('n', [10, 0, 1, 5], 'a', true)]);

    let mut planner = Planner::default();
    assert_eq!(planner.update(&before, &facts()), None);
    let touched = planner.update(&after, &facts()).unwrap();
    let sizes = [
        touched.endpoints.len(),
        touched.backends.len(),
        touched.maglev.len(),
        touched.services.len(),
    ];
    assert_eq!(sizes, [1; 4]);
    assert_eq!(
        planner.update(&after, &facts()),
        Some(DesiredMaps::default())
    );

    let changes = NameChanges::between(&before, &after).unwrap();
    let services = changes.holders().values().filter_map(Assignment::service);
    assert_eq!(services.count(), 1);
    assert!(changes.of_task(&task, false).is_some());
}
