//! Validation of requests, with Docker's error texts. This file has the checks of a spec that need
//! no other objects.

pub(crate) mod backups;
mod network_plugins;
pub(crate) mod ports;
pub(crate) mod secret_env;
pub(crate) mod sizes;
pub(crate) mod start_order;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::ToString as _,
};
use core::time::Duration;

use swarm_model::{
    constraint::Constraint,
    error::{Code, ControlError},
    image_reference::ImageReference,
    labels::{policy, review, table::Kind, traffic},
    logs::driver,
    network_options, spec_templates, sub_interface,
    types::{
        ClusterSpec, ContainerSpec, EndpointMode, EndpointSpec, FileKind, FileSpec,
        GenericResource, Healthcheck, IpamConfig, Labels, LogDriver, NetworkDriver, NetworkSpec,
        NodeNetwork, PortConfig, PublishMode, ResourceRequirements, Resources, ServiceMode,
        ServiceSpec, Subnet, TaskSpec, UpdateConfig,
    },
};

/// Longest name of a service or network.
const MAX_NAME_LEN: usize = 63;
/// Longest name of a secret or config.
const MAX_FILE_NAME_LEN: usize = 64;
/// Shortest lifetime of node certificates.
const MIN_CERT_EXPIRY: Duration = Duration::from_hours(1);
/// Smallest memory limit or reservation of a task.
const MIN_MEMORY_BYTES: i64 = 4 * 1024 * 1024;
/// Smallest CPU limit or reservation of a task (a thousandth of a core).
const MIN_NANO_CPUS: i64 = 1_000_000;
/// Shortest time in a health check.
const MIN_HEALTH_DURATION: Duration = Duration::from_millis(1);
/// Ports the data path may use: below are well-known ones, above the ephemeral ones.
const DATA_PATH_PORTS: core::ops::RangeInclusive<u16> = 1024..=49151;

pub(in crate::control) fn invalid(message: impl Into<alloc::string::String>) -> ControlError {
    ControlError::new(Code::InvalidArgument, message)
}

/// Checks that the name is one label of a DNS name. Like SwarmKit, accepts hyphens and underscores
/// inside it.
pub(in crate::control) fn name(name: &str) -> Result<(), ControlError> {
    if name.is_empty() {
        return Err(invalid("meta: name must be provided"));
    }
    let alphanumeric = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let bytes = name.as_bytes();
    let inner = |byte: &u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !alphanumeric(bytes.first()) || !alphanumeric(bytes.last()) || !bytes.iter().all(inner) {
        return Err(invalid("name must be valid as a DNS name component"));
    }
    if name.len() > MAX_NAME_LEN {
        return Err(invalid("name must be 63 characters or fewer"));
    }
    Ok(())
}

/// Labels have keys, and ours can be read.
fn label_values(kind: Kind, labels: &Labels) -> Result<(), ControlError> {
    if labels.contains_key("") {
        return Err(invalid("label key must not be empty"));
    }
    review::check(kind, labels).map_err(invalid)
}

/// Checks the labels of an object that has had the `stored` ones.
pub(in crate::control) fn labels(
    kind: Kind,
    labels: &Labels,
    stored: Option<&Labels>,
) -> Result<(), ControlError> {
    label_values(kind, labels)?;
    let is_stored = |name: &str| stored.is_some_and(|stored| stored.contains_key(name));
    review::check_added(kind, labels, is_stored).map_err(invalid)
}

/// Checks the specification of a service that has had the `stored` one.
pub(in crate::control) fn service_spec(
    spec: &ServiceSpec,
    stored: Option<&ServiceSpec>,
) -> Result<(), ControlError> {
    name(&spec.annotations.name)?;
    label_values(Kind::Service, &spec.annotations.labels)?;
    review::check_added_to_service(spec, stored).map_err(invalid)?;
    container(&spec_templates::example(spec).map_err(invalid)?)?;
    task_spec(&spec.task)?;
    let endpoint = spec.endpoint.clone().unwrap_or_default();
    endpoint_spec(&endpoint)?;
    if let Some(network) = spec.task.node_network {
        ports_of_node_network(network, &endpoint.ports)?;
    }
    review::check(Kind::Task, &spec.task.container.labels).map_err(invalid)?;
    traffic::check(spec).map_err(|error| invalid(error.to_string()))?;
    policy::check_service(spec).map_err(|error| invalid(error.to_string()))?;
    swarm_model::labels::sleep::check(spec).map_err(invalid)?;
    crate::orchestrator::trial::check(spec).map_err(invalid)?;
    mode(spec)?;
    for update in spec.update.iter().chain(&spec.rollback) {
        update_config(update)?;
    }
    Ok(())
}

