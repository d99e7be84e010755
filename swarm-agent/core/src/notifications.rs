//! Notifications between agents about tasks that have ended although the assignments list them as
//! serving. Without managers the assignments do not change, so the task's node withdraws it from
//! load balancing and notifies its peers.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::{net::Ipv4Addr, time::Duration};

use swarm_model::{
    assignments::{Assignment, AssignmentKey, Assignments, EndpointInfo, Phase, key_of},
    id::{NodeId, TaskId},
};

/// Lifetime of a notification. Its sender repeats it, and may restart within this time. A forged
/// one does no lasting harm.
const VALID_FOR: Duration = Duration::from_secs(30);

/// What a node sends to its peers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Notification {
    /// Its tasks that have ended and still get connections.
    pub tasks: BTreeSet<TaskId>,
    /// The other nodes' addresses on the ingress network.
    pub receivers: Vec<Ipv4Addr>,
}

impl Notification {
    /// The notification of the node with these assignments. It is empty once the managers know of
    /// every ended task.
    pub fn of<'t>(set: &Assignments, ended: impl Iterator<Item = &'t TaskId>) -> Self {
        let ended = ended.filter(|task| serving(set, task).next().is_some());
        let tasks: BTreeSet<TaskId> = ended.cloned().collect();
        if tasks.is_empty() {
            return Self::default();
        }
        let is_peer = |node: &NodeId| set.contains_key(&AssignmentKey::Peer(node.clone()));
        let peers = nodes(set).filter(|endpoint| is_peer(&endpoint.node));
        let receivers = peers.map(|endpoint| endpoint.address).collect();
        Self { tasks, receivers }
    }
}

/// Ended tasks of other nodes, each with the uptime of the last notification about it.
#[derive(Debug, Default)]
pub struct PeerNotifications(BTreeMap<TaskId, Duration>);

impl PeerNotifications {
    /// Handles a notification. A node is trusted only about its own tasks. Returns whether one of
    /// them has to be withdrawn from load balancing.
    pub fn receive(
        &mut self,
        set: &Assignments,
        sender: Ipv4Addr,
        tasks: &[TaskId],
        uptime: Duration,
    ) -> bool {
        let Some(sender) = nodes(set).find(|endpoint| endpoint.address == sender) else {
            return false;
        };
        let before = self.0.len();
        let is_senders = |task: &&TaskId| serving(set, task).any(|it| it.node == sender.node);
        let ended = tasks.iter().filter(is_senders);
        self.0.extend(ended.map(|task| (task.clone(), uptime)));
        self.0.len() > before
    }

    /// Expires notifications that were not repeated. Returns whether there were any.
    pub fn expire(&mut self, uptime: Duration) -> bool {
        let before = self.0.len();
        self.0
            .retain(|_, received| uptime.saturating_sub(*received) < VALID_FOR);
        self.0.len() < before
    }

    /// The tasks of which their nodes have said that they have ended.
    pub fn ended(&self) -> impl Iterator<Item = &TaskId> {
        self.0.keys()
    }
}

/// The assignments in which ended tasks get no connections and are in no DNS reply for a service's
/// name.
pub fn withdraw<'t>(set: &Assignments, ended: impl Iterator<Item = &'t TaskId>) -> Assignments {
    let mut in_service = set.clone();
    for task in ended {
        for endpoint in set.endpoints_of_task(Some(task)) {
            let withdrawn = Assignment::Endpoint(EndpointInfo {
                serving: false,
                discoverable: false,
                stopping: false,
                ..endpoint.clone()
            });
            in_service.insert(key_of(&withdrawn), withdrawn);
        }
    }
    in_service
}

/// Makes the tasks of a node that seems lost count as draining: they get new connections only if
/// their service has no others, and probes for a connection reach their node last.
pub fn avoid(set: &mut Assignments, node: &NodeId) {
    let before = set.clone();
    let endpoints = before.values().filter_map(Assignment::endpoint);
    for endpoint in endpoints.filter(|it| it.node == *node && it.service.is_some()) {
        let avoided = Assignment::Endpoint(EndpointInfo {
            draining: true,
            health_unknown: false,
            stopping: false,
            ..endpoint.clone()
        });
        set.insert(key_of(&avoided), avoided);
    }
}

fn nodes(set: &Assignments) -> impl Iterator<Item = &EndpointInfo> {
    set.endpoints_of_task(None)
}

fn serving<'a>(set: &'a Assignments, task: &TaskId) -> impl Iterator<Item = &'a EndpointInfo> {
    let endpoints = set.endpoints_of_task(Some(task));
    endpoints.filter(|endpoint| endpoint.phase() == Phase::Serving || endpoint.health_unknown)
}

#[cfg(test)]
mod tests {
    use swarm_model::assignments::Peer;

    use super::*;
    use crate::fixtures::id;

    fn address(last: u8) -> Ipv4Addr {
        Ipv4Addr::new(10, 255, 0, last)
    }

    /// The assignments of node n1. Each node has one task.
    fn assignments() -> Assignments {
        let endpoints = [
            (1, "n1", None),
            (2, "n2", None),
            (11, "n1", Some("t1")),
            (12, "n2", Some("t2")),
        ];
        let endpoints = endpoints.map(|(last, node, task)| {
            Assignment::Endpoint(EndpointInfo {
                address: address(last),
                node: id(node),
                task: task.map(id),
                serving: true,
                ..EndpointInfo::default()
            })
        });
        let peer = Assignment::Peer(Peer {
            node: id("n2"),
            ..Peer::default()
        });
        let items = endpoints.into_iter().chain([peer]);
        items.map(|item| (key_of(&item), item)).collect()
    }

    #[test]
    fn a_node_notifies_its_peers_of_an_end_until_the_assignments_have_it() {
        let ended: [TaskId; 1] = [id("t1")];
        let expected = Notification {
            tasks: [id("t1")].into(),
            receivers: [address(2)].into(),
        };
        assert_eq!(Notification::of(&assignments(), ended.iter()), expected);
        let known = withdraw(&assignments(), ended.iter());
        assert_eq!(assignments().changes(&known).count(), 1);
        assert_eq!(
            Notification::of(&known, ended.iter()),
            Notification::default()
        );
    }

    #[test]
    fn a_node_is_trusted_only_about_its_own_tasks() {
        for (sender, task, counts) in [
            (2, "t2", true),
            (2, "t1", false),
            (2, "t9", false),
            (12, "t2", false),
            (99, "t2", false),
        ] {
            let mut notifications = PeerNotifications::default();
            let is_new =
                notifications.receive(&assignments(), address(sender), &[id(task)], Duration::ZERO);
            assert_eq!(
                (is_new, notifications.ended().eq([&id::<TaskId>(task)])),
                (counts, counts),
                "{sender} {task}"
            );
        }
    }

    #[test]
    fn a_notification_counts_as_long_as_it_is_repeated() {
        let (mut notifications, tasks) = (PeerNotifications::default(), [id("t2")]);
        assert!(notifications.receive(&assignments(), address(2), &tasks, Duration::ZERO));
        assert!(!notifications.receive(&assignments(), address(2), &tasks, VALID_FOR / 2));
        assert!(!notifications.expire(VALID_FOR));
        assert!(notifications.expire(VALID_FOR * 2));
        assert_eq!(notifications.ended().count(), 0);
    }
}
