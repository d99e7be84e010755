//! Decides which fields of a request are not supported. A field that is missing in our structs or
//! has `#[unsupported]` there is not supported, unless it has a zero value. The tables contain all
//! other cases.

use serde_json::Value;

use crate::{HttpError, json::is_empty};

/// Fields that support only one value besides their zero value. The engine always behaves as this
/// value demands.
const ONLY_VALUES: &[(&str, &str)] = &[
    // docker-py can send it here. Docker reads it only in `HostConfig`.
    ("ContainerCreate.Runtime", "runc"),
    ("HostConfig.Isolation", "default"),
    ("HostConfig.UsernsMode", "host"),
    ("HostConfig.VolumeDriver", "local"),
    ("TaskSpec.Runtime", "container"),
    ("ContainerSpec.Isolation", "default"),
    ("Driver.Name", "local"),
    ("VolumeDriver.Name", "local"),
    ("Templating.Name", "golang"),
    // Clients before 1.44 send this field. Names are always unique.
    ("NetworkCreate.CheckDuplicate", "true"),
    ("Ipam.Driver", "default"),
    ("Raft.ElectionTick", "10"),
    ("Raft.HeartbeatTick", "1"),
];

/// Values that are not supported although they look like zero values or like supported ones.
const REFUSED_VALUES: [(&str, &str); 1] = [("PortConfig.Protocol", "sctp")];

/// Members that are no settings. Client libraries repeat parameters and headers in the body, and
/// tools that recreate a container send back what inspect has shown about its endpoints.
const NO_SETTINGS: [(&str, &str); 3] = [
    // The size of bollard's own buffer.
    ("ExecStart", "OutputCapacity"),
    ("ContainerCreate", "name platform authconfig"),
    (
        "EndpointSettings",
        "NetworkID EndpointID Gateway IPAddress IPPrefixLen IPv6Gateway GlobalIPv6Address \
         GlobalIPv6PrefixLen DNSNames",
    ),
];

const KERNEL_MEMORY: &str = "Linux has deprecated this limit; Memory includes kernel memory";
const WINDOWS: &str = "it concerns Windows nodes alone, and the nodes of a swarm run Linux";
const PLUGINS: &str = "there are no plugins";
const SELINUX: &str = "containers have no labels of SELinux";

/// Why a field, or all its values but one, cannot have an effect. The errors about other fields say
/// "yet".
const REASONS: &[(&str, &str)] = &[
    ("HostConfig.CpuCount", WINDOWS),
    ("HostConfig.CpuPercent", WINDOWS),
    ("HostConfig.IOMaximumIOps", WINDOWS),
    ("HostConfig.IOMaximumBandwidth", WINDOWS),
    ("HostConfig.Isolation", WINDOWS),
    ("HostConfig.KernelMemory", KERNEL_MEMORY),
    ("HostConfig.KernelMemoryTCP", KERNEL_MEMORY),
    (
        "HostConfig.StorageOpt",
        "containerd's snapshotters have no quotas",
    ),
    (
        "HostConfig.UsernsMode",
        "containers use the host's user namespace",
    ),
    ("HostConfig.VolumeDriver", PLUGINS),
    (
        "CaConfig.ExternalCAs",
        "the managers sign all node certificates themselves",
    ),
    ("ContainerSpec.Isolation", WINDOWS),
    ("Privileges.CredentialSpec", WINDOWS),
    ("SelinuxContext.User", SELINUX),
    ("SelinuxContext.Role", SELINUX),
    ("SelinuxContext.Type", SELINUX),
    ("SelinuxContext.Level", SELINUX),
    ("VolumeDriver.Name", PLUGINS),
    ("FileSpec.Driver", PLUGINS),
    (
        "PortConfig.Protocol",
        "ports lead to tasks with TCP and UDP",
    ),
    (
        "Ipam.Driver",
        "the managers assign the addresses, and there are no plugins",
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

/// Checks a member of a struct in a request.
pub(crate) fn check(
    structure: &str,
    name: &str,
    is_field: bool,
    value: &Value,
) -> Option<Unsupported> {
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
    Some(Unsupported {
        value: shown,
        reason: reason.map_or("", |(_, reason)| reason),
    })
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::{
        json::parse,
        network::NetworkCreate,
        swarm::{cluster::ClusterSpec, service_spec::ServiceSpec},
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
                json!({"TaskTemplate": {"ContainerSpec": {"Mounts": [{"VolumeOptions": {"DriverConfig": {"Name": "nfs"}}}]}}}),
                "ContainerSpec.Mounts.VolumeOptions.DriverConfig.Name \"nfs\"",
            ),
            (
                json!({"TaskTemplate": {"ContainerSpec": {"Privileges": {"SELinuxContext": {"Disable": true, "Level": "s0"}}}}}),
                "ContainerSpec.Privileges.SELinuxContext.Level",
            ),
            (json!({"SomethingNew": {"x": 1}}), "SomethingNew"),
            (json!({"Replicas": 3}), "Replicas"),
        ] {
            assert_eq!(refusal::<ServiceSpec>(&spec).as_deref(), Some(name));
        }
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
    fn the_error_names_an_unsupported_setting_of_a_network_or_cluster() {
        for (request, name) in [
            (json!({"IPAM": {"Driver": "dhcp"}}), "IPAM.Driver \"dhcp\""),
            (
                json!({"IPAM": {"Config": [{"New": "10.0.0.0/25"}]}}),
                "IPAM.Config.New",
            ),
        ] {
            assert_eq!(refusal::<NetworkCreate>(&request).as_deref(), Some(name));
        }
        let ticks = json!({"Raft": {"ElectionTick": 3}});
        assert_eq!(
            refusal::<ClusterSpec>(&ticks).unwrap(),
            "Raft.ElectionTick 3"
        );
        let external = json!({"CAConfig": {"ExternalCAs": [{"Protocol": "cfssl"}]}});
        let refused = parse::<ClusterSpec>(external.to_string().as_bytes()).unwrap_err();
        assert_eq!(
            refused.to_string(),
            "CAConfig.ExternalCAs is not supported: the managers sign all node certificates themselves"
        );
    }
}