/// Checks the numbers of a job, and that the specification does not say how to update it: an update
/// runs the whole job again.
fn mode(spec: &ServiceSpec) -> Result<(), ControlError> {
    if let ServiceMode::ReplicatedJob {
        max_concurrent,
        total_completions,
    } = spec.mode
    {
        // A negative number of a client arrives as a very large one.
        if i64::try_from(max_concurrent).is_err() {
            return Err(invalid("Maximum concurrent jobs must not be negative"));
        }
        if i64::try_from(total_completions).is_err() {
            return Err(invalid("Total completed jobs must not be negative"));
        }
    }
    if spec.mode.is_job() && spec.update.is_some() {
        return Err(invalid("Jobs may not have an update config"));
    }
    if spec.mode.is_job() && spec.rollback.is_some() {
        return Err(invalid("Jobs may not have a rollback config"));
    }
    Ok(())
}

fn task_spec(spec: &TaskSpec) -> Result<(), ControlError> {
    if let Some(driver) = &spec.log_driver {
        log_driver(driver)?;
    }
    resources(&spec.resources.limits)?;
    resources(&spec.resources.reservations)?;
    memory(&spec.resources)?;
    generic_resources(&spec.resources.generic_reservations)?;
    let mut networks = BTreeSet::new();
    node_network(spec)?;
    for attachment in &spec.networks {
        network_options::check_interface(&attachment.driver_opts).map_err(invalid)?;
        if !networks.insert(&attachment.network) {
            return Err(invalid(format!(
                "network {} is attached more than once",
                attachment.network
            )));
        }
    }
    for text in &spec.placement.constraints {
        text.parse::<Constraint>()
            .map_err(|error| ControlError::new(Code::Unknown, format!("{error}")))?;
    }
    Ok(())
}

fn log_driver(driver: &LogDriver) -> Result<(), ControlError> {
    driver::LogPlan::of(Some(driver)).map_err(|refusal| invalid(refusal.to_string()))?;
    Ok(())
}

fn healthcheck(check: &Healthcheck) -> Result<(), ControlError> {
    for (name, value) in [
        ("Interval", check.interval),
        ("Timeout", check.timeout),
        ("StartPeriod", check.start_period),
        ("StartInterval", check.start_interval),
    ] {
        if !value.is_zero() && value < MIN_HEALTH_DURATION {
            return Err(invalid(format!(
                "ContainerSpec: {name} in HealthConfig cannot be less than 1ms"
            )));
        }
    }
    if check.retries < 0 {
        return Err(invalid(
            "ContainerSpec: Retries in HealthConfig cannot be negative",
        ));
    }
    Ok(())
}

fn container(spec: &ContainerSpec) -> Result<(), ControlError> {
    if let Some(check) = &spec.healthcheck {
        healthcheck(check)?;
    }
    if spec.image.is_empty() {
        return Err(invalid("ContainerSpec: image reference must be provided"));
    }
    if ImageReference::parse(&spec.image).is_err() {
        return Err(invalid(format!(
            "ContainerSpec: {:?} is not a valid repository/tag",
            spec.image
        )));
    }
    let score = spec.oom_score_adj;
    if !(-1000..=1000).contains(&score) {
        return Err(invalid(format!(
            "Invalid value {score}, range for oom score adj is [-1000, 1000]"
        )));
    }
    let mut targets = BTreeSet::new();
    for mount in &spec.mounts {
        if mount.target.is_empty() {
            return Err(invalid(
                "ContainerSpec: invalid mount target, must be an absolute path",
            ));
        }
        if !targets.insert(mount.target.trim_end_matches('/')) {
            return Err(invalid(format!(
                "ContainerSpec: duplicate mount point: {}",
                mount.target
            )));
        }
    }
    files(spec, &targets)
}

