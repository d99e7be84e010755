//! This host's BuildKit, and what it needs of the image store and the networks.

use std::{path::Path, sync::Arc};

use async_trait::async_trait;
use swarm_agent_build::{BuildKit, Node};
use swarm_agent_engine_api::{Builder, HostError};
use swarm_agent_executor::{APPARMOR_PROFILE, ContainerId, Error, ImageReference};
use swarm_model::{
    labels::traffic::Rules,
    local_networks::BRIDGE_NETWORK,
    standalone::networking::{EndpointConfig, Networking},
    types::ContainerSpec,
};

use super::LocalHost;
use crate::{cluster::membership::failed, config::build, standalone::networks::Client};

/// There must be only one in an agent.
pub(super) fn new(host: LocalHost) -> Arc<dyn Builder> {
    let options = &host.member.parts().options;
    let (source, config) = (build::source(options), build::daemon_config(options));
    Arc::new(BuildKit::new(source, config, Arc::new(host)))
}

#[async_trait]
impl Node for LocalHost {
    async fn keep_image(&self, name: &str) -> Result<(), HostError> {
        match self.executor().keep_image(name).await {
            // A build may be what replaces a broken image.
            Ok(()) | Err(Error::NoSuchImage { .. } | Error::UnusableImage { .. }) => Ok(()),
            Err(error) => Err(failed("cannot keep the image that has the tag", &error)),
        }
    }

    async fn image_id(&self, digest: &str) -> Result<Option<String>, HostError> {
        match self.executor().find_image(digest).await {
            Ok(image) => Ok(Some(image.config_digest)),
            Err(Error::NoSuchImage { .. }) => Ok(None),
            Err(error) => Err(failed("cannot read the built image", &error)),
        }
    }

    async fn mark_pushed(&self, name: &ImageReference, digest: &str) -> Result<(), HostError> {
        let marked = self.operations()?.mark_pushed(name, digest).await;
        marked.map_err(|error| failed("cannot record the push", &error))
    }

    async fn apparmor_profile(&self) -> Result<Option<String>, HostError> {
        let runtime = self.executor().runtime().await;
        let runtime = runtime.map_err(|error| failed("cannot start buildkitd", &error))?;
        Ok(runtime.apparmor.then(|| APPARMOR_PROFILE.to_owned()))
    }

    async fn connect_step(&self, id: &str, namespace: &Path) -> Result<(), HostError> {
        let id = step_id(id)?;
        let endpoint = EndpointConfig {
            network: BRIDGE_NETWORK.to_owned(),
            ..EndpointConfig::default()
        };
        let client = Client {
            exposed: Vec::new(),
            has_net_admin: false,
            allowed: Rules::default(),
            name: id.to_string(),
            id,
            spec: ContainerSpec::default(),
            domain_name: String::new(),
            networking: Networking {
                endpoints: vec![endpoint],
                ..Networking::default()
            },
        };
        self.networks.connect_namespace(&client, namespace).await
    }

    async fn disconnect_step(&self, id: &str) -> Result<(), HostError> {
        self.networks.disconnect(&step_id(id)?).await
    }
}

/// BuildKit's own identifiers have the form of those of tasks.
fn step_id(id: &str) -> Result<ContainerId, HostError> {
    let id = ContainerId::new(format!("buildkit-{id}"));
    id.map_err(|error| failed("cannot connect a build step", &error))
}
