//! Feature levels: managers of which releases can be members of one cluster, and what may be
//! written so that all of them read it. Every release whose stored state an earlier one does not
//! read has a level of its own.
//!
//! ```text
//!   a manager joins                    ─► refused if it reads less than the cluster's level
//!   every reply reports its level      ─► once all members read a higher level, the leader raises the cluster's
//!   a write that needs a higher level  ─► refused until then
//! ```
//!
//! `docs/internals/releases.md` says what to do here for a new field, a new kind of object, or a
//! new meaning.

use alloc::{format, string::String};

use crate::{
    devices::HostAccess,
    error::{Code, ControlError},
    labels::{policy, spellings, traffic},
    logs::driver,
    network_options,
    spec_templates::secret_env,
    store::{Change, Kind, Object, Store, Transaction},
    time::Timestamp,
    types::{
        FeatureLevel, FileKind, FileReference, Labels, LogDriver, Mount, MountKind, NetworkDriver,
        NetworkSpec, NodeState, Privileges, ReadOnlyBelow, TaskSpec,
    },
};

/// The first release of each level, beginning with level 1. The last one is this release.
const RELEASES: [&str; 7] = [
    "0.1.0", "0.2.0", "0.3.0", "0.4.0", "0.5.0", "0.6.0", "0.7.0",
];

/// The level of the first release, which reports none.
pub const FIRST: FeatureLevel = FeatureLevel(1);
/// The highest level that this release reads.
pub const CURRENT: FeatureLevel = FeatureLevel(7);
const _: () = assert!(
    CURRENT.0 as usize == RELEASES.len(),
    "one row for each level"
);

/// The first level with secrets and configs, and with the other features that are checked below.
pub const FILES: FeatureLevel = FeatureLevel(2);

/// The first level whose agents apply GRO to what other nodes send, see
/// [`swarm_abi::maps::PEER_GRO`].
pub const MERGING: FeatureLevel = FeatureLevel(2);

/// The first level whose nodes forward replies after GRO, see
/// [`swarm_abi::maps::PEER_GRO_REPLIES`].
pub const COALESCED_REPLIES: FeatureLevel = FeatureLevel(5);

/// The first level whose nodes probe each other for the task of a connection, see
/// [`swarm_abi::mac::MeshProbe`].
pub const SEARCHING: FeatureLevel = FeatureLevel(2);

/// The first level whose nodes return a SYN that their task does not take, see
/// [`swarm_abi::mac::Handoff`].
pub const FAILOVER: FeatureLevel = FeatureLevel(4);

/// The first level whose nodes also return a datagram for which their task has no socket.
pub const UDP_HANDOFF: FeatureLevel = FeatureLevel(6);

/// The first level whose agents serve [`crate::agent_call`].
pub const AGENT_CALLS: FeatureLevel = FeatureLevel(3);

/// The first level with `swarm_manager_core::local_images`.
pub const LOCAL_IMAGES: FeatureLevel = FeatureLevel(3);

/// The first level with encrypted networks.
pub const ENCRYPTION: FeatureLevel = FeatureLevel(2);

/// The first level with standalone containers on attachable networks.
pub const ATTACHMENTS: FeatureLevel = FeatureLevel(3);

/// The first level with IPv6, on networks and on published ports.
pub const IPV6: FeatureLevel = FeatureLevel(3);
/// The first level whose agents enforce a [`policy`].
pub const POLICY: FeatureLevel = FeatureLevel(3);
/// The first level with multicast, routers and floating addresses on networks.
pub const ANNOUNCEMENTS: FeatureLevel = FeatureLevel(3);
/// The first level whose agents follow a change of the data path port.
pub const NEW_DATA_PATH_PORT: FeatureLevel = FeatureLevel(3);
/// The first level with macvlan networks.
pub const MACVLAN: FeatureLevel = FeatureLevel(3);
/// The first level with ipvlan networks.
pub const IPVLAN: FeatureLevel = FeatureLevel(4);
/// The first level with network and IPAM plugins.
const NETWORK_PLUGINS: FeatureLevel = FeatureLevel(4);

/// The first level with log options such as `mode` and `compress`, with `..` in the target of a
/// secret or config, and with the label `swarm.traffic.translate=packet`.
pub const MORE_OPTIONS: FeatureLevel = FeatureLevel(3);

/// The first level whose agents fill Maglev tables by
/// `swarm_agent_core::datapath::Weighting::Quotas`.
pub const MAGLEV_QUOTAS: FeatureLevel = FeatureLevel(4);

/// The first level whose agents take part in a `swarm_manager_core::network_test`.
pub const NETWORK_TEST: FeatureLevel = FeatureLevel(4);

/// The first level with the homes of `swarm_manager_core::volumes`.
pub const VOLUMES: FeatureLevel = FeatureLevel(4);

