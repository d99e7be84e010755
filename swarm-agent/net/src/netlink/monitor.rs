//! Netlink notifications about the interfaces and addresses of a namespace, and about their
//! forwarding setting.

use std::time::Duration;
use std::{fmt, io};

use futures::{StreamExt as _, channel::mpsc::UnboundedReceiver};
use rtnetlink::packet_core::NetlinkMessage;
use rtnetlink::packet_route::RouteNetlinkMessage;
use rtnetlink::sys::protocols::NETLINK_ROUTE;
use rtnetlink::sys::{AsyncSocket as _, AsyncSocketExt as _, SocketAddr, TokioSocket};
use rtnetlink::{Handle, MulticastGroup};

use crate::error::NetError;

/// Changes within this time of the first one are reported together with it: a veth pair alone makes
/// half a dozen.
const DEBOUNCE: Duration = Duration::from_millis(10);

/// Reports changes of the interfaces, their forwarding and IPv4 addresses of one namespace, from
/// the moment on at which it was opened.
pub struct NetlinkMonitor {
    messages: UnboundedReceiver<(NetlinkMessage<RouteNetlinkMessage>, SocketAddr)>,
    /// Notifications about forwarding, which `netlink-packet-route` cannot parse. That one has
    /// arrived is enough.
    forwarding: TokioSocket,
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
        let groups = [MulticastGroup::Link, MulticastGroup::Ipv4Ifaddr];
        let (connection, handle, messages) =
            rtnetlink::new_multicast_connection(&groups).map_err(subscribe_failed)?;
        drop(tokio::spawn(connection));
        Ok(Self {
            messages,
            forwarding: forwarding().map_err(subscribe_failed)?,
            _handle: handle,
        })
    }

    /// Waits until something has changed. `false`: the connection has ended, and there will be no
    /// more notifications.
    ///
    /// Notifications that were lost in a full socket buffer count as a change, too
    /// (`NLMSG_OVERRUN`).
    pub async fn next(&mut self) -> bool {
        let goes_on = tokio::select! {
            message = self.messages.next() => message.is_some(),
            message = self.forwarding.recv_from_full() => message.is_ok(),
        };
        if !goes_on {
            return false;
        }
        tokio::time::sleep(DEBOUNCE).await;
        while let Ok(message) = self.messages.try_recv() {
            drop(message);
        }
        true
    }
}

fn subscribe_failed(source: io::Error) -> NetError {
    NetError::System {
        action: "subscribe to netlink notifications",
        source,
    }
}

fn forwarding() -> io::Result<TokioSocket> {
    let mut socket = TokioSocket::new(NETLINK_ROUTE)?;
    let inner = socket.socket_mut();
    inner.bind_auto()?;
    inner.add_membership(MulticastGroup::Ipv4Netconf as u32)?;
    Ok(socket)
}
