//! The text of `import docker --dry-run`.

use super::objects::{Action, Object};
use super::plan::{Plan, Request};
use super::service::Candidate;
use super::volumes::Transfer;
pub(crate) use super::volumes::size;
use super::world::World;

pub(crate) fn text(world: &World, plan: &Plan, request: &Request) -> String {
    let moves = match (request.undo, request.selects_any()) {
        (true, _) => "Would give back to Docker, each line at once:",
        (false, true) => "Would move, each line at once:",
        (false, false) => "Would create, parked until --stack, --service or --all moves them:",
    };
    let groups = plan.groups.iter().map(|group| {
        let services: Vec<String> = group.services.iter().map(service).collect();
        services.join(", ")
    });
    let volumes = plan.groups.iter().flat_map(|group| &group.volumes);
    let volumes = volumes.filter(|it| !it.is_of_plugin);
    let anonymous = plan.groups.iter().flat_map(|group| &group.anonymous);
    let copies = (volumes.map(|it| transfer("volume", it)))
        .chain(anonymous.map(|it| transfer("an anonymous volume to", it)))
        .chain(plan.images.iter().map(|it| transfer("image", it)));
    let data = plan
        .services()
        .filter(|it| !it.data.is_empty())
        .map(|service| {
            let nodes = service.record.nodes.iter().map(|id| {
                world
                    .host(id)
                    .map_or_else(|| world.docker_name(id), |host| &host.name)
            });
            let nodes = nodes.collect::<Vec<_>>().join(", ");
            let nodes = if nodes.is_empty() {
                "no node yet"
            } else {
                &nodes
            };
            format!(
                "service {}: {} on {nodes}",
                service.name,
                service.data.join(", ")
            )
        });
    let text = [
        section("Would copy:", plan.objects.iter().filter_map(object)),
        section(moves, groups),
        section("With the services, would copy:", copies),
        section("Has data on a node:", data),
        section("Would differ:", plan.notes.iter().cloned()),
    ];
    let text = text.concat();
    if text.is_empty() {
        "Nothing to do.\n".to_owned()
    } else {
        text
    }
}

/// Nothing without lines.
pub(crate) fn section(title: &str, lines: impl IntoIterator<Item = String>) -> String {
    let lines: Vec<String> = lines.into_iter().collect();
    if lines.is_empty() {
        return String::new();
    }
    format!("{title}\n  {}\n", lines.join("\n  "))
}

/// `None` if it is refused.
pub(crate) fn object(Object { subject, action }: &Object) -> Option<String> {
    let details: Vec<String> = match action {
        Action::Refused(_) => return None,
        Action::CreateFile(..) => Vec::new(),
        Action::CompareSecret(..) => vec!["exists: its value must be the same".to_owned()],
        Action::CreateNetwork(network) => {
            let pools = network.ipam.config.iter().flatten();
            pools.map(|pool| pool.subnet.clone()).collect()
        }
        Action::AddLabels(_, labels) => {
            let labels = labels.iter();
            labels
                .map(|(key, value)| format!("label {key}={value}"))
                .collect()
        }
    };
    Some(detailed(subject, &details))
}

fn service(service: &Candidate) -> String {
    let ports = service
        .record
        .ports
        .iter()
        .filter(|it| it.published_port > 0);
    let ports = ports.map(|it| format!("{}/{}", it.published_port, it.protocol));
    detailed(&service.name, &ports.collect::<Vec<_>>())
}

fn detailed(subject: &str, details: &[String]) -> String {
    match details {
        [] => subject.to_owned(),
        _ => format!("{subject} ({})", details.join(", ")),
    }
}

fn transfer(kind: &str, it: &Transfer) -> String {
    format!(
        "{kind} {} on {} ({})",
        it.name,
        it.node_name,
        size(it.bytes)
    )
}
