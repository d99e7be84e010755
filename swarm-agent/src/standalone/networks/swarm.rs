//! A container's places on the swarm's attachable networks. Only a further network needs a manager.
//! What a container gives up, and a new name, are reported at once if there is a session, and
//! otherwise by the comparison with the node's assignments.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use swarm_agent_core::datapath::standalone::Lease;
use swarm_agent_engine_api::HostError;
use swarm_agent_executor::ContainerId;
use swarm_api::HttpError;
use swarm_model::{
    assignments::{Assignment, AssignmentKey, AttachRequest, WantedNetwork, corrections},
    local_networks::{self, NetworkRecord, PoolLease},
    standalone::networking::{ConnectedInterface, EndpointConfig},
    types::{AttachedContainer, Attachment, Network},
};
use swarm_proto::client::session::ATTACH_WAIT;
use tokio::{
    sync::watch,
    time::{sleep, timeout},
};
use tracing::{debug, warn};

use super::{Client, Networks, State, connect::owner, refused};
use crate::cluster::attachments::{AttachError, Attacher};

/// How long a difference from the assignments lasts before it is corrected. Most are only deltas
/// that are on their way.
const CORRECTION_DELAY: Duration = Duration::from_secs(1);
/// How long a change that needs no manager waits for one.
const REPORT_TIMEOUT: Duration = ATTACH_WAIT.saturating_add(Duration::from_secs(1));

/// The containers whose networks are being changed or reported.
pub(super) type Claims = watch::Sender<Vec<String>>;

/// The right to change one container's networks and to report them.
pub(super) struct Claim<'a> {
    claims: &'a Claims,
    id: &'a str,
}

impl Drop for Claim<'_> {
    fn drop(&mut self) {
        self.claims
            .send_modify(|all| all.retain(|id| id != self.id));
    }
}

impl Networks {
    pub(super) async fn claim<'a>(&'a self, id: &'a str) -> Claim<'a> {
        let mut changes = self.claims.subscribe();
        loop {
            if let Some(claim) = self.try_claim(id) {
                return claim;
            }
            drop(changes.changed().await); // the sender is `self`'s
        }
    }

    fn try_claim<'a>(&'a self, id: &'a str) -> Option<Claim<'a>> {
        let claims = &self.claims;
        let is_taken = claims.send_if_modified(|all| {
            let is_free = all.iter().all(|other| other != id);
            all.extend(is_free.then(|| id.to_owned()));
            is_free
        });
        is_taken.then(|| Claim { claims, id })
    }

    fn attacher(&self) -> Result<Attacher, AttachError> {
        let member = self.member.get().ok_or(AttachError::NoSwarm)?;
        member.phase.attacher()
    }

    /// The container's leases on the swarm's networks: those of `before` that it keeps, and new
    /// ones for the networks that are not local.
    pub(super) async fn swarm_leases(
        &self,
        client: &Client,
        before: &[Lease],
    ) -> Result<Vec<Lease>, HostError> {
        let (mut leases, mut new) = (Vec::new(), Vec::new());
        for config in &client.networking.endpoints {
            let is_kept = |it: &&Lease| it.swarm_network.is_some() && it.config == *config;
            if let Some(kept) = before.iter().find(is_kept) {
                leases.push(kept.clone());
            } else if local_networks::find(&self.state().records, &config.network).is_none() {
                new.push(config);
            }
        }
        if new.is_empty() {
            return Ok(leases);
        }
        let mut request = AttachRequest::keep(&attached(client, &leases));
        request
            .networks
            .extend(new.iter().map(|config| WantedNetwork {
                network: config.network.clone(),
                address: config.address,
                ipv6: config.ipv6,
                aliases: config.aliases.clone(),
            }));
        let granted = async {
            self.attacher()?
                .attach(&request, self.network.assignments())
                .await
        };
        let granted = granted.await.map_err(|error| not_attached(&new, &error))?;
        for (config, (network, attachment)) in
            new.iter().zip(&granted[leases.len().min(granted.len())..])
        {
            leases.push(self.new_lease(client, config, network, attachment)?);
        }
        Ok(leases)
    }

    fn new_lease(
        &self,
        client: &Client,
        config: &EndpointConfig,
        network: &Network,
        attachment: &Attachment,
    ) -> Result<Lease, HostError> {
        let mut pools = self.network.pools();
        let network = pools.configured(network).map_err(refused)?;
        let record = NetworkRecord::of_swarm(&network);
        record.check(config, false).map_err(refused)?;
        let address = if attachment.has_address() {
            attachment.address
        } else {
            (pools.allocate(&owner(&client.id), &record, config.address)).map_err(refused)?
        };
        Ok(Lease::of_swarm(network, config, address))
    }

    /// The lease of a container that an earlier agent has connected.
    pub(super) fn restore_swarm_lease(
        &self,
        client: &Client,
        network: &Network,
        present: &ConnectedInterface,
    ) -> Lease {
        let record = NetworkRecord::of_swarm(network);
        let configs = || client.networking.endpoints.iter();
        let config = (configs().find(|it| it.network == record.name()))
            .or_else(|| configs().find(|it| record.id.starts_with(&it.network)));
        let config = config.cloned().unwrap_or_default();
        if network.spec.is_configured_by_nodes() {
            let lease = PoolLease::on(&record, present.address);
            self.network.pools().restore(&owner(&client.id), lease);
        }
        let mut lease = Lease::of_swarm(network.clone(), &config, present.address);
        if let Some(interface) = &mut lease.interface {
            interface.name.clone_from(&present.name);
        }
        lease
    }