/// Checks the references to secrets and configs. No two of them may have the same place in the
/// container, and none that of a mount.
fn files(spec: &ContainerSpec, mounts: &BTreeSet<&str>) -> Result<(), ControlError> {
    let mut places = BTreeMap::new();
    for (kind, file) in spec.files() {
        let kind_name = kind.name();
        if file.file.is_empty() || file.name.is_empty() {
            return Err(invalid(format!("malformed {kind_name} reference")));
        }
        if matches!(file.target.rsplit('/').next(), Some("" | "." | "..")) {
            return Err(invalid(format!(
                "malformed file {kind_name} reference, invalid target file name provided"
            )));
        }
        let path = file.path(kind);
        if mounts.contains(path.as_str()) {
            return Err(invalid(format!(
                "ContainerSpec: duplicate mount point: {path}"
            )));
        }
        if let Some(earlier) = places.insert(path, &file.name) {
            return Err(invalid(format!(
                "{kind_name} references '{earlier}' and '{}' have a conflicting target: '{}'",
                file.name, file.target
            )));
        }
    }
    Ok(())
}

/// Checks a new secret or config.
pub(in crate::control) fn file_spec(kind: FileKind, spec: &FileSpec) -> Result<(), ControlError> {
    let name = spec.annotations.name.as_bytes();
    if name.is_empty() {
        return Err(invalid("name must be provided"));
    }
    let edge = |byte: Option<&u8>| byte.is_some_and(u8::is_ascii_alphanumeric);
    let inner = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_.".contains(byte);
    let is_valid = edge(name.first()) && edge(name.last()) && name.iter().all(inner);
    if !is_valid || name.len() > MAX_FILE_NAME_LEN {
        return Err(invalid(
            "invalid name, only 64 [a-zA-Z0-9-_.] characters allowed, and the start and end character must be [a-zA-Z0-9]",
        ));
    }
    label_values(Kind::Secret, &spec.annotations.labels)?;
    if let Some(driver) = &spec.driver {
        let refusal = match kind {
            FileKind::Config => "a config cannot have a driver",
            FileKind::Secret if driver.name.is_empty() => "secret driver must have a name",
            FileKind::Secret if !spec.data.bytes().is_empty() => {
                "a secret with a driver cannot have data"
            }
            FileKind::Secret => return sizes::object("secret driver", driver, None),
        };
        return Err(invalid(refusal));
    }
    if spec.is_template {
        spec_templates::check_file(&spec.data).map_err(invalid)?;
    }
    let limit = match kind {
        FileKind::Secret => swarm_model::limits::MAX_SECRET_BYTES,
        FileKind::Config => 1000 * 1024,
    };
    if !(1..limit).contains(&spec.data.bytes().len()) {
        return Err(invalid(format!(
            "{} data must be larger than 0 and less than {limit} bytes",
            kind.name()
        )));
    }
    Ok(())
}

fn resources(resources: &Resources) -> Result<(), ControlError> {
    let memory = resources.memory_bytes;
    if memory != 0 && memory < MIN_MEMORY_BYTES {
        return Err(invalid(format!(
            "invalid memory value {memory}: Must be at least 4MiB"
        )));
    }
    let cpus = resources.nano_cpus;
    if cpus != 0 && cpus < MIN_NANO_CPUS {
        let text = format!("{}.{:09}", cpus / 1_000_000_000, cpus % 1_000_000_000);
        let text = text.trim_end_matches('0');
        return Err(invalid(format!(
            "invalid cpu value {text}: Must be at least 0.001"
        )));
    }
    Ok(())
}

