//! The members of replies that the roles below `admin` get. They are named one by one at
//! every depth, so a member that is added to a reply stays hidden until it is added here.
//!
//! Environments, commands, health checks and their output, mounts, the options of drivers,
//! proxies and the texts of errors are left out, because they can contain passwords. Labels pass,
//! because they are what proxies look for.

use serde_json::{Map, Value};
use swarm_model::types::UserRole;

/// A part of a JSON object. `view:NAME` stays only from the role `view` on, and `*` stands for the
/// members of a map, whose names are data.
#[derive(Debug)]
pub(crate) struct Shape {
    /// The members that stay as scalars or lists of them, with spaces between their names. An
    /// object there loses its members.
    plain: &'static str,
    /// The members of which a part stays.
    parts: &'static [(&'static str, Self)],
}

impl Shape {
    /// This part of an object, or of each in a list.
    pub(crate) fn of(&self, value: Value, role: UserRole) -> Value {
        let member = |(name, value): (String, Value)| {
            let names = |listed: &str| match listed.strip_prefix("view:") {
                Some(listed) => role >= UserRole::View && listed == name,
                None => listed == name || listed == "*",
            };
            let kept = match self.parts.iter().find(|(part, _)| names(part)) {
                Some((_, shape)) => shape.of(value, role),
                None if self.plain.split_whitespace().any(names) => plain(value),
                None => return None,
            };
            Some((name, kept))
        };
        match value {
            Value::Object(members) => members.into_iter().filter_map(member).collect(),
            Value::Array(items) => items.into_iter().map(|item| self.of(item, role)).collect(),
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => Value::Null,
        }
    }
}

fn plain(value: Value) -> Value {
    match value {
        Value::Object(_) => Value::Object(Map::new()),
        Value::Array(items) => items.into_iter().map(plain).collect(),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => value,
    }
}

/// A shape of plain members, followed by its parts.
macro_rules! shape {
    ($plain:literal $(, $name:literal: $part:expr)* $(,)?) => {
        Shape { plain: $plain, parts: &[$(($name, $part)),*] }
    };
}

const MAP: Shape = shape!("*");
const VERSION: Shape = shape!("Index");
const PLATFORM: Shape = shape!("Architecture OS");
const PORT: Shape = shape!("Name Protocol TargetPort PublishedPort PublishMode");
const SUBNET: Shape = shape!("Subnet IPRange Gateway", "AuxiliaryAddresses": MAP);
const RESOURCES: Shape = shape!("NanoCPUs MemoryBytes Pids",
    "GenericResources": shape!("",
        "NamedResourceSpec": shape!("Kind Value"),
        "DiscreteResourceSpec": shape!("Kind Value"),
    ),
);

pub(crate) const INFO: Shape = shape!(
    "ID Name Labels ServerVersion Containers ContainersRunning ContainersPaused ContainersStopped
     Images Driver LoggingDriver CgroupDriver CgroupVersion KernelVersion OperatingSystem OSVersion
     OSType Architecture NCPU MemTotal SystemTime MemoryLimit SwapLimit CpuCfsPeriod CpuCfsQuota
     CPUShares CPUSet PidsLimit IPv4Forwarding DefaultRuntime LiveRestoreEnabled UserRole",
    "Plugins": shape!("Volume Network Authorization Log"),
    "Swarm": shape!("NodeID NodeAddr LocalNodeState ControlAvailable Nodes Managers",
        "RemoteManagers": shape!("NodeID Addr"),
        "Cluster": CLUSTER,
    ),
);

const CLUSTER: Shape = shape!(
    "ID CreatedAt UpdatedAt RootRotationInProgress DefaultAddrPool SubnetSize DataPathPort",
    "Version": VERSION,
    "Spec": shape!("Name",
        "Orchestration": shape!("TaskHistoryRetentionLimit"),
        "Raft": shape!("SnapshotInterval KeepOldSnapshots LogEntriesForSlowFollowers ElectionTick HeartbeatTick"),
        "Dispatcher": shape!("HeartbeatPeriod"),
        "EncryptionConfig": shape!("AutoLockManagers"),
        "CAConfig": shape!("NodeCertExpiry ForceRotate"),
    ),
);

