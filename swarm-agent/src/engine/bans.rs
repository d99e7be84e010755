//! [`Bans`]: a manager changes the swarm's list, and every other host its own. Without a quorum, a
//! manager enforces a new ban by itself and hands it to the swarm later, because fail2ban does not
//! repeat a command that has failed.

use std::{net::IpAddr, time::Duration};

use async_trait::async_trait;
use swarm_agent_engine_api::{Bans, HostError, Swarm as _};
use swarm_api::{
    HttpError,
    bans::{BanInfo, BanList, Scope},
    system::facts::MembershipState,
};
use swarm_model::{
    assignments::Assignment,
    bans,
    error::{Code, ControlError},
    types::{AddressRange, BanChange, BanShard, Network},
};
use swarm_proto::now;
use tokio::time::sleep;
use tracing::{debug, info};

use super::LocalHost;
use crate::state::BanScope;

const ON_A_WORKER: &str =
    "this node is not a manager, so the ban applies only to its own addresses and tasks";
const WITHOUT_QUORUM: &str = "no leader has stored the ban, so it applies only to this node until the swarm has a quorum again";
const RETRY_INTERVAL: Duration = Duration::from_secs(3);
/// How long a pending ban stays after the leader has stored it, for the session to bring it here.
const OVERLAP: Duration = Duration::from_secs(5);

#[async_trait]
impl Bans for LocalHost {
    async fn bans(&self) -> Result<BanList, HostError> {
        let lists = self.member.parts().network.bans().lists().await?;
        let mut swarm: Vec<BanShard> = lists.swarm.into_values().collect();
        let mut warnings = Vec::new();
        if self.member.membership().manager {
            match self.member.control().bans().await {
                Ok(stored) => swarm = stored,
                Err(error) => warnings.push(format!(
                    "showing the swarm's bans as this node has last got them: {error}"
                )),
            }
        }
        let own = lists.host.values().chain(lists.pending.values());
        let own = bans::in_force(own, now()).map(|ban| (ban, Scope::Host));
        let shared = bans::in_force(&swarm, now()).map(|ban| (ban, Scope::Swarm));
        let mut all: Vec<_> = own.chain(shared).collect();
        all.sort_by_key(|(ban, _)| ban.range);
        let bans = all
            .into_iter()
            .map(|(ban, scope)| BanInfo::from_core(ban, scope));
        let bans = bans.collect();
        Ok(BanList { bans, warnings })
    }

    async fn change_bans(
        &self,
        change: BanChange,
        skips_nodes: bool,
    ) -> Result<Vec<String>, HostError> {
        let changed = match change {
            BanChange::Add { ranges, duration } => {
                self.add_bans(ranges, duration, skips_nodes).await
            }
            BanChange::Remove { ranges } => self.remove_bans(&ranges).await,
        };
        // Docker has no bans, so the texts do without SwarmKit's "rpc error".
        if let Err(HostError::Cluster(error)) = changed {
            let status = HttpError::from(error.clone()).status();
            return Err(HttpError::new(status, error.message).into());
        }
        changed
    }
}

const fn is_outage(error: &ControlError) -> bool {
    matches!(error.code, Code::Unavailable | Code::DeadlineExceeded)
}

impl LocalHost {
    async fn add_bans(
        &self,
        mut ranges: Vec<AddressRange>,
        duration: Option<Duration>,
        skips_nodes: bool,
    ) -> Result<Vec<String>, HostError> {
        let mut warnings = Vec::new();
        if skips_nodes {
            warnings = self.skip_nodes(&mut ranges).await?;
        } else {
            let (owned, ingress) = self.protected().await?;
            bans::check_gateway(&ranges, ingress.as_ref())?;
            bans::check_addresses(&ranges, owned)?;
        }
        let change = BanChange::Add { ranges, duration };
        let (membership, own) = (self.member.membership(), self.member.parts().network.bans());
        let stored = if membership.state == MembershipState::Locked {
            Err(ControlError::no_leader())
        } else if membership.manager {
            self.member.control().change_bans(&change).await
        } else {
            own.change(BanScope::Host, change).await?;
            let is_member = membership.state != MembershipState::Inactive;
            warnings.extend(is_member.then(|| ON_A_WORKER.to_owned()));
            return Ok(warnings);
        };
        if stored.as_ref().is_err_and(is_outage) {
            let _alone = self.pending_bans.lock.lock().await;
            self.pending_bans.added.notify_one();
            own.change(BanScope::Pending, change).await?;
            warnings.push(WITHOUT_QUORUM.to_owned());
        } else {
            stored?;
        }
        Ok(warnings)
    }

