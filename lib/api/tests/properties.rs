//! Whatever core holds reads back from Docker's JSON unchanged, and no request stops the reader.
#![expect(clippy::unwrap_used, reason = "tests: a failure is a report")]

use std::time::Duration;

use serde_json::{Value, json};
use swarm_api::{
    json::parse,
    swarm::{
        cluster::{ClusterInfo, ClusterSpec, ClusterView, JoinTokens},
        node::{Node, NodeSpec},
        service_spec::ServiceSpec,
    },
};
use swarm_model::types::{self, MountKind, Protocol};
use swarm_samples::distinct_samples;

/// Specifications with every field and variant that the API can say: without credentials, and with
/// words that exist.
fn specs() -> Vec<types::ServiceSpec> {
    let mut specs = distinct_samples().unwrap();
    specs.iter_mut().for_each(make_sayable);
    specs.push(types::ServiceSpec::replicated("web", "web:1", 0));
    specs
}

fn make_sayable(spec: &mut types::ServiceSpec) {
    spec.task.container.registry_auth.clear();
    spec.task.local_image = None;
    spec.notation.clear();
    for config in spec.update.iter_mut().chain(&mut spec.rollback) {
        config.max_failure_ratio_ppm %= 1_000_001;
        if config.monitor_left_out {
            config.monitor = types::UpdateConfig::default().monitor;
        }
    }
    if let Some(policy) = &mut spec.task.restart {
        if policy.delay_left_out {
            policy.delay = types::RestartPolicy::default().delay;
        }
        if policy.window_left_out {
            policy.window = Duration::ZERO;
        }
    }
    spec.task_networks_left_out &= !spec.task.networks.is_empty();
    for port in spec.endpoint.iter_mut().flat_map(|spec| &mut spec.ports) {
        if port.protocol == Protocol::Sctp {
            port.protocol = Protocol::Udp;
        }
    }
    for mount in &mut spec.task.container.mounts {
        if let MountKind::Bind(bind) = &mut mount.kind {
            bind.propagation = String::from("rshared");
        }
    }
}

pub(crate) fn read(request: &Value) -> Result<types::ServiceSpec, swarm_api::HttpError> {
    let spec = ServiceSpec::from_json(request.to_string().as_bytes())?;
    let id = |target: &str| Some((target.to_owned(), target.parse().ok()?));
    let networks = spec.network_targets().filter_map(id).collect();
    spec.into_core(&networks)
}

/// The same tree with other capitals in the names of fields; the keys of maps belong to users.
fn shouted(value: &Value) -> Value {
    match value {
        Value::Object(members) => members
            .iter()
            .map(|(name, value)| match name.as_str() {
                "Labels" | "Sysctls" | "Options" => (name.to_uppercase(), value.clone()),
                name => (name.to_uppercase(), shouted(value)),
            })
            .collect(),
        Value::Array(items) => items.iter().map(shouted).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value.clone(),
    }
}

#[test]
fn services_survive_in_any_capitals() {
    for spec in specs() {
        let shown = serde_json::to_value(ServiceSpec::from_core(&spec, false)).unwrap();
        for request in [shouted(&shown), shown] {
            let mut again = read(&request).unwrap();
            again.notation.clear();
            assert_eq!(again, spec);
        }
    }
}

#[test]
fn the_settings_of_nodes_and_clusters_survive() {
    for node in distinct_samples::<types::Node>().unwrap() {
        let shown = serde_json::to_vec(&Node::from_core(&node).spec).unwrap();
        let read: NodeSpec = parse(&shown).unwrap();
        assert_eq!(read.into_core(), Ok(node.spec));
    }
    for mut cluster in distinct_samples::<types::Cluster>().unwrap() {
        // Docker's defaults are stored as 0.
        cluster.spec.election_tick |= 64;
        cluster.spec.heartbeat_tick |= 128;
        let view = ClusterView {
            cluster,
            join_tokens: JoinTokens::default(),
            tls: types::NodeTls::default(),
        };
        let shown = serde_json::to_vec(&ClusterInfo::from_core(&view).spec).unwrap();
        let read: ClusterSpec = parse(&shown).unwrap();
        let spec = read.into_core(&types::ClusterSpec::default());
        assert_eq!(spec, Ok(view.cluster.spec));
    }
}

/// Replaces the `at`-th value of a tree.
fn replace(value: &mut Value, at: &mut usize, with: &Value) {
    if *at == 0 {
        value.clone_from(with);
    }
    *at = at.wrapping_sub(1);
    match value {
        Value::Object(members) => members
            .values_mut()
            .for_each(|member| replace(member, at, with)),
        Value::Array(items) => items.iter_mut().for_each(|item| replace(item, at, with)),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

#[test]
fn a_value_of_any_type_in_any_place_is_read_or_refused() {
    let values = [
        json!(null),
        json!(true),
        json!(-1),
        json!(1e300),
        json!("x"),
        json!([[]]),
        json!([null]),
        json!({"x": {"y": [0]}}),
    ];
    let shown = serde_json::to_value(ServiceSpec::from_core(&specs()[0], false)).unwrap();
    let mut refused = 0;
    for at in 0..150 {
        for value in &values {
            let mut request = shown.clone();
            replace(&mut request, &mut at.clone(), value);
            if let Err(refusal) = read(&request) {
                assert!([400, 404, 501].contains(&refusal.status()), "{refusal}");
                refused += 1;
            }
        }
    }
    assert!(refused > 200, "only {refused} were refused");
}
