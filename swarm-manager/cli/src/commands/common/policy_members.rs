//! Services and networks as the check of policies takes them.

use swarm_api::network::{NetworkResource, local};
use swarm_api::swarm::service::Service;
use swarm_model::labels::policy::check::{Member, Segment};
use swarm_model::types::{Annotations, PortConfig, Protocol, PublishMode};

pub(crate) fn segment(network: &NetworkResource) -> Segment {
    Segment {
        network: Annotations {
            name: network.name.clone(),
            labels: network.labels.clone().unwrap_or_default(),
        },
        is_internal: network.internal,
    }
}

pub(crate) fn member(service: &Service, networks: &[NetworkResource]) -> Member {
    let spec = &service.spec;
    let targets = || spec.attachments().iter().map(|it| &it.target);
    let node_network = targets().find_map(|target| local::find(target));
    let attached = networks.iter().filter(|network| {
        node_network.is_none() && targets().any(|it| [&network.id, &network.name].contains(&it))
    });
    let ports = service.endpoint.ports.iter().filter_map(|port| {
        Some(PortConfig {
            name: String::new(),
            protocol: match port.protocol.as_str() {
                "" | "tcp" => Protocol::Tcp,
                "udp" => Protocol::Udp,
                _ => return None,
            },
            target_port: port.target_port.try_into().ok()?,
            published_port: port.published_port.try_into().ok()?,
            publish_mode: match port.publish_mode.as_str() {
                "host" => PublishMode::Host,
                _ => PublishMode::Ingress,
            },
        })
    });
    Member {
        service: Annotations {
            name: spec.name.clone(),
            labels: spec.labels.clone(),
        },
        networks: attached.map(segment).collect(),
        ports: ports.collect(),
        node_network,
    }
}
