//! What an update changes, in the words of the Engine API.

use std::collections::BTreeSet;

use serde_json::{Map, Value};
use swarm_api::network::{NetworkCreate, NetworkResource};
use swarm_model::labels::policy;
use swarm_model::network_options::{ENCRYPTED, is_encrypted};
use swarm_model::types::NetworkDriver;

/// The option that the managers add to every network.
const VNI_OPTION: &str = "com.docker.network.driver.overlay.vxlanid_list";

/// The paths of all fields that have another value, such as `TaskTemplate.ContainerSpec.Env`. A
/// missing field equals an empty one.
pub(super) fn between(old: &Value, new: &Value) -> Vec<String> {
    let mut paths = Vec::new();
    compare(old, new, "", &mut paths);
    paths
}

/// The warning about a network that differs from the one that exists.
pub(super) fn ignored(known: &NetworkResource, wanted: &NetworkCreate) -> Option<String> {
    let (name, changed) = (&wanted.name, of_network(known, wanted).join(", "));
    (!changed.is_empty()).then(|| {
        format!(
            "Ignoring changed options of network {name}: {changed}. A network cannot be changed: \
             give it another name, or remove the stack first"
        )
    })
}

/// The restriction that a file gives a network, and that the existing one lacks.
pub(super) fn missing_restriction(
    known: &NetworkResource,
    wanted: &NetworkCreate,
) -> Option<String> {
    let options = known.options.clone().unwrap_or_default();
    if wanted.internal && !known.internal {
        return Some("internal".into());
    }
    if is_encrypted(&wanted.options) && !is_encrypted(&options) {
        return Some(ENCRYPTED.into());
    }

    let labels = known.labels.clone().unwrap_or_default();
    let label = policy::tightened(&labels, &wanted.labels)?;
    Some(format!("the label {label}"))
}

/// The fields of a Compose file in which a network differs from the one that exists. Addresses that
/// the file leaves out are the swarm's choice.
fn of_network(known: &NetworkResource, wanted: &NetworkCreate) -> Vec<&'static str> {
    let mut options = known.options.clone().unwrap_or_default();
    // A plugin adds options of its own, and the swarm's default may add encryption.
    let is_plugin = NetworkDriver::from(known.driver.as_str())
        .plugin()
        .is_some();
    options.retain(|name, value| {
        let encrypts = name == ENCRYPTED && ["", "true"].contains(&value.as_str());
        (name != VNI_OPTION && !encrypts && !is_plugin) || wanted.options.contains_key(name)
    });
    let pools = known.ipam.config.as_deref().unwrap_or_default();
    let fits = |wanted: &str, known: &str| wanted.is_empty() || wanted == known;
    let has_pools = wanted.ipam.config.iter().flatten().all(|pool| {
        pools.iter().any(|known| {
            fits(&pool.subnet, &known.subnet)
                && fits(&pool.gateway, &known.gateway)
                && pool.ip_range == known.ip_range
        })
    });
    let labels = known.labels.clone().unwrap_or_default();
    let same = [
        ("attachable", known.attachable == wanted.attachable),
        // A network shows no driver until it has its addresses.
        ("driver", fits(&known.driver, &wanted.driver)),
        ("driver_opts", options == wanted.options),
        (
            "enable_ipv6",
            known.enable_ipv6 == wanted.enable_ipv6.unwrap_or_default(),
        ),
        ("internal", known.internal == wanted.internal),
        (
            "ipam",
            has_pools && fits(&wanted.ipam.driver, &known.ipam.driver),
        ),
        ("labels", labels == wanted.labels),
    ];
    let differing = same.into_iter().filter(|(_, same)| !same);
    differing.map(|(field, _)| field).collect()
}

fn compare(old: &Value, new: &Value, path: &str, paths: &mut Vec<String>) {
    if old == new || is_empty(old) && is_empty(new) {
        return;
    }
    let none = Map::new();
    let fields = |value: &Value| match value {
        Value::Object(fields) => Some(fields.clone()),
        Value::Null => Some(none.clone()),
        Value::Bool(_) | Value::Number(_) | Value::String(_) | Value::Array(_) => None,
    };
    let (Some(old), Some(new)) = (fields(old), fields(new)) else {
        paths.push(path.to_owned());
        return;
    };
    let names: BTreeSet<&String> = old.keys().chain(new.keys()).collect();
    for name in names {
        let below = match path {
            "" => name.clone(),
            path => format!("{path}.{name}"),
        };
        let value = |fields: &Map<String, Value>| fields.get(name).cloned().unwrap_or_default();
        compare(&value(&old), &value(&new), &below, paths);
    }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(set) => !set,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn changes_are_named_by_their_path() {
        let old = json!({"Name": "a", "Labels": {"x": "1"}, "Mode": {"Replicas": 1}, "Env": ["A=b"], "Extra": {"Y": []}});
        let new = json!({"Name": "a", "Labels": {"x": "1", "y": "2"}, "Mode": {"Replicas": 2}, "Env": ["A=c"], "Tty": false});
        assert_eq!(between(&old, &new), ["Env", "Labels.y", "Mode.Replicas"]);
        assert!(between(&new, &new).is_empty());
    }

    #[test]
    fn only_a_tightening_counts_as_a_missing_restriction() {
        let isolated = |rules| json!({"Labels": {"swarm.policy.isolate": rules}});
        let audited =
            json!({"Labels": {"swarm.policy.isolate": "a", "swarm.policy.mode": "audit"}});
        let encrypted = json!({"Options": {"encrypted": ""}});
        let (internal, plain) = (json!({"Internal": true}), json!({}));

        for (known, wanted, expected) in [
            (&plain, &internal, Some("internal")),
            (&plain, &encrypted, Some("encrypted")),
            (&plain, &isolated("a"), Some("swarm.policy.isolate")),
            (
                &isolated("a,b"),
                &isolated("a"),
                Some("swarm.policy.isolate"),
            ),
            (&audited, &isolated("a"), Some("swarm.policy.isolate")),
            (&isolated("a"), &isolated("b, a"), None),
            (&isolated("a"), &plain, None),
            (&plain, &audited, None),
            (&internal, &plain, None),
            (&encrypted, &json!({"Options": {"encrypted": "true"}}), None),
        ] {
            let found = missing_restriction(
                &serde_json::from_value(known.clone()).unwrap(),
                &serde_json::from_value(wanted.clone()).unwrap(),
            );
            let found = found
                .as_deref()
                .and_then(|text| text.split(' ').next_back());
            assert_eq!(found, expected, "{known} to {wanted}");
        }
    }

    #[test]
    fn a_network_differs_only_in_what_the_file_says() {
        let known = json!({
            "Driver": "overlay", "Options": {VNI_OPTION: "4097", "encrypted": ""}, "Labels": {"a": "b"},
            "IPAM": {"Driver": "default", "Config": [{"Subnet": "10.0.1.0/24", "Gateway": "10.0.1.1"}]},
        });
        let known = serde_json::from_value(known).unwrap();
        let differing = |wanted| of_network(&known, &serde_json::from_value(wanted).unwrap());
        let same = json!({"Driver": "overlay", "Labels": {"a": "b"}, "IPAM": {"Config": [{"Subnet": "10.0.1.0/24"}]}});
        assert!(differing(same).is_empty());
        let other = json!({
            "Driver": "overlay", "Internal": true, "Options": {"encrypted": "false"},
            "IPAM": {"Config": [{"Subnet": "10.0.2.0/24"}]},
        });
        assert_eq!(
            differing(other),
            ["driver_opts", "internal", "ipam", "labels"]
        );
    }
}