/// Checks the settings of the swap space.
fn memory(resources: &ResourceRequirements) -> Result<(), ControlError> {
    if resources.swap_bytes.is_some() && resources.limits.memory_bytes == 0 {
        return Err(invalid("a swap limit requires a memory limit"));
    }
    if resources.swap_bytes.is_some_and(|bytes| bytes < -1) {
        return Err(invalid("invalid swap limit: must be -1 or larger"));
    }
    match resources.memory_swappiness {
        Some(value) if !(-1..=100).contains(&value) => Err(invalid(format!(
            "invalid memory swappiness value {value}: it is between 0 and 100, or -1 for the node's"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// A task gets the items that it names, and of others a number.
fn generic_resources(wanted: &[GenericResource]) -> Result<(), ControlError> {
    let mut kinds = BTreeSet::new();
    for resource in wanted {
        let kind = resource.kind();
        match resource {
            GenericResource::Counted { count, .. } if *count <= 0 => {
                return Err(invalid(format!(
                    "invalid generic-resource request `{kind}={count}`: it asks for at least 1"
                )));
            }
            GenericResource::Counted { .. } if !kinds.insert(kind) => {
                return Err(invalid(format!(
                    "generic-resource {kind} is named more than once"
                )));
            }
            GenericResource::Named { .. } | GenericResource::Counted { .. } => {}
        }
    }
    Ok(())
}

/// Checks what cannot be together with a network of the node itself.
fn node_network(spec: &TaskSpec) -> Result<(), ControlError> {
    let Some(network) = spec.node_network else {
        return Ok(());
    };
    if !spec.networks.is_empty() {
        return Err(invalid(
            "a service on the network bridge, host or none cannot be attached to other networks",
        ));
    }
    let mut sysctls = spec.container.sysctls.keys();
    match sysctls.find(|name| name.starts_with("net.")) {
        Some(name) if network == NodeNetwork::Host => Err(invalid(format!(
            "sysctl {name:?} not allowed in host network namespace"
        ))),
        Some(_) | None => Ok(()),
    }
}

/// Checks the published ports of a service on a network of the node itself. With the node's own
/// interfaces, nothing leads from a port to another one. Publishing a port reserves it, so that no
/// two tasks that use it are placed on one node.
fn ports_of_node_network(network: NodeNetwork, ports: &[PortConfig]) -> Result<(), ControlError> {
    for port in ports {
        match (network, port.publish_mode) {
            (NodeNetwork::Bridge, _) | (NodeNetwork::Host, PublishMode::Host) => {}
            (NodeNetwork::None, _) => {
                return Err(invalid(
                    "a service on the network none cannot publish ports",
                ));
            }
            (NodeNetwork::Host, PublishMode::Ingress) => {
                return Err(invalid(format!(
                    "port {} cannot be published with ingress mode: tasks on the network host are reached at the addresses of their nodes. Use mode=host",
                    port.target_port
                )));
            }
        }
    }
    Ok(())
}

fn endpoint_spec(spec: &EndpointSpec) -> Result<(), ControlError> {
    let mut published = BTreeSet::new();
    for port in &spec.ports {
        if port.target_port == 0 {
            return Err(invalid("EndpointSpec: target port must be provided"));
        }
        match (spec.mode, port.publish_mode) {
            (EndpointMode::DnsRoundRobin, PublishMode::Ingress) => {
                return Err(invalid(
                    "EndpointSpec: port published with ingress mode can't be used with dnsrr mode",
                ));
            }
            (EndpointMode::DnsRoundRobin, PublishMode::Host)
            | (EndpointMode::Vip, PublishMode::Ingress | PublishMode::Host) => {}
        }
        let fixed = port.published_port != 0;
        if fixed && !published.insert((port.protocol, port.published_port)) {
            return Err(invalid("EndpointSpec: duplicate published ports provided"));
        }
    }
    Ok(())
}

fn update_config(config: &UpdateConfig) -> Result<(), ControlError> {
    if config.max_failure_ratio_ppm > 1_000_000 {
        return Err(invalid(
            "TaskTemplate: update-maxfailureratio cannot be less than 0 or bigger than 1",
        ));
    }
    Ok(())
}

/// Checks the specification of a network.
pub(in crate::control) fn network_spec(spec: &NetworkSpec) -> Result<(), ControlError> {
    if spec.ingress && spec.attachable {
        return Err(invalid("ingress network cannot be attachable"));
    }
    network_name(&spec.annotations.name)?;
    labels(Kind::Network, &spec.annotations.labels, None)?;
    network_driver(spec).map_err(invalid)?;
    network_plugins::check_ipam(spec).map_err(invalid)?;
    spec.check_families().map_err(invalid)?;
    policy::check_network(spec).map_err(|error| invalid(error.to_string()))?;
    if spec.ipam.len() > 1 {
        return Err(invalid("only one IPv4 subnet per network is supported"));
    }
    for wanted in &spec.ipam {
        let subnet = wanted.subnet;
        if !subnet.is_valid() || !(8..=29).contains(&subnet.prefix_len) {
            return Err(invalid(format!(
                "invalid subnet {subnet}: expected a network address with a prefix of 8 to 29 bits"
            )));
        }
        if let Some(gateway) = wanted.gateway
            && !subnet.contains(gateway)
        {
            return Err(invalid(format!("no matching subnet for gateway {gateway}")));
        }
        ipam(wanted)?;
    }
    if spec.ingress && network_options::is_encrypted(&spec.options) {
        return Err(invalid(
            "the ingress network cannot be encrypted: its packets come from clients outside of the swarm",
        ));
    }
    Ok(())
}

/// Checks the driver, its options, and where its configuration comes from.
fn network_driver(spec: &NetworkSpec) -> Result<(), alloc::string::String> {
    let (driver, has_config) = (&spec.driver, spec.is_configured_by_nodes());
    match driver {
        NetworkDriver::Overlay if has_config => {
            Err("ConfigFrom is not supported for overlay networks".into())
        }
        NetworkDriver::Overlay => network_options::check_network(&spec.options),
        NetworkDriver::Ipvlan | NetworkDriver::Macvlan => network_with_parent(spec),
        NetworkDriver::Plugin(_) => network_plugins::check_driver(spec),
        NetworkDriver::Bridge
        | NetworkDriver::Host
        | NetworkDriver::Null
        | NetworkDriver::Unnamed => Err(format!(
            "driver {:?} is not available: swarm networks are overlay, macvlan or ipvlan networks, or those of plugins",
            driver.name()
        )),
    }
}

fn network_with_parent(spec: &NetworkSpec) -> Result<(), alloc::string::String> {
    let refusal = match spec.is_configured_by_nodes() {
        _ if spec.ingress => "the ingress network must be an overlay network",
        true if !spec.options.is_empty() => sub_interface::OPTIONS_BESIDE_CONFIG,
        true if !spec.ipam.is_empty() => sub_interface::SUBNET_BESIDE_CONFIG,
        false if sub_interface::has_dummy_parent(spec) => {
            return Err(format!(
                "a network of the swarm with the driver {} needs the option parent, or --config-from",
                spec.driver
            ));
        }
        true | false => return sub_interface::check_options(spec),
    };
    Err(refusal.into())
}

/// Checks that the range and the reserved addresses belong to the subnet.
fn ipam(wanted: &IpamConfig) -> Result<(), ControlError> {
    let subnet = wanted.subnet;
    if let Some(range) = wanted.range
        && !(range.is_valid()
            && range.prefix_len >= subnet.prefix_len
            && subnet.contains(range.address))
    {
        return Err(invalid(format!("no matching subnet for range {range}")));
    }
    let mut reserved = wanted.reserved.values();
    match reserved.find(|address| !subnet.contains(**address)) {
        Some(address) => Err(invalid(format!(
            "no matching subnet for aux-address {address}"
        ))),
        None => Ok(()),
    }
}

/// Names of networks may contain dots, which Docker allows for local networks.
fn network_name(text: &str) -> Result<(), ControlError> {
    let collapsed = text.replace('.', "-");
    name(&collapsed)
}

/// Checks the cluster settings.
pub(in crate::control) fn cluster_spec(spec: &ClusterSpec) -> Result<(), ControlError> {
    if spec.node_cert_expiry < MIN_CERT_EXPIRY {
        return Err(invalid("minimum certificate expiry time is: 1h0m0s"));
    }
    if spec.heartbeat_period.is_zero() {
        return Err(invalid("heartbeat time period cannot be a zero duration"));
    }
    if let Some(driver) = &spec.task_log_driver {
        log_driver(driver)?;
    }
    review::check(Kind::Swarm, &spec.annotations.labels).map_err(invalid)
}

/// Checks that subnets with a prefix of `subnet_size` bits can be allocated from the pools.
pub(in crate::control) fn address_pools(
    pools: &[Subnet],
    subnet_size: u8,
) -> Result<(), ControlError> {
    if !(8..=29).contains(&subnet_size) {
        return Err(invalid(format!(
            "invalid default address pool mask length: {subnet_size}"
        )));
    }
    for (position, pool) in pools.iter().enumerate() {
        if !pool.is_valid() || pool.prefix_len > subnet_size {
            return Err(invalid(format!(
                "invalid default address pool: {pool} has no room for subnets of {subnet_size} bits"
            )));
        }
        let mut earlier = pools.iter().take(position);
        if let Some(other) = earlier.find(|other| other.overlaps(*pool)) {
            return Err(invalid(format!(
                "invalid default address pool: {pool} overlaps with {other}"
            )));
        }
    }
    Ok(())
}

/// Checks the UDP port of the data path.
pub(in crate::control) fn data_path_port(port: u16) -> Result<(), ControlError> {
    if DATA_PATH_PORTS.contains(&port) {
        return Ok(());
    }
    Err(invalid(format!(
        "Datapath port number is not in valid range (1024-49151) : {port}"
    )))
}