/// The first level whose leaders keep a prepared task from starting beside the one that it replaces.
pub const PREPARE_BEFORE_STOP: FeatureLevel = FeatureLevel(6);

/// The first level with volume plugins.
pub const VOLUME_PLUGINS: FeatureLevel = FeatureLevel(4);

/// The first level with [`crate::bans`].
pub const BANS: FeatureLevel = FeatureLevel(4);

/// The first level with the log drivers `awslogs`, `fluentd`, `gelf` and `splunk`.
pub const LOG_COLLECTORS: FeatureLevel = FeatureLevel(4);

/// The first level with log plugins.
pub const LOG_PLUGINS: FeatureLevel = FeatureLevel(4);

/// The first level with `swarm_manager_core::secret_drivers`.
pub const SECRET_DRIVERS: FeatureLevel = FeatureLevel(4);

/// The first level with the labels of [`crate::devices`].
pub const DEVICES: FeatureLevel = FeatureLevel(4);

/// The first level with several versions of a secret or config.
pub const FILE_VERSIONS: FeatureLevel = FeatureLevel(4);

/// The first level with the labels of [`crate::labels::start`].
pub const START_ORDER: FeatureLevel = FeatureLevel(4);

/// The first level with the labels of [`crate::labels::cron`].
pub const CRON: FeatureLevel = FeatureLevel(4);

/// The first level with the rebalancing of services.
pub const REBALANCE: FeatureLevel = FeatureLevel(4);

/// The first level with users.
pub const USERS: FeatureLevel = FeatureLevel(4);

/// From this level on, a transaction without an author is the managers' own.
pub const AUTHORS: FeatureLevel = FeatureLevel(4);

/// The first level whose agents know [`crate::labels::volume::WRITERS`], and reply to a
/// [`crate::types::Recheck`].
pub const VOLUME_WRITERS: FeatureLevel = FeatureLevel(5);

/// The first level whose managers keep [`crate::types::UserSpec::allows_host_root`].
pub const HOST_ROOT_USERS: FeatureLevel = FeatureLevel(5);

/// The first level whose managers renew users, and keep [`crate::types::UserSpec::allows_logs`].
pub const PIPELINE_USERS: FeatureLevel = FeatureLevel(5);

/// The first level whose managers change the rights of an existing user.
pub const USER_UPDATES: FeatureLevel = FeatureLevel(6);

/// The first level with the variables of [`secret_env`].
pub const SECRET_ENV: FeatureLevel = FeatureLevel(6);

/// The first level with egress rules by DNS name.
pub const EGRESS_DOMAINS: FeatureLevel = FeatureLevel(6);

/// The first level with services that sleep.
pub const SLEEP: FeatureLevel = FeatureLevel(6);

/// The first level with off-site backups.
pub const BACKUPS: FeatureLevel = FeatureLevel(6);

/// The level from which an agent sends background probes, and replies to them.
pub const PATH_PROBES: FeatureLevel = FeatureLevel(5);
/// From this level on, a network test sends bursts of TCP.
pub const TCP_BURSTS: FeatureLevel = FeatureLevel(5);
/// From this level on, an agent applies policies at every address of its peers.
pub const PEER_ADDRESSES: FeatureLevel = FeatureLevel(4);
/// From this level on, a swarm can have ingress addresses.
pub const INGRESS_ADDRESS: FeatureLevel = FeatureLevel(5);
/// From this level on, volumes can have standby copies.
pub const STANDBY: FeatureLevel = FeatureLevel(5);

/// The first level whose labels take every spelling of a boolean, a list and a duration.
const SPELLINGS: FeatureLevel = FeatureLevel(5);

/// The state is of a later release.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "the swarm uses feature level {}, and this version reads no more than {}: install the version that the other managers have",
    level.0, CURRENT.0
)]
pub struct TooNew {
    /// The level of the state.
    pub level: FeatureLevel,
}

/// The level that an object needs: the table to extend for a new kind of object, or for a new
/// meaning of what was there before. New fields and variants of specifications are detected without
/// it.
fn needed_by(object: &Object) -> FeatureLevel {
    match object {
        Object::Network(network) => needed_for_network(&network.spec),
        Object::Node(node) if !node.containers.is_empty() => ATTACHMENTS,
        Object::Service(service) => needed_for_labels(&service.spec.annotations.labels)
            .max(needed_for_options(&service.spec.task)),
        Object::Cluster(cluster) => needed_for_logs(cluster.spec.task_log_driver.as_ref()),
        Object::Node(_) | Object::Task(_) => FIRST,
        Object::File(file) if file.retired => FILE_VERSIONS,
        Object::File(file) => needed_for_file(&file.spec),
        Object::Volume(_) => VOLUMES,
        Object::Bans(_) => BANS,
        Object::User(user) if user.spec.allows_host_root => HOST_ROOT_USERS,
        Object::User(user) if user.spec.allows_logs => PIPELINE_USERS,
        Object::User(_) => USERS,
    }
}

