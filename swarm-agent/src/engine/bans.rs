//! [`Bans`]: a manager changes the swarm's list, and every other host its own.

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
    types::{AddressRange, BanChange, BanShard},
};
use swarm_proto::now;

use super::LocalHost;

const ON_A_WORKER: &str =
    "this node is not a manager, so the ban applies only to its own addresses and tasks";

#[async_trait]
impl Bans for LocalHost {
    async fn bans(&self) -> Result<BanList, HostError> {
        let lists = self.member.parts().network.bans().lists().await?;
        let mut swarm: Vec<BanShard> = lists.swarm.into_values().collect();
        let mut warnings = Vec::new();
        if self.member.membership().manager {
            let manager = self.member.control();
            match tokio::try_join!(manager.bans(), manager.nodes()) {
                Ok((stored, nodes)) => {
                    swarm = stored;
                    warnings.extend(bans::unenforced_bans(&nodes));
                }
                Err(error) => warnings.push(format!(
                    "showing the swarm's bans as this node has last got them: {error}"
                )),
            }
        }
        let own = bans::in_force(lists.host.values(), now()).map(|ban| (ban, Scope::Host));
        let shared = bans::in_force(&swarm, now()).map(|ban| (ban, Scope::Swarm));
        let mut all: Vec<_> = own.chain(shared).collect();
        all.sort_by_key(|(ban, _)| ban.range);
        let bans = all
            .into_iter()
            .map(|(ban, scope)| BanInfo::from_core(ban, scope));
        let bans = bans.collect();
        Ok(BanList { bans, warnings })
    }

    async fn change_bans(&self, change: BanChange) -> Result<Vec<String>, HostError> {
        let changed = self.change_list(change).await;
        // Docker has no bans, so the texts do without SwarmKit's "rpc error".
        if let Err(HostError::Cluster(error)) = changed {
            let status = HttpError::from(error.clone()).status();
            return Err(HttpError::new(status, error.message).into());
        }
        changed
    }
}

impl LocalHost {
    async fn change_list(&self, change: BanChange) -> Result<Vec<String>, HostError> {
        let (membership, own) = (self.member.membership(), self.member.parts().network.bans());
        match &change {
            BanChange::Add { ranges, .. } => {
                self.check_ranges(ranges).await?;
                if membership.manager {
                    let outcome = self.member.control().change_bans(&change).await?;
                    return Ok(Vec::from_iter(outcome.warning));
                }
                own.change(change).await?;
                let is_member = membership.state != MembershipState::Inactive;
                Ok(Vec::from_iter(is_member.then(|| ON_A_WORKER.to_owned())))
            }
            BanChange::Remove { ranges } => {
                let swarm = if membership.manager {
                    self.member.control().change_bans(&change).await?
                } else {
                    bans::unchanged(own.lists().await?.swarm.values(), ranges, now())
                };
                let host = own.change(change.clone()).await?;
                Ok(bans::removal_warnings(ranges, &host, &swarm)?)
            }
        }
    }

    /// Refuses ranges that cover this host, or a node that it knows.
    async fn check_ranges(&self, ranges: &[AddressRange]) -> Result<(), HostError> {
        let own = self.addresses().await?.into_iter().map(|it| it.address);
        let own = own.chain(self.member.membership().node_addr);
        let mut owned: Vec<_> = own.map(|ip| (ip, "this host".to_owned())).collect();
        let assignments = self.member.parts().network.assignments().borrow().clone();
        for item in assignments.values() {
            if let Assignment::Network(network) = item {
                bans::check_gateway(ranges, Some(network).filter(|it| it.spec.ingress))?;
            }
            if let Assignment::Peer(peer) = item {
                let all = peer.addresses.iter().chain([&peer.data_path_addr]);
                owned.extend(all.map(|ip| (*ip, format!("node {}", peer.hostname))));
            }
        }
        Ok(bans::check_addresses(ranges, owned)?)
    }
}