    /// Reports what a claimed container has, if the managers hold something else for it.
    pub(super) async fn report(&self, id: &str) -> Result<(), AttachError> {
        let present = self.state().attached().remove(id);
        let key = AssignmentKey::Container(id.to_owned());
        let held = self.network.assignments().borrow().get(&key).cloned();
        if present.clone().map(Assignment::Container) == held {
            return Ok(());
        }
        let request = present
            .as_ref()
            .map_or_else(|| AttachRequest::detach(id), AttachRequest::keep);
        let reply = timeout(REPORT_TIMEOUT, self.attacher()?.send(&request)).await;
        let timed_out = |_| AttachError::NoManager("the request has timed out".to_owned());
        reply.map_err(timed_out)?.map(drop)
    }

    /// As [`Self::report`], but a failure is left to [`Self::correct_until_lost`].
    pub(super) async fn try_report(&self, id: &ContainerId) {
        if let Err(error) = self.report(id.as_str()).await {
            debug!(container = %id, %error, "cannot report a container's networks yet");
        }
    }

    /// Keeps what the managers hold for this node equal to what its containers have. Returns a
    /// container that cannot keep its addresses: the node has left the swarm, or a restored swarm
    /// lacks the network or has given an address away.
    pub(crate) async fn correct_until_lost(&self) -> ContainerId {
        let (mut assignments, mut claims) = (self.network.assignments(), self.claims.subscribe());
        let differences = || {
            let present = self.state().attached();
            corrections(&present, &self.network.assignments().borrow())
        };
        loop {
            while differences().is_empty() {
                tokio::select! {
                    _ = assignments.changed() => {}
                    _ = claims.changed() => {}
                }
            }
            sleep(CORRECTION_DELAY).await;
            for request in differences() {
                let Some(_claim) = self.try_claim(&request.container) else {
                    continue;
                };
                match (
                    self.report(&request.container).await,
                    ContainerId::new(&request.container),
                ) {
                    (Err(error @ (AttachError::NoSwarm | AttachError::Refused(_))), Ok(id))
                        if !request.networks.is_empty() =>
                    {
                        warn!(container = %id, %error, "disconnecting a container from the swarm's networks");
                        return id;
                    }
                    (outcome, _) => debug!(request.container, ?outcome, "correcting attachments"),
                }
            }
        }
    }

    /// The networks of the swarm that a running container is on, as its definition names them.
    pub(crate) fn swarm_references(&self, id: &ContainerId) -> Vec<String> {
        let state = self.state();
        let leases = state
            .containers
            .get(id)
            .into_iter()
            .flat_map(|it| &it.leases);
        let of_swarm = leases.filter(|lease| lease.swarm_network.is_some());
        of_swarm.map(|lease| lease.config.network.clone()).collect()
    }

    /// Gives the containers on the swarm's networks new names whenever the assignments change.
    pub(super) async fn follow_names(self: Arc<Self>) {
        let mut assignments = self.network.assignments();
        // A node that could not start has none, and its containers keep the stored ones.
        if !assignments.borrow().is_empty() {
            assignments.mark_changed();
        }
        while assignments.changed().await.is_ok() {
            let latest = Arc::clone(&assignments.borrow_and_update());
            self.update_swarm_names(&mut self.state(), latest);
        }
    }
}

impl State {
    /// The running containers on networks of the swarm, as the managers should hold them.
    fn attached(&self) -> BTreeMap<String, AttachedContainer> {
        let all = self.containers.values();
        let on_swarm = all.filter(|it| it.leases.iter().any(|it| it.swarm_network.is_some()));
        let attached = on_swarm.map(|it| attached(&it.client, &it.leases));
        attached.map(|it| (it.id.clone(), it)).collect()
    }
}

fn attached(client: &Client, leases: &[Lease]) -> AttachedContainer {
    let mut names = vec![
        client.name.as_str(),
        client.id.short(),
        &client.spec.hostname,
    ];
    names.retain(|name| !name.is_empty());
    names.dedup();
    AttachedContainer {
        id: client.id.to_string(),
        names: names.into_iter().map(str::to_owned).collect(),
        attachments: leases.iter().filter_map(Lease::attachment).collect(),
        has_net_admin: client.has_net_admin,
    }
}

/// Docker's errors. After status 503 a restart policy tries again without counting an attempt.
fn not_attached(wanted: &[&EndpointConfig], error: &AttachError) -> HttpError {
    let names: Vec<&str> = wanted.iter().map(|it| it.network.as_str()).collect();
    let status = match error {
        AttachError::NoSwarm => return HttpError::no_such_network(names[0]),
        AttachError::NoManager(_) => 503,
        AttachError::Refused(refusal) => HttpError::from(refusal.clone()).status(),
    };
    let names = names.join(", ");
    HttpError::new(
        status,
        format!("Could not attach to network {names}: {error}"),
    )
}
