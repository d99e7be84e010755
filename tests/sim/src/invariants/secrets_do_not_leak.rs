//! A node's assignments contain neither keys and tokens of the cluster, nor registry credentials
//! and secrets of services without a task on the node.

use std::collections::BTreeSet;

use swarm_model::{
    assignments::{Assignment, Assignments},
    id::{FileId, NodeId},
    store::Store,
};

use crate::raft_types::encode;

/// Checks what a node is sent.
pub(crate) fn check(store: &Store, node: &NodeId, received: &Assignments) -> Result<(), String> {
    let items: Vec<&Assignment> = received.values().collect();
    let bytes = encode(&items).map_err(|error| format!("assignments of {node}: {error}"))?;
    let holds = |secret: &[u8]| {
        !secret.is_empty() && bytes.windows(secret.len()).any(|window| window == secret)
    };
    if let Some(cluster) = store.cluster() {
        let root = &cluster.root_ca;
        for secret in [&root.key_pem, &root.worker_secret, &root.manager_secret] {
            if holds(secret.as_bytes()) {
                return Err(format!("node {node} is sent a secret of the cluster"));
            }
        }
    }
    for item in &items {
        if let Assignment::Task(task) = item
            && task.node != *node
        {
            return Err(format!(
                "node {node} is sent the whole of a task of {}",
                task.node
            ));
        }
    }
    let own: BTreeSet<&str> = store
        .tasks_of_node(node)
        .map(|task| task.spec.container.registry_auth.as_str())
        .collect();
    let all = store
        .services()
        .map(|service| service.spec.task.container.registry_auth.as_str());
    for secret in all.filter(|secret| !own.contains(secret)) {
        if holds(secret.as_bytes()) {
            return Err(format!(
                "node {node} is sent the registry credentials of a service it runs nothing of"
            ));
        }
    }
    let live = store
        .tasks_of_node(node)
        .filter(|task| !task.status.state.is_terminal());
    let used: BTreeSet<&FileId> = live
        .flat_map(|task| task.spec.container.files())
        .map(|(_kind, reference)| &reference.file)
        .collect();
    for file in store.files().filter(|file| !used.contains(&file.id)) {
        if holds(file.spec.data.bytes()) {
            let name = &file.spec.annotations.name;
            return Err(format!(
                "node {node} is sent secret {name}, which no task there uses"
            ));
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use swarm_manager_core::{
        control::{self, InitRequest, NewNode},
        dispatch::assignments_for,
    };
    use swarm_model::types::{Availability, ClusterSpec, Role};

    use super::*;
    use crate::env::{Env, Rng};

    #[test]
    fn a_leaked_key_is_found() {
        let env = Env::new(1, None, false);
        let id = NodeId::random(&mut Rng(&env));
        let request = InitRequest {
            spec: ClusterSpec::default(),
            default_address_pools: Vec::new(),
            subnet_size: 24,
            data_path_port: 4789,
            root_cert_pem: "certificate".to_owned(),
            root_key_pem: "the private key".to_owned(),
            root_cert_digest: "ab".repeat(32),
            root_issuer: swarm_model::types::CertificateIssuer::default(),
            node: NewNode {
                id: id.clone(),
                role: Role::Manager,
                availability: Availability::Active,
                addr: None,
                manager: None,
            },
        };
        let now = swarm_model::time::Timestamp(1);
        let first = control::bootstrap(request, now, &mut Rng(&env)).unwrap();
        let mut store = Store::new();
        store.apply(1, first).unwrap();
        let mut received = assignments_for(&store, &id);
        assert_eq!(check(&store, &id, &received), Ok(()));
        let leak = Assignment::Peer(swarm_model::assignments::Peer {
            node: id.clone(),
            hostname: "the private key".to_owned(),
            ..swarm_model::assignments::Peer::default()
        });
        received.insert(swarm_model::assignments::key_of(&leak), leak);
        let found = check(&store, &id, &received);
        assert!(found.unwrap_err().contains("a secret of the cluster"));
    }
}
