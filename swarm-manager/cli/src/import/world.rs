//! What the two swarms and their nodes have.

use std::collections::BTreeMap;

use serde_json::Value;
use swarm_api::network::NetworkResource;
use swarm_api::swarm::extensions::volume_home::VolumeHome;
use swarm_api::swarm::{node::Node, secret_config::File, service::Service, task::Task};
use swarm_model::{
    agent_call::{Survey, SurveyedContainer, SurveyedVolume},
    types::FileKind,
};

/// What the Engine API of a manager lists.
#[derive(Clone, Debug, Default)]
pub(crate) struct Engine {
    pub(crate) nodes: Vec<Node>,
    /// Those of the swarm.
    pub(crate) networks: Vec<NetworkResource>,
    pub(crate) secrets: Vec<File>,
    pub(crate) configs: Vec<File>,
    /// Each with its specification as it was sent.
    pub(crate) services: Vec<(Service, Value)>,
    pub(crate) tasks: Vec<Task>,
    pub(crate) has_autolock: bool,
}

impl Engine {
    pub(crate) fn files(&self, kind: FileKind) -> &[File] {
        match kind {
            FileKind::Secret => &self.secrets,
            FileKind::Config => &self.configs,
        }
    }

    pub(crate) fn file(&self, kind: FileKind, name: &str) -> Option<&File> {
        self.files(kind).iter().find(|it| it.spec.name == name)
    }

    pub(crate) fn network(&self, reference: &str) -> Option<&NetworkResource> {
        let mut networks = self.networks.iter();
        networks.find(|it| it.id == reference || it.name == reference)
    }

    pub(crate) fn service(&self, name: &str) -> Option<&Service> {
        let mut services = self.services.iter().map(|it| &it.0);
        services.find(|it| it.spec.name == name)
    }

    pub(super) fn node(&self, id: &str) -> Option<&Node> {
        self.nodes.iter().find(|node| node.id == id)
    }

    pub(crate) fn tasks_of<'a>(&'a self, service: &'a str) -> impl Iterator<Item = &'a Task> {
        self.tasks.iter().filter(move |it| it.service_id == service)
    }
}

/// Whether a task has no container that runs or may still start.
pub(crate) fn has_stopped(task: &Task) -> bool {
    const ENDED: [&str; 6] = [
        "complete", "shutdown", "failed", "rejected", "remove", "orphaned",
    ];
    task.node_id.is_empty() || ENDED.contains(&task.status.state.as_str())
}

/// One of our nodes whose dockerd is in the swarm that is imported.
#[derive(Clone, Debug, Default)]
pub(crate) struct Host {
    pub(crate) id: String,
    pub(crate) name: String,
    pub(crate) survey: Survey,
}

impl Host {
    /// Docker's, whether they run or not.
    pub(super) fn containers(&self) -> impl Iterator<Item = &SurveyedContainer> {
        (self.survey.containers.iter()).chain(&self.survey.stopped_containers)
    }

    pub(super) fn volume(&self, name: &str) -> Option<&SurveyedVolume> {
        self.survey.volumes.iter().find(|it| it.name == name)
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct World {
    pub(crate) docker: Engine,
    pub(crate) own: Engine,
    /// The one on which the command runs is the first.
    pub(crate) hosts: Vec<Host>,
    /// Why our other nodes are no [`Host`], by name.
    pub(crate) absent: BTreeMap<String, String>,
    /// Those of our volumes.
    pub(crate) homes: Vec<VolumeHome>,
}

impl World {
    /// The home of a volume whose other copies our tasks do not use.
    pub(super) fn strict_home(&self, name: &str) -> Option<&VolumeHome> {
        self.homes
            .iter()
            .find(|it| it.name == name && it.requires_home())
    }

    pub(super) fn host(&self, docker_node: &str) -> Option<&Host> {
        let mut hosts = self.hosts.iter();
        hosts.find(|host| host.survey.docker_node == docker_node)
    }

    pub(super) fn docker_name<'a>(&'a self, docker_node: &'a str) -> &'a str {
        let node = self.docker.node(docker_node);
        node.map_or(docker_node, |node| &node.description.hostname)
    }
}