pub(crate) const NODE: Shape = shape!("ID CreatedAt UpdatedAt",
    "Version": VERSION,
    "Spec": shape!("Name Role Availability", "Labels": MAP),
    "Description": shape!("Hostname",
        "Platform": PLATFORM,
        "Resources": RESOURCES,
        "Engine": shape!("EngineVersion", "Labels": MAP, "Plugins": shape!("Type Name")),
        "view:Devices": shape!("Privileged Allowed Missing"),
    ),
    "Status": shape!("State Addr view:Message"),
    "ManagerStatus": shape!("Leader Reachability Addr"),
);

pub(crate) const NETWORK: Shape = shape!(
    "Name Id Created Scope Driver EnableIPv4 EnableIPv6 Internal Attachable Ingress ConfigOnly",
    "Labels": MAP,
    "Options": shape!("encrypted"),
    "ConfigFrom": shape!("Network"),
    "IPAM": shape!("Driver", "Config": SUBNET),
    "Containers": shape!("", "*": shape!("Name EndpointID MacAddress IPv4Address IPv6Address")),
    "Peers": shape!("Name IP"),
    "Services": shape!("", "*": shape!("VIP Ports LocalLBIndex",
        "Tasks": shape!("Name EndpointID EndpointIP", "Info": MAP),
    )),
    "Status": shape!("", "IPAM": shape!("",
        "Subnets": shape!("", "*": shape!("IPsInUse DynamicIPsAvailable")),
    )),
);

pub(crate) const SERVICE: Shape = shape!("ID CreatedAt UpdatedAt",
    "Version": VERSION,
    "Spec": SERVICE_SPEC,
    "PreviousSpec": SERVICE_SPEC,
    "Endpoint": shape!("",
        "Spec": ENDPOINT_SPEC,
        "Ports": PORT,
        "VirtualIPs": shape!("NetworkID Addr"),
    ),
    "ServiceStatus": shape!("RunningTasks DesiredTasks CompletedTasks"),
    "JobStatus": shape!("LastExecution", "JobIteration": VERSION),
    "CronStatus": shape!("NextRun Delayed LastSuccess UpdatedAt",
        "LastRun": shape!("ScheduledAt StartedAt EndedAt State"),
    ),
    "SleepStatus": shape!("State Since WokenAt view:WokenBy"),
    "UpdateStatus": shape!("State StartedAt CompletedAt view:Message"),
    "Trial": shape!("State Since Release"),
    "Decisions": shape!("Time Controller Action Outcome TaskID view:Message"),
);

const ENDPOINT_SPEC: Shape = shape!("Mode", "Ports": PORT);
const ROLLOUT: Shape = shape!("Parallelism Delay FailureAction Monitor MaxFailureRatio Order");
const ATTACHMENT: Shape = shape!("Target Aliases");

pub(crate) const SERVICE_SPEC: Shape = shape!("Name",
    "Labels": MAP,
    "Mode": shape!("Global GlobalJob",
        "Replicated": shape!("Replicas"),
        "ReplicatedJob": shape!("MaxConcurrent TotalCompletions"),
    ),
    "UpdateConfig": ROLLOUT,
    "RollbackConfig": ROLLOUT,
    "EndpointSpec": ENDPOINT_SPEC,
    "TaskTemplate": TASK_SPEC,
    "Networks": ATTACHMENT,
);

const TASK_SPEC: Shape = shape!("ForceUpdate Runtime",
    "ContainerSpec": shape!("Image Hostname", "Labels": MAP),
    "Resources": shape!("SwapBytes MemorySwappiness", "Limits": RESOURCES, "Reservations": RESOURCES),
    "RestartPolicy": shape!("Condition Delay MaxAttempts Window"),
    "Placement": shape!("Constraints MaxReplicas",
        "Preferences": shape!("", "Spread": shape!("SpreadDescriptor")),
        "Platforms": PLATFORM,
    ),
    "Networks": ATTACHMENT,
);

