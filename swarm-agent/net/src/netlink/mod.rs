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

use std::sync::Arc;

use futures::{TryStream, TryStreamExt as _};
use rtnetlink::Handle;
use tokio::sync::Mutex;

use crate::error::NetError;
use crate::netns::Netns;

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

    /// Collects all items of a list. `request` is called in this function because creating the
    /// request sends it.
    pub(crate) async fn list<T, S>(
        &self,
        request: impl FnOnce(&Handle) -> S,
    ) -> Result<Vec<T>, rtnetlink::Error>
    where
        S: TryStream<Ok = T, Error = rtnetlink::Error>,
    {
        let _alone = self.listing.lock().await;
        request(&self.handle).try_collect().await
    }
}

/// For `map_err`: makes an error that names the failed request.
pub(crate) fn failed(
    action: &'static str,
    object: impl ToString,
) -> impl FnOnce(rtnetlink::Error) -> NetError {
    move |source| NetError::Netlink {
        action,
        object: object.to_string(),
        source,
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
