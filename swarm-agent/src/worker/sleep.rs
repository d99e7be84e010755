//! Reports the use of the services that may sleep, and the clients that wait for them.
//! [`SleepWatch`] decides.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use swarm_agent_core::{
    datapath::Owner,
    sleep::{GivenUp, SleepWatch, Use, own_addresses},
};
use swarm_agent_executor::ContainerId;
use swarm_agent_net::{NetError, netlink::sock_diag::Sockets};
use swarm_model::{
    assignments::{self, Activity, Assignments},
    id::{ServiceId, TaskId},
};
use swarm_proto::client::AgentEvent;
use tokio::{
    sync::{mpsc::UnboundedSender, watch},
    time::{Instant, sleep_until},
};
use tracing::{debug, warn};

use super::WorkerContext;

/// Most services in one message.
const MAX_REPORTS: usize = 256;

/// What the worker knows.
#[derive(Clone, Debug, Default)]
pub(super) struct Inputs {
    /// The last assignments that were programmed.
    pub(super) set: Arc<Assignments>,
    /// The containers of the tasks that have not ended.
    pub(super) containers: BTreeMap<TaskId, String>,
    pub(super) session: Option<UnboundedSender<AgentEvent>>,
}

pub(super) async fn run(
    host: Arc<WorkerContext>,
    mut changes: watch::Receiver<Inputs>,
    given_up: watch::Sender<GivenUp>,
) {
    let (mut watch, mut inputs, start) = (SleepWatch::default(), Inputs::default(), Instant::now());
    loop {
        let next = watch.next(start.elapsed());
        let mut reports = Vec::new();
        tokio::select! {
            biased;
            Ok(()) = changes.changed() => {
                let before = std::mem::replace(&mut inputs, changes.borrow_and_update().clone());
                watch.follow(&inputs.set);
                let sessions = before.session.as_ref().zip(inputs.session.as_ref());
                if !sessions.is_some_and(|(old, new)| old.same_channel(new)) || before.set.is_empty() {
                    reports = watch.restart();
                }
            }
            Some(signal) = host.network.wakes.next(), if !inputs.set.is_empty() => {
                reports.extend(watch.wake(&inputs.set, &signal, start.elapsed()));
            }
            () = sleep_until(start + next.unwrap_or_default()), if next.is_some() => {}
            else => return,
        }
        inputs.send(&reports);
        inputs.send(&look(&host, &inputs, &mut watch, start.elapsed()).await);
        let late = watch.given_up(start.elapsed());
        given_up.send_if_modified(|known| std::mem::replace(known, late.clone()) != late);
    }
}

impl Inputs {
    fn send(&self, reports: &[Activity]) {
        for (session, part) in self.session.iter().cycle().zip(reports.chunks(MAX_REPORTS)) {
            if session.send(AgentEvent::Activities(part.to_vec())).is_err() {
                debug!("the session has ended: the next one reports every service as in use");
            }
        }
    }
}

/// The reports that are due.
async fn look(
    host: &WorkerContext,
    inputs: &Inputs,
    watch: &mut SleepWatch,
    now: Duration,
) -> Vec<Activity> {
    let mut looks = Vec::new();
    for id in watch.due(now) {
        let ports = idle_ports(host, inputs, &id).await;
        let ports = ports.inspect_err(
            |error| warn!(finding = "retry", %error, service = %id, "cannot list the sockets; the service stays awake"),
        );
        looks.push((id, ports.ok().flatten()));
    }
    if looks.is_empty() {
        return Vec::new();
    }
    // After the sockets, so that a connection that has ended meanwhile is counted.
    let traffic = host.network.plane().traffic().await.ok();
    let report = |(id, ports): (ServiceId, Option<BTreeSet<u16>>)| {
        let found = Use {
            last_traffic: traffic.as_ref().and_then(|it| it.last_uses.of(&id)),
            is_busy: ports.is_none() || traffic.is_none(),
            ports: ports.unwrap_or_default(),
        };
        watch.report(&id, found, now)
    };
    looks.into_iter().filter_map(report).collect()
}

/// The TCP ports on which this node's tasks of a service listen. `None` if one of them has a client,
/// or runs a user's command.
async fn idle_ports(
    host: &WorkerContext,
    inputs: &Inputs,
    id: &ServiceId,
) -> Result<Option<BTreeSet<u16>>, NetError> {
    let mut ports = BTreeSet::new();
    for task in assignments::tasks(&inputs.set).filter(|it| it.service == *id) {
        let container = inputs.containers.get(&task.id).cloned();
        let container = container.and_then(|it| ContainerId::new(it).ok());
        if container.is_some_and(|it| host.executor.has_exec_session(&it)) {
            return Ok(None);
        }
        if let Some(namespace) = host.network.namespace(&Owner::Task(task.id.clone()))? {
            let sockets = Sockets::open_in(&namespace).await?;
            let clients = sockets.clients().await?;
            if !clients.is_subset(&own_addresses(&inputs.set, id)) {
                return Ok(None);
            }
            ports.extend(sockets.listening_ports().await?.tcp);
        }
    }
    Ok(Some(ports))
}
