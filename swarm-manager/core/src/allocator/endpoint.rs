//! Service endpoints: published ports and one VIP per network, the ingress network's first. Each
//! node gets one address on the ingress network, from which its own processes reach published
//! ports.

use alloc::vec::Vec;

use swarm_model::{
    id::{NetworkId, NodeId, ServiceId},
    store::Draft,
    types::{
        Attachment, Endpoint, EndpointMode, Network, NetworkAttachmentConfig, PublishMode, Service,
    },
};

use super::{AllocationError, ipam, ports};

/// Whether the service's endpoint is what its specification asks for. While a rollout waits, that
/// is the earlier one, whose tasks go on serving.
pub(crate) fn is_allocated(service: &Service) -> bool {
    let Some(endpoint) = &service.endpoint else {
        return false;
    };
    let spec = service.serving_spec();
    let wanted = spec.endpoint.clone().unwrap_or_default();
    let networks = spec.task.networks.iter();
    let attached = |config: &NetworkAttachmentConfig| {
        let mut vips = endpoint.virtual_ips.iter();
        vips.any(|vip| vip.network == config.network && vip.aliases == config.aliases)
    };
    let own = endpoint
        .virtual_ips
        .len()
        .saturating_sub(usize::from(meshed(&wanted.ports)));
    let vips_fit = match wanted.mode {
        EndpointMode::Vip => networks.clone().all(attached) && own == spec.task.networks.len(),
        EndpointMode::DnsRoundRobin => endpoint.virtual_ips.is_empty(),
    };
    endpoint.spec == wanted && vips_fit
}

/// Whether any of the ports is published through the mesh.
pub(super) fn meshed(ports: &[swarm_model::types::PortConfig]) -> bool {
    let mut modes = ports.iter().map(|port| port.publish_mode);
    modes.any(|mode| mode == PublishMode::Ingress)
}

/// Gives a service its ports and VIPs; what it has and still needs stays. A failure leaves the
/// draft as it was: a moved cursor alone would be written to Raft, and each write makes the leader
/// try again.
pub(crate) fn allocate_service(
    draft: &mut Draft<'_>,
    id: &ServiceId,
) -> Result<(), AllocationError> {
    let Some(mut service) = draft.service(id).cloned() else {
        return Ok(());
    };
    if is_allocated(&service) {
        return Ok(());
    }
    let spec = service.serving_spec().endpoint.clone().unwrap_or_default();
    let before = service.endpoint.take().unwrap_or_default();
    let mut next_port = draft
        .cluster()
        .map_or(swarm_model::types::FIRST_DYNAMIC_PORT, |found| {
            found.next_dynamic_port
        });
    let ports = ports::assign(draft, id, &spec, &before.ports, &mut next_port)?;
    let mut wanted: Vec<NetworkAttachmentConfig> = Vec::new();
    if spec.mode == EndpointMode::Vip {
        if meshed(&ports) {
            wanted.push(ingress(draft)?);
        }
        wanted.extend(service.serving_spec().task.networks.iter().cloned());
    }
    let virtual_ips = attach(draft, &wanted, &before.virtual_ips, Holder::Service)?;
    let cluster = draft.cluster().cloned();
    if let Some(mut cluster) = cluster.filter(|found| found.next_dynamic_port != next_port) {
        cluster.next_dynamic_port = next_port;
        draft.put_cluster(cluster);
    }
    service.endpoint = Some(Endpoint {
        spec,
        ports,
        virtual_ips,
    });
    draft.put_service(service);
    Ok(())
}

pub(super) fn ingress(draft: &Draft<'_>) -> Result<NetworkAttachmentConfig, AllocationError> {
    let network = draft.ingress_network().ok_or(AllocationError::NoIngress)?;
    Ok(NetworkAttachmentConfig {
        network: network.id.clone(),
        ..NetworkAttachmentConfig::default()
    })
}

/// What gets addresses.
#[derive(Clone, Copy)]
pub(super) enum Holder {
    Service,
    /// A task or a standalone container.
    Container,
}

impl Holder {
    /// No program would translate a VIP on a network that bypasses the data path.
    fn needs_address(self, network: &Network) -> bool {
        match self {
            Self::Service => !network.spec.driver.bypasses_data_path(),
            Self::Container => !network.spec.is_configured_by_nodes(),
        }
    }
}

/// One address on each network, in order; addresses in `before` are kept. Either every network
/// gives its address or the draft stays as it was.
pub(super) fn attach(
    draft: &mut Draft<'_>,
    wanted: &[NetworkAttachmentConfig],
    before: &[Attachment],
    holder: Holder,
) -> Result<Vec<Attachment>, AllocationError> {
    let mut attachments: Vec<Attachment> = Vec::with_capacity(wanted.len());
    let mut moved: Vec<Network> = Vec::new();
    for config in wanted {
        let kept = before.iter().find(|old| old.network == config.network);
        let network = draft.network(&config.network);
        let place = if let Some(old) = kept {
            old.clone()
        } else if network.is_some_and(|network| !holder.needs_address(network)) {
            Attachment::default()
        } else {
            let (network, place) = ipam::free_address(draft, &config.network)?;
            moved.push(network);
            place
        };
        attachments.push(Attachment {
            network: config.network.clone(),
            aliases: config.aliases.clone(),
            ..place
        });
    }
    for network in moved {
        draft.put_network(network);
    }
    Ok(attachments)
}

/// Gives a node its address on the ingress network `ingress`.
pub(crate) fn allocate_node(
    draft: &mut Draft<'_>,
    id: &NodeId,
    ingress: &NetworkId,
) -> Result<(), AllocationError> {
    let Some(mut node) = draft.node(id).cloned() else {
        return Ok(());
    };
    let held = node.attachment.as_ref();
    if held.is_some_and(|attachment| attachment.network == *ingress) {
        return Ok(());
    }
    let (network, place) = ipam::free_address(draft, ingress)?;
    draft.put_network(network);
    node.attachment = Some(place);
    draft.put_node(node);
    Ok(())
}
