//! The cluster: the API's representation, and the requests to create, join and change one.

use std::collections::BTreeMap;

use swarm_derive::docker;
pub use swarm_model::ca::SigningRoot;
use swarm_model::types::{self, Labels, Subnet};

use crate::{
    HttpError,
    json::{
        self,
        convert::{set_from_json, to_json},
    },
    network::parse_subnet,
    swarm::{node::TlsInfo, service::Version, task_spec::LogDriver},
};

/// The path of our own that changes the data path port. Docker has no such call.
pub const DATA_PATH_PORT_PATH: &str = "/swarm.v1/data-path-port";

/// Docker's defaults for the ticks of an election and of a heartbeat. They are stored as 0, which
/// managers of earlier releases keep too.
const DEFAULT_TICKS: [u64; 2] = [10, 1];

/// Cluster settings.
#[docker(types::ClusterSpec)]
pub struct ClusterSpec {
    /// Name: `default`.
    #[omitempty]
    #[core(annotations.name)]
    pub name: String,
    /// Labels. `null` in the Docker client's request for a new cluster.
    #[core(annotations.labels)]
    pub labels: Option<Labels>,
    /// Settings of the task history.
    #[core(self)]
    pub orchestration: Orchestration,
    /// Settings of the Raft log and its snapshots.
    #[core(self)]
    pub raft: Raft,
    /// Settings of heartbeats.
    #[core(self)]
    pub dispatcher: Dispatcher,
    /// Settings of certificates.
    #[serde(rename = "CAConfig")]
    #[core(self)]
    pub ca_config: CaConfig,
    /// Defaults for tasks.
    #[core(self)]
    pub task_defaults: TaskDefaults,
    /// Settings of the managers' lock.
    #[core(self)]
    pub encryption_config: EncryptionConfig,
}

/// Settings of the task history.
#[docker(omitempty, types::ClusterSpec)]
pub struct Orchestration {
    /// Number of tasks kept per slot.
    pub task_history_retention_limit: Option<i64>,
}

/// Settings of the Raft log and its snapshots.
#[docker(omitempty, types::ClusterSpec)]
pub struct Raft {
    /// Number of log entries between snapshots.
    pub snapshot_interval: u64,
    /// Number of old snapshots that are kept.
    pub keep_old_snapshots: Option<u64>,
    /// Number of log entries that are kept after a snapshot.
    pub log_entries_for_slow_followers: u64,
    /// Docker's election timeout in ticks. It is only shown.
    #[no_omitempty]
    #[core(none)]
    pub election_tick: u64,
    /// Docker's heartbeat interval in ticks. It is only shown.
    #[no_omitempty]
    #[core(none)]
    pub heartbeat_tick: u64,
}

/// Settings of heartbeats.
#[docker(omitempty, types::ClusterSpec)]
pub struct Dispatcher {
    /// Interval between an agent's heartbeats, in nanoseconds.
    #[range(0.., "heartbeat time period cannot be a negative duration")]
    pub heartbeat_period: i64,
}

/// Settings of certificates.
#[docker(omitempty, types::ClusterSpec)]
pub struct CaConfig {
    /// Lifetime of node certificates, in nanoseconds.
    #[range(0.., "minimum certificate expiry time is: 1h0m0s")]
    pub node_cert_expiry: i64,
    /// External services that sign certificates.
    #[serde(rename = "ExternalCAs")]
    #[core(none)]
    pub external_cas: Vec<ExternalCa>,
    /// A root certificate to rotate to, PEM. Only in requests.
    #[serde(rename = "SigningCACert")]
    #[core(none)]
    pub signing_ca_cert: String,
    /// The key of that certificate, PEM. Only in requests.
    #[debug(skip)]
    #[serde(rename = "SigningCAKey")]
    #[core(none)]
    pub signing_ca_key: String,
    /// A counter of root rotations. Changing it starts a rotation.
    #[core(ca_force_rotate)]
    pub force_rotate: u64,
}

/// An external service that signs certificates.
#[docker]
pub struct ExternalCa {
    /// Protocol: `cfssl`.
    pub protocol: String,
    /// URL of the service.
    #[serde(rename = "URL")]
    pub url: String,
    /// Options of the protocol.
    #[omitempty]
    pub options: BTreeMap<String, String>,
    /// The root certificate that the service signs for, PEM.
    #[serde(rename = "CACert")]
    pub ca_cert: String,
}

