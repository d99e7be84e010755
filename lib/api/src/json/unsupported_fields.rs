//! Decides what becomes of a member of a request that no field of our structs acts on.
//!
//! | the member | becomes |
//! |---|---|
//! | Docker would act on it: it has `#[unsupported]`, or a row in the tables of refusals | an error |
//! | nothing is lost without it: it has a row in `NO_EFFECT` | a warning |
//! | Docker does not know it either | a warning |
//!
//! A zero value is always accepted, because clients send every field that they know.

use serde_json::Value;

use crate::{HttpError, json::is_empty};

/// Fields that support only one value besides their zero value. The engine always behaves as this
/// value demands.
const ONLY_VALUES: &[(&str, &str)] = &[
    ("HostConfig.Isolation", "default"),
    ("HostConfig.UsernsMode", "host"),
    ("TaskSpec.Runtime", "container"),
    ("ContainerSpec.Isolation", "default"),
    ("Driver.Name", "local"),
    ("Templating.Name", "golang"),
];

/// Values that are not supported although they look like zero values or like supported ones.
const REFUSED_VALUES: [(&str, &str); 1] = [("PortConfig.Protocol", "sctp")];

/// Members that are no settings. Client libraries repeat parameters and headers in the body, and
/// tools that recreate a container send back what inspect has shown about its endpoints.
const NO_SETTINGS: [(&str, &str); 4] = [
    // Clients before 1.44 send it. Names are always unique.
    ("NetworkCreate", "CheckDuplicate"),
    // The size of bollard's own buffer.
    ("ExecStart", "OutputCapacity"),
    ("ContainerCreate", "name platform authconfig"),
    (
        "EndpointSettings",
        "NetworkID EndpointID Gateway IPPrefixLen IPv6Gateway GlobalIPv6PrefixLen DNSNames",
    ),
];

const KERNEL_MEMORY: &str = "Linux has deprecated this limit; Memory includes kernel memory";
const WINDOWS: &str = "it concerns Windows nodes alone, and the nodes of a swarm run Linux";
const TICKS: &str = "the managers' Raft has timeouts of its own";
/// Why a label of SELinux has no effect.
pub(crate) const SELINUX: &str =
    "containers get no SELinux labels, and a host with SELinux refuses one that asks for a label";

/// Fields without which nothing is lost: the place, Docker's default if that is no zero value, and
/// the reason.
const NO_EFFECT: &[(&str, &str, &str)] = &[
    ("HostConfig.Cgroup", "", "Docker ignores it too"),
    ("HostConfig.CpuCount", "", WINDOWS),
    ("HostConfig.CpuPercent", "", WINDOWS),
    ("HostConfig.KernelMemory", "", KERNEL_MEMORY),
    ("HostConfig.KernelMemoryTCP", "", KERNEL_MEMORY),
    ("DeviceRequest.Options", "", "devices have no options"),
    ("Raft.ElectionTick", "10", TICKS),
    ("Raft.HeartbeatTick", "1", TICKS),
    ("SelinuxContext.User", "", SELINUX),
    ("SelinuxContext.Role", "", SELINUX),
    ("SelinuxContext.Type", "", SELINUX),
    ("SelinuxContext.Level", "", SELINUX),
    ("Templating.Options", "", "templates have no options"),
];

/// Why a field, or all its values but one, is refused. Every field of Docker's that our structs lack
/// is here or in [`NO_EFFECT`]. The errors about fields without a reason say "yet".
const REASONS: &[(&str, &str)] = &[
    ("HostConfig.IOMaximumIOps", WINDOWS),
    ("HostConfig.IOMaximumBandwidth", WINDOWS),
    ("HostConfig.Isolation", WINDOWS),
    ("Login.RegistryToken", ""),
    ("Mount.ClusterOptions", ""),
    ("TaskSpec.PluginSpec", "run `plugin install` on each node"),
    (
        "TaskSpec.NetworkAttachmentSpec",
        "containers attach to networks without a task",
    ),
    (
        "HostConfig.StorageOpt",
        "containerd's snapshotters have no quotas",
    ),
    (
        "HostConfig.UsernsMode",
        "containers use the host's user namespace",
    ),
    (
        "CaConfig.ExternalCAs",
        "the managers sign all node certificates themselves",
    ),
    ("ContainerSpec.Isolation", WINDOWS),
    ("Privileges.CredentialSpec", WINDOWS),
    (
        "PortConfig.Protocol",
        "ports lead to tasks with TCP and UDP",
    ),
];

/// What is wrong with a member of a request.
#[derive(Debug, Default)]
pub(crate) struct Unsupported {
    /// The value, if another one would be supported.
    value: String,
    /// Why it is not supported, or nothing if it may be one day.
    reason: &'static str,
}

impl Unsupported {
    /// The error for the member of this name.
    pub(crate) fn of(self, field: &str) -> HttpError {
        let field = [field, self.value.as_str()].concat();
        match self.reason {
            "" => HttpError::unsupported(field),
            reason => HttpError::new(501, format!("{field} is not supported: {reason}")),
        }
    }
}

