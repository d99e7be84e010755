//! The swarm's labels that name its ingress addresses, and the nodes that may hold them.

use alloc::{format, string::String, vec::Vec};
use core::{net::IpAddr, str::FromStr};

use swarm_go::value::list;

use crate::{
    constraint::Constraint,
    types::{AddressReport, Labels, Node, PublishMode, Role, ServiceMode, ServiceSpec},
};

/// The label with at most one address of each family.
pub const ADDRESS: &str = "swarm.ingress-address";
/// The label with the constraints that a holder meets.
pub const CONSTRAINT: &str = "swarm.ingress-constraint";

/// A bad value of [`ADDRESS`] or [`CONSTRAINT`].
#[derive(Debug, thiserror::Error)]
pub enum Invalid {
    #[error("the ingress address {0:?} is not an address like 192.0.2.10, without a prefix")]
    Syntax(String),
    #[error("the ingress address {0} is not a routable unicast address")]
    NotUnicast(IpAddr),
    #[error("a swarm has one ingress address of each family, not {0} and {1}")]
    SameFamily(IpAddr, IpAddr),
    #[error("the ingress constraint {0:?}: {1}")]
    Constraint(String, <Constraint as FromStr>::Err),
}

fn entries<'l>(labels: &'l Labels, name: &str) -> impl Iterator<Item = &'l str> {
    list(labels.get(name).map_or("", String::as_str))
}

/// Reads one address.
pub fn parse(text: &str) -> Result<IpAddr, Invalid> {
    let address: IpAddr = text
        .trim()
        .parse()
        .map_err(|_| Invalid::Syntax(text.into()))?;
    let address = address.to_canonical();
    let is_special = match address {
        IpAddr::V4(it) => it.is_broadcast() || it.is_link_local(),
        IpAddr::V6(it) => it.is_unicast_link_local(),
    };
    if is_special || address.is_unspecified() || address.is_loopback() || address.is_multicast() {
        return Err(Invalid::NotUnicast(address));
    }
    Ok(address)
}

/// The addresses of a swarm with these labels.
pub fn addresses(labels: &Labels) -> Result<Vec<IpAddr>, Invalid> {
    let mut all: Vec<IpAddr> = Vec::new();
    for address in entries(labels, ADDRESS).map(parse) {
        let address = address?;
        if let Some(other) = all.iter().find(|it| it.is_ipv4() == address.is_ipv4()) {
            return Err(Invalid::SameFamily(*other, address));
        }
        all.push(address);
    }
    Ok(all)
}

/// The constraints of a swarm with these labels.
pub fn constraints(labels: &Labels) -> Result<Vec<Constraint>, Invalid> {
    let parse =
        |text: &str| (text.parse()).map_err(|error| Invalid::Constraint(text.into(), error));
    entries(labels, CONSTRAINT).map(parse).collect()
}

/// Checks the labels of the swarm.
pub(super) fn check(labels: &Labels) -> Result<(), String> {
    addresses(labels).map_err(|error| format!("label {ADDRESS}: {error}"))?;
    constraints(labels).map_err(|error| format!("label {CONSTRAINT}: {error}"))?;
    Ok(())
}

/// Whether the hooks of the nodes count. They exclude the nodes without one, so a worker's report
/// is not enough: a manager has a hook too, or no node within the constraints is excluded.
pub fn hooks_count(constraints: &[Constraint], reports: &[(&Node, &AddressReport)]) -> bool {
    let fits = |node: &Node| constraints.iter().all(|it| it.matches(node));
    let fitting = || reports.iter().filter(|it| fits(it.0)).map(|it| it.1);
    let mut managers = reports.iter().filter(|it| it.0.role_now() == Role::Manager);
    fitting().any(|it| it.has_hook)
        && (managers.any(|it| it.1.has_hook) || fitting().all(|it| it.has_hook || !it.is_on_link))
}

/// Judges a new address by the reports of the nodes that have probed for it.
pub fn check_free(
    address: IpAddr,
    constraints: &[Constraint],
    reports: &[(&Node, &AddressReport)],
) -> Result<(), String> {
    let fits = |node: &Node| constraints.iter().all(|it| it.matches(node));
    let fitting = || reports.iter().filter(|it| fits(it.0)).map(|it| it.1);
    // A cloud's network replies for every address.
    if hooks_count(constraints, reports) {
        return Ok(());
    }
    if let Some((_, found)) = reports.iter().find(|it| !it.1.rival.is_empty()) {
        let mac = &found.rival;
        let advice = if fitting().any(|it| it.has_hook) {
            ". In a cloud, give a manager a hook too, or select the nodes with one by --ingress-constraint"
        } else {
            ""
        };
        return Err(format!(
            "the ingress address {address} is in use: {mac} replies for it{advice}"
        ));
    }
    if fitting().any(|it| it.is_on_link) {
        return Ok(());
    }
    Err(
        if reports.iter().any(|it| it.1.is_on_link || it.1.has_hook) {
            format!(
                "no node that can hold the ingress address {address} meets the ingress constraint"
            )
        } else {
            format!(
                "the ingress address {address} is no host address in any node's subnet: choose one that is, or give the agents --ingress-address-hook"
            )
        },
    )
}

