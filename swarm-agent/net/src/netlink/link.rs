//! Interfaces: listing and looking them up, creating veth pairs, configuring and removing
//! interfaces. Every change is idempotent.

use std::fmt;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd;

use netlink_packet_route::RouteNetlinkMessage;
use netlink_packet_route::link::{
    InfoData, InfoKind, InfoPortKind, InfoVeth, InfoVxlan, LinkAttribute, LinkFlags, LinkInfo,
    LinkLayerType, LinkMessage,
};
use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVeth};

use crate::error::NetError;
use crate::netlink::{Netlink, failed};
use crate::netns::Netns;

/// A MAC address.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Mac(pub [u8; 6]);

impl Mac {
    /// The MAC address that belongs to an IPv4 address on an overlay network, in Docker's form:
    /// 02:42 and the four bytes of the address.
    pub fn of(address: Ipv4Addr) -> Self {
        let [a, b, c, d] = address.octets();
        Self([0x02, 0x42, a, b, c, d])
    }
}

impl fmt::Display for Mac {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (position, byte) in self.0.iter().enumerate() {
            let separator = if position == 0 { "" } else { ":" };
            write!(f, "{separator}{byte:02x}")?;
        }
        Ok(())
    }
}

/// What precedes an IP packet on an interface.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Framing {
    /// An Ethernet header.
    Ethernet,
    /// Nothing: tunnels and most VPNs (tun, WireGuard, PPP).
    None,
    /// Something else, such as InfiniBand's.
    Other,
}

/// An interface as the kernel reports it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Link {
    pub index: u32,
    pub name: String,
    /// The description that `ip link set alias` gives it.
    pub alias: String,
    /// `None` for interfaces without a six-byte MAC address.
    pub mac: Option<Mac>,
    pub mtu: u32,
    pub up: bool,
    pub framing: Framing,
    /// Whether another interface gets what arrives here, because this one belongs to a bridge, a
    /// bond or the like.
    pub is_port: bool,
    /// Whether the other side is a container or virtual machine of this host, as behind a bridge, a
    /// veth or a tap.
    pub is_virtual: bool,
    pub is_veth: bool,
    /// Whether it is of a kind that VPNs have: WireGuard, TUN or TAP.
    pub is_vpn: bool,
    /// The UDP port of a VXLAN device.
    pub vxlan_port: Option<u16>,
    /// Index of the other end of a veth pair, in the other end's namespace.
    pub peer_index: Option<u32>,
    /// This namespace's identifier of the namespace of that end, if it is another one.
    pub peer_netns_id: Option<u32>,
    /// Index of the interface that carries this one's frames: the parent of a macvlan or ipvlan in
    /// the same namespace, or else its own.
    pub lower_index: u32,
}

/// A veth pair to create: the end on the host and the end in the task.
#[derive(Debug, Clone, Copy)]
pub struct VethPair<'a> {
    pub host_name: &'a str,
    pub peer_name: &'a str,
    pub peer_mac: Mac,
    pub mtu: u32,
    /// The namespace in which the task's end is created. `None` means the namespace of the
    /// connection.
    pub peer_namespace: Option<&'a Netns>,
}

/// The two ends of a veth pair, each with its index in its own namespace.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct VethEnds {
    pub host: Link,
    pub peer: Link,
}

impl Netlink {
    /// All interfaces of the namespace, ordered by index.
    pub async fn links(&self) -> Result<Vec<Link>, NetError> {
        let messages = self.list(|handle| handle.link().dump().execute()).await;
        let messages = messages.map_err(failed("list", "links"))?;
        let mut links: Vec<Link> = messages.iter().map(Link::read).collect();
        links.sort_by_key(|link| link.index);
        Ok(links)
    }

    /// The interface called `name`, which may be an alternative name.
    pub async fn link_by_name(&self, name: &str) -> Result<Option<Link>, NetError> {
        let wanted = LinkUnspec::new_with_name(name).build();
        self.look_up_link(wanted, name).await
    }

    /// The interface with this index.
    pub async fn link_by_index(&self, index: u32) -> Result<Option<Link>, NetError> {
        let wanted = LinkUnspec::new_with_ifindex(index).build();
        self.look_up_link(wanted, index).await
    }

    /// rtnetlink's own request drops the reply to an alternative name.
    async fn look_up_link(
        &self,
        wanted: LinkMessage,
        object: impl ToString,
    ) -> Result<Option<Link>, NetError> {
        let reply = self.get(RouteNetlinkMessage::GetLink(wanted)).await;
        match reply.map_err(failed("look up link", object)) {
            Ok(Some(RouteNetlinkMessage::NewLink(link))) => Ok(Some(Link::read(&link))),
            Err(error) if !error.is_missing() => Err(error),
            Ok(_) | Err(_) => Ok(None),
        }
    }

