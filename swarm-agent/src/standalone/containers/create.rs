//! Creates a container. A creation that fails leaves nothing but named volumes, as in Docker.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use swarm_agent_engine_api::HostError;
use swarm_agent_executor::{self as executor, ContainerId, ContainerSetup};
use swarm_api::{
    HttpError,
    container::create::{ContainerCreate, ContainerCreated},
};
use swarm_executor_base::sys::random::random;
use swarm_model::{
    labels::{review, table::Kind},
    local_networks::BRIDGE_NETWORK,
    logs::driver::with_default,
    standalone::{Definition, restart::Supervision, runtime::Namespace},
    types::{LogDriver, Mount, MountKind, NetworkDriver},
};
use tracing::warn;

use super::{
    Change, Containers, Entry, connect::allow_lists, error::container_error, store::Record,
};
use crate::cluster::membership::failed_text;

impl Containers {
    /// Creates a container of an image that is on this host.
    pub(crate) async fn create(
        &self,
        name: Option<String>,
        mut request: ContainerCreate,
    ) -> Result<ContainerCreated, HostError> {
        let log = &mut request.host_config.log_config;
        let own = LogDriver {
            name: log.kind.clone(),
            options: log.config.clone(),
        };
        let driver = with_default(Some(own), self.log_driver.as_ref()).unwrap_or_default();
        (log.kind, log.config) = (driver.name, driver.options);
        let (definition, mut warnings) = request.definition()?;
        // Not in `definition`, which also reads the requests that earlier releases have stored.
        review::check(Kind::Container, &request.labels).map_err(HttpError::invalid)?;
        review::check_added(Kind::Container, &request.labels, |_| false)
            .map_err(HttpError::invalid)?;
        let bypass = self.bypassing_driver(&definition);
        warnings.extend(review::container_warnings(&definition, bypass.as_ref()));
        let bytes = random()
            .map_err(|error| failed_text("cannot generate an identifier", &error.to_string()))?;
        let id = ContainerId::from_random(bytes);
        let name = match name {
            Some(name) => self.reserve(&name, &id).map(|()| name)?,
            None => self.reserve_any(&id, [bytes[0], bytes[1]])?,
        };
        let record = Record {
            name: name.clone(),
            request,
            ..Record::default()
        };
        match self.make(&id, record, definition).await {
            Ok(entry) => {
                let entry = Arc::new(entry);
                self.index().entries.insert(id.clone(), Arc::clone(&entry));
                self.reserve_addresses();
                self.notify(&entry, Change::Created);
                warnings.extend(self.executor.warnings(&id));
                warnings.extend(allow_lists(&entry).err().map(|error| {
                    format!("the published ports are closed, because of the image's {error}")
                }));
                let id = id.to_string();
                Ok(ContainerCreated { id, warnings })
            }
            Err(error) => {
                self.undo_creation(&id).await;
                self.release(&name);
                Err(error)
            }
        }
    }

    /// The driver of one of the container's networks that bypasses the data path.
    fn bypassing_driver(&self, definition: &Definition) -> Option<NetworkDriver> {
        let endpoints = definition.networking.endpoints.iter();
        let networks = endpoints.filter_map(|it| self.networks.resolve(&it.network));
        let mut drivers = networks.map(|(id, _)| self.networks.driver(&id));
        drivers.find(NetworkDriver::bypasses_data_path)
    }

    async fn make(
        &self,
        id: &ContainerId,
        mut record: Record,
        mut definition: Definition,
    ) -> Result<Entry, HostError> {
        record.named_volumes = volume_names(&definition.spec.mounts);
        self.inherit_mounts(&mut definition, &mut record).await?;
        let shared = self.resolve_shared(&mut definition, &mut record).await?;
        if definition.publish_all {
            let image = self.executor.find_image(&definition.spec.image).await;
            definition.publish_exposed(&image.map_err(container_error)?.exposed_ports);
        }
        for endpoint in &mut definition.networking.endpoints {
            if let Some((_, name)) = self.networks.resolve(&endpoint.network) {
                endpoint.network = name;
            }
        }
        if shared.is_none() {
            self.networks.check(&definition.networking)?;
        }
        record.networking = definition.networking.clone();
        self.sort_networks(&mut record);
        record
            .domain_name
            .clone_from(&definition.runtime.domain_name);
        record.supervision = Supervision {
            policy: definition.restart,
            auto_remove: definition.auto_remove,
            ..Supervision::default()
        };
        let setup = self.setup(id, &record.name, definition, shared);
        self.store.save(id, &record).await?;
        let created = self.executor.create(id, &setup).await;
        created.map_err(container_error)?;
        let made = self.executor.inspect(id).await.map_err(container_error)?;
        Ok(Entry::new(record, made))
    }