/// The level that managers and agents need for a secret or config. To an older agent, a secret with
/// a driver would be an empty file.
pub const fn needed_for_file(spec: &crate::types::FileSpec) -> FeatureLevel {
    if spec.driver.is_some() {
        SECRET_DRIVERS
    } else {
        FILES
    }
}

/// The level that managers need for the labels of a service.
fn needed_for_labels(labels: &Labels) -> FeatureLevel {
    if traffic::is_per_packet(labels) {
        MORE_OPTIONS
    } else if label_for_all_nodes(labels).is_some() {
        POLICY
    } else {
        FIRST
    }
}

/// The level that managers and agents need for a network. Older agents would treat it as a plain
/// overlay network.
pub fn needed_for_network(spec: &NetworkSpec) -> FeatureLevel {
    let encrypted = spec.options.get(network_options::ENCRYPTED);
    let is_respelt = network_options::is_encrypted(&spec.options)
        && encrypted.is_some_and(|it| !["", "true", "1"].contains(&it.as_str()));
    let settings = if is_respelt && spec.driver == NetworkDriver::Overlay {
        SPELLINGS
    } else if spec.ipam_plugin().is_some() {
        NETWORK_PLUGINS
    } else if spec.ipv6.is_some() {
        IPV6
    } else if policy::is_set(&spec.annotations.labels) {
        POLICY
    } else if network_options::is_encrypted(&spec.options) {
        ENCRYPTION
    } else {
        FIRST
    };
    settings.max(needed_for_driver(&spec.driver))
}

/// The first level with a network driver.
pub const fn needed_for_driver(driver: &NetworkDriver) -> FeatureLevel {
    match driver {
        NetworkDriver::Ipvlan => IPVLAN,
        NetworkDriver::Macvlan => MACVLAN,
        NetworkDriver::Plugin(_) => NETWORK_PLUGINS,
        NetworkDriver::Bridge
        | NetworkDriver::Host
        | NetworkDriver::Null
        | NetworkDriver::Overlay
        | NetworkDriver::Unnamed => FIRST,
    }
}

/// A label of a service that only agents of [`POLICY`] carry out.
pub fn label_for_all_nodes(labels: &Labels) -> Option<&str> {
    let is_new = |(name, value): &(&String, &String)| {
        policy::is_label(name) || traffic::is_of_level_3(name, value)
    };
    labels.iter().find(is_new).map(|(name, _)| name.as_str())
}