pub(crate) const TASK: Shape = shape!(
    "ID CreatedAt UpdatedAt Name ServiceID Slot NodeID DesiredState Canary",
    "Version": VERSION,
    "JobIteration": VERSION,
    "Labels": MAP,
    "Spec": TASK_SPEC,
    // The handlers have cut the error down to its public part.
    "Status": shape!("Timestamp State view:Message view:Err",
        "Conditions": shape!("view:Kind view:Since"),
        "ContainerStatus": shape!("ContainerID PID ExitCode"),
        "PortStatus": shape!("", "Ports": PORT),
    ),
    "NetworksAttachments": shape!("Addresses", "Network": TASK_NETWORK),
);

const TASK_NETWORK: Shape = shape!("ID CreatedAt UpdatedAt",
    "Version": VERSION,
    "Spec": shape!("Name Ingress Internal Attachable Scope", "Labels": MAP),
    "IPAMOptions": shape!("", "Configs": SUBNET, "Driver": shape!("Name")),
);

/// A secret or config, without its content.
pub(crate) const FILE: Shape = shape!("ID CreatedAt UpdatedAt",
    "Version": VERSION,
    "Spec": shape!("Name", "Labels": MAP, "Templating": shape!("Name")),
);

const HEALTH: Shape = shape!("Status FailingStreak");
const BINDINGS: Shape = shape!("", "*": shape!("HostIp HostPort"));

const NETWORK_SETTINGS: Shape = shape!(
    "SandboxID SandboxKey Bridge HairpinMode LinkLocalIPv6Address LinkLocalIPv6PrefixLen
     SecondaryIPAddresses SecondaryIPv6Addresses EndpointID Gateway GlobalIPv6Address
     GlobalIPv6PrefixLen IPAddress IPPrefixLen IPv6Gateway MacAddress",
    "Ports": BINDINGS,
    "Networks": shape!("", "*": shape!(
        "Links Aliases MacAddress GwPriority NetworkID EndpointID Gateway IPAddress IPPrefixLen
         IPv6Gateway GlobalIPv6Address GlobalIPv6PrefixLen DNSNames DriverOpts",
        "IPAMConfig": shape!("IPv4Address IPv6Address LinkLocalIPs"),
    )),
);

pub(crate) const CONTAINER_SUMMARY: Shape = shape!(
    "Id Names Image ImageID Created SizeRw SizeRootFs State Status",
    "Labels": MAP,
    "Ports": shape!("IP PrivatePort PublicPort Type"),
    "Health": HEALTH,
    "NetworkSettings": NETWORK_SETTINGS,
    "HostConfig": shape!("NetworkMode"),
);

pub(crate) const CONTAINER: Shape = shape!(
    "Id Name Created Image RestartCount Platform SizeRw SizeRootFs",
    "State": shape!("Status Running Paused Restarting OOMKilled Dead ExitCode StartedAt FinishedAt",
        "Health": HEALTH,
    ),
    "Config": shape!("Hostname Domainname Image Tty", "Labels": MAP, "ExposedPorts": MAP),
    "HostConfig": shape!("NetworkMode",
        "PortBindings": BINDINGS,
        "RestartPolicy": shape!("Name MaximumRetryCount"),
    ),
    "NetworkSettings": NETWORK_SETTINGS,
);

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
        let planted =
            json!({"ID": [{"New": 1}], "Endpoint": {"Ports": [{"TargetPort": 1, "New": 1}]}});
        assert_eq!(
            SERVICE.of(planted, UserRole::View),
            json!({"ID": [{}], "Endpoint": {"Ports": [{"TargetPort": 1}]}})
        );
        let task = json!({"Status": {"Err": "no suitable node"}});
        assert_eq!(TASK.of(task.clone(), UserRole::View), task);
        assert_eq!(TASK.of(task, UserRole::Discover), json!({"Status": {}}));
    }
}
