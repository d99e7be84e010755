//! Follows the multicast groups of containers, and the addresses that those with `NET_ADMIN` add.
//! The programs say when to look for groups, and netlink when for addresses. What a container has is
//! read from its namespace, so nothing has to be believed, and the next agent finds the same.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::{IpAddr, Ipv4Addr},
    path::PathBuf,
    time::Duration,
};

use swarm_abi::maps::{Announcement, names};
use swarm_agent_core::datapath::{EndpointSpec, InterfaceSpec, Owner};
use swarm_agent_net::{AppliedSandbox, NetError, Netlink, NetlinkMonitor, Sandboxes, multicast};
use swarm_model::{
    id::NetworkId,
    types::{Announcements, FloatingAddress, GroupMembership},
};
use tokio::{
    sync::{mpsc, watch},
    time::sleep,
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, warn};

use super::datapath::DataPlane;

/// Delay before the next attempt when the data plane has refused the addresses.
const RETRY: Duration = Duration::from_secs(1);
/// The least time between two readings. What changes goes through Raft to every node.
const MIN_PAUSE: Duration = Duration::from_millis(100);

/// A veth whose container may announce something.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Watched {
    /// Empty for a local network.
    network: NetworkId,
    name: Ipv4Addr,
    /// The addresses that it was given; `None` if it cannot add any.
    given: Option<Vec<IpAddr>>,
    host_ifindex: u32,
    own_ifindex: u32,
}

/// What was read for each veth, by its index on the host.
type Found = BTreeMap<u32, Announcements>;

/// The containers to follow, and what they have announced.
#[derive(Clone, Debug, Default)]
pub(super) struct Announcer {
    watched: watch::Sender<BTreeMap<Owner, Vec<Watched>>>,
    announced: watch::Sender<Announcements>,
}

impl Announcer {
    /// What the other nodes have to know.
    pub(super) fn subscribe(&self) -> watch::Receiver<Announcements> {
        self.announced.subscribe()
    }

    /// Follows a connected container.
    pub(super) fn watch(&self, spec: &EndpointSpec, applied: &AppliedSandbox) {
        let all = spec.interfaces.iter().zip(&applied.interfaces);
        let matters =
            |it: &InterfaceSpec| it.is_veth() && (it.network.is_some() || spec.has_net_admin);
        let veths = all
            .filter(|(it, _)| matters(it))
            .map(|(interface, veth)| Watched {
                network: interface.network.clone().unwrap_or_default(),
                name: interface.address,
                given: spec.has_net_admin.then(|| interface.addresses().collect()),
                host_ifindex: veth.host_ifindex,
                own_ifindex: veth.task_ifindex,
            });
        let veths: Vec<_> = veths.collect();
        if veths.is_empty() {
            return self.forget(&spec.owner);
        }
        self.watched
            .send_modify(|all| drop(all.insert(spec.owner.clone(), veths)));
    }

    /// Withdraws what a container has announced.
    pub(super) fn forget(&self, owner: &Owner) {
        self.watched
            .send_if_modified(|all| all.remove(owner).is_some());
    }

    /// Runs while the programs are loaded.
    pub(super) async fn follow(self, bpffs: PathBuf, sandboxes: Sandboxes, plane: DataPlane) {
        let (mut ring, signal) = match super::rings::open::<Announcement>(
            &bpffs,
            names::ANNOUNCEMENTS,
        ) {
            Ok(opened) => opened,
            Err(error) => {
                return warn!(finding = "restart", %error, "cannot follow the containers' multicast groups and floating addresses");
            }
        };
        let mut changes = self.watched.subscribe();
        let (changed, mut readdressed) = mpsc::unbounded_channel();
        let mut monitors = BTreeMap::new();
        let (mut found, mut stale, mut planned) = (Found::new(), BTreeSet::new(), BTreeMap::new());
        loop {
            let watched = changes.borrow_and_update().clone();
            monitors = monitor(&sandboxes, &watched, monitors, &changed).await;
            found = refresh(&sandboxes, &watched, found, &std::mem::take(&mut stale)).await;
            self.publish(&found);
            let holders = found.iter().filter(|(_, it)| !it.addresses.is_empty());
            let floating: BTreeMap<_, _> = holders
                .map(|(index, it)| (*index, it.addresses.clone()))
                .collect();
            if floating != planned && plane.set_floating(floating.clone()).await.is_ok() {
                planned.clone_from(&floating);
            }
            sleep(MIN_PAUSE).await;
            tokio::select! {
                Ok(mut ready) = signal.readable() => {
                    stale.extend(ring.by_ref().map(|it| it.ifindex));
                    ready.clear_ready();
                }
                Some(ifindex) = readdressed.recv() => stale.extend([ifindex]),
                () = sleep(RETRY), if floating != planned => {}
                _ = changes.changed() => {}
            }
            stale.extend(std::iter::from_fn(|| readdressed.try_recv().ok()));
        }
    }

