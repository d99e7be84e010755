//! Carries the rules of `DOCKER-USER` over to a service's allow-lists, or refuses to move it.

use swarm_api::swarm::endpoint::PortConfig;
use swarm_model::{
    import::Stage,
    labels::traffic::{self, LOOPBACK},
    netfilter::{DOCKER_USER, Publication, Ruleset},
    requests::Advice,
    types::Protocol,
};

use super::service::Candidate;
use super::world::{Host, World};

/// The longest list that a label gets. A longer one is not what an operator would have written.
const MAX_SUBNETS: usize = 64;

/// The nodes whose `DOCKER-USER` has rules, and the others with `None`.
pub(super) type Chains<'a> = Vec<(&'a Host, Option<Ruleset>)>;

pub(super) fn chains(world: &World) -> Chains<'_> {
    let chains = world.hosts.iter().map(|host| {
        let ruleset = Ruleset::parse(&host.survey.firewall);
        (host, ruleset.has_docker_user_rules().then_some(ruleset))
    });
    chains.collect()
}

/// Gives each port without an allow-list the one that the rules amount to.
pub(super) fn carry_over(service: &mut Candidate, chains: &Chains<'_>) {
    if service.stage == Stage::Moved {
        return;
    }
    for port in service.record.ports.clone() {
        let label = traffic::port_label(port.published_port, &port.protocol);
        if traffic::has_allow_list(&service.spec.labels, port.published_port, &port.protocol) {
            continue;
        }

        let name = format!("{}/{}", port.published_port, port.protocol);
        match admitted(service, &port, chains) {
            Ok(None) => {}
            Ok(Some(list)) => {
                service.notes.push(format!(
                    "the rules in {DOCKER_USER} become the label {label}={list}"
                ));
                service.spec.labels.insert(label, list);
            }
            Err(reason) => {
                let command = Advice::new(
                    "docker service update --label-add {} {}",
                    [&format!("{label}=CLIENTS"), &service.name],
                );
                service.refusals.push(format!(
                    "its port {name} would lose rules of {DOCKER_USER}: {reason}. Name its clients with `{command}`, or 0.0.0.0/0,::/0 for a public port"
                ));
                return;
            }
        }
    }
}

/// The list on which all nodes that publish a port agree. `None` if they admit everybody.
fn admitted(
    service: &Candidate,
    port: &PortConfig,
    chains: &Chains<'_>,
) -> Result<Option<String>, String> {
    let is_meshed = port.publish_mode != "host";
    let Some(publication) = publication(port, is_meshed) else {
        return Ok(None);
    };
    let runs_it = |host: &Host| service.record.nodes.contains(&host.survey.docker_node);
    let mut first: Option<(&Host, Option<String>)> = None;

    for (host, ruleset) in chains.iter().filter(|(host, _)| is_meshed || runs_it(host)) {
        let found = ruleset.as_ref();
        let found = found.and_then(|rules| rules.docker_user(publication, &host.survey.topology));
        let list = found.map(|found| {
            let is_too_long = found.admitted.len() > MAX_SUBNETS;
            if let Some(rule) = found
                .lost_rule
                .or_else(|| is_too_long.then_some(found.rule))
            {
                return Err(format!(
                    "no allow-list can replace `{rule}` on {}",
                    host.name
                ));
            }
            let subnets: Vec<String> = found.admitted.iter().map(ToString::to_string).collect();
            Ok(if subnets.is_empty() {
                LOOPBACK.to_owned()
            } else {
                subnets.join(",")
            })
        });

        let list = list.transpose()?;
        let (other, known) = first.get_or_insert_with(|| (host, list.clone()));
        if *known != list {
            return Err(format!(
                "{} and {} admit different clients",
                other.name, host.name
            ));
        }
    }

    let list = first.and_then(|(_, list)| list);
    if list.is_some() && port.published_port == 0 {
        return Err("the port has no fixed number".to_owned());
    }
    Ok(list)
}

fn publication(port: &PortConfig, is_meshed: bool) -> Option<Publication> {
    let [published, target] = [port.published_port, port.target_port].map(u16::try_from);
    Some(Publication {
        protocol: if port.protocol == "udp" {
            Protocol::Udp
        } else {
            Protocol::Tcp
        },
        port: published.ok()?,
        translated_port: if is_meshed { published } else { target }.ok()?,
    })
}
