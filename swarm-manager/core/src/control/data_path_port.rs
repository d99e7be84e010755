//! The swarm's UDP ports: `swarm update --data-path-port` and `--tunnel-port`. Each agent follows a new
//! data path port by starting again.

use alloc::{format, string::String};

use swarm_model::{
    error::{Code, ControlError},
    exposure, feature_level,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{Cluster, Protocol},
};

use super::validate;

/// Moves VXLAN to another port. Tunnels without a port of their own move to the two after it.
pub fn change_data_path_port(
    store: &Store,
    port: u16,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let cluster = store.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::new(Code::NotFound, "cluster not found"))?;
    validate::data_path_port(port)?;

    let mut cluster = cluster.clone();
    cluster.data_path_port = port;
    check_ports(store, &cluster)?;
    let version = cluster.meta.version;
    Ok(Transaction::new(now).put(Object::Cluster(cluster), version))
}

/// Stores the tunnels' port that the swarm's labels name. It stays when a client drops the label.
pub(super) fn take_tunnel_port(store: &Store, cluster: &mut Cluster) -> Result<(), ControlError> {
    let port = exposure::tunnel_port(&cluster.spec.annotations.labels).map_err(refused)?;
    if port.is_some() && port != cluster.tunnel_port {
        feature_level::check_all(store, "a port for the tunnels", exposure::LEVEL)?;
        cluster.tunnel_port = port;
    }
    check_ports(store, cluster)
}

/// Refuses new ports of the swarm that a host or a service has.
fn check_ports(store: &Store, cluster: &Cluster) -> Result<(), ControlError> {
    if cluster.tunnel_port == Some(cluster.data_path_port) {
        let port = cluster.data_path_port;
        return Err(refused(format!(
            "port {port}/udp cannot be both the data path's and the tunnels'"
        )));
    }

    let before = store.cluster().map_or_default(Cluster::udp_ports);
    let mut new = cluster.udp_ports();
    new.retain(|port| !before.contains(port));
    for port in new {
        let mut hosts = store.nodes().filter_map(|node| node.description.as_ref());
        let host = hosts.find(|host| {
            let mut held = host.held_ports.iter();
            held.any(|it| (it.protocol, it.port) == (Protocol::Udp, port))
        });
        return Err(refused(match host {
            Some(host) => format!("port {port}/udp is in use on node {}", host.hostname),
            None if store.port_holder(Protocol::Udp, port).is_some() => {
                format!("port {port}/udp is published by a service")
            }
            None => continue,
        }));
    }
    Ok(())
}

fn refused(text: String) -> ControlError {
    ControlError::new(Code::InvalidArgument, text)
}

#[cfg(test)]
mod tests {
    use swarm_model::{assignments::Assignment, types::HeldPort};

    use super::*;
    use crate::{dispatch::assignments_for, fixtures::id, testing::Cluster as Swarm};

    fn with_label(swarm: &Swarm, port: Option<&str>) -> Result<Cluster, ControlError> {
        let mut cluster = swarm.store.cluster().unwrap().clone();
        let label = port.map(|port| (exposure::TUNNEL_PORT.into(), port.into()));
        cluster.spec.annotations.labels = label.into_iter().collect();
        take_tunnel_port(&swarm.store, &mut cluster).map(|()| cluster)
    }

    #[test]
    fn the_tunnels_move_to_a_free_port_and_stay_there_without_the_label() {
        let mut swarm = Swarm::new(&["n1", "n2"]);
        let (protocol, port) = (Protocol::Udp, 5000);
        swarm.edit_node("n2", |node| {
            node.description.as_mut().unwrap().held_ports = [HeldPort { port, protocol }].into();
        });
        for (port, refusal) in [("5000", "is in use on node"), ("4789", "cannot be both")] {
            let error = with_label(&swarm, Some(port)).unwrap_err();
            assert!(error.message.contains(refusal), "{error}");
        }
        assert!(change_data_path_port(&swarm.store, 7946, swarm.now).is_err());

        let moved = with_label(&swarm, Some("4790")).unwrap();
        let version = moved.meta.version;
        swarm.commit(Transaction::new(swarm.now).put(Object::Cluster(moved), version));
        assert_eq!(with_label(&swarm, None).unwrap().udp_ports(), [4789, 4790]);
        let assigned = assignments_for(&swarm.store, &id("n1"));
        let told =
            |it: &Assignment| matches!(it, Assignment::Peer(it) if it.tunnel_port == Some(4790));
        assert!(assigned.values().any(told));
    }
}
