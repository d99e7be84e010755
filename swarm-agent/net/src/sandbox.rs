//! The network of a task: a namespace, one veth pair, sub-interface (macvlan, ipvlan) or interface
//! of a plugin per attachment, addresses and routes.
//!
//! The state is only in the kernel. A namespace is found by the task's name, and an interface on
//! the host by a hash of that name. A restarted agent therefore continues with the existing ones.

use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::path::PathBuf;
use std::sync::Arc;

use tokio::sync::RwLock;

use crate::error::NetError;
use crate::host_pair;
pub use crate::ifname::host_ifname;
use crate::ifname::is_task_interface;
use crate::netlink::Netlink;
use crate::netlink::link::{Link, Mac, VethPair};
use crate::netlink::plugin_link::PluginLink;
use crate::netlink::sub_interface::{SubInterface, SubLink};
use crate::netns::{Netns, NetnsDir};
use crate::{decap, sysctl, vxlan};

/// The requested properties of a task's namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TaskSandbox {
    /// Name of the namespace. It is the task's identifier.
    pub name: String,
    /// Network settings of the service (`--sysctl net.*`), applied after the defaults.
    pub sysctls: BTreeMap<String, String>,
    pub attachments: Vec<Attachment>,
    /// Whether the container may have changed its addresses and routes, which then stay.
    pub is_self_managed: bool,
}

/// One interface of a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Attachment {
    /// `eth0`, `eth1` and so on.
    pub ifname: String,
    /// With their prefix lengths, the main one first.
    pub addresses: Vec<(IpAddr, u8)>,
    pub mac: Mac,
    pub mtu: u32,
    /// Gateways of default routes. For each IP family at most one attachment should have one.
    pub default_gateways: Vec<IpAddr>,
    /// Without this and `plugin_link`, it is a veth.
    pub sub_interface: Option<SubInterface>,
    /// It keeps its MTU, and has its own MAC address in place of `mac`.
    pub plugin_link: Option<PluginLink>,
}

impl Attachment {
    const fn is_veth(&self) -> bool {
        self.sub_interface.is_none() && self.plugin_link.is_none()
    }

    fn ipv4(&self) -> Option<(Ipv4Addr, u8)> {
        (self.addresses.iter()).find_map(|(address, bits)| Some((as_ipv4(address)?, *bits)))
    }

    fn ipv4_gateway(&self) -> Option<Ipv4Addr> {
        self.default_gateways.iter().find_map(as_ipv4)
    }
}

const fn as_ipv4(address: &IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(*address),
        IpAddr::V6(_) => None,
    }
}

/// The result of [`Sandboxes::apply`]. It is needed to program the data path and to start the
/// container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedSandbox {
    /// Path of the namespace. The container's runtime joins it.
    pub netns_path: PathBuf,
    /// See [`Netns::cookie`].
    pub cookie: u64,
    /// The interfaces, in the order of the attachments.
    pub interfaces: Vec<AppliedInterface>,
}

/// An attachment with its kernel indexes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct AppliedInterface {
    pub ifname: String,
    /// Index of the interface inside the task.
    pub task_ifindex: u32,
    /// Name and index of the other end in the host's namespace. The eBPF program for tasks is
    /// attached to it. Only a veth has one: otherwise the name is empty and the index 0.
    pub host_ifname: String,
    pub host_ifindex: u32,
    /// See [`Link::peer_netns_id`].
    pub netns_id: Option<u32>,
}

/// The present state of a namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedSandbox {
    pub netns_path: PathBuf,
    pub interfaces: Vec<ObservedInterface>,
}

/// A veth interface inside a task.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ObservedInterface {
    pub link: Link,
    pub addresses: Vec<(IpAddr, u8)>,
}

/// The task namespaces of one host.
#[derive(Debug, Clone)]
pub struct Sandboxes {
    directory: NetnsDir,
    /// Other names of the host's own namespace, one for each task that uses it. They are apart from
    /// the namespaces of tasks, whose interfaces are removed with the task.
    shared: NetnsDir,
    host: Netlink,
    /// See [`Sandboxes::set_gso_max_size`]. Locked while interfaces get it, so that none keeps an
    /// earlier value.
    gso_max_size: Arc<RwLock<Option<u32>>>,
}

