//! Netlink notifications about the interfaces and addresses of a namespace, and about the
//! forwarding settings of its loopback interface, and about its routing rules, local and default routes, and
//! IPsec policies.

use std::time::Duration;
use std::{fmt, io};

use futures::{FutureExt as _, StreamExt as _, future::OptionFuture};
use nix::libc::{NETLINK_ROUTE, RTN_LOCAL};
use rtnetlink::packet_core::{NetlinkMessage, NetlinkPayload};
use rtnetlink::packet_route::{
    AddressFamily, RouteNetlinkMessage, address::AddressScope, link::LinkAttribute,
};
use rtnetlink::proto::NetlinkUnsolicitedStream;
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, TokioSocket};
use rtnetlink::{Handle, MulticastGroup};

use super::xfrm;
use crate::error::NetError;
use crate::ifname::is_task_interface;
use crate::netns::Netns;

/// Changes within this time of the first one are reported together with it: a veth pair alone makes
/// half a dozen.
const DEBOUNCE: Duration = Duration::from_millis(10);

/// Reports the changes in one namespace, from the moment on at which it was opened. Those of tasks'
/// interfaces are left out.
pub struct NetlinkMonitor {
    messages: NetlinkUnsolicitedStream<RouteNetlinkMessage>,
    /// Notifications about forwarding, which `netlink-packet-route` cannot parse.
    forwarding: TokioSocket,
    /// Notifications about IPsec policies, if they are wanted.
    ipsec: Option<TokioSocket>,
    /// Notifications about IPv4 routes, if they are wanted. A router has too many to parse them.
    routes: Option<TokioSocket>,
    /// Without it the connection ends.
    _handle: Handle,
}

impl fmt::Debug for NetlinkMonitor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Changes").finish_non_exhaustive()
    }
}

impl NetlinkMonitor {
    /// Listens in the namespace of the calling thread. Must be called in a tokio runtime.
    pub fn open() -> Result<Self, NetError> {
        Self::with_groups(&[])
    }

    /// The same in another namespace, which lives at least as long as the monitor.
    pub async fn open_in(namespace: &Netns) -> Result<Self, NetError> {
        let runtime = tokio::runtime::Handle::current();
        let open = move || {
            let _entered = runtime.enter();
            Self::open()
        };
        namespace.run_in_async(open).await?
    }

    /// As [`Self::open`], and for routing rules, local and default routes, and IPsec policies too.
    pub fn with_rules() -> Result<Self, NetError> {
        Ok(Self {
            ipsec: xfrm::subscribe().map_err(subscribe_failed)?,
            routes: Some(subscribe(&[MulticastGroup::Ipv4Route]).map_err(subscribe_failed)?),
            ..Self::with_groups(&[MulticastGroup::Ipv4Rule, MulticastGroup::Ipv6Rule])?
        })
    }

    fn with_groups(further: &[MulticastGroup]) -> Result<Self, NetError> {
        let mut groups = vec![
            MulticastGroup::Link,
            MulticastGroup::Ipv4Ifaddr,
            MulticastGroup::Ipv6Ifaddr,
        ];
        groups.extend(further);
        let (connection, handle, messages) =
            rtnetlink::new_multicast_connection(&groups).map_err(subscribe_failed)?;
        drop(swarm_loops::spawn("netlink-monitor", connection));
        Ok(Self {
            messages,
            forwarding: subscribe(&[MulticastGroup::Ipv4Netconf, MulticastGroup::Ipv6Netconf])
                .map_err(subscribe_failed)?,
            ipsec: None,
            routes: None,
            _handle: handle,
        })
    }

    /// Waits until something has changed. `false`: the connection has ended, and there will be no
    /// more notifications.
    ///
    /// Notifications that were lost in a full socket buffer count as a change, too
    /// (`NLMSG_OVERRUN`).
    pub async fn next(&mut self) -> bool {
        loop {
            let is_change = tokio::select! {
                message = self.messages.next() => {
                    let message = message.and_then(Result::ok);
                    message.map(|(it, _)| !is_about_task(&it) && !is_link_local(&it))
                }
                message = self.forwarding.recv_from_full() => {
                    message.ok().map(|(it, _)| is_about_loopback(&it))
                }
                // A flood of other routes may overrun the socket, and is no change.
                Some(message) = OptionFuture::from(self.routes.as_ref().map(TokioSocket::recv_from_full)) => {
                    Some(message.is_ok_and(|(bytes, _)| is_local_or_default_route(&bytes)))
                }
                // An error says that notifications were lost.
                Some(_) = OptionFuture::from(self.ipsec.as_ref().map(TokioSocket::recv_from_full)) => Some(true),
            };
            match is_change {
                None => return false,
                Some(true) => break,
                Some(false) => {}
            }
        }
        tokio::time::sleep(DEBOUNCE).await;
        while self.messages.next().now_or_never().flatten().is_some() {}
        for socket in [&self.ipsec, &self.routes].into_iter().flatten() {
            while socket.recv_from_full().now_or_never().is_some() {}
        }
        true
    }
}

fn is_about_task(message: &NetlinkMessage<RouteNetlinkMessage>) -> bool {
    let NetlinkPayload::InnerMessage(
        RouteNetlinkMessage::NewLink(link) | RouteNetlinkMessage::DelLink(link),
    ) = &message.payload
    else {
        return false;
    };
    let mut attributes = link.attributes.iter();
    attributes.any(|it| matches!(it, LinkAttribute::IfName(name) if is_task_interface(name)))
}

/// Each interface gets such an address, and nothing depends on it.
fn is_link_local(message: &NetlinkMessage<RouteNetlinkMessage>) -> bool {
    let NetlinkPayload::InnerMessage(
        RouteNetlinkMessage::NewAddress(address) | RouteNetlinkMessage::DelAddress(address),
    ) = &message.payload
    else {
        return false;
    };
    address.header.family == AddressFamily::Inet6 && address.header.scope == AddressScope::Link
}

/// `message`: `RTM_NEWNETCONF`. Its first attribute is `NETCONFA_IFINDEX`, after `struct nlmsghdr`
/// and `struct netconfmsg`. A change for all interfaces is reported for each of them.
fn is_about_loopback(message: &[u8]) -> bool {
    const LOOPBACK: u32 = 1;
    message.get(24..28) == Some(&LOOPBACK.to_ne_bytes())
}

/// `message`: `RTM_NEWROUTE` or `RTM_DELROUTE`. `rtm_dst_len` is the second byte after
/// `struct nlmsghdr`, and `rtm_type` the eighth.
fn is_local_or_default_route(message: &[u8]) -> bool {
    message.get(23) == Some(&RTN_LOCAL) || message.get(17) == Some(&0)
}

fn subscribe_failed(source: io::Error) -> NetError {
    NetError::System {
        action: "subscribe to netlink notifications",
        source,
    }
}

/// A socket for notifications that are not parsed.
fn subscribe(groups: &[MulticastGroup]) -> io::Result<TokioSocket> {
    let socket = TokioSocket::new(NETLINK_ROUTE)?;
    let inner = socket.socket_ref();
    inner.bind_auto()?;
    for group in groups {
        inner.add_membership(*group as u32)?;
    }
    Ok(socket)
}
