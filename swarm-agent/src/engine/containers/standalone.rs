//! What the Engine API shows of a standalone container beyond the executor's view, and its events.

use swarm_agent_executor as executor;
use swarm_agent_net::Mac;
use swarm_api::{
    container::{self as api, Container, ContainerNetwork, ContainerState, Standalone},
    system::events::Event,
};
use swarm_model::{
    assignments::Assignments,
    standalone::networking::{ConnectedEndpoint, ConnectedInterface, EndpointConfig},
};
use swarm_proto::now;

use super::convert;
use crate::{
    engine::LocalHost,
    standalone::containers::{Change, Entry, Notice, Phase, State},
};

/// A standalone container. It counts as running until its supervisor has handled the exit, so that
/// a client never sees it stopped while it still has its ports, or is about to be restarted.
pub(super) fn container(found: executor::Container, entry: &Entry) -> Container {
    let state = entry.read(State::clone);
    let is_paused = found.paused;
    let mut shown = convert::container(found, None, &Assignments::default());
    let mut failure = state.failure.clone();
    match (state.phase, &shown.state) {
        (Phase::Running { pid, started_at }, _) => {
            shown.state = ContainerState::Running { pid, started_at };
        }
        // Its start is not complete.
        (_, ContainerState::Running { .. }) => shown.state = ContainerState::Created,
        (
            _,
            ContainerState::Exited {
                code, started_at, ..
            },
        ) if started_at.is_zero() => {
            let stored = (code.unsigned_abs(), std::mem::take(&mut shown.error));
            (shown.state, failure) = (ContainerState::Created, failure.or(Some(stored)));
        }
        (_, ContainerState::Created | ContainerState::Exited { .. }) => {}
    }
    let phase = match state.phase {
        Phase::Running { .. } if is_paused => api::Phase::Paused,
        Phase::Restarting => api::Phase::Restarting,
        _ if state.is_removing => api::Phase::Removing,
        _ if state.removal_error.is_some() => api::Phase::Dead,
        Phase::Running { .. } | Phase::Stopped | Phase::Removed => api::Phase::Normal,
    };
    let record = state.record;
    let endpoints = state.connected.iter().flat_map(|it| &it.endpoints);
    let endpoints = endpoints.zip(&record.networking.endpoints);
    shown.networks = endpoints.filter_map(network).collect();
    let is_wanted =
        |name: &String| (record.networking.endpoints.iter()).any(|it| it.network == *name);
    shown.network_ids = record.network_ids;
    shown.network_ids.retain(|name, _| is_wanted(name));
    shown.name = record.name;
    shown.standalone = Some(Box::new(Standalone {
        request: record.request,
        networking: record.networking,
        connected: state.connected,
        restart_count: record.supervision.restart_count,
        phase,
        failure,
    }));
    shown
}

fn network((endpoint, wanted): (&ConnectedEndpoint, &EndpointConfig)) -> Option<ContainerNetwork> {
    let interface = endpoint.interface.as_ref()?;
    Some(ContainerNetwork {
        network: endpoint.network_name.clone(),
        network_id: endpoint.network_id.clone(),
        address: interface.address,
        prefix_len: interface.prefix_len,
        gateway: interface.gateway,
        mac_address: match interface.mac {
            ConnectedInterface::PARENTS_MAC => String::new(),
            own => Mac(own).to_string(),
        },
        aliases: wanted.aliases.clone(),
        ipv6: interface.ipv6,
        plugin_endpoint: None,
    })
}

/// Docker's events for a change of a standalone container.
pub(super) fn events(host: &LocalHost, Notice { entry, change }: &Notice) -> Vec<Event> {
    let (container, at) = (container(entry.made.clone(), entry), now());
    let plain = |action| Event::of_container(&container, action, None, at);
    let of_endpoint = |endpoint: &ConnectedEndpoint, connects| {
        let (id, name) = (&endpoint.network_id, &endpoint.network_name);
        Event::of_endpoint(
            &container,
            [id, name, host.networks.driver(id).name()],
            connects,
            at,
        )
    };
    let mut events = Vec::new();
    if let Change::Started | Change::Exited { .. } = change {
        events = Event::of_mounts(&container, matches!(change, Change::Started), at);
    }
    events.push(match change {
        Change::Created => plain("create"),
        Change::Connected(endpoint) => of_endpoint(endpoint, true),
        Change::Disconnected(endpoint) => of_endpoint(endpoint, false),
        Change::Started => plain("start"),
        Change::Exited { code, seconds } => Event::of_container(&container, "die", Some(*code), at)
            .with("execDuration", seconds.to_string()),
        Change::Stopped => plain("stop"),
        Change::Restarted => plain("restart"),
        Change::Renamed { old_name } => plain("rename").with("oldName", format!("/{old_name}")),
        Change::Updated => plain("update"),
        Change::VolumeRemoved(name, driver) => Event::of_volume("destroy", name, driver, at),
        Change::Removed => plain("destroy"),
    });
    events
}
