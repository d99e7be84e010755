//! Whether a node can serve the routing mesh, judged without a manager.

use alloc::{format, string::String};

use swarm_model::{
    assignments::{Assignment, Assignments, EndpointInfo},
    types::PublishMode,
};

/// `set` has the assignments that the maps hold. A node that reaches no other cannot tell whether
/// it is cut off or the last survivor, so it passes if it has a task of every published service.
pub fn check_mesh(set: &Assignments, is_cut_off: bool) -> Result<(), String> {
    if !set.networks().any(|network| network.spec.ingress) {
        return Err(
            "this node has no ingress network: it is in no swarm, or has not started".into(),
        );
    }
    let services = set.values().filter_map(Assignment::service);
    for service in services.filter(|it| is_cut_off && !it.removed) {
        let backends = EndpointInfo::backends(set.endpoints_of(&service.id));
        let is_remote =
            !backends.is_empty() && backends.iter().all(|it| set.peer(&it.node).is_some());
        let mut ports = service.ports.iter().filter(|_| is_remote);
        if let Some(port) = ports.find(|it| it.publish_mode == PublishMode::Ingress) {
            let port = port.published_port;
            return Err(format!(
                "this node reaches no other node, and has no task for port {port}"
            ));
        }
    }
    Ok(())
}
