//! A dry run in a swarm that exists only in this process. A stack's objects are created in it with
//! the managers' own functions, so what a manager would refuse is found before the first request.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt::Display;

use serde::Serialize;
use swarm_api::network::{self, Ipam, NetworkCreate, NetworkResource};
use swarm_api::swarm::secret_config::FileSpec;
use swarm_api::swarm::service_spec::{ResolvedNetworks, ServiceSpec};
use swarm_manager_core::control::{create_file, create_network, create_service};
use swarm_model::error::ControlError;
use swarm_model::id::{FileId, NetworkId, Random};
use swarm_model::store::{Object, Store, Transaction};
use swarm_model::time::Timestamp;
use swarm_model::types::{self, FileKind};

use super::limits;
use crate::values::input::MIB;

/// The functions for objects return the change that creates one, and leave the store as it is.
pub(super) struct DryRun {
    store: Store,
    /// What the stack's name adds to those of its services.
    prefix: String,
    ids: Cell<u64>,
}

/// Identifiers need only differ.
struct Counter<'a>(&'a Cell<u64>);

impl Random for Counter<'_> {
    fn fill(&mut self, bytes: &mut [u8]) {
        self.0.set(self.0.get() + 1);
        let number = self.0.get().to_le_bytes().into_iter().cycle();
        bytes
            .iter_mut()
            .zip(number)
            .for_each(|(to, from)| *to = from);
    }
}

const NOW: Timestamp = Timestamp(0);

impl DryRun {
    pub(super) fn new(prefix: String, existing: &[NetworkResource]) -> Result<Self, String> {
        let mut swarm = Self {
            store: Store::default(),
            prefix,
            ids: Cell::new(0),
        };
        for network in existing.iter().filter(|it| it.scope == "swarm") {
            let request = NetworkCreate {
                name: network.name.clone(),
                driver: String::from("overlay"),
                ingress: network.ingress,
                ipam: Ipam {
                    config: network.ipam.config.clone(),
                    ..Ipam::default()
                },
                ..NetworkCreate::default()
            };
            // What this release cannot express or store is left to the managers.
            if let Ok(spec) = request.into_core() {
                drop(swarm.add_network(spec));
            }
        }
        if swarm.store.ingress_network().is_none() {
            let mut spec = types::NetworkSpec {
                ingress: true,
                ..types::NetworkSpec::default()
            };
            types::INGRESS_NETWORK.clone_into(&mut spec.annotations.name);
            swarm.add_network(spec)?;
        }
        Ok(swarm)
    }

    /// Takes for granted that an external network exists.
    pub(super) fn assume_network(&mut self, name: &str) -> Result<(), String> {
        if self.store.network_by_name(name).is_some() {
            return Ok(());
        }
        let mut spec = types::NetworkSpec::default();
        name.clone_into(&mut spec.annotations.name);
        self.add_network(spec)
    }

    /// Takes for granted that an external secret or config exists.
    pub(super) fn assume_file(&mut self, kind: FileKind, name: &str) -> Result<(), String> {
        if self.store.file_by_name(kind, name).is_some() {
            return Ok(());
        }
        let mut file = types::StoredFile {
            id: FileId::random(&mut Counter(&self.ids)),
            kind,
            ..types::StoredFile::default()
        };
        name.clone_into(&mut file.spec.annotations.name);
        self.apply(Transaction::new(NOW).create(Object::File(file)))
    }

    fn add_network(&mut self, spec: types::NetworkSpec) -> Result<(), String> {
        let network = types::Network {
            id: NetworkId::random(&mut Counter(&self.ids)),
            spec,
            ..types::Network::default()
        };
        self.apply(Transaction::new(NOW).create(Object::Network(network)))
    }

    pub(super) fn apply(&mut self, change: Transaction) -> Result<(), String> {
        let applied = self.store.apply(self.store.index() + 1, change);
        applied.map(drop).map_err(|error| error.to_string())
    }

    pub(super) fn network(&self, request: &NetworkCreate) -> Result<Transaction, String> {
        network::check_name(&request.name).map_err(refused)?;
        if request.is_local() {
            let text = "Driver \"bridge\" is not supported: the networks of a stack have the driver overlay";
            return Err(refused(text));
        }
        let spec = NetworkCreate::from_json(&body(request)?).and_then(NetworkCreate::into_core);
        let spec = spec.map_err(refused)?;
        if self.store.network_by_name(&request.name).is_some() {
            return Ok(Transaction::new(NOW));
        }
        let created = create_network(&self.store, spec, NOW, &mut Counter(&self.ids));
        Ok(created
            .map_err(|error| self.message(&request.name, &error))?
            .1)
    }

