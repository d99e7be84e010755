//! A netlink connection to one network namespace. The submodules have its requests for links,
//! addresses, routes and rules, the monitor of their changes, and the lists of sockets and of IPsec
//! policies.
//!
//! A netlink socket always stays in the namespace of the thread that opened it. A connection to a
//! task's namespace is therefore opened on a thread inside that namespace, and then driven by the
//! agent's runtime.

pub mod addr;
pub mod link;
pub(crate) mod monitor;
pub mod plugin_link;
pub mod route;
pub mod rules;
pub mod sock_diag;
pub mod sub_interface;
pub mod xfrm;

use std::{future, sync::Arc};

use futures::{Stream, StreamExt as _, TryStreamExt as _};
use netlink_packet_route::RouteNetlinkMessage;
use rtnetlink::Handle;
use rtnetlink::packet_core::{NLM_F_REQUEST, NetlinkMessage, NetlinkPayload};
use rtnetlink::proto::NetlinkProtoError;
use tokio::sync::Mutex;

use crate::error::NetError;
use crate::netns::Netns;

/// A list takes milliseconds, so this many outlast the start of many tasks.
const MAX_LIST_ATTEMPTS: usize = 100;

/// A connection to the kernel's routing tables of one namespace. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Netlink {
    handle: Handle,
    /// The kernel can list only one table at a time per socket, and refuses a second list with
    /// EBUSY.
    listing: Arc<Mutex<()>>,
}

impl Netlink {
    /// Connects to the namespace of the calling thread. Must be called in a tokio runtime.
    pub fn open() -> Result<Self, NetError> {
        let (connection, handle, _) =
            rtnetlink::new_connection().map_err(|source| NetError::System {
                action: "open a netlink socket",
                source,
            })?;
        // The task ends once the last handle is dropped.
        drop(swarm_loops::spawn("netlink", connection));
        Ok(Self {
            handle,
            listing: Arc::default(),
        })
    }

    /// Connects to `namespace`.
    pub async fn open_in(namespace: &Netns) -> Result<Self, NetError> {
        let runtime = tokio::runtime::Handle::current();
        namespace
            .run_in_async(move || {
                let _entered = runtime.enter();
                Self::open()
            })
            .await?
    }

    pub(crate) fn handle(&self) -> &Handle {
        &self.handle
    }

    /// The kernel's reply to a request for one object.
    async fn get(
        &self,
        request: RouteNetlinkMessage,
    ) -> Result<Option<RouteNetlinkMessage>, rtnetlink::Error> {
        let mut request = NetlinkMessage::from(request);
        request.header.flags = NLM_F_REQUEST;

        let reply = self.handle.request(request)?.try_next().await?;
        match reply.map(|reply| reply.payload) {
            Some(NetlinkPayload::InnerMessage(object)) => Ok(Some(object)),
            Some(NetlinkPayload::Error(error)) => Err(rtnetlink::Error::NetlinkError(error)),
            Some(_) | None => Ok(None),
        }
    }

    /// Collects all items of a list, and begins again if a change has interrupted it. `request` is
    /// called in this function because creating the request sends it.
    pub(crate) async fn list<T, S>(
        &self,
        request: impl Fn(&Handle) -> S,
    ) -> Result<Vec<T>, rtnetlink::Error>
    where
        S: Stream<Item = Result<T, rtnetlink::Error>>,
    {
        let _alone = self.listing.lock().await;
        for _ in 1..MAX_LIST_ATTEMPTS {
            match readable(request(&self.handle)).await {
                Err(rtnetlink::Error::IncompleteDump) => {}
                listed => return listed,
            }
        }
        readable(request(&self.handle)).await
    }
}

/// The items of a list that the library can parse. An interface of an unknown kind must not hide the
/// others.
async fn readable<T>(
    items: impl Stream<Item = Result<T, rtnetlink::Error>>,
) -> Result<Vec<T>, rtnetlink::Error> {
    let is_readable = |item: &Result<T, rtnetlink::Error>| {
        future::ready(!matches!(
            item,
            Err(rtnetlink::Error::NetlinkProtoError(
                NetlinkProtoError::MalformedMessage { .. }
            ))
        ))
    };
    items.filter(is_readable).try_collect().await
}

/// For `map_err`: makes an error that names the failed request.
pub(crate) fn failed(
    action: &'static str,
    object: impl ToString,
) -> impl FnOnce(rtnetlink::Error) -> NetError {
    move |source| NetError::Netlink {
        action,
        object: object.to_string(),
        source: Box::new(source),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn concurrent_list_requests_all_succeed() {
        let netlink = Netlink::open().unwrap();
        let once = || async {
            let netlink = netlink.clone();
            netlink.addresses().await?;
            netlink.links().await?;
            netlink.default_route().await
        };
        let responses = futures::future::join_all((0..50).map(|_| once())).await;
        for response in responses {
            response.unwrap();
        }
    }
}
