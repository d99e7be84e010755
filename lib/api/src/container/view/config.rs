//! `Config`: the container's own settings, merged with its image's.

use serde_json::{Value, json};
use swarm_model::health_check::HealthPlan;

use super::{exposed_ports, list, mac_text};
use crate::{
    container::{Container, create::ContainerCreate, spec::Healthcheck},
    json::{convert::to_json, enum_names::EnumName as _, is_empty},
    version::{ApiVersion, V1_52},
};

pub(super) fn shown(container: &Container, version: ApiVersion) -> Value {
    let (entrypoint, cmd) = container
        .command
        .split_at(container.entrypoint_words.min(container.command.len()));
    let (spec, of_task) = (&container.spec, ContainerCreate::default());
    let standalone = container.standalone.as_ref();
    let request = standalone.map_or(&of_task, |it| &it.request);
    let mut config = json!({
        "Hostname": hostname(container),
        "Domainname": request.domainname,
        "User": spec.user,
        "AttachStdin": request.attach_stdin,
        "AttachStdout": request.attach_stdout,
        "AttachStderr": request.attach_stderr,
        "Tty": spec.tty,
        "OpenStdin": spec.open_stdin,
        "StdinOnce": request.stdin_once,
        "Env": list(&spec.env),
        "Cmd": list(cmd),
        "Image": if request.image.is_empty() { &container.image } else { &request.image },
        "Volumes": set(container.image_volumes.iter().cloned()),
        "WorkingDir": spec.dir,
        "Entrypoint": shown_entrypoint(entrypoint, request),
        "Labels": container.labels,
    });
    for (name, value) in optional(container, request) {
        if let Some(value) = value {
            config[name] = value;
        }
    }
    if version < V1_52 {
        config["OnBuild"] = list(&request.on_build);
        if let Some(mac) = primary_mac(container) {
            config["MacAddress"] = json!(mac_text(mac));
        }
    }
    config
}

/// A removed entrypoint is `[]`. With `null`, a container that is made again would get its image's.
fn shown_entrypoint(words: &[String], request: &ContainerCreate) -> Value {
    if request.entrypoint.is_some() {
        json!(words)
    } else {
        list(words)
    }
}

/// The MAC address that the user has chosen on the primary network.
fn primary_mac(container: &Container) -> Option<[u8; 6]> {
    let standalone = container.standalone.as_ref()?;
    standalone.networking.endpoints.first()?.mac
}

/// The members that Docker omits if they are not set.
fn optional(
    container: &Container,
    request: &ContainerCreate,
) -> [(&'static str, Option<Value>); 8] {
    let if_set = |value: Value| Some(value).filter(|value| !is_empty(value));
    let ports = exposed_ports(container).into_iter();
    let ports = ports.map(|(port, protocol)| format!("{port}/{}", protocol.api_name()));
    // Clients look for a port without a protocol as they have sent it.
    let bare = request.exposed_ports.keys().filter(|it| !it.contains('/'));
    [
        ("ExposedPorts", set(ports.chain(bare.cloned()))),
        ("Healthcheck", healthcheck(container)),
        ("StopSignal", if_set(json!(container.spec.stop_signal))),
        ("StopTimeout", request.stop_timeout.map(Value::from)),
        ("ArgsEscaped", if_set(json!(request.args_escaped))),
        ("NetworkDisabled", if_set(json!(request.network_disabled))),
        ("OnBuild", if_set(json!(request.on_build))),
        ("Shell", if_set(json!(request.shell))),
    ]
}

pub(super) fn short_id(container: &Container) -> &str {
    container.id.get(..12).unwrap_or(&container.id)
}

pub(super) fn hostname(container: &Container) -> &str {
    match container.spec.hostname.as_str() {
        "" => short_id(container),
        name => name,
    }
}

/// Docker's form of a set: an object of empty objects.
fn set(names: impl Iterator<Item = String>) -> Option<Value> {
    let set: serde_json::Map<String, Value> = names.map(|name| (name, json!({}))).collect();
    (!set.is_empty()).then_some(Value::Object(set))
}

/// The check as the user wrote it, or with all values if the image has added some.
fn healthcheck(container: &Container) -> Option<Value> {
    let own = container.spec.healthcheck.as_ref();
    let Some(plan) = &container.health_plan else {
        return own.map(|own| json!(to_json::<_, Healthcheck, _>(own)));
    };
    let own = own.filter(|own| HealthPlan::of(Some(own), None, &[]).as_ref() == Some(plan));
    let resolved = || Healthcheck {
        test: plan.test.clone(),
        interval: to_json(&plan.interval),
        timeout: to_json(&plan.timeout),
        start_period: to_json(&plan.start_period),
        start_interval: to_json(&plan.start_interval),
        retries: plan.retries.into(),
    };
    Some(json!(own.map_or_else(resolved, to_json)))
}
