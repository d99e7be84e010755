//! The request and the reply of `SecretProvider.GetSecret`, as in SwarmKit's `manager/drivers`.

use alloc::{format, string::String, vec::Vec};

use base64::{Engine as _, engine::general_purpose::STANDARD};
use serde::Serialize;
use serde_json::{Map, Value};
use swarm_model::{
    agent_call::{PluginFailure, PluginFault, PluginMethod},
    limits::MAX_SECRET_BYTES,
    types::{
        Annotations, EndpointMode, EndpointSpec, FileData, Labels, PortConfig, Protocol,
        PublishMode, Task,
    },
};

/// What a plugin learns about a secret and its task. Go omits the members with a zero value.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[serde(transparent)]
pub struct Request(Value);

impl Request {
    pub(super) fn new(secret: &Annotations, task: &Task) -> Self {
        let (service, container) = (&task.service_annotations, &task.spec.container);
        let endpoint = task.endpoint.as_ref().map(|it| endpoint(&it.spec));
        Self(object([
            ("SecretName", secret.name.as_str().into()),
            ("SecretLabels", labels(&secret.labels)),
            ("ServiceHostname", container.hostname.as_str().into()),
            ("ServiceID", task.service.as_str().into()),
            ("ServiceName", service.name.as_str().into()),
            ("ServiceLabels", labels(&service.labels)),
            ("TaskID", task.id.as_str().into()),
            ("TaskName", task.container_name().into()),
            ("TaskImage", container.image.as_str().into()),
            ("NodeID", task.node.as_str().into()),
            ("ServiceEndpointSpec", endpoint.into()),
        ]))
    }
}

fn object<const N: usize>(members: [(&str, Value); N]) -> Value {
    let is_zero = |value: &Value| {
        value.is_null()
            || *value == ""
            || *value == 0
            || value.as_array().is_some_and(Vec::is_empty)
    };
    let members = members.into_iter();
    members.filter(|(_, value)| !is_zero(value)).collect()
}

fn labels(labels: &Labels) -> Value {
    if labels.is_empty() {
        return Value::Null;
    }
    labels.clone().into_iter().collect()
}

/// Enums have the numbers of SwarmKit's protocol buffers.
fn endpoint(spec: &EndpointSpec) -> Value {
    let mode = match spec.mode {
        EndpointMode::Vip => 0,
        EndpointMode::DnsRoundRobin => 1,
    };
    let ports = spec.ports.iter().map(port).collect();
    object([("Mode", mode.into()), ("Ports", ports)])
}

fn port(port: &PortConfig) -> Value {
    let protocol = match port.protocol {
        Protocol::Tcp => 0,
        Protocol::Udp => 1,
        Protocol::Sctp => 2,
    };
    let mode = match port.publish_mode {
        PublishMode::Ingress => 0,
        PublishMode::Host => 1,
    };
    object([
        ("Name", port.name.as_str().into()),
        ("Protocol", protocol.into()),
        ("TargetPort", port.target_port.into()),
        ("PublishedPort", port.published_port.into()),
        ("PublishMode", mode.into()),
    ])
}

/// The value in a plugin's reply. An error is stored with the task, so it quotes no part of the
/// reply. `DoNotReuse` needs no check, because no value is ever given to a second task.
pub fn value_in(plugin: &str, reply: &Map<String, Value>) -> Result<FileData, PluginFailure> {
    let invalid = |reason: &str| {
        let (method, reason) = (PluginMethod::GetSecret, format!("invalid reply: {reason}"));
        PluginFailure::new(PluginFault::Unknown, plugin, method, &reason)
    };
    // Go's decoder ignores the case of names, and line breaks in base64.
    let mut members = reply.iter();
    let found = members.find(|(name, _)| name.eq_ignore_ascii_case("Value"));
    let text = found.and_then(|(_, value)| value.as_str());
    let text = text.ok_or_else(|| invalid("it has no Value"))?;
    let value = STANDARD.decode(text.replace(['\r', '\n'], "")).ok();
    let value = value.ok_or_else(|| invalid("Value is not base64"))?;
    if !(1..MAX_SECRET_BYTES).contains(&value.len()) {
        return Err(invalid(&format!(
            "Value must be larger than 0 and less than {MAX_SECRET_BYTES} bytes"
        )));
    }
    Ok(value.into())
}
