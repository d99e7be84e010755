//! The members of replies that the roles below `admin` get. They are named one by one, so a
//! member that is added to a reply stays hidden until it is added here.
//!
//! Environments, commands, health checks and their output, mounts, the options of drivers,
//! proxies and the texts of errors are left out, because they can contain passwords. Labels pass,
//! because they are what proxies look for.

use serde_json::Value;
use swarm_model::types::UserRole;

/// A part of a JSON object.
#[derive(Debug)]
pub(crate) struct Shape {
    /// The members that stay as they are, with spaces between their names. `view:NAME` stays only
    /// from the role `view` on.
    whole: &'static str,
    /// The members of which a part stays.
    parts: &'static [(&'static str, Self)],
}

impl Shape {
    /// This part of an object, or of each in a list.
    pub(super) fn of(&self, value: Value, role: UserRole) -> Value {
        let granted = |name: &'static str| {
            let of_viewers = name.strip_prefix("view:");
            of_viewers.map_or(Some(name), |name| (role >= UserRole::View).then_some(name))
        };
        let member = |(name, value): (String, Value)| {
            if (self.whole.split(' ').filter_map(granted)).any(|whole| whole == name) {
                return Some((name, value));
            }
            let (_, shape) = self.parts.iter().find(|(part, _)| *part == name)?;
            Some((name, shape.of(value, role)))
        };
        match value {
            Value::Object(members) => members.into_iter().filter_map(member).collect(),
            Value::Array(items) => items.into_iter().map(|item| self.of(item, role)).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Value::Null,
        }
    }
}

const fn only(whole: &'static str) -> Shape {
    Shape { whole, parts: &[] }
}

pub(crate) const INFO: Shape = Shape {
    whole: "ID Name Labels ServerVersion Containers ContainersRunning ContainersPaused \
            ContainersStopped Images Driver Plugins LoggingDriver CgroupDriver CgroupVersion \
            KernelVersion OperatingSystem OSVersion OSType Architecture NCPU MemTotal SystemTime \
            MemoryLimit SwapLimit CpuCfsPeriod CpuCfsQuota CPUShares CPUSet PidsLimit \
            IPv4Forwarding DefaultRuntime LiveRestoreEnabled",
    parts: &[("Swarm", SWARM)],
};

const SWARM: Shape = Shape {
    whole: "NodeID NodeAddr LocalNodeState ControlAvailable RemoteManagers Nodes Managers",
    parts: &[("Cluster", CLUSTER)],
};

const CLUSTER: Shape = Shape {
    whole: "ID Version CreatedAt UpdatedAt RootRotationInProgress DefaultAddrPool SubnetSize \
            DataPathPort",
    parts: &[("Spec", CLUSTER_SPEC)],
};

const CLUSTER_SPEC: Shape = Shape {
    whole: "Name Orchestration Raft Dispatcher EncryptionConfig",
    parts: &[("CAConfig", only("NodeCertExpiry ForceRotate"))],
};

pub(crate) const NODE: Shape = Shape {
    whole: "ID Version CreatedAt UpdatedAt",
    parts: &[
        ("Spec", only("Name Labels Role Availability")),
        (
            "Description",
            only("Hostname Platform Resources Engine view:Devices"),
        ),
        ("Status", only("State Addr view:Message")),
        ("ManagerStatus", only("Leader Reachability Addr")),
    ],
};

pub(crate) const NETWORK: Shape = Shape {
    whole: "Name Id Created Scope Driver EnableIPv4 EnableIPv6 Internal Attachable Ingress \
            ConfigFrom ConfigOnly Containers Labels Peers Services Status",
    parts: &[("IPAM", only("Driver Config"))],
};

