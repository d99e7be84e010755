//! The cluster object: cluster-wide settings, the certificate authority and the join tokens. There
//! is exactly one.

use alloc::{boxed::Box, string::String, vec::Vec};
use core::{net::Ipv4Addr, time::Duration};

use serde::{Deserialize, Serialize};

use super::{
    Annotations, FIRST_VNI, FeatureLevel, LogDriver, Meta, Network, Recovery, Subnet, UserRoot,
};
use crate::{
    autolock::ManagerLock,
    id::ClusterId,
    types::{FIRST_DYNAMIC_PORT, RemovedNodes},
};

/// Default pool from which overlay subnets are allocated (Docker's default).
pub const DEFAULT_ADDRESS_POOL: Subnet = Subnet {
    address: Ipv4Addr::new(10, 0, 0, 0),
    prefix_len: 8,
};
/// Subnet of the ingress network, unless the operator chose pools or sizes. Every node and every
/// published task has an address there, and each node a route to it. Docker's is 10.0.0.0/24, which
/// ends at 250 of them and is a common subnet of hosts.
pub const INGRESS_SUBNET: Subnet = Subnet {
    address: Ipv4Addr::new(10, 255, 0, 0),
    prefix_len: 16,
};
/// Default prefix length of an overlay subnet.
pub const DEFAULT_SUBNET_SIZE: u8 = 24;
/// The least MTU between nodes: the least path MTU that Linux accepts (`net.ipv4.route.min_pmtu`,
/// 552), 50 bytes for VXLAN and 80 for encryption.
pub const MIN_UNDERLAY_MTU: u32 = 682;
/// Default UDP port of the overlay's data path (RFC 7348 section 8).
pub const DEFAULT_DATA_PATH_PORT: u16 = 4789;

/// The UDP ports of a swarm's tunnels: its stored one, or else the two after the data path's.
pub fn tunnel_ports(stored: Option<u16>, data_path_port: u16) -> Vec<u16> {
    match stored {
        Some(port) => [port].into(),
        None => [1, 2]
            .map(|offset| data_path_port.saturating_add(offset))
            .into(),
    }
}

/// The cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Cluster {
    /// Identifier. It never changes, not even when a cluster with one manager is rebuilt from a
    /// surviving one.
    pub id: ClusterId,
    /// Version and times.
    pub meta: Meta,
    /// The user's settings.
    pub spec: ClusterSpec,
    /// Certificate authority and join tokens.
    pub root_ca: RootCa,
    /// The root of users' certificates, while there is a user.
    pub user_root: Option<UserRoot>,
    /// The key that unlocks managers after a restart, if they are locked.
    pub lock: ManagerLock,
    /// Removed nodes whose certificates may still be valid.
    pub removed: RemovedNodes,
    /// Removed networks for which plugins still hold something, see
    /// `swarm_manager_core::network_plugins`.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub removed_networks: Vec<Network>,
    /// Pools that overlay subnets are allocated from, in order of use. Empty means
    /// [`DEFAULT_ADDRESS_POOL`].
    pub default_address_pools: Vec<Subnet>,
    /// Prefix length of the subnets allocated from the pools.
    pub subnet_size: u8,
    /// UDP port of the data path on every node.
    pub data_path_port: u16,
    /// UDP port of the WireGuard tunnels. A swarm from before 0.7.0 has none until one is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub tunnel_port: Option<u16>,
    /// When an upgrade has turned on the encryption between public addresses.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub encrypts_since: Option<crate::time::Timestamp>,
    /// Where the next search for a free VNI starts; freed numbers are used again only after the
    /// cursor wraps.
    pub next_vni: u32,
    /// Where the next search for a free dynamic published port starts (30000-32767).
    pub next_dynamic_port: u16,
    /// The newest stored format that every manager can read.
    pub feature_level: FeatureLevel,
    /// The holder of each ingress address that the labels name.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub holders: Vec<super::AddressHolder>,
    /// The records of off-site backups, once they have been turned on.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub backups: Option<Box<super::Backups>>,
}

impl Cluster {
    /// The UDP ports of the WireGuard tunnels.
    pub fn tunnel_ports(&self) -> Vec<u16> {
        tunnel_ports(self.tunnel_port, self.data_path_port)
    }

    /// The UDP ports that the nodes use among themselves.
    pub fn udp_ports(&self) -> Vec<u16> {
        [&[self.data_path_port], &self.tunnel_ports()[..]].concat()
    }

    /// The recovery that is under way.
    pub fn recovery(&self) -> Option<&Recovery> {
        self.backups.as_ref()?.recovery.as_ref()
    }
}

