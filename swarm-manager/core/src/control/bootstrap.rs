//! The first transaction of a cluster: the cluster object, the ingress network and the first node.

use alloc::{string::String, vec::Vec};

use swarm_model::{
    autolock::ManagerLock,
    ca::new_secret,
    error::ControlError,
    feature_level,
    id::{ClusterId, NetworkId, Random},
    store::{Object, Transaction},
    time::Timestamp,
    types::{
        CertificateIssuer, Cluster, ClusterSpec, FIRST_VNI, Meta, Network, RemovedNodes, RootCa,
        Subnet,
    },
};

use super::{
    NewNode,
    network::ingress_spec,
    node::new_node,
    validate::{self, sizes},
};

/// The settings of `swarm init`.
#[derive(Clone, Debug)]
pub struct InitRequest {
    /// Cluster settings.
    pub spec: ClusterSpec,
    /// Pools of overlay subnets; empty means the default pool.
    pub default_address_pools: Vec<Subnet>,
    /// Prefix length of subnets allocated from the pools.
    pub subnet_size: u8,
    /// UDP port of the data path.
    pub data_path_port: u16,
    /// Root certificate, PEM.
    pub root_cert_pem: String,
    /// Root key, PEM.
    pub root_key_pem: String,
    /// SHA-256 of the root certificate's PEM text, hex.
    pub root_cert_digest: String,
    /// Issuer that certificates signed by the root name.
    pub root_issuer: CertificateIssuer,
    /// The first node, a manager.
    pub node: NewNode,
}

/// Checks the request and makes the first objects. The leader allocates subnets and addresses
/// afterwards.
pub fn bootstrap(
    request: InitRequest,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Transaction, ControlError> {
    sizes::cluster(&request.spec, None)?;
    sizes::address_pools(&request.default_address_pools)?;
    validate::cluster_spec(&request.spec)?;
    validate::address_pools(&request.default_address_pools, request.subnet_size)?;
    validate::data_path_port(request.data_path_port)?;
    let lock = ManagerLock::default().updated(request.spec.auto_lock_managers, false, now, rng);
    let mut cluster = Cluster {
        id: ClusterId::random(rng),
        meta: Meta::of_new_object(0),
        spec: request.spec,
        root_ca: RootCa {
            cert_pem: request.root_cert_pem,
            key_pem: request.root_key_pem,
            cert_digest: request.root_cert_digest,
            issuer: request.root_issuer,
            worker_secret: new_secret(rng),
            manager_secret: new_secret(rng),
            rotation: None,
        },
        lock,
        removed: RemovedNodes::default(),
        holders: Vec::new(),
        backups: None,
        removed_networks: Vec::new(),
        default_address_pools: request.default_address_pools,
        subnet_size: request.subnet_size,
        data_path_port: request.data_path_port,
        tunnel_port: Some(swarm_model::exposure::DEFAULT_TUNNEL_PORT),
        encrypts_since: None,
        next_vni: FIRST_VNI,
        user_root: None,
        next_dynamic_port: swarm_model::types::FIRST_DYNAMIC_PORT,
        feature_level: feature_level::CURRENT,
    };
    super::data_path_port::take_tunnel_port(&swarm_model::store::Store::new(), &mut cluster)?;
    let ingress = Network {
        id: NetworkId::random(rng),
        meta: Meta::default(),
        spec: ingress_spec(),
        ..Network::default()
    };
    Ok(Transaction::new(now)
        .create(Object::Cluster(cluster))
        .create(Object::Network(ingress))
        .create(Object::Node(new_node(request.node, 0))))
}