impl Sandboxes {
    /// Opens `directory`, which is `<run-dir>/netns`. The host is the namespace of the calling
    /// thread.
    pub fn open(directory: impl Into<PathBuf>) -> Result<Self, NetError> {
        let directory = NetnsDir::open(directory)?;
        Ok(Self {
            shared: NetnsDir::open(directory.path_of(".host"))?,
            directory,
            host: Netlink::open()?,
            gso_max_size: Arc::default(),
        })
    }

    /// Sets the GSO size limit of present and future tasks, in bytes (BIG TCP); open connections
    /// keep theirs. Returns whether that is a change.
    pub async fn set_gso_max_size(&self, bytes: u32) -> Result<bool, NetError> {
        let mut limit = self.gso_max_size.write().await;
        if *limit == Some(bytes) {
            return Ok(false);
        }
        for name in self.directory.list()? {
            let Some(namespace) = self.directory.find(&name)? else {
                continue;
            };
            let task = Netlink::open_in(&namespace).await?;
            let is_ours = |link: &&Link| link.is_veth && !link.is_lent();
            for link in task.links().await?.iter().filter(is_ours) {
                task.set_gso_max_size(link, bytes).await?;
            }
        }
        *limit = Some(bytes);
        Ok(true)
    }

    /// The path of the host's own namespace for a task that uses it.
    pub fn share_host(&self, name: &str) -> Result<PathBuf, NetError> {
        self.directory.link(name, &self.shared.share_current(name)?)
    }

    /// Opens the namespace of a task, if it exists.
    pub fn namespace(&self, name: &str) -> Result<Option<Netns>, NetError> {
        self.directory.find(name)
    }

    /// Names of all task namespaces on this host, including those made by earlier agent processes.
    pub fn list(&self) -> Result<Vec<String>, NetError> {
        let mut names = self.directory.list()?;
        names.retain(|name| name != decap::NAMESPACE);
        names.extend(self.shared.list()?);
        Ok(names)
    }

    /// Creates or changes the namespace so that it matches `wanted`. Parts that already match are
    /// not changed.
    pub async fn apply(&self, wanted: &TaskSandbox) -> Result<AppliedSandbox, NetError> {
        self.update(None, wanted).await
    }

    /// As [`Self::apply`], but what `wanted` has in common with the `former` request is left alone,
    /// even if the container has changed it.
    pub async fn update(
        &self,
        former: Option<&TaskSandbox>,
        wanted: &TaskSandbox,
    ) -> Result<AppliedSandbox, NetError> {
        let namespace = self.directory.ensure(&wanted.name)?;
        let task = Netlink::open_in(&namespace).await?;
        if former.is_none() {
            namespace
                .run_in_async(sysctl::write_task_defaults)
                .await??;
            task.set_up("lo").await?;
        }
        self.remove_other_interfaces(wanted, &task).await?;
        let mut interfaces = Vec::with_capacity(wanted.attachments.len());
        for attachment in &wanted.attachments {
            let kept = match former {
                Some(former) => self.keep(former, attachment, &task).await?,
                None => None,
            };
            interfaces.push(match kept {
                Some(kept) => kept,
                None => self.attach(wanted, attachment, &namespace, &task).await?,
            });
        }
        route_replies(&task, wanted, &interfaces).await?;
        let mut own = wanted.sysctls.clone();
        own.retain(|key, value| former.is_none_or(|it| it.sysctls.get(key) != Some(value)));
        if !own.is_empty() {
            sysctl::write_in(&namespace, own.into_iter().collect()).await?;
        }
        Ok(AppliedSandbox {
            cookie: namespace
                .run_in_async(crate::netns::current_cookie)
                .await??,
            netns_path: namespace.path().to_owned(),
            interfaces,
        })
    }

