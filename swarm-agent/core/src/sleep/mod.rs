//! A node's part in the sleep of idle services: when it looks at their use, what it reports, and
//! how long it keeps their clients waiting. Times are uptimes of the agent.

#[cfg(test)]
mod tests;

use alloc::{
    collections::{BTreeMap, BTreeSet},
    format,
    string::{String, ToString as _},
    vec::Vec,
};
use core::{
    net::{IpAddr, Ipv4Addr},
    time::Duration,
};

use swarm_abi::maps::{Wake, is_node_party};
use swarm_model::{
    assignments::{Activity, Assignment, AssignmentKey, Assignments, ServiceInfo, key_of},
    id::ServiceId,
    types::{SleepPhase, SleepStatus, WAKE_TIMEOUT},
};

use crate::datapath::party;

/// The services whose clients have waited in vain, each with the serial of its status.
pub type GivenUp = BTreeMap<ServiceId, u64>;

/// What a node has found of a service's use.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Use {
    /// A mark of its last traffic, which changes with every new one.
    pub last_traffic: Option<Duration>,
    /// Whether a task has an open connection or a user's command, or the node cannot tell.
    pub is_busy: bool,
    /// The TCP ports on which its tasks listen.
    pub ports: BTreeSet<u16>,
}

/// The services of a node's assignments that may sleep.
#[derive(Debug, Default)]
pub struct SleepWatch {
    services: BTreeMap<ServiceId, Watched>,
    /// The last assignments, so that the next ones cost only their changes.
    followed: Assignments,
}

#[derive(Debug, Default)]
struct Watched {
    status: SleepStatus,
    /// When the last report about this phase was made.
    reported: Option<Duration>,
    last_traffic: Option<Duration>,
    /// Whether an earlier report may have been lost.
    is_in_doubt: bool,
    /// Whether it has left the assignments. Its last use is still to be reported.
    is_gone: bool,
    /// The first client of this phase that waits, and since when.
    client: Option<(String, Duration)>,
}

impl Watched {
    fn next_look(&self) -> Option<Duration> {
        match self.status.phase {
            SleepPhase::Awake | SleepPhase::Draining | SleepPhase::Checking => {
                let last = self.reported.filter(|_| !self.is_gone);
                Some(last.map_or(Duration::ZERO, |at| at + self.status.report_interval()))
            }
            SleepPhase::Asleep | SleepPhase::Waking | SleepPhase::Failed => None,
        }
    }

    fn deadline(&self) -> Option<Duration> {
        self.client.as_ref().map(|(_, since)| *since + WAKE_TIMEOUT)
    }

    fn request(&self, id: &ServiceId, client: &str) -> Activity {
        Activity {
            service: id.clone(),
            serial: self.status.serial,
            is_active: true,
            client: Some(client.into()),
            ports: Vec::new(),
        }
    }
}

impl SleepWatch {
    /// Takes the assignments that the kernel's maps have.
    pub fn follow(&mut self, set: &Assignments) {
        let before = core::mem::replace(&mut self.followed, set.clone());
        for (old, new) in before.changes(set) {
            if let Some(Assignment::Service(service)) = new.or(old) {
                let is_assigned = new.is_some() && !service.removed;
                self.note(&service.id, service.sleep.as_ref().filter(|_| is_assigned));
            }
        }
    }

    /// Takes the status of a service that has changed. It has none if it is gone or may not sleep.
    fn note(&mut self, id: &ServiceId, status: Option<&SleepStatus>) {
        if let Some(status) = status {
            let watched = self.services.entry(id.clone()).or_default();
            if watched.status.serial != status.serial {
                (watched.status, watched.reported, watched.client) = (status.clone(), None, None);
            }
            (watched.status.after, watched.is_gone) = (status.after, false);
        } else if let Some(watched) = self.services.get_mut(id) {
            watched.is_gone = true;
            if watched.next_look().is_none() {
                self.services.remove(id);
            }
        }
    }

    /// Begins a session, and returns the requests that an earlier one may have lost.
    pub fn restart(&mut self) -> Vec<Activity> {
        let requests = self.services.iter_mut().filter_map(|(id, watched)| {
            (watched.reported, watched.is_in_doubt) = (None, true);
            Some(watched.request(id, &watched.client.as_ref()?.0))
        });
        requests.collect()
    }

    /// Takes a signal of the programs, and returns the request for the leader.
    pub fn wake(&mut self, set: &Assignments, signal: &Wake, now: Duration) -> Option<Activity> {
        let mut known = self.services.keys();
        let id = known.find(|it| party::of_service(it) == signal.service)?;
        self.hold(&id.clone(), &client_name(set, signal), now)
    }

