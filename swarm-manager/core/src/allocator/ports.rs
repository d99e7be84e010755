//! Published ports. A requested port is used if no other service has it. Otherwise the service gets
//! the next free port from 30000 that no host process has bound.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    vec::Vec,
};
use core::iter;

use swarm_model::{
    id::ServiceId,
    store::Draft,
    types::{
        DYNAMIC_PORTS, EndpointSpec, FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT, PortConfig, Protocol,
        PublishMode,
    },
};

use super::AllocationError;

/// Fills in the numbers of a service's ports. Ports that had a number before keep it. The scheduler
/// chooses the numbers of host-mode ports, for each task and its node. The search for free ports
/// starts at `cursor` and moves it.
pub(super) fn assign(
    draft: &Draft<'_>,
    service: &ServiceId,
    spec: &EndpointSpec,
    before: &[PortConfig],
    cursor: &mut u16,
) -> Result<Vec<PortConfig>, AllocationError> {
    let mut own = Ports::new();
    let mut assigned = Vec::with_capacity(spec.ports.len());
    let mut former = former_numbers(before);
    let mut avoided = None;
    for port in &spec.ports {
        let mut port = port.clone();
        if port.publish_mode == PublishMode::Ingress {
            let protocol = port.protocol;
            if port.published_port == 0 {
                let is_unused = |number: &u16| !own.contains(&(protocol, *number));
                let numbers = former.get_mut(&(protocol, port.target_port));
                let kept =
                    numbers.and_then(|numbers| iter::from_fn(|| numbers.pop()).find(is_unused));
                let is_free = |number: &u16| {
                    let avoided = avoided.get_or_insert_with(|| avoided_ports(draft, spec));
                    is_unused(number)
                        && !avoided.contains(&(protocol, *number))
                        && !draft.port_taken(protocol, *number, service)
                };
                let number = kept.or_else(|| next_free(cursor, is_free));
                port.published_port = number.ok_or(AllocationError::NoPort)?;
            }
            let number = port.published_port;
            if draft.port_taken(protocol, number, service) || !own.insert((protocol, number)) {
                return Err(AllocationError::PortTaken {
                    protocol,
                    port: number,
                });
            }
        }
        assigned.push(port);
    }
    Ok(assigned)
}

type Ports = BTreeSet<(Protocol, u16)>;

/// The numbers from the dynamic range that each target port had before, the first one last.
fn former_numbers(before: &[PortConfig]) -> BTreeMap<(Protocol, u16), Vec<u16>> {
    let mut numbers = BTreeMap::<_, Vec<u16>>::new();
    for old in before.iter().rev() {
        if old.publish_mode == PublishMode::Ingress && DYNAMIC_PORTS.contains(&old.published_port) {
            let of_target = numbers.entry((old.protocol, old.target_port));
            of_target.or_default().push(old.published_port);
        }
    }
    numbers
}

/// The ports that processes of nodes have, and those that the specification names.
fn avoided_ports(draft: &Draft<'_>, spec: &EndpointSpec) -> Ports {
    let descriptions = draft.nodes().filter_map(|node| node.description.as_ref());
    let held = descriptions.flat_map(|found| &found.held_ports);
    let held = held.map(|held| (held.protocol, held.port));
    held.chain(spec.ports.iter().map(PortConfig::published))
        .collect()
}

/// The first free number from `cursor` on, which then points behind it.
fn next_free(cursor: &mut u16, is_free: impl FnMut(&u16) -> bool) -> Option<u16> {
    let start = (*cursor).clamp(FIRST_DYNAMIC_PORT, LAST_DYNAMIC_PORT);
    let mut candidates = (start..=LAST_DYNAMIC_PORT).chain(FIRST_DYNAMIC_PORT..start);
    let free = candidates.find(is_free)?;
    *cursor = if free == LAST_DYNAMIC_PORT {
        FIRST_DYNAMIC_PORT
    } else {
        free + 1
    };
    Some(free)
}