    /// Removes the namespace and its interfaces. Does nothing if it does not exist. The host's
    /// namespace stays.
    pub async fn remove(&self, name: &str) -> Result<(), NetError> {
        if let Some(namespace) = self.directory.find(name)? {
            // The interfaces are removed explicitly, because a remaining process would keep the
            // namespace and its interfaces.
            let task = Netlink::open_in(&namespace).await?;
            let is_ours = |link: &&Link| link.is_veth || link.is_marked();
            for link in task.links().await?.iter().filter(is_ours) {
                task.delete_link_index(link.index).await?;
            }
        }
        self.release(name)
    }

    /// Removes the namespace without waiting for its interfaces. The kernel removes those in the
    /// background, once no process or socket uses the namespace any more.
    pub fn release(&self, name: &str) -> Result<(), NetError> {
        self.directory.delete(name)?;
        self.shared.delete(name)
    }

    /// The present state of the namespace. `None` if it does not exist.
    pub async fn inspect(&self, name: &str) -> Result<Option<ObservedSandbox>, NetError> {
        let Some(namespace) = self.directory.find(name)? else {
            return Ok(None);
        };
        let task = Netlink::open_in(&namespace).await?;
        let addresses = task.addresses().await?;
        let of = |link: &Link| {
            let own = addresses.iter().filter(|a| a.ifindex == link.index);
            own.map(|a| (a.address, a.prefix_len)).collect()
        };
        let veths = task.links().await?.into_iter().filter(|link| link.is_veth);
        let interfaces = veths
            .map(|link| ObservedInterface {
                addresses: of(&link),
                link,
            })
            .collect();
        Ok(Some(ObservedSandbox {
            netns_path: namespace.path().to_owned(),
            interfaces,
        }))
    }

    async fn attach(
        &self,
        sandbox: &TaskSandbox,
        attachment: &Attachment,
        namespace: &Netns,
        task: &Netlink,
    ) -> Result<AppliedInterface, NetError> {
        if let Some(wanted) = &attachment.plugin_link {
            let link = self
                .host
                .lend_link(wanted, &attachment.ifname, namespace, task);
            let link = link.await?;
            if !(sandbox.is_self_managed && link.as_ref().is_some_and(|it| it.up)) {
                set_up_plugin_link(task, namespace, link.as_ref(), attachment).await?;
            }
            return Ok(AppliedInterface::of_plugin(attachment, link.as_ref()));
        }
        let host_ifname = host_ifname(&sandbox.name, &attachment.ifname);
        if let Some(on) = &attachment.sub_interface {
            let wanted = SubLink {
                on,
                name: &attachment.ifname,
                first_name: &host_ifname,
                mac: attachment.mac,
                max_mtu: attachment.mtu,
                namespace,
            };
            let link = self.host.ensure_sub_interface(wanted, task).await?;
            return set_up_sub_interface(task, namespace, &link, attachment).await;
        }
        let pair = VethPair {
            host_name: &host_ifname,
            peer_name: &attachment.ifname,
            peer_mac: attachment.mac,
            mtu: attachment.mtu,
            peer_namespace: Some(namespace),
        };
        let ends = self.host.ensure_veth(pair, task).await?;
        self.host.set_mtu(&ends.host, attachment.mtu).await?;
        task.set_mtu(&ends.peer, attachment.mtu).await?;
        let host_name = ends.host.name.clone();
        (Netns::current()?.run_in_async(move || sysctl::disable_ipv6(&host_name))).await??;
        let is_kept = sandbox.is_self_managed && is_complete(task, &ends.peer, attachment).await?;
        if !is_kept {
            set_ipv6(namespace, attachment).await?;
        }
        self.host
            .configure_link(&ends.host, attachment.mtu, None)
            .await?;
        task.configure_link(&ends.peer, attachment.mtu, Some(attachment.mac))
            .await?;
        if let Some(bytes) = *self.gso_max_size.read().await {
            task.set_gso_max_size(&ends.peer, bytes).await?;
        }
        if !is_kept {
            set_route(task, ends.peer.index, attachment).await?;
            (task.ensure_only_addresses(ends.peer.index, &attachment.addresses)).await?;
        }
        Ok(AppliedInterface {
            ifname: attachment.ifname.clone(),
            task_ifindex: ends.peer.index,
            host_ifindex: ends.host.index,
            netns_id: ends.host.peer_netns_id,
            host_ifname,
        })
    }

