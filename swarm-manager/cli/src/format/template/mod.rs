//! Templates of `--format`: Go's, with Docker's additional functions, over objects of the Engine
//! API.

mod functions;
mod zeros;

use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_go::template;
pub(crate) use swarm_go::template::{LABELS, Mode, TemplateError};

use functions::DockerFunctions;

/// A parsed template.
#[derive(Debug, Clone)]
pub(crate) struct Template(template::Template);

impl Template {
    /// Parses a template.
    pub(crate) fn parse(source: &str) -> Result<Self, TemplateError> {
        template::Template::parse(source, &DockerFunctions).map(Self)
    }

    /// Runs the template over an object that the server sent, which has the type `T`. A field that
    /// the server left out has the zero value of its type.
    pub(crate) fn execute_over<T: DeserializeOwned>(
        &self,
        mut object: Value,
    ) -> Result<String, TemplateError> {
        zeros::complete::<T>(&mut object);
        self.execute(&object, Mode::Rows)
    }

    /// The same for a container or an image, of which `swarm-api` has no type.
    pub(crate) fn execute_untyped(&self, mut object: Value) -> Result<String, TemplateError> {
        zeros::complete_untyped(&mut object);
        self.execute(&object, Mode::Rows)
    }

    /// Runs the template over `data`.
    pub(crate) fn execute(&self, data: &Value, mode: Mode) -> Result<String, TemplateError> {
        self.0.execute(data, mode, &DockerFunctions)
    }
}

#[cfg(test)]
mod tests;
