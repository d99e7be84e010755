//! Reads the definitions of standalone containers, which `standalone` writes.

use serde::Deserialize;
use swarm_model::standalone::networking::Networking;

use super::{StateDir, StateError, read_json};

/// The directory with a file `ID.json` for each container.
pub(crate) const CONTAINERS_DIRECTORY: &str = "standalone";

/// The members of a definition that the executor's record lacks.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(crate) struct ContainerDefinition {
    pub(crate) name: String,
    pub(crate) networking: Networking,
}

impl StateDir {
    pub(crate) fn container_definition(
        &self,
        id: &str,
    ) -> Result<Option<ContainerDefinition>, StateError> {
        let directory = self.root.join(CONTAINERS_DIRECTORY);
        read_json(&directory.join(format!("{id}.json")))
    }
}