    /// Finds an interface that exists as `former`, and moves the default route if that has changed.
    /// `None` if it has to be made.
    async fn keep(
        &self,
        former: &TaskSandbox,
        attachment: &Attachment,
        task: &Netlink,
    ) -> Result<Option<AppliedInterface>, NetError> {
        let is_same = |it: &&Attachment| {
            (&it.ifname, &it.addresses, it.mac)
                == (&attachment.ifname, &attachment.addresses, attachment.mac)
        };
        let Some(before) = former.attachments.iter().find(is_same) else {
            return Ok(None);
        };
        let found = if let Some(wanted) = &attachment.plugin_link {
            let link = task.lent_link(&wanted.endpoint).await?;
            (link.is_some() || wanted.source.is_empty())
                .then(|| AppliedInterface::of_plugin(attachment, link.as_ref()))
        } else if attachment.sub_interface.is_some() {
            let link = task.link_by_name(&attachment.ifname).await?;
            link.as_ref().map(AppliedInterface::without_host_end)
        } else {
            let host_ifname = host_ifname(&former.name, &attachment.ifname);
            let host = self.host.link_by_name(&host_ifname).await?;
            host.and_then(|host| {
                Some(AppliedInterface {
                    ifname: attachment.ifname.clone(),
                    task_ifindex: host.peer_index?,
                    host_ifname,
                    host_ifindex: host.index,
                    netns_id: host.peer_netns_id,
                })
            })
        };
        if let Some(found) = &found
            && before.default_gateways != attachment.default_gateways
        {
            set_route(task, found.task_ifindex, attachment).await?;
        }
        Ok(found)
    }

    async fn remove_other_interfaces(
        &self,
        wanted: &TaskSandbox,
        task: &Netlink,
    ) -> Result<(), NetError> {
        let is_wanted = |link: &Link| wanted.attachments.iter().any(|a| a.ifname == link.name);
        for link in task.links().await?.iter().filter(|link| !is_wanted(link)) {
            if link.is_marked() {
                task.delete_link_index(link.index).await?;
            } else if link.is_veth {
                // By the name of the host's end: a container may have made veths of its own.
                let host_end = host_ifname(&wanted.name, &link.name);
                self.host.delete_link(&host_end).await?;
            }
        }
        Ok(())
    }
}

impl AppliedInterface {
    /// The index is 0 if the plugin has no interface to move.
    fn of_plugin(attachment: &Attachment, link: Option<&Link>) -> Self {
        Self {
            ifname: attachment.ifname.clone(),
            task_ifindex: link.map_or(0, |it| it.index),
            host_ifname: String::new(),
            host_ifindex: 0,
            netns_id: None,
        }
    }

    fn without_host_end(link: &Link) -> Self {
        Self {
            ifname: link.name.clone(),
            task_ifindex: link.index,
            host_ifname: String::new(),
            host_ifindex: 0,
            netns_id: None,
        }
    }
}

/// The interface comes up with a gratuitous ARP request, because its neighbours may know the
/// address with another MAC address.
async fn set_up_sub_interface(
    task: &Netlink,
    namespace: &Netns,
    link: &Link,
    attachment: &Attachment,
) -> Result<AppliedInterface, NetError> {
    sysctl::write_in(namespace, vec![sysctl::arp_notify(&link.name)]).await?;
    set_ipv6(namespace, attachment).await?;
    task.ensure_only_addresses(link.index, &attachment.addresses)
        .await?;
    task.set_up(&link.name).await?;
    set_route(task, link.index, attachment).await?;
    Ok(AppliedInterface::without_host_end(link))
}

/// An interface that is up keeps its addresses, which its plugin may have renewed.
async fn set_up_plugin_link(
    task: &Netlink,
    namespace: &Netns,
    link: Option<&Link>,
    attachment: &Attachment,
) -> Result<(), NetError> {
    if let Some(link) = link.filter(|it| !it.up) {
        sysctl::write_in(namespace, vec![sysctl::arp_notify(&link.name)]).await?;
        if !attachment.addresses.iter().any(|it| it.0.is_ipv6()) {
            set_ipv6(namespace, attachment).await?;
        }
        (task.ensure_only_addresses(link.index, &attachment.addresses)).await?;
        task.set_up(&link.name).await?;
    }
    let ifindex = link.map(|it| it.index);
    for (to, via) in attachment.plugin_link.iter().flat_map(|it| &it.routes) {
        task.ensure_route(*to, *via, ifindex).await?;
    }
    (task.ensure_plugin_gateways(&attachment.default_gateways, ifindex)).await
}