    /// Changes an interface's MTU if it differs. Below 1280 the kernel removes its IPv6 sysctls, so
    /// this comes before those are written.
    pub async fn set_mtu(&self, link: &Link, mtu: u32) -> Result<(), NetError> {
        if link.mtu == mtu {
            return Ok(());
        }
        let change = LinkUnspec::new_with_ifindex(link.index).mtu(mtu).build();
        let changed = self.handle().link().change(change).execute().await;
        changed.map_err(failed("set the MTU of", &link.name))
    }

    /// Activates an interface, and changes its MTU and MAC if they differ.
    pub async fn configure_link(
        &self,
        link: &Link,
        mtu: u32,
        mac: Option<Mac>,
    ) -> Result<(), NetError> {
        let mut change = LinkUnspec::new_with_ifindex(link.index).up();
        if link.mtu != mtu {
            change = change.mtu(mtu);
        }
        if let Some(mac) = mac.filter(|_| link.mac != mac) {
            change = change.address(mac.0.to_vec());
        }
        self.handle()
            .link()
            .change(change.build())
            .execute()
            .await
            .map_err(failed("configure link", &link.name))
    }

    /// Sets the size limit of GSO packets over IPv4, in bytes. Linux before 6.3 ignores it.
    pub(crate) async fn set_gso_max_size(&self, link: &Link, bytes: u32) -> Result<(), NetError> {
        let limit = LinkAttribute::GsoIpv4MaxSize(bytes);
        let change = LinkUnspec::new_with_ifindex(link.index).append_attribute(limit);
        let changed = self.handle().link().change(change.build()).execute().await;
        changed.map_err(failed("set the GSO size limit of link", &link.name))
    }

    /// Activates the interface `name`.
    pub async fn set_up(&self, name: &str) -> Result<(), NetError> {
        let change = LinkUnspec::new_with_name(name).up().build();
        self.handle()
            .link()
            .change(change)
            .execute()
            .await
            .map_err(failed("set up link", name))
    }

    /// Removes the interface called `name`. Does nothing if it does not exist. Removing one end of
    /// a veth pair removes the other one, too.
    pub async fn delete_link(&self, name: &str) -> Result<(), NetError> {
        let Some(link) = self.link_by_name(name).await? else {
            return Ok(());
        };
        self.delete_link_index(link.index).await
    }

    /// Removes the interface with this index. Does nothing if it does not exist.
    pub async fn delete_link_index(&self, index: u32) -> Result<(), NetError> {
        let removed = self.handle().link().del_ifindex(index).execute().await;
        match removed.map_err(failed("delete link", index)) {
            Err(error) if !error.is_missing() => Err(error),
            Ok(()) | Err(_) => Ok(()),
        }
    }

    /// Makes sure that the pair exists. `peer` is a connection to the peer's namespace.
    ///
    /// An existing pair with these names is kept, and only its MTU and MAC are corrected. Any other
    /// interface that uses one of the names is replaced.
    pub async fn ensure_veth(&self, pair: VethPair<'_>, peer: &Self) -> Result<VethEnds, NetError> {
        if let Some(ends) = self.find_veth(pair, peer).await? {
            return Ok(ends);
        }
        self.delete_link(pair.host_name).await?;
        peer.delete_link(pair.peer_name).await?;
        self.handle()
            .link()
            .add(pair.message())
            .execute()
            .await
            .map_err(failed("create veth", pair.host_name))?;
        self.find_veth(pair, peer)
            .await?
            .ok_or_else(|| NetError::Vanished {
                object: format!("veth {}", pair.host_name),
            })
    }

    async fn find_veth(
        &self,
        pair: VethPair<'_>,
        peer: &Self,
    ) -> Result<Option<VethEnds>, NetError> {
        let Some(host) = self.link_by_name(pair.host_name).await? else {
            return Ok(None);
        };
        let Some(other) = peer.link_by_name(pair.peer_name).await? else {
            return Ok(None);
        };
        let belong_together = host.is_veth
            && other.is_veth
            && host.peer_index == Some(other.index)
            && other.peer_index == Some(host.index);
        Ok(belong_together.then_some(VethEnds { host, peer: other }))
    }
}