/// Defaults for tasks.
#[docker(omitempty, types::ClusterSpec)]
pub struct TaskDefaults {
    /// Log driver for services that do not set one.
    #[core(task_log_driver)]
    pub log_driver: Option<LogDriver>,
}

/// Settings of the managers' lock.
#[docker(types::ClusterSpec)]
#[derive(Copy)]
pub struct EncryptionConfig {
    /// Whether managers are locked after a restart.
    pub auto_lock_managers: bool,
}

impl ClusterSpec {
    /// The root certificate and key in the request. They do not become part of the settings. A
    /// missing part is empty.
    pub fn signing_root(&self) -> Option<SigningRoot> {
        let config = &self.ca_config;
        let given = !config.signing_ca_cert.is_empty() || !config.signing_ca_key.is_empty();
        given.then(|| SigningRoot {
            cert_pem: config.signing_ca_cert.clone(),
            key_pem: config.signing_ca_key.clone(),
        })
    }

    /// Converts the settings. Omitted ones are taken from `base`: the current settings, or the
    /// defaults for a new cluster.
    pub fn into_core(mut self, base: &types::ClusterSpec) -> Result<types::ClusterSpec, HttpError> {
        self.labels = self.labels.filter(|labels| !labels.is_empty());
        let mut spec = base.clone();
        let stored = [&mut spec.election_tick, &mut spec.heartbeat_tick];
        let given = [self.raft.election_tick, self.raft.heartbeat_tick];
        for ((stored, given), default) in stored.into_iter().zip(given).zip(DEFAULT_TICKS) {
            if given != 0 {
                *stored = if given == default { 0 } else { given };
            }
        }
        set_from_json(&mut spec, self)?;
        Ok(spec)
    }
}

/// The cluster object and the facts that only a manager can add to it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterView {
    /// The cluster object. Keys and the secrets of tokens may be empty.
    pub cluster: types::Cluster,
    /// The complete join tokens.
    pub join_tokens: JoinTokens,
    /// The trusted root and its issuer.
    pub tls: types::NodeTls,
}

/// Join tokens.
#[docker]
#[derive(Eq)]
pub struct JoinTokens {
    /// The token for workers.
    #[debug(skip)]
    pub worker: String,
    /// The token for managers.
    #[debug(skip)]
    pub manager: String,
}

/// The cluster in the form of `/info`.
#[docker(output_only, types::Cluster)]
pub struct ClusterInfo {
    /// Identifier.
    #[serde(rename = "ID")]
    pub id: String,
    /// Version.
    #[core(meta.version)]
    pub version: Version,
    /// When it was created.
    #[core(meta.created_at)]
    pub created_at: String,
    /// When it was last changed.
    #[core(meta.updated_at)]
    pub updated_at: String,
    /// Settings.
    pub spec: ClusterSpec,
    /// The trusted root and its issuer.
    #[serde(rename = "TLSInfo")]
    #[core(none)]
    pub tls_info: TlsInfo,
    /// Whether the root is being replaced.
    #[core(none)]
    pub root_rotation_in_progress: bool,
    /// Pools that subnets are taken from. `null` means the default pool.
    #[core(default_address_pools)]
    #[unless_empty]
    pub default_addr_pool: Option<Vec<String>>,
    /// Prefix length of the subnets taken from the pools.
    pub subnet_size: u8,
    /// UDP port of the data path.
    pub data_path_port: u16,
}

/// The cluster in the form of `/swarm`.
#[docker]
pub struct Swarm {
    /// All facts except the tokens.
    #[serde(flatten)]
    pub info: ClusterInfo,
    /// Join tokens.
    pub join_tokens: JoinTokens,
}

impl ClusterInfo {
    /// Makes the API's representation without tokens.
    pub fn from_core(view: &ClusterView) -> Self {
        let cluster = &view.cluster;
        let mut shown = Self {
            tls_info: to_json(&view.tls),
            root_rotation_in_progress: cluster.root_ca.rotation.is_some(),
            ..to_json(cluster)
        };
        let or = |stored, default| if stored == 0 { default } else { stored };
        shown.spec.raft.election_tick = or(cluster.spec.election_tick, DEFAULT_TICKS[0]);
        shown.spec.raft.heartbeat_tick = or(cluster.spec.heartbeat_tick, DEFAULT_TICKS[1]);
        shown
    }
}