/// Warns of a `mode=host` port, unless its service has a task on every node that may hold an
/// address. `labels` are the swarm's.
pub fn host_port_warning(labels: &Labels, spec: &ServiceSpec) -> Option<String> {
    entries(labels, ADDRESS).next()?;
    let mut ports = spec.endpoint.as_ref()?.ports.iter();
    let port = ports.find(|it| it.publish_mode == PublishMode::Host && it.published_port != 0)?;
    let of_holders = constraints(labels).ok()?;
    let own = Constraint::parse_all(&spec.task.placement.constraints);
    let is_on_all =
        spec.mode == ServiceMode::Global && own.iter().all(|it| of_holders.contains(it));
    let (port, name) = (port.published_port, &spec.annotations.name);
    (!is_on_all).then(|| {
        format!(
            "WARNING: port {port} of {name} has mode=host, so the ingress address refuses it while its holder has no task of {name}: to serve it there, publish it without mode=host, which also keeps the client's address"
        )
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{EndpointSpec, PortConfig};

    #[test]
    fn a_host_port_gets_a_warning_if_a_holder_may_lack_its_task() {
        use {
            PublishMode::{Host, Ingress},
            ServiceMode::Global,
        };
        const ONE: ServiceMode = ServiceMode::Replicated { replicas: 1 };
        for (address, publish_mode, mode, constraint, warns) in [
            ("192.0.2.10", Host, ONE, None, true),
            ("192.0.2.10", Host, Global, Some("node.role==manager"), true),
            (
                "192.0.2.10",
                Host,
                Global,
                Some("node.role == worker"),
                false,
            ),
            ("192.0.2.10", Host, Global, None, false),
            ("192.0.2.10", Ingress, ONE, None, false),
            ("", Host, ONE, None, false),
        ] {
            let ports = [PortConfig {
                published_port: 80,
                publish_mode,
                ..PortConfig::default()
            }]
            .into();
            let endpoint = Some(EndpointSpec {
                ports,
                ..EndpointSpec::default()
            });
            let mut spec = ServiceSpec {
                mode,
                endpoint,
                ..ServiceSpec::default()
            };
            spec.task.placement.constraints = constraint.map(String::from).into_iter().collect();
            let labels = [(ADDRESS, address), (CONSTRAINT, "node.role==worker")];
            let labels = labels.map(|it| (it.0.into(), it.1.into())).into();
            let warning = host_port_warning(&labels, &spec);
            assert_eq!(warning.is_some(), warns, "{address} {constraint:?}");
        }
    }

    #[test]
    fn a_swarm_has_one_unicast_address_of_each_family() {
        for (text, expected) in [
            ("", Ok(0)),
            ("192.0.2.10, 2001:db8::a", Ok(2)),
            ("192.0.2.10,::ffff:192.0.2.11", Err("of each family")),
            ("192.0.2.10/24", Err("without a prefix")),
            ("224.0.0.18", Err("unicast")),
            ("fe80::1", Err("unicast")),
        ] {
            let found = addresses(&[(ADDRESS.into(), text.into())].into());
            match expected {
                Ok(count) => assert_eq!(found.unwrap().len(), count),
                Err(part) => assert!(format!("{}", found.unwrap_err()).contains(part), "{text}"),
            }
        }
    }

    #[test]
    fn a_workers_hook_alone_does_not_excuse_an_address_that_is_in_use() {
        let (mut manager, worker) = (crate::fixtures::node("n1"), crate::fixtures::node("n2"));
        manager.spec.role = Role::Manager;
        let report = |has_hook| AddressReport {
            is_on_link: true,
            has_hook,
            rival: "02:00:00:00:00:01".into(),
            ..AddressReport::default()
        };
        for (on_manager, constraint, is_accepted) in [
            (false, None, false),
            (true, None, true),
            (false, Some("node.role==worker"), true),
        ] {
            let constraints: Vec<Constraint> =
                constraint.iter().map(|it| it.parse().unwrap()).collect();
            let (first, second) = (report(on_manager), report(true));
            let reports = [(&manager, &first), (&worker, &second)];
            let checked = check_free([192, 0, 2, 10].into(), &constraints, &reports);
            assert_eq!(checked.is_ok(), is_accepted, "{checked:?}");
        }
    }
}
