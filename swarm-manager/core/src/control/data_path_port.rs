//! `swarm update --data-path-port`. Each agent follows the new port by starting again.

use alloc::format;

use swarm_model::{
    error::{Code, ControlError},
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::Protocol,
};

use super::validate;

/// Moves VXLAN to another port, and encrypted networks to the two after it.
pub fn change_data_path_port(
    store: &Store,
    port: u16,
    now: Timestamp,
) -> Result<Transaction, ControlError> {
    let cluster = store.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::new(Code::NotFound, "cluster not found"))?;
    validate::data_path_port(port)?;
    let ports = |first: u16| first..=first.saturating_add(2);
    for port in ports(port).filter(|it| !ports(cluster.data_path_port).contains(it)) {
        let mut hosts = store.nodes().filter_map(|node| node.description.as_ref());
        let host = hosts.find(|host| {
            let mut held = host.held_ports.iter();
            held.any(|it| (it.protocol, it.port) == (Protocol::Udp, port))
        });
        let text = match host {
            Some(host) => format!("port {port}/udp is in use on node {}", host.hostname),
            None if store.port_holder(Protocol::Udp, port).is_some() => {
                format!("port {port}/udp is published by a service")
            }
            None => continue,
        };
        return Err(ControlError::new(Code::InvalidArgument, text));
    }
    let mut cluster = cluster.clone();
    cluster.data_path_port = port;
    let version = cluster.meta.version;
    Ok(Transaction::new(now).put(Object::Cluster(cluster), version))
}
