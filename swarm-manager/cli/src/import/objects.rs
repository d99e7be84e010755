//! What is copied at once, because none of it runs: networks, secrets, configs and node labels.

use ipnet::IpNet;
use serde_json::json;
use swarm_api::network::{NetworkCreate, NetworkResource, VNI_OPTION, local};
use swarm_api::swarm::secret_config::{File, FileSpec};
use swarm_model::labels::table::IMPORT_ID;
use swarm_model::types::{FileKind, Labels};

use super::plugins;
use super::world::{Engine, Host, World};

/// Our nodes have no engine labels, so Docker's become node labels with this prefix.
pub(super) const ENGINE_PREFIX: &str = "engine.";

#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    CreateNetwork(Box<NetworkCreate>),
    /// With the ID in Docker, by which a secret's value is found.
    CreateFile(FileKind, String, FileSpec),
    /// Updates our secret of the same name, which fails unless the value is the same.
    CompareSecret(String, FileSpec),
    /// By our ID of the node.
    AddLabels(String, Labels),
    Refused(String),
}

/// Something that our swarm does not have yet.
#[derive(Clone, Debug)]
pub(crate) struct Object {
    /// Its kind and name: `network proxy`.
    pub(crate) subject: String,
    pub(crate) action: Action,
}

pub(super) fn networks_and_files(world: &World) -> Vec<Object> {
    let mut objects = Vec::new();
    let mut add = |kind: &str, name: &str, action: Result<Option<Action>, String>| {
        let action = action.unwrap_or_else(|reason| Some(Action::Refused(reason)));
        let subject = format!("{kind} {name}");
        objects.extend(action.map(|action| Object { subject, action }));
    };
    for it in &world.docker.networks {
        if !it.ingress && local::find(&it.name).is_none() {
            add("network", &it.name, network(it, world));
        }
    }
    for kind in [FileKind::Secret, FileKind::Config] {
        for it in world.docker.files(kind) {
            add(kind.name(), &it.spec.name, file(kind, it, &world.own));
        }
    }
    objects
}

fn subnets(network: &NetworkResource) -> Vec<IpNet> {
    let pools = network.ipam.config.iter().flatten();
    pools.filter_map(|pool| pool.subnet.parse().ok()).collect()
}

fn network(docker: &NetworkResource, world: &World) -> Result<Option<Action>, String> {
    let own = &world.own;
    let given = plugins::given_options(docker, &world.docker).or(docker.options.as_ref());
    let mut options = given.cloned().unwrap_or_default();
    options.remove(VNI_OPTION);
    let mut request = NetworkCreate {
        name: docker.name.clone(),
        driver: docker.driver.clone(),
        scope: docker.scope.clone(),
        internal: docker.internal,
        attachable: docker.attachable,
        labels: docker.labels.clone().unwrap_or_default(),
        ..NetworkCreate::default()
    };
    let has_own_addresses = docker.config_from.network.is_empty();
    if has_own_addresses {
        (request.ipam, request.options) = (docker.ipam.clone(), options);
        request.enable_ipv6 = docker.enable_ipv6.then_some(true);
        // Before API 1.48 `EnableIPv4` is missing.
        let wanted = subnets(docker);
        let is_ipv6_only = !wanted.is_empty() && wanted.iter().all(|it| it.addr().is_ipv6());
        request.enable_ipv4 = is_ipv6_only.then_some(false);
    } else {
        request.config_from = Some(docker.config_from.clone());
    }
    let checked = NetworkCreate::from_json(json!(request).to_string().as_bytes());
    (checked.and_then(NetworkCreate::into_core)).map_err(|error| error.to_string())?;
    let wanted = subnets(docker)
        .into_iter()
        .filter(|_| has_own_addresses)
        .collect::<Vec<_>>();
    if let Some(found) = own.network(&docker.name) {
        let facts = |it: &NetworkResource| (it.internal, it.attachable);
        let is_same = plugins::have_same_drivers(found, docker)
            && facts(found) == facts(docker)
            && wanted.iter().all(|it| subnets(found).contains(it));
        let differs = "this swarm has a network of that name with other settings: remove it";
        return is_same.then_some(None).ok_or_else(|| differs.to_owned());
    }
    plugins::check_network(docker, world)?;
    for other in &own.networks {
        let overlaps = |a: &&IpNet| {
            subnets(other)
                .iter()
                .any(|b| a.contains(b) || b.contains(*a))
        };
        if let Some(subnet) = wanted.iter().find(overlaps) {
            let name = &other.name;
            return Err(format!(
                "its subnet {subnet} overlaps with this swarm's network {name}: give that another one"
            ));
        }
    }
    Ok(Some(Action::CreateNetwork(Box::new(request))))
}

fn file(kind: FileKind, docker: &File, own: &Engine) -> Result<Option<Action>, String> {
    let mut spec = docker.spec.clone();
    FileSpec::from_json(json!(spec).to_string().as_bytes()).map_err(|error| error.to_string())?;
    let found = own.file(kind, &spec.name).map(|it| &it.spec);
    if kind == FileKind::Secret {
        if let Some(found) = found {
            spec.labels.clone_from(&found.labels);
        }
        spec.labels.insert(IMPORT_ID.to_owned(), docker.id.clone());
    }
    match found {
        None => Ok(Some(Action::CreateFile(kind, docker.id.clone(), spec))),
        Some(found)
            if (&found.data, &found.templating, &found.driver)
                != (&spec.data, &spec.templating, &spec.driver) =>
        {
            Err("this swarm has one of that name with other content".to_owned())
        }
        Some(found) if kind == FileKind::Config || found.labels == spec.labels => Ok(None),
        Some(_) => Ok(Some(Action::CompareSecret(docker.id.clone(), spec))),
    }
}

/// The labels that a node lacks. One that it has with another value stays, and is added to `notes`.
pub(super) fn node_labels(
    world: &World,
    host: &Host,
    mut wanted: Labels,
    notes: &mut Vec<String>,
) -> Option<Object> {
    let (docker, own) = (
        world.docker.node(&host.survey.docker_node)?,
        world.own.node(&host.id)?,
    );
    let subject = format!("node {}", host.name);
    let of_engine = docker.description.engine.labels.iter();
    wanted.extend(of_engine.map(|(key, value)| (format!("{ENGINE_PREFIX}{key}"), value.clone())));
    wanted.extend(docker.spec.labels.clone());
    for (what, there, here) in [
        ("role", &docker.spec.role, &own.spec.role),
        (
            "availability",
            &docker.spec.availability,
            &own.spec.availability,
        ),
    ] {
        if there != here {
            notes.push(format!(
                "{subject}: its {what} is {there} in Docker, and {here} here"
            ));
        }
    }
    wanted.retain(|key, value| {
        let found = own.spec.labels.get(key);
        if let Some(found) = found.filter(|found| *found != value) {
            notes.push(format!(
                "{subject}: the label {key} stays {found:?}; Docker has {value:?}"
            ));
        }
        found.is_none()
    });
    let action = (!wanted.is_empty()).then(|| Action::AddLabels(host.id.clone(), wanted))?;
    Some(Object { subject, action })
}