    fn publish(&self, found: &Found) {
        let groups = found.values().flat_map(|it| &it.groups);
        let groups: BTreeSet<_> = groups.filter(|it| !it.network.is_empty()).collect();
        let addresses = found.values().flat_map(|it| &it.addresses);
        let mut all = Announcements {
            groups: groups.into_iter().cloned().collect(),
            addresses: addresses
                .filter(|it| !it.network.is_empty())
                .cloned()
                .collect(),
        };
        let is_too_long = all.groups.len().max(all.addresses.len()) > Announcements::LIMIT;
        all.truncate();
        let is_new = self
            .announced
            .send_if_modified(|known| std::mem::replace(known, all.clone()) != all);
        if is_new && is_too_long {
            let limit = Announcements::LIMIT;
            warn!(
                finding = "event",
                limit,
                "containers have more multicast groups or floating addresses than other nodes learn"
            );
        }
    }
}

/// The ring buffer, and a descriptor that is readable with it.
/// The tasks that wait for address changes in containers, by the index of a container's first veth.
type Monitors = BTreeMap<u32, AbortOnDropHandle<()>>;

/// Follows the containers that can add addresses, and no others. `changed` gets their indexes.
async fn monitor(
    sandboxes: &Sandboxes,
    watched: &BTreeMap<Owner, Vec<Watched>>,
    mut before: Monitors,
    changed: &mpsc::UnboundedSender<u32>,
) -> Monitors {
    let mut monitors = Monitors::new();
    for (owner, veths) in watched {
        let Some(ifindex) = veths
            .iter()
            .find(|it| it.given.is_some())
            .map(|it| it.host_ifindex)
        else {
            continue;
        };
        if let Some(running) = before.remove(&ifindex) {
            monitors.insert(ifindex, running);
        } else if let Ok(Some(namespace)) = sandboxes.namespace(owner.name()) {
            let (opened, changed) = (NetlinkMonitor::open_in(&namespace).await, changed.clone());
            let Ok(mut events) = opened.inspect_err(|error| {
                warn!(%error, "cannot follow a container's addresses; it has to announce them");
            }) else {
                continue;
            };
            let follow =
                async move { while changed.send(ifindex).is_ok() && events.next().await {} };
            monitors.insert(
                ifindex,
                AbortOnDropHandle::new(swarm_loops::spawn("address-monitor", follow)),
            );
        }
    }
    monitors
}

/// Reads the containers with a veth that is new or `stale`, and drops those that are gone.
async fn refresh(
    sandboxes: &Sandboxes,
    watched: &BTreeMap<Owner, Vec<Watched>>,
    mut before: Found,
    stale: &BTreeSet<u32>,
) -> Found {
    let mut found = Found::new();
    for (owner, veths) in watched {
        let indexes = || veths.iter().map(|it| it.host_ifindex);
        if indexes().any(|it| stale.contains(&it) || !before.contains_key(&it)) {
            match read(sandboxes, owner, veths, &before).await {
                Ok(fresh) => before.extend(fresh),
                Err(error) => debug!(%error, "cannot read the groups of a container"),
            }
        }
        found.extend(indexes().filter_map(|it| before.remove_entry(&it)));
    }
    found
}

async fn read(
    sandboxes: &Sandboxes,
    owner: &Owner,
    veths: &[Watched],
    before: &Found,
) -> Result<Found, NetError> {
    let Some(namespace) = sandboxes.namespace(owner.name())? else {
        return Ok(Found::new());
    };
    let groups = multicast::groups(&namespace).await?;
    let mut addresses = Vec::new();
    if veths.iter().any(|it| it.given.is_some()) {
        addresses = Netlink::open_in(&namespace).await?.addresses().await?;
    }
    let of_veth = |veth: &Watched| {
        let joined = groups
            .iter()
            .filter(|(index, _)| *index == veth.own_ifindex);
        let own = addresses
            .iter()
            .filter(|it| it.ifindex == veth.own_ifindex && !it.is_link_scoped());
        let added = own.filter(|it| {
            veth.given
                .as_ref()
                .is_some_and(|given| !given.contains(&it.address))
        });
        let known = before
            .get(&veth.host_ifindex)
            .map_or(&[][..], |it| &it.addresses);
        let floating = |address| FloatingAddress {
            network: veth.network.clone(),
            address,
            holder: veth.name,
            since: (known.iter().find(|it| it.address == address))
                .map_or_else(swarm_proto::now, |it| it.since),
        };
        let membership = |group| GroupMembership {
            network: veth.network.clone(),
            group,
        };
        let announced = Announcements {
            groups: joined.map(|(_, group)| membership(*group)).collect(),
            addresses: added.map(|it| floating(it.address)).collect(),
        };
        (veth.host_ifindex, announced)
    };
    Ok(veths.iter().map(of_veth).collect())
}
