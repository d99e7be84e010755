//! The loop of one ingress address: it turns frames, messages and ticks into events, and carries
//! out what the election decides.

use std::{fs, io, net::IpAddr, path::PathBuf, sync::Arc, time::Duration};

use futures::future::OptionFuture;
use swarm_agent_core::{
    datapath::Held,
    ingress::{Actions, Claim, ClaimMessage, Election, Event, Situation, TICK},
};
use swarm_agent_net::{Mac, NetlinkMonitor, neighbours::NeighbourSocket};
use swarm_executor_base::sys::time::now;
use swarm_model::{
    assignments::Assignments,
    limits::is_plausible_claim,
    types::{AddressHolder, AddressReport},
};
use tokio::{
    sync::watch,
    time::{MissedTickBehavior, interval, sleep, timeout},
};
use tokio_util::task::AbortOnDropHandle;
use tracing::{debug, info, warn};

use super::{
    IngressAddresses, find_nic,
    hook::{self, Hook},
};
use crate::network::Network;

/// Time enough for the last successor to take an address by its silence.
const HANDOVER: Duration = Duration::from_secs(8);
/// The period in which the interfaces are read without a netlink event.
const REREAD: Duration = Duration::from_secs(30);

struct Candidate<'a> {
    shared: &'a IngressAddresses,
    network: &'a Network,
    address: IpAddr,
    election: Election,
    /// `None` without a NIC with carrier in the subnet.
    socket: Option<NeighbourSocket>,
    /// The state in the programs' map.
    held: Option<Held>,
    hook: Option<Hook>,
    last_rival: Option<Mac>,
    /// Has the claim, for the next agent.
    file: PathBuf,
}

/// Runs until the address is no longer assigned.
pub(super) async fn run(shared: &IngressAddresses, network: &Network, address: IpAddr) {
    let (changed, mut nics) = watch::channel(());
    let _monitor = AbortOnDropHandle::new(swarm_loops::spawn("ingress-nics", watch_nics(changed)));
    let (mut assignments, mut worker) = (network.assignments(), shared.worker.subscribe());
    let (mut inbox, mut ticks) = (shared.inbox.subscribe(), interval(TICK));
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut own = Candidate::new(shared, network, address);
    let mut event = own.follow_nic().await;
    while let Some(set) = own.step(&event).await {
        let rival = OptionFuture::from(own.socket.as_ref().map(NeighbourSocket::rival));
        event = tokio::select! {
            _ = ticks.tick() => Event::Tick,
            // A socket has one error when its NIC goes down.
            Some(Ok(rival)) = rival => {
                own.last_rival = Some(rival.mac);
                if rival.is_reply { Event::Reply } else { Event::Rival }
            }
            Ok((sender, message)) = inbox.recv() => {
                let peer = set.endpoints_of_task(None).find(|it| it.address == sender);
                let peer = peer.filter(|_| message.address == address);
                let claim = plausible_claim(&set, message);
                peer.map_or(Event::Change, |it| Event::Peer(it.node.clone(), claim))
            }
            Ok(()) = nics.changed() => own.follow_nic().await,
            Ok(()) = assignments.changed() => Event::Change,
            Ok(()) = worker.changed() => Event::Change,
        };
    }
    own.election = Election::default();
    own.save();
    own.program().await;
    own.report(None);
    shared.handovers.lock().remove(&address);
}

/// A forged epoch would stay the election's highest, and outrank every later record.
fn plausible_claim(set: &Assignments, message: ClaimMessage) -> Option<Claim> {
    let record = set.holders().find(|it| it.address == message.address)?;
    let is_plausible = |it: &Claim| is_plausible_claim(record, it.epoch, now());
    message.claim.filter(is_plausible)
}

async fn watch_nics(changed: watch::Sender<()>) {
    loop {
        let mut monitor = NetlinkMonitor::open();
        changed.send_replace(());
        while let Ok(monitor) = &mut monitor
            && timeout(REREAD, monitor.next()).await != Ok(false)
        {
            changed.send_replace(());
        }
        sleep(TICK).await;
    }
}

impl<'a> Candidate<'a> {
    fn new(shared: &'a IngressAddresses, network: &'a Network, address: IpAddr) -> Self {
        let file = shared.run_dir.join(format!("ingress-{address}.json"));
        let saved = fs::read(&file).unwrap_or_default();
        let token = getrandom::u32().unwrap_or_else(|_| std::process::id());
        Self {
            shared,
            network,
            address,
            election: Election::new(serde_json::from_slice(&saved).ok(), token),
            socket: None,
            held: None,
            hook: None,
            last_rival: None,
            file,
        }
    }

    async fn follow_nic(&mut self) -> Event {
        let address = self.address;
        let before = self.socket.as_ref().map(|it| it.nic.clone());
        let followed = find_nic(address).await.and_then(|nic| {
            if nic != before {
                self.socket = None;
                self.socket = nic
                    .map(|it| NeighbourSocket::open(it, address))
                    .transpose()?;
            }
            Ok(())
        });
        if let Err(error) = followed {
            warn!(%address, %error, "cannot open the NIC of an ingress address; retrying");
        }
        match before.zip(self.socket.as_ref()) {
            Some((before, socket)) if before != socket.nic => Event::NewMac,
            Some(_) | None => Event::Change,
        }
    }

