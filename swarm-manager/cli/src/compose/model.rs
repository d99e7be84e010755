//! The fields of Compose files that a swarm honours. The values have been checked against
//! `schema`.

use std::collections::BTreeMap;

use serde::de::{Error as _, IgnoredAny};
use serde::{Deserialize, Deserializer};

use crate::values::{cpus, duration};

/// Names or settings with texts. `null` stands for a name without a value.
pub(super) type Texts = BTreeMap<String, Option<String>>;

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Project {
    pub(super) networks: BTreeMap<String, Network>,
    pub(super) volumes: BTreeMap<String, Volume>,
    pub(super) secrets: BTreeMap<String, Stored>,
    pub(super) configs: BTreeMap<String, Stored>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Service {
    pub(super) image: String,
    pub(super) command: Vec<String>,
    /// An empty one removes the image's.
    pub(super) entrypoint: Option<Vec<String>>,
    pub(super) environment: Texts,
    pub(super) labels: Texts,
    pub(super) hostname: String,
    pub(super) user: String,
    pub(super) group_add: Vec<String>,
    pub(super) working_dir: String,
    pub(super) stdin_open: Option<bool>,
    pub(super) tty: Option<bool>,
    pub(super) read_only: Option<bool>,
    pub(super) init: Option<bool>,
    pub(super) stop_signal: String,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) stop_grace_period: Option<i64>,
    pub(super) extra_hosts: Vec<String>,
    pub(super) dns: Vec<String>,
    pub(super) dns_search: Vec<String>,
    pub(super) dns_opt: Vec<String>,
    pub(super) cap_add: Vec<String>,
    pub(super) cap_drop: Vec<String>,
    pub(super) security_opt: Vec<String>,
    pub(super) sysctls: Texts,
    pub(super) ulimits: BTreeMap<String, Limit>,
    pub(super) oom_score_adj: Option<i64>,
    pub(super) healthcheck: Option<Check>,
    pub(super) logging: Option<Driver>,
    pub(super) network_mode: String,
    pub(super) networks: BTreeMap<String, Attachment>,
    /// `ports.rs` reads them.
    ports: IgnoredAny,
    pub(super) volumes: Vec<Mount>,
    pub(super) tmpfs: Vec<String>,
    pub(super) secrets: Vec<Reference>,
    pub(super) configs: Vec<Reference>,
    pub(super) restart: String,
    pub(super) deploy: Deploy,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Limit {
    pub(super) soft: Option<i64>,
    pub(super) hard: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Check {
    pub(super) test: Vec<String>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) interval: Option<i64>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) timeout: Option<i64>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) start_period: Option<i64>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) start_interval: Option<i64>,
    pub(super) retries: Option<i64>,
    pub(super) disable: Option<bool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Driver {
    pub(super) driver: String,
    pub(super) options: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Attachment {
    pub(super) aliases: Vec<String>,
    pub(super) driver_opts: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Mount {
    #[serde(rename = "type")]
    pub(super) kind: String,
    pub(super) source: String,
    pub(super) target: String,
    pub(super) read_only: Option<bool>,
    pub(super) bind: Option<Bind>,
    pub(super) volume: Option<VolumeMount>,
    pub(super) tmpfs: Option<Tmpfs>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Bind {
    pub(super) propagation: String,
    pub(super) create_host_path: bool,
    pub(super) recursive: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct VolumeMount {
    pub(super) nocopy: Option<bool>,
    pub(super) subpath: String,
    pub(super) labels: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Tmpfs {
    pub(super) size: i64,
    pub(super) mode: u32,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Reference {
    pub(super) source: String,
    pub(super) target: String,
    pub(super) uid: String,
    pub(super) gid: String,
    pub(super) mode: Option<u32>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Deploy {
    pub(super) mode: String,
    pub(super) replicas: Option<u64>,
    pub(super) endpoint_mode: String,
    pub(super) labels: Texts,
    pub(super) update_config: Option<Update>,
    pub(super) rollback_config: Option<Update>,
    pub(super) restart_policy: Option<Restart>,
    pub(super) placement: Placement,
    pub(super) resources: Resources,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Update {
    pub(super) parallelism: Option<u64>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) delay: Option<i64>,
    pub(super) failure_action: String,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) monitor: Option<i64>,
    pub(super) max_failure_ratio: Option<f64>,
    pub(super) order: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Restart {
    pub(super) condition: String,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) delay: Option<i64>,
    pub(super) max_attempts: Option<u64>,
    #[serde(deserialize_with = "nanoseconds")]
    pub(super) window: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Placement {
    pub(super) constraints: Vec<String>,
    pub(super) preferences: Vec<Spread>,
    pub(super) max_replicas_per_node: Option<u64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Spread {
    pub(super) spread: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Resources {
    pub(super) limits: Option<Amounts>,
    pub(super) reservations: Option<Amounts>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Amounts {
    #[serde(deserialize_with = "billionths")]
    pub(super) cpus: Option<i64>,
    #[serde(deserialize_with = "bytes")]
    pub(super) memory: Option<i64>,
    pub(super) pids: Option<i64>,
    pub(super) generic_resources: Vec<Generic>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Generic {
    pub(super) discrete_resource_spec: Quantity,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Quantity {
    pub(super) kind: String,
    pub(super) value: Option<i64>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Network {
    pub(super) name: String,
    pub(super) external: Option<bool>,
    pub(super) driver: String,
    pub(super) driver_opts: Texts,
    pub(super) labels: Texts,
    pub(super) internal: Option<bool>,
    pub(super) attachable: Option<bool>,
    pub(super) enable_ipv4: Option<bool>,
    pub(super) enable_ipv6: Option<bool>,
    pub(super) ipam: Ipam,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Ipam {
    pub(super) driver: String,
    pub(super) options: Texts,
    pub(super) config: Vec<Pool>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Pool {
    pub(super) subnet: String,
    pub(super) gateway: String,
    pub(super) ip_range: String,
    pub(super) aux_addresses: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Volume {
    pub(super) name: String,
    pub(super) external: Option<bool>,
    pub(super) driver: String,
    pub(super) driver_opts: Texts,
    pub(super) labels: Texts,
}

/// A secret or config.
#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(super) struct Stored {
    pub(super) name: String,
    pub(super) external: Option<bool>,
    /// The sources of the content, which are read where their lines are known.
    file: IgnoredAny,
    content: IgnoredAny,
    environment: IgnoredAny,
    pub(super) driver: String,
    pub(super) driver_opts: Texts,
    pub(super) labels: Texts,
    pub(super) template_driver: String,
}

/// Reads a string that has a unit.
fn read<'de, D: Deserializer<'de>>(
    source: D,
    read: fn(&str) -> Result<i64, String>,
) -> Result<Option<i64>, D::Error> {
    let text = String::deserialize(source)?;
    read(&text).map(Some).map_err(D::Error::custom)
}

fn nanoseconds<'de, D: Deserializer<'de>>(source: D) -> Result<Option<i64>, D::Error> {
    read(source, duration::parse)
}

fn bytes<'de, D: Deserializer<'de>>(source: D) -> Result<Option<i64>, D::Error> {
    read(source, swarm_go::byte_size::parse)
}

fn billionths<'de, D: Deserializer<'de>>(source: D) -> Result<Option<i64>, D::Error> {
    read(source, cpus::parse)
}
