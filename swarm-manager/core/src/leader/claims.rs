//! Checks of those claims of a node that could shut another node out.

use alloc::format;
use core::net::IpAddr;

use swarm_model::{
    error::{Code, ControlError, Reason},
    requests::port_conflicts::name,
    store::Draft,
    types::{Node, NodeState, Role, TunnelKey},
};

/// Whether another machine has reported the key first. WireGuard has one peer for each key, so a
/// second node with it would displace the first. A machine that joins again may bring its old key.
pub(super) fn is_foreign_key(draft: &Draft<'_>, node: &Node, key: &TunnelKey) -> bool {
    let has_key = |it: &Node| {
        let mut keys = it.description.iter().flat_map(|it| &it.tunnel_keys);
        keys.any(|it| it.key == key.key)
    };
    let is_elsewhere = |it: &&Node| it.status.data_path_addr != node.status.data_path_addr;
    !has_key(node) && draft.nodes().filter(is_elsewhere).any(has_key)
}

/// Refuses a data path address that another node has, until that one is down: the peers would send
/// both nodes' packets to one of them. A node that was up with the address keeps it. A loopback
/// address leads to no peer, so nodes may share it.
pub(super) fn check_address(
    draft: &Draft<'_>,
    node: &Node,
    own: Option<IpAddr>,
) -> Result<(), ControlError> {
    let holds =
        |node: &Node| node.status.data_path_addr == own && node.status.state != NodeState::Down;
    let Some(address) = own.filter(|address| !address.is_loopback() && !holds(node)) else {
        return Ok(());
    };
    let Some(holder) = draft
        .nodes()
        .find(|other| other.id != node.id && holds(other))
    else {
        return Ok(());
    };

    let holder = name(holder);
    let text = format!(
        "node {holder} has the address {address}: give this node its own with --advertise-addr or --data-path-addr"
    );
    Err(ControlError::new(Code::FailedPrecondition, text).because(Reason::AddressTaken))
}

/// Refuses a data path address of another IP family than the swarm's. The managers have the first
/// word, and no worker has one against a node that keeps its family: after a change of leader, the
/// first to register would shut all others out.
pub(super) fn check_family(
    draft: &Draft<'_>,
    node: &Node,
    own: Option<IpAddr>,
) -> Result<(), ControlError> {
    let Some(own) = own else {
        return Ok(());
    };
    let is_manager = |it: &Node| it.role_now() == Role::Manager;
    let is_ready = |it: &Node| it.status.state == NodeState::Ready;
    let first = |counts: &dyn Fn(&Node) -> bool| {
        let mut others = draft.nodes().filter(|it| it.id != node.id && counts(it));
        others.find_map(|it| it.status.data_path_addr)
    };
    let differs = |other: &IpAddr| other.is_ipv4() != own.is_ipv4();
    let of_manager = || first(&|it| is_manager(it) && is_ready(it));
    let other = if node.status.data_path_addr.is_some_and(|it| !differs(&it)) {
        // The first search is short in a large swarm.
        first(&is_ready).filter(differs).and_then(|_| of_manager())
    } else if is_manager(node) {
        of_manager().or_else(|| first(&is_ready))
    } else {
        of_manager()
            .or_else(|| first(&is_manager))
            .or_else(|| first(&is_ready))
    };
    other.filter(differs).map_or(Ok(()), |other| {
        let text = format!(
            "the data path address {own} cannot reach {other} of another node: name one of that IP family with --data-path-addr"
        );
        Err(ControlError::new(Code::FailedPrecondition, text))
    })
}

#[cfg(test)]
mod tests {
    use swarm_model::{
        store::{Object, Store},
        time::Timestamp,
    };

    use super::*;
    use crate::{
        fixtures::{id, node},
        leader::Report,
        testing::Cluster,
    };