/// What becomes of a member that nothing acts on.
#[derive(Debug)]
pub(crate) enum Finding {
    Refused(Unsupported),
    /// With the reason.
    NoEffect(&'static str),
    Unknown,
}

/// Checks a member of a struct in a request.
pub(crate) fn check(structure: &str, name: &str, is_field: bool, value: &Value) -> Option<Finding> {
    let here = |place: &str| {
        place
            .split_once('.')
            .is_some_and(|(of, field)| of == structure && field.eq_ignore_ascii_case(name))
    };
    let is_no_setting = NO_SETTINGS.iter().any(|(of, names)| {
        *of == structure && names.split(' ').any(|it| it.eq_ignore_ascii_case(name))
    });
    if is_no_setting {
        return None;
    }
    let text = value
        .as_str()
        .map_or_else(|| value.to_string(), str::to_owned);
    if let Some((_, default, reason)) = NO_EFFECT.iter().find(|(place, ..)| here(place)) {
        return (!is_empty(value) && text != *default).then_some(Finding::NoEffect(reason));
    }
    let never = REFUSED_VALUES.iter().any(|(place, refused)| {
        here(place) && !value.is_null() && refused.eq_ignore_ascii_case(&text)
    });
    let only = ONLY_VALUES.iter().find(|(place, _)| here(place));
    let has_other_values = REFUSED_VALUES.iter().any(|(place, _)| here(place));
    let reason = REASONS.iter().find(|(place, _)| here(place));
    let allowed = match only {
        Some((_, value)) => value.eq_ignore_ascii_case(&text),
        None => is_field && (reason.is_none() || has_other_values),
    };
    if !never && (allowed || is_empty(value)) {
        return None;
    }
    if !is_field && only.is_none() && reason.is_none() {
        return Some(Finding::Unknown);
    }
    // If only this value is not supported, the error contains it.
    let shown = match value {
        Value::String(text) if never || only.is_some() => format!(" \"{text}\""),
        Value::Number(number) if only.is_some() => format!(" {number}"),
        Value::Bool(false) => String::from("=false"),
        Value::Null
        | Value::Bool(true)
        | Value::Number(_)
        | Value::String(_)
        | Value::Array(_)
        | Value::Object(_) => String::new(),
    };
    Some(Finding::Refused(Unsupported {
        value: shown,
        reason: reason.map_or("", |(_, reason)| reason),
    }))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        container::{
            create::ContainerCreate,
            exec::{ExecCreate, ExecStart},
        },
        json::{parse, parse_request},
        network::NetworkCreate,
        swarm::{cluster::ClusterSpec, node::NodeSpec, service_spec::ServiceSpec},
    };

    fn refusal<T: serde::de::DeserializeOwned>(request: &Value) -> Option<String> {
        let refusal = parse::<T>(request.to_string().as_bytes()).err()?;
        assert_eq!(refusal.status(), 501, "{refusal}");
        let text = refusal.to_string();
        Some(text.split_once(" is not supported").unwrap().0.to_owned())
    }