impl Swarm {
    /// Makes the API's representation with tokens.
    pub fn from_core(view: &ClusterView) -> Self {
        Self {
            info: ClusterInfo::from_core(view),
            join_tokens: view.join_tokens.clone(),
        }
    }
}

/// The longest prefix length that leaves enough addresses for a gateway, a virtual IP and tasks.
const SMALLEST_SUBNET: u8 = 29;

/// The request to create a cluster.
#[docker]
pub struct InitRequest {
    /// Address that the manager listens on.
    pub listen_addr: String,
    /// Address at which other nodes reach the manager.
    pub advertise_addr: String,
    /// Address of the data path.
    pub data_path_addr: String,
    /// UDP port of the data path. 0 means the default.
    pub data_path_port: u32,
    /// Make the cluster from the state on this node, with its manager as the only member.
    pub force_new_cluster: bool,
    /// Settings.
    pub spec: ClusterSpec,
    /// The same setting as in `spec`.
    pub auto_lock_managers: bool,
    /// Availability of the first node.
    pub availability: String,
    /// Pools that subnets are taken from.
    pub default_addr_pool: Vec<String>,
    /// Prefix length of these subnets. 0 means the default.
    pub subnet_size: u8,
}

impl InitRequest {
    /// Parses a request, and refuses settings that are not supported.
    pub fn from_json(body: &[u8]) -> Result<Self, HttpError> {
        let mut request: Self = json::parse(body)?;
        // The Docker client sets both fields. One of them is sufficient.
        request.spec.encryption_config.auto_lock_managers |= request.auto_lock_managers;
        if request.spec.signing_root().is_some() {
            return Err(HttpError::unsupported(
                "CAConfig.SigningCACert at \"swarm init\" (rotate to it with \"swarm ca --rotate\")",
            ));
        }
        Ok(request)
    }

    /// The pools. Each must be large enough for subnets of the requested size.
    pub fn pools(&self) -> Result<Vec<Subnet>, HttpError> {
        // The Docker client always sends a size. Docker stores, and shows, the default pool only if
        // a client sends none.
        if self.default_addr_pool.is_empty() && self.subnet_size == 0 {
            return Ok(vec![types::DEFAULT_ADDRESS_POOL]);
        }
        let size = self.subnet_size();
        let pool = |text: &String| {
            let pool = parse_subnet(text)?;
            if size > SMALLEST_SUBNET {
                return Err(HttpError::invalid(format!(
                    "subnet size is out of range: {size}"
                )));
            }
            if pool.prefix_len > size {
                return Err(HttpError::invalid(format!(
                    "invalid CIDR: \"{text}\". Subnet size is too small for pool: {size}"
                )));
            }
            Ok(pool)
        };
        self.default_addr_pool.iter().map(pool).collect()
    }

    /// Prefix length of the subnets taken from the pools.
    pub fn subnet_size(&self) -> u8 {
        match self.subnet_size {
            0 => types::DEFAULT_SUBNET_SIZE,
            size => size,
        }
    }

    /// The port of the data path. It is checked by Docker's rules.
    pub fn port(&self) -> Result<u16, HttpError> {
        if self.data_path_port == 0 {
            return Ok(types::DEFAULT_DATA_PATH_PORT);
        }
        let port = u16::try_from(self.data_path_port).ok();
        let allowed = port.filter(|port| (1024..=49151).contains(port));
        allowed.ok_or_else(|| {
            let port = self.data_path_port;
            let text = "Datapath port number is not in valid range (1024-49151)";
            HttpError::invalid(format!("{text} : {port}"))
        })
    }
}

/// The request to join a cluster.
#[docker]
pub struct JoinRequest {
    /// Address that a manager on this node would listen on.
    pub listen_addr: String,
    /// Address at which other nodes would reach that manager.
    pub advertise_addr: String,
    /// Address of the data path.
    pub data_path_addr: String,
    /// Addresses of managers.
    pub remote_addrs: Vec<String>,
    /// Join token.
    #[debug(skip)]
    pub join_token: String,
    /// Availability of the node.
    pub availability: String,
}