impl VethPair<'_> {
    pub(crate) fn message(&self) -> LinkMessage {
        let mut peer = LinkMessageBuilder::<LinkUnspec>::new()
            .name(self.peer_name)
            .mtu(self.mtu)
            .address(self.peer_mac.0.to_vec());
        if let Some(namespace) = self.peer_namespace {
            peer = peer.setns_by_fd(namespace.file().as_raw_fd());
        }
        LinkMessageBuilder::<LinkVeth>::new_with_info_kind(InfoKind::Veth)
            .name(self.host_name)
            .mtu(self.mtu)
            .set_info_data(InfoData::Veth(vec![InfoVeth::Peer(peer.build())]))
            .build()
    }
}

impl Link {
    fn read(message: &LinkMessage) -> Self {
        let mut link = Self {
            index: message.header.index,
            name: String::new(),
            alias: String::new(),
            mac: None,
            mtu: 0,
            up: message.header.flags.contains(LinkFlags::Up),
            framing: Framing::of(message.header.link_layer_type),
            is_port: false,
            is_virtual: false,
            is_veth: false,
            is_vpn: false,
            vxlan_port: None,
            peer_index: None,
            peer_netns_id: None,
            lower_index: parent(message).unwrap_or(message.header.index),
        };
        for attribute in &message.attributes {
            link.read_attribute(attribute);
        }
        link
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "the kernel reports 60 other attributes"
    )]
    fn read_attribute(&mut self, attribute: &LinkAttribute) {
        match attribute {
            LinkAttribute::IfName(name) => self.name.clone_from(name),
            LinkAttribute::IfAlias(alias) => self.alias.clone_from(alias),
            LinkAttribute::Mtu(mtu) => self.mtu = *mtu,
            LinkAttribute::Link(index) => self.peer_index = Some(*index),
            LinkAttribute::Address(bytes) => {
                self.mac = <[u8; 6]>::try_from(bytes.as_slice()).ok().map(Mac);
            }
            LinkAttribute::LinkNetNsId(id) => self.peer_netns_id = u32::try_from(*id).ok(),
            LinkAttribute::Controller(_) => self.is_port = true,
            LinkAttribute::LinkInfo(infos) => self.read_kind(infos),
            _ => {}
        }
    }

    /// A member of a VRF keeps what it receives. `is_port` is known already: the kernel names the
    /// controller first (`rtnl_fill_ifinfo`).
    fn read_kind(&mut self, infos: &[LinkInfo]) {
        let is = |kind: InfoKind| infos.contains(&LinkInfo::Kind(kind));
        self.is_veth = is(InfoKind::Veth);
        self.is_vpn = is(InfoKind::Wireguard) || is(InfoKind::Tun);
        for info in infos {
            if let LinkInfo::Data(InfoData::Vxlan(settings)) = info {
                self.vxlan_port = settings.iter().find_map(|it| {
                    let InfoVxlan::Port(port) = it else {
                        return None;
                    };
                    Some(*port)
                });
            }
        }
        self.is_virtual =
            self.is_veth || is(InfoKind::Bridge) || is(InfoKind::Tun) && self.mac.is_some();
        if infos.contains(&LinkInfo::PortKind(InfoPortKind::Vrf)) {
            self.is_port = false;
        }
    }
}

/// The parent of a macvlan or ipvlan, if it is in the same namespace.
fn parent(message: &LinkMessage) -> Option<u32> {
    let kinds = [InfoKind::MacVlan, InfoKind::IpVlan].map(LinkInfo::Kind);
    let (mut lower, mut is_stacked) = (None, false);
    for attribute in &message.attributes {
        if let LinkAttribute::Link(index) = attribute {
            lower = Some(*index);
        } else if let LinkAttribute::LinkInfo(infos) = attribute {
            is_stacked = infos.iter().any(|info| kinds.contains(info));
        } else if let LinkAttribute::LinkNetNsId(_) = attribute {
            return None;
        }
    }
    lower.filter(|_| is_stacked)
}

impl Framing {
    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "fifty kinds of network that carry no overlay"
    )]
    fn of(kind: LinkLayerType) -> Self {
        match kind {
            LinkLayerType::Ether | LinkLayerType::Loopback => Self::Ethernet,
            LinkLayerType::None
            | LinkLayerType::Rawip
            | LinkLayerType::Ppp
            | LinkLayerType::Tunnel
            | LinkLayerType::Ipgre => Self::None,
            _ => Self::Other,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_mac_of_an_overlay_address_has_dockers_form() {
        let mac = Mac::of(Ipv4Addr::new(10, 0, 1, 255));
        assert_eq!(mac.to_string(), "02:42:0a:00:01:ff");
    }
}