/// Beside other interfaces than veths, the replies of published ports need routes of their own.
async fn route_replies(
    task: &Netlink,
    wanted: &TaskSandbox,
    applied: &[AppliedInterface],
) -> Result<(), NetError> {
    let mut veths = (wanted.attachments.iter().zip(applied)).filter(|it| it.0.is_veth());
    let egress = veths.find_map(|(veth, applied)| {
        Some((veth.ipv4()?.0, (veth.ipv4_gateway()?, applied.task_ifindex)))
    });
    let Some((own, via)) = egress else {
        return Ok(());
    };
    let others = wanted.attachments.iter().filter(|it| !it.is_veth());
    for subnet in others.filter_map(Attachment::ipv4) {
        task.ensure_reply_route(subnet, own, via).await?;
    }
    Ok(())
}

/// Whether an interface of the host belongs to the overlay: a task's, or the host's own.
pub fn is_overlay_interface(ifname: &str) -> bool {
    let own = [
        host_pair::HOST_NAME,
        host_pair::DATAPATH_NAME,
        host_pair::GATEWAY_NAME,
        host_pair::GATEWAY_DATAPATH_NAME,
        vxlan::NAME,
        decap::VETH_NAME,
        decap::DEVICE_NAME,
    ];
    own.contains(&ifname) || is_task_interface(ifname)
}

/// Whether an interface was set up before. Its addresses come last.
async fn is_complete(
    task: &Netlink,
    link: &Link,
    attachment: &Attachment,
) -> Result<bool, NetError> {
    let present = task.addresses().await?;
    let is_present = |address| {
        present
            .iter()
            .any(|it| (it.ifindex, it.address) == (link.index, address))
    };
    Ok(attachment
        .addresses
        .iter()
        .all(|(address, _)| is_present(*address)))
}

async fn set_route(task: &Netlink, ifindex: u32, attachment: &Attachment) -> Result<(), NetError> {
    if attachment.plugin_link.is_some() {
        let (gateways, ifindex) = (
            &attachment.default_gateways,
            (ifindex != 0).then_some(ifindex),
        );
        return task.ensure_plugin_gateways(gateways, ifindex).await;
    }
    let is_routed = (attachment.sub_interface.as_ref()).is_some_and(|it| it.mode.is_routed());
    for gateway in &attachment.default_gateways {
        if is_routed {
            task.ensure_default_interface(*gateway, ifindex).await?;
        } else {
            task.ensure_default_route(*gateway, ifindex).await?;
        }
    }
    Ok(())
}

/// Turns IPv6 on if the interface is to have such an address, and off otherwise.
async fn set_ipv6(namespace: &Netns, attachment: &Attachment) -> Result<(), NetError> {
    let name = attachment.ifname.clone();
    if attachment
        .addresses
        .iter()
        .any(|(address, _)| address.is_ipv6())
    {
        return sysctl::write_in(namespace, sysctl::enable_ipv6(&name)).await;
    }
    namespace
        .run_in_async(move || sysctl::disable_ipv6(&name))
        .await?
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn host_interface_names_are_short_enough_and_unique() {
        let first = host_ifname("7k2jx0c9", "eth0");
        let second = host_ifname("7k2jx0c9", "eth1");
        assert_eq!(first.len(), 13);
        assert_ne!(first, second);
        assert_eq!(first, host_ifname("7k2jx0c9", "eth0"));
        for ours in [&first, "swhost0", "swhost1"] {
            assert!(is_overlay_interface(ours), "{ours}");
        }
        for other in ["eth0", "swp1", "sw0123456789g", "docker0", "switch"] {
            assert!(!is_overlay_interface(other), "{other}");
        }
    }
}
