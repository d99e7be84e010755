//! Cluster settings and join tokens.

use alloc::format;
use core::net::IpAddr;

use swarm_model::{
    ca::new_secret,
    error::{Code, ControlError},
    id::Random,
    labels::ingress_address::addresses,
    requests::TokenRotation,
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{ClusterSpec, Labels, RootRotation, Version},
};

use super::{
    check_version,
    validate::{self, sizes},
};

/// What an update does to the root certificate; decided with [`crate::ca::root_action`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RootChange {
    /// Nothing.
    #[default]
    Keep,
    /// Start a rotation to this root, in place of a running one.
    Rotate(RootRotation),
    /// Cancel a running rotation: the present root signs again.
    Cancel,
}

/// What `swarm update` and `swarm ca --rotate` ask for.
#[derive(Clone, Debug)]
pub struct ClusterUpdate {
    /// The version the caller has seen.
    pub version: Version,
    /// All settings.
    pub spec: ClusterSpec,
    /// Secrets to replace.
    pub rotate: TokenRotation,
    /// What to do to the root certificate.
    pub root: RootChange,
}

/// `swarm update`: new settings, and new token secrets or a new root if asked for.
pub fn update_cluster(
    store: &Store,
    update: ClusterUpdate,
    now: Timestamp,
    rng: &mut dyn Random,
) -> Result<Transaction, ControlError> {
    let cluster = store.cluster();
    let cluster = cluster.ok_or_else(|| ControlError::new(Code::NotFound, "cluster not found"))?;
    check_version(update.version, cluster.meta)?;
    sizes::cluster(&update.spec, Some(&cluster.spec))?;
    validate::cluster_spec(&update.spec)?;
    let before = &cluster.spec.annotations.labels;
    super::volume::check_volume_policy(store, &update.spec.annotations.labels, Some(before))?;
    check_ingress_addresses(store, &update.spec.annotations.labels, before)?;
    let mut cluster = cluster.clone();
    let autolock = update.spec.auto_lock_managers;
    if cluster.spec.node_cert_expiry != update.spec.node_cert_expiry {
        let before = cluster.spec.node_cert_expiry;
        cluster.removed.lifetime_changes(before, now);
    }
    cluster.lock = (cluster.lock).updated(autolock, update.rotate.unlock_key, now, rng);
    cluster.spec = update.spec;
    super::data_path_port::take_tunnel_port(store, &mut cluster)?;
    match update.root {
        RootChange::Keep => {}
        RootChange::Rotate(rotation) => cluster.root_ca.rotation = Some(rotation),
        RootChange::Cancel => cluster.root_ca.rotation = None,
    }
    if update.rotate.worker {
        cluster.root_ca.worker_secret = new_secret(rng);
    }
    if update.rotate.manager {
        cluster.root_ca.manager_secret = new_secret(rng);
    }
    cluster.meta.note_new_spec();
    let version = cluster.meta.version;
    Ok(Transaction::new(now).put(Object::Cluster(cluster), version))
}

/// Refuses a new ingress address that belongs to the ingress network or to a node.
fn check_ingress_addresses(
    store: &Store,
    labels: &Labels,
    before: &Labels,
) -> Result<(), ControlError> {
    let [wanted, known] = [labels, before].map(|it| addresses(it).unwrap_or_default());
    for address in wanted.iter().filter(|it| !known.contains(it)) {
        let ingress = store.ingress_network().and_then(|it| it.allocation);
        if matches!(address, IpAddr::V4(it) if ingress.is_some_and(|net| net.subnet.contains(*it)))
        {
            let text = format!(
                "the ingress address {address} is in use: it belongs to the ingress network"
            );
            return Err(ControlError::new(Code::InvalidArgument, text));
        }
        let mut described = store.nodes().filter_map(|node| node.description.as_ref());
        if let Some(owner) = described.find(|it| it.addresses.contains(address)) {
            let text = format!(
                "the ingress address {address} is in use: {} has it",
                owner.hostname
            );
            return Err(ControlError::new(Code::InvalidArgument, text));
        }
    }
    Ok(())
}
