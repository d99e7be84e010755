//! A host's part in the ingress address: the agent's election, and the programs that reply to ARP
//! without it. Frames reach every host that the network reaches, and claims only its peers.

use std::{collections::VecDeque, sync::Arc, time::Duration};

use swarm_agent_core::ingress::{Actions, Claim, Election, Event, Situation, TICK};
use swarm_model::types::AddressReport;

use super::{Cluster, Host};
use crate::env::{elapsed, lock, sleep};

const YIELD: Duration = Duration::from_secs(30);
/// Chance in thousandths that a frame or a claim is lost while faults happen.
const LOST: u64 = 50;

#[derive(Debug, Default)]
pub(crate) struct Ingress {
    pub(super) has_session: bool,
    /// `None` while no agent runs.
    election: Option<Election>,
    /// This and the next two outlive the agent, but not the host.
    saved: Option<Claim>,
    token: Option<u32>,
    yielded: (Option<u32>, Duration),
    pub(super) report: Option<AddressReport>,
    /// The last report to the leader in this session.
    pub(super) reported: Option<AddressReport>,
    /// The node's last announcement of the address.
    pub(crate) announced: Duration,
}

impl Ingress {
    /// Whether the programs reply for the address.
    pub(crate) fn replies(&self) -> bool {
        self.token.is_some() && (self.yielded.0 != self.token || self.yielded.1 <= elapsed())
    }
}

/// Lets the hosts tick, one after the other.
pub(crate) async fn run(cluster: Arc<Cluster>) {
    let pause = TICK / u32::try_from(cluster.hosts.len()).unwrap_or(1);
    for host in cluster.hosts.iter().cycle() {
        sleep(pause).await;
        let mut events = VecDeque::from([(host, Event::Tick)]);
        while let Some((host, event)) = events.pop_front() {
            if let Some(actions) = step(&cluster, host, &event) {
                events.extend(send(&cluster, host, &actions));
            }
        }
    }
}

fn step(cluster: &Cluster, host: &Host, event: &Event) -> Option<Actions> {
    let worker = &mut *lock(&host.worker);
    let (own, record) = (&mut worker.ingress, worker.assignments.holders().next()?);
    if !host.has_agent() {
        own.election = None;
        return None;
    }
    let token = own.token.max(own.yielded.0).unwrap_or(1) + 1;
    let election = (own.election).get_or_insert_with(|| Election::new(own.saved, token));
    let at = Situation {
        record,
        node: &host.node_id,
        is_on_link: true,
        has_session: own.has_session,
        is_shutting_down: false,
    };
    let (actions, claim) = (election.step(at, event), election.claim());
    if claim != own.saved {
        cluster.env.trace(format_args!(
            "host {} claims {claim:?} after {event:?}",
            host.id
        ));
    }
    (own.saved, own.token) = (claim, election.token());
    own.report = Some(AddressReport {
        address: record.address,
        is_on_link: true,
        epoch: claim.unwrap_or_default().epoch,
        has_replies: election.has_replies(),
        is_backup: election.is_backup(),
        ..AddressReport::default()
    });
    if actions.announce {
        own.announced = elapsed();
    }
    Some(actions)
}

fn send<'c>(cluster: &'c Cluster, from: &'c Host, actions: &Actions) -> Vec<(&'c Host, Event)> {
    let (claim, mut events) = (lock(&from.worker).ingress.saved, Vec::new());
    let arrives = |is_sent: bool| is_sent && !(cluster.is_chaos() && cluster.env.chance(LOST));
    let others = cluster
        .hosts
        .iter()
        .filter(|it| it.id != from.id && it.is_powered());
    for to in others.filter(|it| cluster.network.is_open(from.id, it.id)) {
        let worker = &mut *lock(&to.worker);
        if arrives(actions.notify.contains(&to.node_id))
            && worker.assignments.peer(&from.node_id).is_some()
        {
            events.push((to, Event::Peer(from.node_id.clone(), claim)));
        }
        if arrives(actions.announce) {
            worker.ingress.yielded = (worker.ingress.token, elapsed() + YIELD);
            events.push((to, Event::Rival));
        }
        if arrives(actions.probe) && worker.ingress.replies() {
            events.push((from, Event::Reply));
        }
    }
    events
}