    async fn remove_bans(&self, ranges: &[AddressRange]) -> Result<Vec<String>, HostError> {
        let change = BanChange::Remove {
            ranges: ranges.to_vec(),
        };
        let own = self.member.parts().network.bans();
        let copy = bans::unchanged(own.lists().await?.swarm.values(), ranges, now());
        let alone = self.pending_bans.lock.lock().await;
        let pending = own.change(BanScope::Pending, change.clone()).await?;
        drop(alone);
        let was_only_pending = pending.missing.is_empty() && copy.covering.is_none();
        let swarm = if self.member.membership().manager {
            match self.member.control().change_bans(&change).await {
                Err(error) if is_outage(&error) && was_only_pending => copy,
                stored => stored?,
            }
        } else {
            copy
        };
        let mut host = own.change(BanScope::Host, change).await?;
        (host.missing).retain(|it| pending.missing.binary_search(it).is_ok());
        host.covering = host.covering.or(pending.covering);
        Ok(bans::removal_warnings(ranges, &host, &swarm)?)
    }

    /// Hands pending bans to the swarm whenever there are some. Never returns.
    pub(super) async fn follow_pending_bans(self) {
        loop {
            while let Err(error) = self.hand_over_bans().await {
                debug!(%error, "cannot hand the pending bans to the swarm yet");
                sleep(RETRY_INTERVAL).await;
            }
            self.pending_bans.added.notified().await;
        }
    }

    async fn hand_over_bans(&self) -> Result<(), HostError> {
        let own = self.member.parts().network.bans();
        let alone = self.pending_bans.lock.lock().await;
        if bans::in_force(own.lists().await?.pending.values(), now())
            .next()
            .is_none()
        {
            return Ok(());
        }
        // Requests must not wait behind the timeouts of an outage.
        drop(alone);
        let nodes = self.member.control().nodes().await?;
        let _alone = self.pending_bans.lock.lock().await;
        for mut change in bans::as_additions(own.lists().await?.pending.values(), now()) {
            let (BanChange::Add { ranges, .. } | BanChange::Remove { ranges }) = &mut change;
            for skipped in
                bans::split_covering(ranges, nodes.iter().flat_map(bans::owned_addresses))
            {
                info!("dropping the pending ban of {skipped}");
            }
            self.member.control().change_bans(&change).await?;
        }
        info!("the swarm has the bans that were added without a quorum");
        sleep(OVERLAP).await;
        Ok(own.forget(BanScope::Pending).await?)
    }

    /// Removes the ranges that would be refused, and returns a warning for each.
    async fn skip_nodes(&self, ranges: &mut Vec<AddressRange>) -> Result<Vec<String>, HostError> {
        let (mut owned, ingress) = self.protected().await?;
        // The leader also knows the nodes that are not peers of this one.
        if self.member.membership().manager
            && let Ok(nodes) = self.member.control().nodes().await
        {
            owned.extend(nodes.iter().flat_map(bans::owned_addresses));
        }
        let skipped = bans::split_covering(ranges, owned).into_iter();
        let mut warnings: Vec<_> = skipped.map(|it| format!("skipped {it}")).collect();
        ranges.retain(|range| {
            let checked = bans::check_gateway(&[*range], ingress.as_ref());
            checked.map_err(|it| warnings.push(it.message)).is_ok()
        });
        Ok(warnings)
    }

    /// The addresses of this host and its peers with their owners, and the ingress network.
    async fn protected(&self) -> Result<(Vec<(IpAddr, String)>, Option<Network>), HostError> {
        let own = self.addresses().await?.into_iter().map(|it| it.address);
        let own = own.chain(self.member.membership().node_addr);
        let mut owned: Vec<_> = own.map(|ip| (ip, "this host".to_owned())).collect();
        let assignments = self.member.parts().network.assignments().borrow().clone();
        let mut ingress = None;
        for item in assignments.values() {
            if let Assignment::Network(network) = item
                && network.spec.ingress
            {
                ingress = Some(network.clone());
            }
            if let Assignment::Peer(peer) = item {
                let all = peer.addresses.iter().chain([&peer.data_path_addr]);
                owned.extend(all.map(|ip| (*ip, format!("node {}", peer.hostname))));
            }
        }
        Ok((owned, ingress))
    }
}
