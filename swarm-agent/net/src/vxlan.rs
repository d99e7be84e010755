//! The node's VXLAN device, `swtunnel`.
//!
//! While it is up, the kernel knows that the overlay's UDP port belongs to a tunnel. GRO then
//! coalesces the segments of an inner TCP connection before the programs see them, which saves two
//! thirds of the work on a link with a small MTU. The device also encapsulates the few packets that
//! the programs cannot, and carries VXLAN that the host's IPsec policies select. The programs take
//! every other packet from other nodes before it. What reaches it in another way,
//! such as fragments from unknown peers, must be dropped there.

use rtnetlink::{LinkMessageBuilder, LinkUnspec, LinkVxlan};

use crate::error::NetError;
use crate::netlink::{Netlink, failed};
use crate::netns::Netns;
use crate::sysctl;

/// The interface's name.
pub const NAME: &str = "swtunnel";
/// Prefix of the names of the WireGuard interfaces.
pub const WIREGUARD_PREFIX: &str = "swcrypt";

/// Creates the interface, inactive, unless it exists. Returns its index.
pub async fn ensure(netlink: &Netlink, port: u16) -> Result<u32, NetError> {
    if let Some(link) = netlink.link_by_name(NAME).await? {
        if link.vxlan_port == Some(port) {
            return Ok(link.index);
        }
        // The ports of WireGuard move with it.
        remove(netlink).await?;
    }
    let added = netlink.handle().link().add(device(NAME, port).build());
    added
        .execute()
        .await
        .map_err(failed("create vxlan", NAME))?;
    let host = Netns::current()?;
    host.run_in_async(|| sysctl::disable_ipv6(NAME)).await??;
    index_of(netlink, NAME).await
}

/// The request for a device that takes every VNI in both IP families.
pub(crate) fn device(name: &str, port: u16) -> LinkMessageBuilder<LinkVxlan> {
    LinkMessageBuilder::<LinkVxlan>::new(name)
        .collect_metadata(true)
        .learning(false)
        .port(port)
        .udp_zero_csum6_rx(true)
}

/// The index of a device that was just created.
pub(crate) async fn index_of(netlink: &Netlink, name: &str) -> Result<u32, NetError> {
    let link = netlink.link_by_name(name).await?;
    link.map(|link| link.index)
        .ok_or_else(|| NetError::Vanished {
            object: name.to_owned(),
        })
}

/// Sets the interface up.
pub async fn activate(netlink: &Netlink) -> Result<(), NetError> {
    let change = LinkUnspec::new_with_name(NAME).up();
    let changed = netlink.handle().link().change(change.build()).execute();
    changed.await.map_err(failed("configure link", NAME))
}

/// Removes this interface and the WireGuard interfaces, as far as they exist.
pub async fn remove(netlink: &Netlink) -> Result<(), NetError> {
    for link in netlink.links().await? {
        if link.name == NAME || link.name.starts_with(WIREGUARD_PREFIX) {
            netlink.delete_link_index(link.index).await?;
        }
    }
    Ok(())
}