    #[test]
    fn a_tunnel_key_stays_with_the_machine_that_has_reported_it_first() {
        let mut cluster = Cluster::new(&["n1", "n2", "n3"]);
        // The machine of n1 has joined again as n3.
        let address = cluster.store.node(&id("n1")).unwrap().status.data_path_addr;
        cluster.edit_node("n3", |it| it.status.data_path_addr = address);
        for (name, key, stored) in [
            ("n1", "a", 1),
            ("n2", "a", 0),
            ("n2", "b", 1),
            ("n3", "a", 1),
            ("n1", "a", 1),
        ] {
            let mut description = node(name).description.unwrap();
            description.tunnel_keys.push(TunnelKey {
                key: key.into(),
                ..TunnelKey::default()
            });
            cluster.send_report(&id(name), &Report::Described(description));
            let known = cluster.store.node(&id(name)).unwrap().description.as_ref();
            assert_eq!(known.unwrap().tunnel_keys.len(), stored, "{name} {key}");
        }
    }

    #[test]
    fn an_address_goes_to_another_node_only_once_its_holder_is_down() {
        use NodeState::{Disconnected, Down, Ready, Unknown};
        let address = Some(IpAddr::from([192, 0, 2, 2]));

        // The state of n1, and the state in which n2 has had the address.
        for (holder, before, is_admitted) in [
            (Ready, None, false),
            (Unknown, None, false),
            (Disconnected, None, false),
            (Down, None, true),
            (Ready, Some(Down), false),
            (Ready, Some(Unknown), true),
        ] {
            let [mut first, mut second] = ["n1", "n2"].map(node);
            (first.status.state, first.status.data_path_addr) = (holder, address);
            second.status.state = before.unwrap_or(Unknown);
            second.status.data_path_addr = before.and(address);
            let mut store = Store::new();
            store.restore(Object::Node(first));
            store.restore(Object::Node(second.clone()));

            let checked =
                check_address(&Draft::new(&store, Timestamp::default()), &second, address);
            assert_eq!(checked.is_ok(), is_admitted, "{holder:?} {before:?}");
        }
    }

    #[test]
    fn a_worker_does_not_decide_the_ip_family_of_the_swarm() {
        use NodeState::{Ready, Unknown};
        let address = |family: u8| -> IpAddr {
            let text = if family == 4 {
                "192.0.2.1"
            } else {
                "2001:db8::1"
            };
            text.parse().unwrap()
        };
        // The states and families of the manager n1 and of two workers, and a registration.
        for (case, (nodes, name, family, is_admitted)) in [
            ([(Unknown, 4), (Unknown, 4), (Unknown, 4)], "n2", 4, true),
            ([(Unknown, 4), (Unknown, 4), (Unknown, 4)], "n2", 6, false),
            ([(Unknown, 4), (Ready, 6), (Unknown, 4)], "n1", 4, true),
            ([(Unknown, 4), (Ready, 6), (Unknown, 4)], "n3", 4, true),
            ([(Unknown, 4), (Ready, 4), (Ready, 4)], "n1", 6, false),
            // The whole swarm changes its family.
            ([(Unknown, 4), (Unknown, 4), (Unknown, 4)], "n1", 6, true),
            ([(Ready, 6), (Unknown, 4), (Unknown, 4)], "n2", 6, true),
            ([(Ready, 6), (Ready, 6), (Unknown, 4)], "n3", 4, false),
        ]
        .into_iter()
        .enumerate()
        {
            let mut store = Store::new();
            for (name, (state, family)) in ["n1", "n2", "n3"].into_iter().zip(nodes) {
                let mut member = node(name);
                (member.status.state, member.status.data_path_addr) =
                    (state, Some(address(family)));
                if name == "n1" {
                    member.spec.role = Role::Manager;
                }
                store.restore(Object::Node(member));
            }
            let draft = Draft::new(&store, Timestamp::default());
            let checked = check_family(
                &draft,
                store.node(&id(name)).unwrap(),
                Some(address(family)),
            );
            assert_eq!(checked.is_ok(), is_admitted, "{case}");
        }
    }
}
