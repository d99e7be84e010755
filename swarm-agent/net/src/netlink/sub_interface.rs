//! Macvlan and ipvlan interfaces of containers, and the VLAN and dummy interfaces that are created
//! as their parents. All have an alias that marks them, so that interfaces of the user are left
//! alone.

use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

pub use netlink_packet_route::link::{IpVlanFlags, IpVlanMode, MacVlanMode};
use netlink_packet_route::{link::LinkMessage, rule::RuleAction};
use nix::libc::{EBUSY, EOPNOTSUPP};
use rtnetlink::{
    LinkDummy, LinkIpVlan, LinkMacVlan, LinkUnspec, LinkVlan, RouteMessageBuilder,
    RuleMessageBuilder,
};

use crate::error::NetError;
use crate::netlink::link::{Link, Mac};
use crate::netlink::{Netlink, failed};
use crate::netns::Netns;

/// The beginning of the aliases.
const MARK: &str = "swarm-agent";
/// The routing table, and the priority of the rules, of [`Netlink::ensure_reply_route`].
const REPLIES: u32 = 100;

/// Where a macvlan or ipvlan interface sends its frames.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SubInterface {
    /// Name of the host's interface.
    pub parent: String,
    pub mode: Mode,
}

/// The kind of an interface, with the kernel's settings for it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    Macvlan(MacVlanMode),
    Ipvlan(IpVlanMode, IpVlanFlags),
}

impl Mode {
    /// Whether the host routes all that the interface sends, whatever the next hop.
    pub(crate) const fn is_routed(self) -> bool {
        matches!(self, Self::Ipvlan(IpVlanMode::L3 | IpVlanMode::L3S, _))
    }
}

/// An interface to create in a container.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SubLink<'a> {
    pub(crate) on: &'a SubInterface,
    pub(crate) name: &'a str,
    /// Its name until it is in the container. Linux looks for a conflict among the host's names.
    pub(crate) first_name: &'a str,
    /// An ipvlan interface has its parent's instead.
    pub(crate) mac: Mac,
    /// The parent's MTU applies if it is lower.
    pub(crate) max_mtu: u32,
    pub(crate) namespace: &'a Netns,
}

impl SubLink<'_> {
    fn message(&self, parent: &Link) -> LinkMessage {
        let (name, mtu) = (self.first_name, self.max_mtu.min(parent.mtu));
        let namespace = self.namespace.file().as_raw_fd();
        match self.on.mode {
            Mode::Macvlan(mode) => LinkMacVlan::new(name, parent.index, mode)
                .address(self.mac.0.to_vec())
                .mtu(mtu)
                .setns_by_fd(namespace)
                .build(),
            Mode::Ipvlan(mode, flags) => LinkIpVlan::new(name, parent.index, mode)
                .flag(flags)
                .mtu(mtu)
                .setns_by_fd(namespace)
                .build(),
        }
    }

    /// Explains the errors that the operator can fix.
    fn refusal(&self, source: rtnetlink::Error) -> NetError {
        let (kind, action) = match self.on.mode {
            Mode::Macvlan(_) => ("macvlan", "create a macvlan interface on"),
            Mode::Ipvlan(..) => ("ipvlan", "create an ipvlan interface on"),
        };
        let parent = self.on.parent.clone();
        let error = failed(action, &parent)(source);
        let reason = match error.errno() {
            Some(EOPNOTSUPP) => format!("the kernel has no module {kind}"),
            // An interface has only one receive handler.
            Some(EBUSY) => {
                "the parent belongs to a bridge or a bond, or has sub-interfaces of another kind"
                    .to_owned()
            }
            Some(_) | None => return error,
        };
        NetError::SubInterface {
            action,
            parent,
            reason,
        }
    }
}

impl Link {
    /// Whether this module has created the interface.
    pub(crate) fn is_marked(&self) -> bool {
        self.alias.starts_with(MARK)
    }
}