    /// Gives the networks of a container that does not run their order for its next start.
    pub(super) fn sort_networks(&self, record: &mut Record) {
        let mode = match record.request.host_config.network_mode.as_str() {
            "" | "default" => BRIDGE_NETWORK,
            mode => mode,
        };
        let name = self.networks.resolve(mode).map(|(_, name)| name);
        record.networking.sort(name.as_deref().unwrap_or(mode));
    }

    /// A container that cannot be deleted now keeps its record, so that the next agent lists it.
    async fn undo_creation(&self, id: &ContainerId) {
        let undone = match self.executor.delete(id, true).await {
            Ok(()) | Err(executor::Error::NoSuchContainer { .. }) => self.store.remove(id),
            Err(error) => Err(container_error(error)),
        };
        if let Err(error) = undone {
            warn!(container = %id, %error, "cannot undo a creation that failed");
        }
    }

    /// Adds the mounts of `--volumes-from` where the container has none of its own.
    async fn inherit_mounts(
        &self,
        definition: &mut Definition,
        record: &mut Record,
    ) -> Result<(), HostError> {
        // Of two containers with a mount at one path, the later wins.
        for from in definition.volumes_from.iter().rev() {
            let other = self.dependency(&from.container).await?;
            record.named_volumes.extend(match self.get(&other.id) {
                Some(entry) => entry.read(|state| state.record.named_volumes.clone()),
                None => volume_names(&other.spec.mounts),
            });
            let own = &mut definition.spec.mounts;
            for mut mount in other.spec.mounts {
                let is_taken = own.iter().any(|own| own.target == mount.target);
                if !is_taken && !matches!(mount.kind, MountKind::Tmpfs(_)) {
                    mount.read_only |= from.read_only;
                    own.push(mount);
                }
            }
        }
        Ok(())
    }

    /// Replaces the names of the containers whose namespaces are shared with their identifiers,
    /// which a rename does not change. Returns the one whose network is shared.
    async fn resolve_shared(
        &self,
        definition: &mut Definition,
        record: &mut Record,
    ) -> Result<Option<executor::Container>, HostError> {
        let host = &mut record.request.host_config;
        for (namespace, mode) in [
            (&mut definition.runtime.pid, &mut host.pid_mode),
            (&mut definition.runtime.ipc, &mut host.ipc_mode),
        ] {
            if let Namespace::Container(reference) = namespace {
                *reference = self.dependency(reference).await?.id.to_string();
                *mode = format!("container:{reference}");
            }
        }
        let Some(reference) = &mut definition.networking.shared_with else {
            return Ok(None);
        };
        let other = self.dependency(reference).await?;
        *reference = other.id.to_string();
        Ok(Some(other))
    }

    /// A missing one is no 404: the client would take that for a missing image.
    async fn dependency(&self, reference: &str) -> Result<executor::Container, HostError> {
        use executor::Error::{InvalidContainerId, NoSuchContainer};
        match self.referenced(reference).await {
            Err(NoSuchContainer { .. } | InvalidContainerId { .. }) => {
                Err(HttpError::invalid(format!("No such container: {reference}")).into())
            }
            found => found.map_err(container_error),
        }
    }

    fn setup(
        &self,
        id: &ContainerId,
        name: &str,
        definition: Definition,
        shared: Option<executor::Container>,
    ) -> ContainerSetup {
        let mut spec = definition.spec;
        let mut endpoints = definition.networking.endpoints.iter();
        let mut host_network = endpoints.any(|endpoint| endpoint.network == "host");
        let mut netns = Some(self.networks.namespace_path(id));
        let mut netns_sysctls = BTreeMap::new();
        if let Some(other) = shared {
            (netns, host_network) = (other.netns, other.host_network);
            spec.hostname = other.spec.hostname;
            if spec.hostname.is_empty() && !host_network {
                other.id.short().clone_into(&mut spec.hostname);
            }
        } else if !host_network {
            let is_of_netns = |name: &String, _: &mut String| name.starts_with("net.");
            netns_sysctls.extend(spec.sysctls.extract_if(.., is_of_netns));
        }
        ContainerSetup {
            spec,
            resources: definition.resources,
            name: name.to_owned(),
            netns,
            netns_sysctls,
            host_network,
            log_driver: definition.log_driver,
            standalone: Some(definition.runtime),
            ..ContainerSetup::default()
        }
    }
}

/// The volumes among mounts that have a name.
pub(super) fn volume_names(mounts: &[Mount]) -> BTreeSet<String> {
    let name = |mount: &Mount| match &mount.kind {
        MountKind::Volume(volume) if !volume.source.is_empty() => Some(volume.source.clone()),
        MountKind::Volume(_) | MountKind::Bind(_) | MountKind::Tmpfs(_) => None,
    };
    mounts.iter().filter_map(name).collect()
}
