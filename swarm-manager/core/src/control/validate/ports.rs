//! Validates published ports, beyond the store's rule that no two services have the same one. What
//! passes these checks fits into the maps of every node.

use alloc::{collections::BTreeSet, format, string::String};

use swarm_model::{
    error::{Code, ControlError, Reason},
    id::ServiceId,
    labels::traffic::Rules,
    store::{Conflict, Store},
    types::{Cluster, DYNAMIC_PORTS, PortConfig, Protocol, PublishMode, ServiceSpec},
};

/// Most ports of one service. The service and each of its tasks store every port of a range, and
/// have to fit into a message.
const MAX_PORTS: usize = 65_536;
/// Most subnets in the allow-lists of all services. A node's map has room for 16 times as many,
/// because the node's own list multiplies them.
const MAX_ALLOWED_SUBNETS: usize = 65_536;

/// Checks the ports of a service that is created, or of the service `own`.
pub(in crate::control) fn check(
    store: &Store,
    spec: &ServiceSpec,
    own: Option<&ServiceId>,
) -> Result<(), ControlError> {
    let ports = of(spec);
    let before = own
        .and_then(|own| store.service(own))
        .map(|service| &service.spec);
    // A service from before a limit can still be updated.
    if ports.len() > MAX_PORTS.max(before.map_or(0, |before| of(before).len())) {
        return refuse(format!(
            "a service can publish at most {MAX_PORTS} ports, not {}: every port of a range counts, once for each protocol",
            ports.len()
        ));
    }
    check_own_ports(store, ports)?;
    check_chosen_ports(store, ports, own)?;
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        check_dynamic_ports(store, ports, protocol, own)?;
    }
    check_allow_lists(store, subnets(spec), before.map_or(0, subnets))
}

fn of(spec: &ServiceSpec) -> &[PortConfig] {
    spec.endpoint
        .as_ref()
        .map_or(&[], |endpoint| &endpoint.ports)
}

fn refuse(message: String) -> Result<(), ControlError> {
    Err(ControlError::new(Code::InvalidArgument, message))
}

/// What the swarm itself listens on cannot be published: on every node its packets would go to the
/// service, and the swarm would lose its managers or its networks.
fn check_own_ports(store: &Store, ports: &[PortConfig]) -> Result<(), ControlError> {
    let managers = store.members().filter_map(|node| node.manager.as_ref());
    let of_managers: BTreeSet<u16> = managers.map(|manager| manager.addr.port()).collect();
    let of_nodes = store.cluster().map_or_default(Cluster::udp_ports);
    for config in ports {
        let port = config.published_port;
        let user = match config.protocol {
            Protocol::Tcp if of_managers.contains(&port) => "the swarm's managers",
            Protocol::Udp if of_nodes.contains(&port) => "the swarm's data path",
            Protocol::Tcp | Protocol::Udp | Protocol::Sctp => continue,
        };
        let text = format!("port '{port}' is already in use by {user}");
        return Err(ControlError::new(Code::InvalidArgument, text).because(Reason::PortInUse));
    }
    Ok(())
}

/// Refuses a port of the mesh that a task has on its node: the scheduler has chosen it, so no
/// specification names it.
fn check_chosen_ports(
    store: &Store,
    ports: &[PortConfig],
    own: Option<&ServiceId>,
) -> Result<(), ControlError> {
    let may_be_chosen = |port: &&PortConfig| {
        port.publish_mode == PublishMode::Ingress && DYNAMIC_PORTS.contains(&port.published_port)
    };
    let wanted: BTreeSet<_> = ports
        .iter()
        .filter(may_be_chosen)
        .map(PortConfig::published)
        .collect();
    if wanted.is_empty() {
        return Ok(());
    }
    let tasks = store.tasks();
    for task in tasks.filter(|task| !task.status.state.is_terminal() && Some(&task.service) != own)
    {
        if let Some(port) = task
            .host_ports()
            .find(|port| wanted.contains(&port.published()))
        {
            return Err(ControlError::from(Conflict::PortTaken {
                port: port.published_port,
                holder: task.service.clone(),
                name: task.service_annotations.name.clone(),
                mode: PublishMode::Host,
            }));
        }
    }
    Ok(())
}

/// Refuses more ports without a published number than the dynamic range has free. The service would
/// never get a task.
fn check_dynamic_ports(
    store: &Store,
    ports: &[PortConfig],
    protocol: Protocol,
    own: Option<&ServiceId>,
) -> Result<(), ControlError> {
    let numbers = ports
        .iter()
        .filter(|port| port.protocol == protocol)
        .map(|port| port.published_port);
    let wanted = numbers.clone().filter(|number| *number == 0).count();
    if wanted == 0 {
        return Ok(());
    }
    let named: BTreeSet<u16> = numbers.collect();
    let is_free = |number: &u16| {
        let holder = store.port_holder(protocol, *number);
        !named.contains(number) && holder.is_none_or(|holder| Some(&holder.id) == own)
    };
    let free = DYNAMIC_PORTS.filter(is_free).count();
    if wanted <= free {
        return Ok(());
    }
    let (first, last) = DYNAMIC_PORTS.into_inner();
    refuse(format!(
        "{wanted} {protocol} ports have no published port, and only {free} of the dynamic ports {first}-{last} are free: name the published ports"
    ))
}

