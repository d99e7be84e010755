//! Leases keep what a pull, a load or a commit has stored from containerd's garbage collection until the image has a
//! name (containerd, "Garbage Collection").
//!
//! The lease of a running pull does not expire, however long the pull takes. If the pull fails, is
//! cancelled or dies with the agent, its layers move to a lease that expires. The next pull of the
//! image takes them over from there.

use std::collections::HashMap;
use std::time::Duration;

use containerd_client::services::v1::{
    CreateRequest, DeleteRequest, ListRequest, ListResourcesRequest,
};
use swarm_agent_images::image::sha256_digest;
use swarm_executor_base::sys::time;
use tonic::Code;

use crate::Error;
use crate::containerd::client::{Api, unless_missing};
use crate::containerd::image::unpack::EXTRACT_PREFIX;

/// Marks the leases of this agent.
const PULL_LABEL: &str = "swarm.pull";
/// On such a lease: the identifier of the lease that takes over if the pull does not finish.
const SUCCESSOR_LABEL: &str = "swarm.heir";
/// How long the layers of an unfinished pull wait for the next one.
const UNFINISHED_LIFETIME: Duration = Duration::from_hours(6);
/// Between attempts to end a lease while containerd does not reply.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// A lease that ends when it is dropped.
#[derive(Debug)]
pub(crate) struct Lease {
    api: Api,
    id: String,
    /// Only that of a pull has one.
    successor: Option<String>,
    has_ended: bool,
}

impl Lease {
    /// The lease of a pull.
    pub(super) async fn begin(api: &Api, image: &str) -> Result<Self, Error> {
        let successor = sha256_digest(image.as_bytes()).replace("sha256:", "unfinished-");
        let lease = Self::create(api, Some(successor.clone())).await?;
        api.move_lease(&successor, &lease.id).await?;
        Ok(lease)
    }

    /// A lease of which nothing stays.
    pub(crate) async fn temporary(api: &Api) -> Result<Self, Error> {
        Self::create(api, None).await
    }

    async fn create(api: &Api, successor: Option<String>) -> Result<Self, Error> {
        let lease = Self {
            api: api.clone(),
            id: format!("swarm-{}", swarm_executor_base::sys::random::random_hex()?),
            successor,
            has_ended: false,
        };
        let successor = lease.successor.as_deref().map(|id| (SUCCESSOR_LABEL, id));
        let labels: Vec<_> = successor
            .into_iter()
            .chain([(PULL_LABEL, "true")])
            .collect();
        api.create_lease(&lease.id, &labels).await?;
        Ok(lease)
    }

    pub(crate) fn id(&self) -> &str {
        &self.id
    }

    /// With `keep`, what a pull has stored stays for the next one.
    pub(crate) async fn end(mut self, keep: bool) {
        self.successor.take_if(|_| !keep);
        let ended = self
            .api
            .end_lease(&self.id, self.successor.as_deref())
            .await;
        self.has_ended = ended.is_ok();
    }

    /// Returns when containerd has removed what nothing else keeps.
    pub(super) async fn discard(mut self) {
        self.has_ended = self.api.delete_lease(&self.id, true).await.is_ok();
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        if let (false, Ok(runtime)) = (self.has_ended, tokio::runtime::Handle::try_current()) {
            let successor = self.successor.take();
            runtime.spawn(release(self.api.clone(), self.id.clone(), successor));
        }
    }
}

async fn release(api: Api, lease: String, successor: Option<String>) {
    while let Err(error) = api.end_lease(&lease, successor.as_deref()).await {
        if !matches!(error, Error::Unreachable { .. }) {
            return tracing::warn!(%lease, %error, "cannot release a lease; it stays until the agent restarts");
        }
        tokio::time::sleep(RETRY_DELAY).await;
    }
}

impl Api {
    /// Ends the leases of an earlier agent.
    pub(crate) async fn clean_up_leases(&self) -> Result<(), Error> {
        let filters = vec![format!("labels.\"{PULL_LABEL}\"==true")];
        let request = self.request(ListRequest { filters });
        let listed = self.leases().list(request).await;
        let listed = listed.map_err(self.failed("list leases"))?;
        for lease in listed.into_inner().leases {
            let successor = lease.labels.get(SUCCESSOR_LABEL).map(String::as_str);
            self.end_lease(&lease.id, successor).await?;
        }
        Ok(())
    }

    async fn end_lease(&self, id: &str, successor: Option<&str>) -> Result<(), Error> {
        let Some(successor) = successor else {
            return self.delete_lease(id, false).await;
        };
        let expires = time::rfc3339(time::now() + UNFINISHED_LIFETIME);
        let labels = [("containerd.io/gc.expire", expires.as_str())];
        self.create_lease(successor, &labels).await?;
        self.move_lease(id, successor).await
    }

    /// Succeeds as well if it exists.
    async fn create_lease(&self, id: &str, labels: &[(&str, &str)]) -> Result<(), Error> {
        let labels = labels
            .iter()
            .map(|&(key, value)| (key.into(), value.into()));
        let request = self.request(CreateRequest {
            id: id.to_owned(),
            labels: labels.collect::<HashMap<_, _>>(),
        });
        match self.leases().create(request).await {
            Err(status) if status.code() != Code::AlreadyExists => {
                Err(self.failed("create lease")(status))
            }
            Ok(_) | Err(_) => Ok(()),
        }
    }

    /// Moves all but half-unpacked layers to another lease, and deletes the first if it exists.
    async fn move_lease(&self, from: &str, to: &str) -> Result<(), Error> {
        let id = from.to_owned();
        let request = self.request(ListResourcesRequest { id });
        let listed = unless_missing(self.leases().list_resources(request).await);
        let Some(listed) = listed.map_err(self.failed("list a lease"))? else {
            return Ok(());
        };
        for resource in listed.into_inner().resources {
            if !resource.id.starts_with(EXTRACT_PREFIX) {
                self.keep(to, &resource.id, &resource.r#type).await?;
            }
        }
        self.delete_lease(from, false).await
    }

    async fn delete_lease(&self, id: &str, sync: bool) -> Result<(), Error> {
        let request = self.request(DeleteRequest {
            id: id.to_owned(),
            sync,
        });
        let deleted = unless_missing(self.leases().delete(request).await);
        deleted.map(drop).map_err(self.failed("delete lease"))
    }
}