pub(crate) const SERVICE: Shape = Shape {
    whole: "ID Version CreatedAt UpdatedAt Endpoint ServiceStatus JobStatus CronStatus",
    parts: &[
        ("Spec", SERVICE_SPEC),
        ("PreviousSpec", SERVICE_SPEC),
        (
            "UpdateStatus",
            only("State StartedAt CompletedAt view:Message"),
        ),
        (
            "Decisions",
            only("Time Controller Action Outcome TaskID view:Message"),
        ),
    ],
};

const SERVICE_SPEC: Shape = Shape {
    whole: "Name Labels Mode UpdateConfig RollbackConfig EndpointSpec",
    parts: &[("TaskTemplate", TASK_SPEC), ("Networks", ATTACHMENT)],
};

const TASK_SPEC: Shape = Shape {
    whole: "Resources RestartPolicy Placement ForceUpdate Runtime",
    parts: &[
        ("ContainerSpec", only("Image Labels Hostname")),
        ("Networks", ATTACHMENT),
    ],
};

const ATTACHMENT: Shape = only("Target Aliases");

pub(crate) const TASK: Shape = Shape {
    whole: "ID Version CreatedAt UpdatedAt Name Labels ServiceID Slot NodeID DesiredState \
            JobIteration",
    parts: &[
        ("Spec", TASK_SPEC),
        ("Status", TASK_STATUS),
        ("NetworksAttachments", TASK_ADDRESSES),
    ],
};

/// The handlers have cut the error down to its public part.
const TASK_STATUS: Shape = only("Timestamp State ContainerStatus PortStatus view:Message view:Err");

const TASK_ADDRESSES: Shape = Shape {
    whole: "Addresses",
    parts: &[("Network", TASK_NETWORK)],
};

const TASK_NETWORK: Shape = Shape {
    whole: "ID Version CreatedAt UpdatedAt",
    parts: &[
        (
            "Spec",
            only("Name Labels Ingress Internal Attachable Scope"),
        ),
        ("IPAMOptions", TASK_IPAM),
    ],
};

const TASK_IPAM: Shape = Shape {
    whole: "Configs",
    parts: &[("Driver", only("Name"))],
};

pub(crate) const CONTAINER_SUMMARY: Shape = Shape {
    whole: "Id Names Image ImageID Created Ports SizeRw SizeRootFs Labels State Status Health \
            NetworkSettings",
    parts: &[("HostConfig", only("NetworkMode"))],
};

pub(crate) const CONTAINER: Shape = Shape {
    whole: "Id Name Created Image RestartCount Platform SizeRw SizeRootFs NetworkSettings",
    parts: &[
        ("State", CONTAINER_STATE),
        (
            "Config",
            only("Hostname Domainname Image Labels ExposedPorts Tty"),
        ),
        ("HostConfig", only("NetworkMode PortBindings RestartPolicy")),
    ],
};

const CONTAINER_STATE: Shape = Shape {
    whole: "Status Running Paused Restarting OOMKilled Dead ExitCode StartedAt FinishedAt",
    parts: &[("Health", only("Status FailingStreak"))],
};

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_the_members_that_are_named_stay_at_any_depth() {
        let spec = json!({
            "Name": "web", "Labels": {"Env": "a"}, "New": 1,
            "TaskTemplate": {"ContainerSpec": {"Image": "web", "Env": ["A=1"]}, "Networks": "text"},
        });
        let kept = json!({
            "Name": "web", "Labels": {"Env": "a"},
            "TaskTemplate": {"ContainerSpec": {"Image": "web"}, "Networks": null},
        });
        let services = json!([{"Spec": spec, "PreviousSpec": spec, "UpdateStatus": null, "": 1}]);
        assert_eq!(
            SERVICE.of(services, UserRole::View),
            json!([{"Spec": kept, "PreviousSpec": kept, "UpdateStatus": null}])
        );
        let task = json!({"Status": {"Err": "no suitable node"}});
        assert_eq!(TASK.of(task.clone(), UserRole::View), task);
        assert_eq!(TASK.of(task, UserRole::Discover), json!({"Status": {}}));
    }
}