fn subnets(spec: &ServiceSpec) -> usize {
    Rules::read(&spec.annotations.labels).map_or(0, |rules| rules.subnets())
}

/// Refuses allow-lists that grow from `before` to `wanted` subnets, beyond the limit of the swarm.
fn check_allow_lists(store: &Store, wanted: usize, before: usize) -> Result<(), ControlError> {
    if wanted <= before {
        return Ok(());
    }
    let stored: usize = store.services().map(|service| subnets(&service.spec)).sum();
    let all = stored + (wanted - before);
    if all <= MAX_ALLOWED_SUBNETS {
        return Ok(());
    }
    refuse(format!(
        "the swarm.traffic.allow labels of all services can have at most {MAX_ALLOWED_SUBNETS} subnets, not {all}"
    ))
}

#[cfg(test)]
mod tests {
    use alloc::{string::ToString as _, vec::Vec};
    use core::{net::Ipv4Addr, ops::RangeInclusive};

    use super::*;
    use crate::{
        fixtures::{port, publish, service_spec},
        testing::Cluster,
    };

    fn range(numbers: RangeInclusive<u16>, protocol: Protocol) -> Vec<PortConfig> {
        numbers
            .map(|number| PortConfig {
                protocol,
                ..port(number, number)
            })
            .collect()
    }

    fn publishing(name: &str, ports: &[PortConfig]) -> ServiceSpec {
        ServiceSpec {
            endpoint: Some(publish(ports)),
            ..service_spec(name, 0)
        }
    }

    fn refusal(cluster: &mut Cluster, spec: ServiceSpec) -> String {
        cluster.create(spec).unwrap_err().to_string()
    }

    #[test]
    fn large_ranges_are_accepted_beside_each_other_and_their_first_clash_is_named() {
        let mut cluster = Cluster::new(&["n1"]);
        let turn = [Protocol::Tcp, Protocol::Udp].map(|protocol| range(49_152..=65_535, protocol));
        cluster.create(publishing("turn", &turn.concat())).unwrap();
        let rtp = range(10_000..=49_151, Protocol::Udp);
        cluster.create(publishing("rtp", &rtp)).unwrap();
        let clashing = publishing("other", &range(40_000..=50_000, Protocol::Tcp));
        let text = refusal(&mut cluster, clashing);
        assert!(
            text.contains("port '49152' is already in use by service 'turn'"),
            "{text}"
        );
    }

    #[test]
    fn too_many_ports_of_one_service_are_refused_with_the_limit() {
        let both = [Protocol::Tcp, Protocol::Udp].map(|protocol| range(32_767..=65_535, protocol));
        let text = refusal(
            &mut Cluster::new(&["n1"]),
            publishing("all", &both.concat()),
        );
        assert!(text.contains("at most 65536 ports, not 65538"), "{text}");
    }

    #[test]
    fn ports_without_a_number_are_refused_unless_the_dynamic_range_has_room() {
        let mut cluster = Cluster::new(&["n1"]);
        let most = range(30_000..=32_000, Protocol::Tcp);
        cluster.create(publishing("most", &most)).unwrap();
        cluster.settle();
        let unnumbered: Vec<_> = (1..=768).map(|target| port(0, target)).collect();
        let text = refusal(&mut cluster, publishing("rest", &unnumbered));
        assert!(
            text.contains("only 767 of the dynamic ports 30000-32767"),
            "{text}"
        );
        let rest = cluster
            .create(publishing("rest", &unnumbered[1..]))
            .unwrap();
        cluster.settle();
        cluster.update(&rest, |spec| spec.task.force_update += 1);
        cluster.settle();
        let given = &cluster.service(&rest).endpoint.as_ref().unwrap().ports;
        assert!(
            given
                .iter()
                .map(|port| port.published_port)
                .eq(32_001..=32_767)
        );
    }

    #[test]
    fn allow_lists_beyond_the_limit_of_the_swarm_are_refused() {
        let restricted = |name, number, subnets: u32| {
            let mut spec = publishing(name, &[port(number, 80)]);
            let sources: Vec<_> = (0..subnets)
                .map(|bits| Ipv4Addr::from(bits).to_string())
                .collect();
            spec.annotations
                .labels
                .insert("swarm.traffic.allow".into(), sources.join(","));
            spec
        };
        let mut cluster = Cluster::new(&["n1"]);
        cluster.create(restricted("one", 81, 65_000)).unwrap();
        let text = refusal(&mut cluster, restricted("two", 82, 537));
        assert!(text.contains("at most 65536 subnets, not 65537"), "{text}");
        cluster.create(restricted("two", 82, 536)).unwrap();
    }
}