    /// Returns the assignments, unless they no longer have the address.
    async fn step(&mut self, event: &Event) -> Option<Arc<Assignments>> {
        // In this order, so that the record is at least as new as the session.
        let worker = self.shared.worker.borrow().clone();
        let set = Arc::clone(&self.network.assignments().borrow());
        let record = set.holders().find(|it| it.address == self.address)?;
        let at = Situation {
            record,
            node: &self.shared.node,
            is_on_link: self.socket.is_some(),
            has_session: worker.has_session(),
            is_shutting_down: worker.is_shutting_down,
        };
        let before = self.election.claim();
        let actions = self.election.step(at, event);
        if self.election.claim() != before {
            self.save();
        }
        self.program().await;
        self.follow_hook(record, at.has_session);
        if let Err(error) = self.send(&set, &actions) {
            debug!(address = %self.address, %error, "cannot send a probe or an announcement");
        }
        self.report(Some(self.findings()));
        let waits = self.election.has_clients() && record.nodes().any(|it| it != at.node);
        let limit = if record.has_hook {
            hook::TIMEOUT
        } else {
            HANDOVER
        };
        self.shared
            .handovers
            .lock()
            .insert(self.address, limit * u32::from(waits));
        Some(set)
    }

    fn save(&self) {
        let address = self.address;
        let saved = if let Some(claim) = self.election.claim() {
            let is_backup = self.election.is_backup();
            info!(%address, epoch = claim.epoch, is_backup, "this node holds the ingress address");
            let json = serde_json::to_vec(&claim).map_err(io::Error::from);
            json.and_then(|json| fs::write(&self.file, json))
        } else {
            info!(%address, "this node does not hold the ingress address");
            swarm_disk::remove(&self.file)
        };
        if let Err(error) = saved {
            warn!(%address, %error, "cannot save the claim; a restart may move the ingress address");
        }
    }

    async fn program(&mut self) {
        let wanted = self.socket.as_ref().zip(self.election.token());
        let wanted = wanted.map(|(socket, token)| Held {
            ifindex: socket.nic.ifindex,
            mac: socket.nic.mac.0,
            token,
        });
        // The data plane logs a failure, and the next step tries again.
        if wanted != self.held
            && self
                .network
                .plane()
                .hold(self.address, wanted)
                .await
                .is_ok()
        {
            self.held = wanted;
        }
    }

    /// A node without a session may have been replaced, and must not take the address back.
    fn follow_hook(&mut self, record: &AddressHolder, has_session: bool) {
        let claim = self
            .election
            .claim()
            .filter(|_| record.has_hook && record.node == self.shared.node);
        let is_of_claim = |it: &Hook| claim.is_some_and(|claim| claim.epoch == it.epoch);
        self.hook = self
            .hook
            .take()
            .filter(|it| is_of_claim(it) && (has_session || it.is_done()));
        if let Some((Claim { epoch, .. }, path)) = claim.zip(self.shared.hook.as_ref())
            && has_session
            && self.hook.is_none()
        {
            self.hook = Some(Hook::start(path.clone(), self.address, epoch));
        }
    }

    fn send(&self, set: &Assignments, actions: &Actions) -> io::Result<()> {
        // The former holder stays up until it hears the claim.
        let has_moved = self.hook.as_ref().is_none_or(Hook::is_done);
        let (address, claim) = (self.address, self.election.claim().filter(|_| has_moved));
        let peers = set
            .endpoints_of_task(None)
            .filter(|it| actions.notify.contains(&it.node));
        for peer in peers.take(actions.notify.len()) {
            self.shared
                .send(peer.address, ClaimMessage { address, claim });
        }
        let socket = |is_due: bool| self.socket.iter().filter(move |_| is_due);
        socket(actions.announce).try_for_each(NeighbourSocket::announce)?;
        socket(actions.probe).try_for_each(NeighbourSocket::probe)
    }

    fn findings(&self) -> AddressReport {
        let rival = self.last_rival.filter(|_| self.election.has_conflict());
        AddressReport {
            address: self.address,
            is_on_link: self.socket.is_some(),
            has_hook: self.shared.hook.is_some(),
            epoch: self.election.claim().unwrap_or_default().epoch,
            rival: rival.map_or_default(|it| it.to_string()),
            hook_error: self.hook.as_ref().map_or_default(Hook::error),
            has_replies: self.election.has_replies(),
            is_backup: self.election.is_backup(),
        }
    }

    fn report(&self, report: Option<AddressReport>) {
        let (family, lost) = (
            usize::from(self.address.is_ipv6()),
            self.election.lost().cloned(),
        );
        (self.shared.lost)
            .send_if_modified(|all| std::mem::replace(&mut all[family], lost) != all[family]);
        self.network.plane().findings().update(|found| {
            found.ingress.retain(|it| it.address != self.address);
            found.ingress.extend(report);
            found.ingress.sort_by_key(|it| it.address);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use swarm_samples::releases_and_present;

    use super::*;

    #[test]
    fn the_claim_of_every_release_is_kept() {
        let (name, claim) = ("ingress-192.0.2.10.json", Claim { epoch: 7, rank: 2 });
        let write = |run_dir: &Path| fs::write(run_dir.join(name), serde_json::to_vec(&claim)?);
        let present = tempfile::tempdir().unwrap();
        for release in releases_and_present("ingress-address", present.path(), write).unwrap() {
            let saved = fs::read(release.join(name)).unwrap();
            assert_eq!(serde_json::from_slice(&saved).ok(), Some(claim));
        }
    }
}