impl Netlink {
    /// Makes sure that the interface exists; a new one is down. `container` is a connection to its
    /// namespace.
    pub(crate) async fn ensure_sub_interface(
        &self,
        wanted: SubLink<'_>,
        container: &Self,
    ) -> Result<Link, NetError> {
        let parent = &wanted.on.parent;
        let alias = format!("{MARK} {parent} {}", wanted.mac);
        match container.link_by_name(wanted.name).await? {
            Some(link) if link.alias == alias => return Ok(link),
            Some(other) => container.delete_link_index(other.index).await?,
            None => container.delete_link(wanted.first_name).await?,
        }
        let message = wanted.message(&self.existing_link(parent).await?);
        let added = self.handle().link().add(message).execute().await;
        added.map_err(|error| wanted.refusal(error))?;
        let link = container.existing_link(wanted.first_name).await?;
        let rename = LinkUnspec::new_with_ifindex(link.index).name(wanted.name);
        let request = container
            .handle()
            .link()
            .change(rename.alias(alias).build());
        let renamed = request.execute().await;
        renamed.map_err(failed("rename an interface to", wanted.name))?;
        container.existing_link(wanted.name).await
    }

    /// Creates the interface of VLAN `id` on `lower`, unless it exists.
    pub async fn ensure_vlan(&self, name: &str, lower: &str, id: u16) -> Result<(), NetError> {
        let lower = self.existing_link(lower).await?;
        let message = LinkVlan::new(name, lower.index, id).build();
        self.add_parent(name, message).await
    }

    /// Creates a dummy interface, unless it exists.
    pub async fn ensure_dummy(&self, name: &str) -> Result<(), NetError> {
        self.add_parent(name, LinkDummy::new(name).build()).await
    }

    /// Removes an interface if [`Self::ensure_vlan`] or [`Self::ensure_dummy`] has created it.
    pub async fn remove_parent(&self, name: &str) -> Result<(), NetError> {
        match self.link_by_name(name).await?.filter(Link::is_marked) {
            Some(link) => self.delete_link_index(link.index).await,
            None => Ok(()),
        }
    }

    async fn add_parent(&self, name: &str, mut message: LinkMessage) -> Result<(), NetError> {
        let change = LinkUnspec::new_with_name(name).alias(MARK).up().build();
        // Up from the beginning, because another container may find it at once.
        message.header.flags = change.header.flags;
        message.header.change_mask = change.header.change_mask;
        let added = self.handle().link().add(message).execute().await;
        match added.map_err(failed("create link", name)) {
            Err(error) if error.is_existing() => return Ok(()),
            added => added?,
        }
        let marked = self.handle().link().change(change).execute().await;
        marked.map_err(failed("configure link", name))
    }

    pub(super) async fn existing_link(&self, name: &str) -> Result<Link, NetError> {
        let link = self.link_by_name(name).await?;
        link.ok_or_else(|| NetError::NoLink { name: name.into() })
    }

    /// Routes what is sent from the address `own` to a sub-interface's subnet through the gateway
    /// of `own`. Clients of published ports may be in that subnet, and the data path has to
    /// translate the replies to them.
    pub(crate) async fn ensure_reply_route(
        &self,
        (address, prefix_len): (Ipv4Addr, u8),
        own: Ipv4Addr,
        (gateway, ifindex): (Ipv4Addr, u32),
    ) -> Result<(), NetError> {
        let host_bits = u32::MAX.checked_shr(prefix_len.into()).unwrap_or(0);
        let subnet = Ipv4Addr::from(address.to_bits() & !host_bits);
        let route = RouteMessageBuilder::<Ipv4Addr>::new_static()
            .destination_prefix(subnet, prefix_len)
            .gateway(gateway)
            .output_interface(ifindex)
            .onlink()
            .table_id(REPLIES);
        let added = self.handle().route().replace(route.build()).execute();
        added.await.map_err(failed("add route to", subnet))?;
        let rule = RuleMessageBuilder::<Ipv4Addr>::new()
            .source_prefix(own, 32)
            .table_id(REPLIES)
            .priority(REPLIES)
            .action(RuleAction::ToTable);
        let added = self.handle().rule().add(rule.build()).execute().await;
        match added.map_err(failed("add routing rule for", own)) {
            Err(error) if !error.is_existing() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }
}