    pub(super) fn file(&self, kind: FileKind, request: &FileSpec) -> Result<Transaction, String> {
        let spec = FileSpec::from_json(&body(request)?).map_err(refused)?;
        let known = self.store.file_by_name(kind, &request.name);
        if known.is_some_and(|known| known.spec.data == spec.data) {
            return Ok(Transaction::new(NOW));
        }
        let created = create_file(&self.store, kind, spec, NOW, &mut Counter(&self.ids));
        Ok(created
            .map_err(|error| self.message(&request.name, &error))?
            .1)
    }

    pub(super) fn service(&self, mut request: ServiceSpec) -> Result<Transaction, String> {
        // One port of each protocol shows whether the API supports them all.
        let all = request.endpoint_spec.take().unwrap_or_default();
        let mut protocols = BTreeSet::new();
        let few = all.ports.iter().filter(|it| protocols.insert(&it.protocol));
        request.endpoint_spec.get_or_insert_default().ports = few.cloned().collect();
        ServiceSpec::from_json(&body(&request)?).map_err(refused)?;
        request.endpoint_spec = Some(all);
        let name = request.name.clone();
        let networks = self.identify(&mut request);
        let spec = request.into_core(&networks).map_err(refused)?;
        let created = create_service(&self.store, spec, NOW, &mut Counter(&self.ids));
        Ok(created.map_err(|error| self.message(&name, &error))?.1)
    }

    /// Sets the identifiers of a service's secrets and configs, and returns those of its networks.
    fn identify(&self, request: &mut ServiceSpec) -> ResolvedNetworks {
        for kind in [FileKind::Secret, FileKind::Config] {
            for (name, id) in file_references(request, kind) {
                let file = self.store.file_by_name(kind, name);
                *id = file.map_or_default(|file| file.id.to_string());
            }
        }
        let id = |name: &str| {
            Some((
                name.to_owned(),
                self.store.network_by_name(name)?.id.clone(),
            ))
        };
        request.network_targets().filter_map(id).collect()
    }

    /// A manager's message about the object `name`, without the identifiers that exist only here.
    fn message(&self, name: &str, error: &ControlError) -> String {
        let mut text = reworded(&error.message);
        for service in self.store.services() {
            let name = &service.spec.annotations.name;
            let key = name.strip_prefix(&self.prefix).unwrap_or(name);
            text = text.replace(&format!("'{name}' ({})", service.id), &format!("'{key}'"));
        }
        for network in self.store.networks() {
            text = text.replace(&format!(" ({})", network.id), "");
            text = text.replace(network.id.as_str(), &network.spec.annotations.name);
        }
        match text.strip_prefix("name ") {
            Some(rule) if rule.starts_with("must") => format!("the name {name:?} {rule}"),
            _ => text.replacen("invalid name,", &format!("invalid name {name:?}:"), 1),
        }
    }
}

/// The names and identifiers of the secrets or configs that a service refers to.
pub(crate) fn file_references(spec: &mut ServiceSpec, kind: FileKind) -> Vec<(&str, &mut String)> {
    let container = spec.task_template.container_spec.iter_mut();
    match kind {
        FileKind::Secret => container
            .flat_map(|container| &mut container.secrets)
            .map(|it| (it.secret_name.as_str(), &mut it.secret_id))
            .collect(),
        FileKind::Config => container
            .flat_map(|container| &mut container.configs)
            .map(|it| (it.config_name.as_str(), &mut it.config_id))
            .collect(),
    }
}

fn body(request: &impl Serialize) -> Result<Vec<u8>, String> {
    let body = serde_json::to_vec(request).map_err(refused)?;
    if body.len() > limits::REQUEST {
        let limit = limits::REQUEST / MIB;
        return Err(format!("is too large: the limit is {limit} MiB"));
    }
    Ok(body)
}

fn refused(refusal: impl Display) -> String {
    reworded(&refusal.to_string())
}

/// A message of the Engine API without the names of its types, which the author of a stack file
/// does not know.
pub(crate) fn reworded(message: &str) -> String {
    let text = message.split_once(" desc = ").map_or(message, |it| it.1);
    let types = [
        "ContainerSpec: ",
        "EndpointSpec: ",
        "TaskSpec: ",
        "TaskTemplate: ",
    ];
    let bare = types.iter().find_map(|name| text.strip_prefix(name));
    match text.split_once(' ') {
        Some((field, rest))
            if rest.contains("is not supported") && field.starts_with(char::is_uppercase) =>
        {
            rest.to_owned()
        }
        Some(_) | None => bare.unwrap_or(text).to_owned(),
    }
}