    /// Notes that a client waits for a service, and returns the request for the leader.
    pub fn hold(&mut self, id: &ServiceId, client: &str, now: Duration) -> Option<Activity> {
        let watched = self.services.get_mut(id)?;
        if watched.status.phase.holds_clients() {
            watched.client.get_or_insert_with(|| (client.into(), now));
        }
        Some(watched.request(id, client))
    }

    /// The services whose use is to be reported now.
    pub fn due(&self, now: Duration) -> Vec<ServiceId> {
        let is_due = |it: &Watched| it.next_look().is_some_and(|at| at <= now);
        let due = self.services.iter().filter(|(_, it)| is_due(it));
        due.map(|(id, _)| id.clone()).collect()
    }

    /// The report about a service that was due.
    pub fn report(&mut self, id: &ServiceId, found: Use, now: Duration) -> Option<Activity> {
        let watched = self.services.get_mut(id)?;
        let has_traffic = found
            .last_traffic
            .is_some_and(|at| Some(at) != watched.last_traffic);
        (watched.last_traffic, watched.reported) = (found.last_traffic, Some(now));
        let is_active = core::mem::take(&mut watched.is_in_doubt) | has_traffic | found.is_busy;
        let serial = watched.status.serial;
        let is_last_round = watched.status.phase == SleepPhase::Checking;
        let ports = found.ports.into_iter().filter(|_| is_last_round);
        if watched.is_gone {
            self.services.remove(id);
        }
        Some(Activity {
            service: id.clone(),
            serial,
            is_active,
            client: None,
            ports: ports.collect(),
        })
    }

    /// The services that no leader has woken in time, as without a quorum.
    pub fn given_up(&self, now: Duration) -> GivenUp {
        let is_late = |it: &Watched| it.deadline().is_some_and(|at| at <= now);
        let late = self.services.iter().filter(|(_, it)| is_late(it));
        late.map(|(id, it)| (id.clone(), it.status.serial))
            .collect()
    }

    /// When something is due next.
    pub fn next(&self, now: Duration) -> Option<Duration> {
        let deadlines = self.services.values().filter_map(Watched::deadline);
        let looks = self.services.values().filter_map(Watched::next_look);
        deadlines.filter(|at| *at > now).chain(looks).min()
    }
}

/// Has the clients of these services refused, until the leader changes their status.
pub fn give_up(set: &mut Assignments, services: &GivenUp) {
    for (id, serial) in services {
        let Some(mut service) = set.service(id).cloned() else {
            continue;
        };
        if let Some(status) = service.sleep.as_mut().filter(|it| it.serial == *serial) {
            status.phase = SleepPhase::Failed;
            let item = Assignment::Service(service);
            set.insert(key_of(&item), item);
        }
    }
}

/// The addresses of a service's tasks. Their connections to each other are no use of it.
pub fn own_addresses(set: &Assignments, service: &ServiceId) -> BTreeSet<IpAddr> {
    let both = |network, address: Ipv4Addr| {
        let allocation = set.network(network).and_then(|it| it.allocation);
        let ipv6 = allocation.and_then(|it| it.ipv6_of(address));
        ipv6.map(IpAddr::from).into_iter().chain([address.into()])
    };
    let endpoints = set.endpoints_of(service);
    endpoints
        .flat_map(|it| both(&it.network, it.address))
        .collect()
}

/// The images that this node's tasks of sleeping services have had. A wake needs them again.
pub fn images(set: &Assignments) -> impl Iterator<Item = String> {
    let tasks = swarm_model::assignments::tasks(set);
    let kept = tasks.filter(|it| {
        set.service(&it.service)
            .is_some_and(|it| it.sleep.is_some())
    });
    kept.map(|it| it.spec.container.image.clone())
}

fn services(set: &Assignments) -> impl Iterator<Item = &ServiceInfo> {
    let from = AssignmentKey::Service(ServiceId::default());
    set.range(from..).map_while(|(_, it)| it.service())
}

fn client_name(set: &Assignments, signal: &Wake) -> String {
    if let Some(service) = services(set).find(|it| party::of_service(&it.id) == signal.client) {
        return format!("service {}", service.name);
    }
    match set.get(&AssignmentKey::ThisNode) {
        Some(Assignment::ThisNode(node)) if is_node_party(signal.client) => {
            format!("a process on {}", node.hostname)
        }
        Some(_) | None => IpAddr::from(signal.addr).to_string(),
    }
}