/// Refuses `what` while a node that is up has an agent below a level.
pub fn check_nodes(store: &Store, what: &str, needed: FeatureLevel) -> Result<(), ControlError> {
    let up = store
        .nodes()
        .filter(|node| node.status.state != NodeState::Down);
    let mut descriptions = up.filter_map(|node| node.description.as_ref());
    let Some(older) = descriptions.find(|it| it.feature_level < needed) else {
        return Ok(());
    };
    let (release, name) = (release(needed), &older.hostname);
    let text = format!(
        "{what} cannot be used yet: it needs version {release} on every node, and {name} is older"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

/// Refuses a label whose value a manager or an agent of the swarm would misread.
pub fn check_spellings(store: &Store, labels: &Labels) -> Result<(), ControlError> {
    let Some((name, value)) = spellings::first_new(labels) else {
        return Ok(());
    };
    let what = format!("the spelling {value:?} in label {name}");
    check_all(store, &what, SPELLINGS)
}

/// Refuses what needs a level on every manager, and on every node that is up.
pub fn check_all(store: &Store, what: &str, needed: FeatureLevel) -> Result<(), ControlError> {
    if of(store) < needed {
        return Err(not_yet(what, needed));
    }
    check_nodes(store, what, needed)
}

/// The level that the agent of a node needs to run a task. Agents ignore the assignments and fields
/// that they do not know. That must neither start a task without its files nor give it more rights,
/// more of the node's files or another network than its user wants.
pub fn needed_on_node(task: &TaskSpec) -> FeatureLevel {
    // An older agent would reject the task.
    if secret_env::is_used(&task.container) {
        return SECRET_ENV;
    }
    // An older agent would run the task without its devices.
    if !HostAccess::of(&task.container).is_empty() {
        return spellings::first_new(&task.container.labels).map_or(DEVICES, |_| SPELLINGS);
    }
    // An older agent would make a local directory.
    if task.container.volume_plugins().next().is_some() {
        return VOLUME_PLUGINS;
    }
    // An older agent would run whatever it has under the image's name.
    if task.local_image.is_some() {
        return LOCAL_IMAGES.max(needed_for_options(task));
    }
    let has_files = task.container.files().next().is_some();
    let is_limited = task.container.privileges != Privileges::default();
    let is_partial = |mount: &Mount| match &mount.kind {
        MountKind::Bind(bind) => {
            bind.non_recursive || bind.read_only_below == ReadOnlyBelow::Always
        }
        MountKind::Volume(volume) => !volume.subpath.is_empty(),
        MountKind::Tmpfs(_) => false,
    };
    let is_limited = is_limited || task.container.mounts.iter().any(is_partial);
    if has_files || is_limited || task.node_network.is_some() {
        FILES.max(needed_for_options(task))
    } else {
        needed_for_options(task)
    }
}

/// The level for values that earlier releases can store, but refuse.
fn needed_for_options(task: &TaskSpec) -> FeatureLevel {
    let goes_up =
        |(_, file): (FileKind, &FileReference)| file.target.split('/').any(|part| part == "..");
    let for_logs = needed_for_logs(task.log_driver.as_ref());
    if task.container.files().any(goes_up) {
        return MORE_OPTIONS.max(for_logs);
    }
    for_logs
}

/// The level that managers and agents need for a log driver and its options.
pub fn needed_for_logs(driver: Option<&LogDriver>) -> FeatureLevel {
    if driver.is_some_and(driver::is_collector) {
        LOG_COLLECTORS
    } else if driver.and_then(driver::plugin).is_some() {
        LOG_PLUGINS
    } else if driver.is_none_or(driver::is_known_before_level_3) {
        FIRST
    } else {
        MORE_OPTIONS
    }
}

/// The level that a manager or agent reports; 0 stands for a release that reports none.
pub fn from_wire(level: u32) -> FeatureLevel {
    FeatureLevel(level).max(FIRST)
}

/// The first release that reads a level. Only of levels up to [`CURRENT`].
pub fn release(level: FeatureLevel) -> &'static str {
    let position = usize::try_from(level.0).unwrap_or(usize::MAX);
    let release = RELEASES.get(position.saturating_sub(1));
    release.copied().unwrap_or("a later one")
}

/// The cluster's level. Before there is a cluster, this release may write what it likes.
pub fn of(store: &Store) -> FeatureLevel {
    store.cluster().map_or(CURRENT, |found| found.feature_level)
}

/// Whether this release reads the state.
pub fn check_state(store: &Store) -> Result<(), TooNew> {
    match of(store) {
        level if level > CURRENT => Err(TooNew { level }),
        _ => Ok(()),
    }
}

/// Whether a manager that reads this level may join.
pub fn check_join(store: &Store, reads: FeatureLevel) -> Result<(), ControlError> {
    let level = of(store);
    if reads >= level {
        return Ok(());
    }
    let release = release(level);
    let text = format!(
        "the managers of this swarm are of version {release} or later, and this one is older: it could not read what they write. Install version {release} on this host and join again"
    );
    Err(ControlError::new(Code::FailedPrecondition, text))
}

/// Whether all members read what a transaction writes, as far as the kinds of objects and their
/// meaning go.
pub fn check_write(store: &Store, transaction: &Transaction) -> Result<(), ControlError> {
    let level = of(store);
    for change in &transaction.changes {
        let (what, needed) = match change {
            Change::Put { object, .. } => (object.id().kind(), needed_by(object)),
            Change::Advance { .. } => (Kind::Task, FILES),
            Change::Remove { .. } => continue,
        };
        if needed > level {
            return Err(not_yet(&format!("this {what}"), needed));
        }
    }
    Ok(())
}

/// Refuses something that members of an earlier release do not know.
pub fn not_yet(what: &str, needed: FeatureLevel) -> ControlError {
    let release = release(needed);
    let text = format!(
        "{what} cannot be used yet: it needs version {release} on every manager, and some managers of this swarm are older"
    );
    ControlError::new(Code::FailedPrecondition, text)
}

/// Refuses a standalone container on an attachable network below [`ATTACHMENTS`].
pub fn attachments_not_yet() -> ControlError {
    not_yet("a standalone container on a swarm network", ATTACHMENTS)
}

/// Raises the cluster's level to the highest one that all `members` support; `None` if that is the
/// current one, or if a member has not reported its level.
pub fn raise(
    store: &Store,
    members: impl IntoIterator<Item = Option<FeatureLevel>>,
    now: Timestamp,
) -> Option<Transaction> {
    let lowest = members.into_iter().min()??;
    let cluster = store.cluster()?;
    let level = lowest.min(CURRENT);
    if level <= cluster.feature_level {
        return None;
    }
    let mut raised = cluster.clone();
    raised.feature_level = level;
    let transaction = Transaction::new(now);
    Some(transaction.put(Object::Cluster(raised), cluster.meta.version))
}