impl Default for Cluster {
    /// The cluster that `swarm init` makes without options, before it has identifiers, keys and
    /// secrets.
    fn default() -> Self {
        Self {
            id: ClusterId::default(),
            meta: Meta::default(),
            spec: ClusterSpec::default(),
            root_ca: RootCa::default(),
            user_root: None,
            lock: ManagerLock::default(),
            removed: RemovedNodes::default(),
            removed_networks: Vec::new(),
            default_address_pools: Vec::new(),
            subnet_size: DEFAULT_SUBNET_SIZE,
            data_path_port: DEFAULT_DATA_PATH_PORT,
            tunnel_port: None,
            encrypts_since: None,
            next_vni: FIRST_VNI,
            next_dynamic_port: FIRST_DYNAMIC_PORT,
            feature_level: FeatureLevel::default(),
            holders: Vec::new(),
            backups: None,
        }
    }
}

/// Cluster settings (`docker swarm init|update`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterSpec {
    /// The name is "default".
    pub annotations: Annotations,
    /// Ended tasks kept per slot, counting the live one; a negative number keeps all.
    pub task_history_retention_limit: i64,
    /// The interval at which agents send heartbeats.
    pub heartbeat_period: Duration,
    /// Lifetime of node certificates.
    pub node_cert_expiry: Duration,
    /// Raft entries between snapshots.
    pub snapshot_interval: u64,
    /// Old snapshots kept beside the newest.
    pub keep_old_snapshots: u64,
    /// Entries kept after a snapshot, for followers that are behind.
    pub log_entries_for_slow_followers: u64,
    /// Whether managers stay locked after a restart until a key is given.
    pub auto_lock_managers: bool,
    /// A counter of requested root rotations. Raising it starts another rotation.
    pub ca_force_rotate: u64,
    /// Log driver of new tasks whose service names none. `None` means each node's default.
    pub task_log_driver: Option<LogDriver>,
    /// Docker's election timeout in ticks, which is only shown. 0 stands for Docker's default.
    pub election_tick: u64,
    /// The same for Docker's interval of Raft's heartbeats.
    pub heartbeat_tick: u64,
}

impl Default for ClusterSpec {
    /// Docker Swarm's defaults.
    fn default() -> Self {
        Self {
            annotations: Annotations {
                name: String::from("default"),
                ..Annotations::default()
            },
            task_history_retention_limit: 5,
            heartbeat_period: Duration::from_secs(5),
            node_cert_expiry: Duration::from_hours(2160),
            snapshot_interval: 10_000,
            keep_old_snapshots: 0,
            log_entries_for_slow_followers: 500,
            auto_lock_managers: false,
            ca_force_rotate: 0,
            task_log_driver: None,
            election_tick: 0,
            heartbeat_tick: 0,
        }
    }
}

/// The certificate authority's state. The root key never leaves the managers.
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RootCa {
    /// Root certificate, PEM.
    #[debug(skip)]
    pub cert_pem: String,
    /// Root key, PEM (PKCS #8). The manager encrypts it on disk and removes it from every response.
    #[debug(skip)]
    pub key_pem: String,
    /// SHA-256 of the root certificate's PEM text as 64 hex digits; the token's second part encodes
    /// it in base 36.
    pub cert_digest: String,
    /// The issuer field of certificates signed by this root. Empty if an earlier release stored the
    /// cluster; then it is read from the certificate.
    pub issuer: CertificateIssuer,
    /// The secret part (25 characters of base 36) of the worker token.
    #[debug(skip)]
    pub worker_secret: String,
    /// The secret part of the manager token.
    #[debug(skip)]
    pub manager_secret: String,
    /// The new root while a rotation is in progress.
    pub rotation: Option<RootRotation>,
}

/// The new root of a rotation (see [`crate::ca`]).
#[derive(Clone, derive_more::Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RootRotation {
    /// New root certificate, PEM.
    #[debug(skip)]
    pub cert_pem: String,
    /// New root key, PEM (PKCS #8); see [`RootCa::key_pem`].
    #[debug(skip)]
    pub key_pem: String,
    /// SHA-256 of the new certificate's PEM text as 64 hex digits.
    pub cert_digest: String,
    /// A certificate with the new root's name and key, signed by the present root, PEM.
    #[debug(skip)]
    pub cross_signed_pem: String,
    /// The issuer field of certificates signed by the new root.
    pub issuer: CertificateIssuer,
}

/// The signer of a certificate. Empty fields mean that it is not known.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct CertificateIssuer {
    /// Subject of the signer, DER.
    pub subject: Vec<u8>,
    /// Public key of the signer, DER (SubjectPublicKeyInfo).
    pub public_key: Vec<u8>,
}