    #[test]
    fn the_error_names_an_unsupported_setting_of_a_service() {
        for (spec, name) in [
            (
                json!({"EndpointSpec": {"Ports": [{"Protocol": "tcp"}, {"Protocol": "sctp"}]}}),
                "EndpointSpec.Ports.Protocol \"sctp\"",
            ),
            (
                json!({"TaskTemplate": {"ContainerSpec": {"Isolation": "hyperv"}}}),
                "ContainerSpec.Isolation \"hyperv\"",
            ),
            (
                json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [{}, {"ImageOptions": {"Subpath": "x"}}]}}}),
                "ContainerSpec.Mounts.ImageOptions",
            ),
            (
                json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [{"clusterOptions": {"x": 1}}]}}}),
                "ContainerSpec.Mounts.clusterOptions",
            ),
            (
                json!({"TaskTemplate": {"PluginSpec": {"Name": "p"}}}),
                "PluginSpec",
            ),
        ] {
            assert_eq!(refusal::<ServiceSpec>(&spec).as_deref(), Some(name));
        }
    }

    /// The warnings about a request, and whether it reads like `plain`.
    fn warnings<T>(request: &Value, plain: &Value) -> (Vec<String>, bool)
    where
        T: serde::de::DeserializeOwned + PartialEq,
    {
        let read = |it: &Value| parse_request::<T>(it.to_string().as_bytes()).unwrap();
        let (request, plain) = (read(request), read(plain));
        assert_eq!(plain.warnings(), [""; 0]);
        (request.warnings(), request.value == plain.value)
    }

    #[test]
    fn members_that_docker_does_not_know_are_ignored_and_named() {
        let ignored = |names: &[&str]| {
            let text = |name| format!("{name} is ignored: the Engine API has no such field");
            (names.iter().map(text).collect::<Vec<_>>(), true)
        };
        let service = |mount: Value, resources: Value| json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [mount]}, "Resources": resources}});
        let mut request = service(
            json!({"Target": "/a", "$$hashKey": "object:1"}),
            json!({"Reservation": {"MemoryBytes": 5}}),
        );
        (request["version"], request["registryId"]) = (json!(7), json!(2));
        let plain = service(json!({"Target": "/a"}), json!({}));
        let (mut found, is_same) = warnings::<ServiceSpec>(&request, &plain);
        found.sort();
        assert_eq!(
            (found, is_same),
            ignored(&[
                "ContainerSpec.Mounts.$$hashKey",
                "Resources.Reservation",
                "registryId",
                "version"
            ])
        );
        let none = json!({});
        let found = [
            warnings::<ExecStart>(&json!({"hijack": true, "stdin": true}), &none),
            warnings::<ExecCreate>(&json!({"containerId": "a"}), &none),
            warnings::<NodeSpec>(&json!({"Id": "a", "Version": 3}), &none),
            warnings::<ContainerCreate>(&json!({"Runtime": "x", "name": "a"}), &none),
            warnings::<NodeSpec>(&json!({"a\nb": 1}), &none),
        ];
        let expected: [&[&str]; 5] = [
            &["hijack", "stdin"],
            &["containerId"],
            &["Id", "Version"],
            &["Runtime"],
            &["a\\nb"],
        ];
        assert_eq!(found, expected.map(ignored));
    }

    #[test]
    fn many_or_long_unknown_members_make_few_and_short_warnings() {
        let members = (0..1_000).map(|number| (format!("{number:x<2000}"), json!(1)));
        let (found, _) = warnings::<NodeSpec>(&members.collect(), &json!({}));
        assert_eq!(found.len(), 16);
        assert!(found.iter().all(|warning| warning.len() < 200));
    }

    #[test]
    fn settings_that_lose_nothing_are_accepted_with_the_reason() {
        let ticks = |election| json!({"Raft": {"ElectionTick": election, "HeartbeatTick": 1}});
        let label = json!({"TaskTemplate": {"ContainerSpec": {"Privileges": {"SELinuxContext": {"Level": "s0"}}}}});
        let host = json!({"HostConfig": {"CpuCount": 2}});
        let found = [
            warnings::<ClusterSpec>(&ticks(3), &ticks(10)).0,
            warnings::<ServiceSpec>(&label, &json!({})).0,
            warnings::<ContainerCreate>(&host, &json!({})).0,
        ];
        let expected = [
            ("Raft.ElectionTick", TICKS),
            ("ContainerSpec.Privileges.SELinuxContext.Level", SELINUX),
            ("HostConfig.CpuCount", WINDOWS),
        ];
        let text = |(field, reason)| [format!("{field} has no effect: {reason}")];
        assert_eq!(found, expected.map(text));
    }

    #[test]
    fn defaults_that_clients_always_send_are_accepted() {
        let spec = json!({
            "TaskTemplate": {
                "ContainerSpec": {
                    "Init": false, "DNSConfig": {}, "Isolation": "default", "Privileges": {}, "Healthcheck": {},
                    "Mounts": [{"VolumeOptions": {"DriverConfig": {"Name": "local", "Options": {}}}}]
                },
                "Resources": {"Limits": {}, "Reservations": {"GenericResources": []}},
                "Placement": {}, "ForceUpdate": 0, "Runtime": "container"
            },
            "Mode": {"Replicated": {"Replicas": 1}, "GlobalJob": null}, "EndpointSpec": {"Mode": "vip"},
            "SomethingNew": {"x": [], "y": 0, "z": {"a": ""}}
        });
        assert_eq!(refusal::<ServiceSpec>(&spec), None);
        let network = json!({
            "Driver": "overlay", "IPAM": {"Driver": "default", "Options": {}, "Config": []}, "Options": {},
            "EnableIPv4": true, "EnableIPv6": false, "CheckDuplicate": true, "ConfigFrom": {"Network": ""}
        });
        assert_eq!(refusal::<NetworkCreate>(&network), None);
        let cluster = json!({
            "Raft": {"ElectionTick": 10, "HeartbeatTick": 1, "KeepOldSnapshots": 3}, "CAConfig": {"NodeCertExpiry": 1},
            "EncryptionConfig": {"AutoLockManagers": true}, "TaskDefaults": {}
        });
        assert_eq!(refusal::<ClusterSpec>(&cluster), None);
    }

    #[test]
    fn the_error_names_an_unsupported_setting_of_a_cluster() {
        let external = json!({"CAConfig": {"ExternalCAs": [{"Protocol": "cfssl"}]}});
        let refused = parse::<ClusterSpec>(external.to_string().as_bytes()).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "CAConfig.ExternalCAs is not supported: the managers sign all node certificates themselves"
        );
    }
}
