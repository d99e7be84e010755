//! `/containers/{id}/attach` and `/resize`: their parameters, and when they are refused.

use std::collections::BTreeMap;

use super::{Container, Phase, detach::DetachKeys};
use crate::{
    HttpError,
    logs::{LogSource, flag},
};

/// What a client wants of a container's streams.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AttachOptions {
    /// First what is in the log.
    pub logs: bool,
    /// The output from now on.
    pub stream: bool,
    /// Whether the client sends input.
    pub stdin: bool,
    /// Whether it wants standard output.
    pub stdout: bool,
    /// Whether it wants standard error.
    pub stderr: bool,
    /// They have an effect only with a terminal.
    pub detach_keys: DetachKeys,
}

impl AttachOptions {
    /// Reads the parameters of the request.
    pub fn from_query(query: &BTreeMap<String, String>) -> Result<Self, HttpError> {
        let keys = query.get("detachKeys").map_or("", String::as_str);
        let invalid = |_| HttpError::invalid(format!("Invalid detach keys ({keys}) provided"));
        Ok(Self {
            logs: flag(query, "logs"),
            stream: flag(query, "stream"),
            stdin: flag(query, "stdin"),
            stdout: flag(query, "stdout"),
            stderr: flag(query, "stderr"),
            detach_keys: DetachKeys::parse(keys).map_err(invalid)?,
        })
    }

    /// Whether the client wants this stream.
    pub fn wants(&self, source: LogSource) -> bool {
        match source {
            LogSource::Stdout => self.stdout,
            LogSource::Stderr => self.stderr,
        }
    }
}

/// Refuses `action`, which is `attach` or `exec`, on a container that is paused or restarting.
/// `reference` is what the client has called the container.
pub fn check_ready(container: &Container, reference: &str, action: &str) -> Result<(), HttpError> {
    let phase = container.standalone.as_ref().map(|it| &it.phase);
    let reason = match phase {
        Some(Phase::Paused) => format!("paused, unpause the container before {action}"),
        Some(Phase::Restarting) => "restarting, wait until the container is running".to_owned(),
        Some(Phase::Normal | Phase::Removing | Phase::Dead) | None => return Ok(()),
    };
    // Docker's two messages differ in their first letter.
    let subject = if action == "exec" {
        "Container"
    } else {
        "container"
    };
    Err(HttpError::new(
        409,
        format!("{subject} {reference} is {reason}"),
    ))
}

/// Height and width in the parameters of a resize.
pub fn terminal_size(query: &BTreeMap<String, String>) -> Result<[u16; 2], HttpError> {
    let size = |name: &'static str| {
        let text = query.get(name).map_or("", String::as_str);
        text.parse()
            .map_err(|_| HttpError::invalid_value(name, text))
    };
    Ok([size("h")?, size("w")?])
}