/// The body of `/swarm/unlockkey` and `/swarm/unlock`. Its debug output does not contain the key.
#[docker]
pub struct UnlockKey {
    /// The key. Empty if managers are not locked.
    #[debug(skip)]
    pub unlock_key: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn omitted_settings_of_an_init_get_the_defaults() {
        let body = br#"{"ListenAddr":"0.0.0.0:2377","AdvertiseAddr":"10.99.0.12","DataPathAddr":"","DataPathPort":0,"ForceNewCluster":false,
            "Spec":{"Labels":null,"Orchestration":{},"Raft":{"ElectionTick":0,"HeartbeatTick":0},"Dispatcher":{},"CAConfig":{},
            "TaskDefaults":{},"EncryptionConfig":{"AutoLockManagers":false}},"AutoLockManagers":false,"Availability":"","DefaultAddrPool":[],"SubnetSize":24}"#;
        let request = InitRequest::from_json(body).unwrap();
        assert_eq!((request.port(), request.pools()), (Ok(4789), Ok(vec![])));
        let defaults = types::ClusterSpec::default();
        assert_eq!(request.spec.into_core(&defaults), Ok(defaults));
    }

    #[test]
    fn raft_settings_are_converted() {
        let body = br#"{"Raft":{"KeepOldSnapshots":3,"SnapshotInterval":20}}"#;
        let spec = json::parse::<ClusterSpec>(body).unwrap();
        let core = spec.into_core(&types::ClusterSpec::default()).unwrap();
        assert_eq!((core.keep_old_snapshots, core.snapshot_interval), (3, 20));
        let none = br#"{"Raft":{"KeepOldSnapshots":0}}"#;
        let spec = json::parse::<ClusterSpec>(none).unwrap();
        assert_eq!(spec.into_core(&core).unwrap().keep_old_snapshots, 0);
    }

    /// The messages are those of Docker 28.5.
    #[test]
    fn negative_durations_have_dockers_messages() {
        for (body, text) in [
            (
                r#"{"Dispatcher":{"HeartbeatPeriod":-1}}"#,
                "heartbeat time period cannot be a negative duration",
            ),
            (
                r#"{"CAConfig":{"NodeCertExpiry":-1}}"#,
                "minimum certificate expiry time is: 1h0m0s",
            ),
        ] {
            let spec = json::parse::<ClusterSpec>(body.as_bytes()).unwrap();
            let refusal = spec.into_core(&types::ClusterSpec::default()).unwrap_err();
            assert_eq!(
                (refusal.status(), refusal.to_string()),
                (
                    400,
                    format!("rpc error: code = InvalidArgument desc = {text}")
                )
            );
        }
    }

    /// The messages are those of Docker 28.5.
    #[test]
    fn a_pool_must_be_larger_than_one_subnet() {
        let pools = |pool: &str, subnet_size| {
            let request = InitRequest {
                default_addr_pool: vec![pool.to_owned()],
                subnet_size,
                ..InitRequest::default()
            };
            request
                .pools()
                .map(|pools| pools.len())
                .map_err(|refusal| refusal.to_string())
        };
        assert_eq!(pools("10.0.0.0/8", 0), Ok(1));
        assert_eq!(pools("10.0.0.0/24", 24), Ok(1));
        assert_eq!(
            pools("10.0.0.0/8", 33).unwrap_err(),
            "subnet size is out of range: 33"
        );
        assert_eq!(
            pools("10.0.0.0/24", 16).unwrap_err(),
            "invalid CIDR: \"10.0.0.0/24\". Subnet size is too small for pool: 16"
        );
    }

    #[test]
    fn the_default_pool_is_stored_if_the_client_sends_neither_pool_nor_size() {
        for (subnet_size, pools) in [(0, vec![types::DEFAULT_ADDRESS_POOL]), (24, vec![])] {
            let request = InitRequest {
                subnet_size,
                ..InitRequest::default()
            };
            assert_eq!(request.pools(), Ok(pools));
        }
    }

    #[test]
    fn the_data_path_port_must_be_in_dockers_range() {
        let port = |data_path_port| {
            InitRequest {
                data_path_port,
                ..InitRequest::default()
            }
            .port()
        };
        assert_eq!(port(5000), Ok(5000));
        assert_eq!(
            port(80).unwrap_err().to_string(),
            "Datapath port number is not in valid range (1024-49151) : 80"
        );
        assert!(port(70000).is_err());
    }
}
