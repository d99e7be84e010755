//! The reports about one service, and the phase that follows from them. All times are uptimes of
//! the leader.

use alloc::{
    collections::{BTreeMap, BTreeSet},
    string::String,
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    assignments::Activity,
    id::NodeId,
    limits::sanitize,
    store::Draft,
    types::{
        ConditionKind, NodeState, Service, SleepPhase, SleepStatus, Task, TaskState, WAKE_TIMEOUT,
    },
    volumes::image_volume,
};

use crate::orchestrator::{barrier::senders, is_updating, update::is_paused};

/// How long a round of reports may take. New connections wait meanwhile.
const ROUND_TIMEOUT: Duration = Duration::from_secs(10);
/// After so many intervals, a node's report is missing.
const MISSED_REPORTS: u32 = 3;
/// What Docker's client needs for each service besides its monitor time, and once for all.
const CLIENT_POLL: Duration = Duration::from_secs(1);
const CLIENT_DELAY: Duration = Duration::from_secs(4);
/// How long the rollouts of a stack's other services count as part of a service's deployment.
const LONGEST_DEPLOYMENT: Duration = Duration::from_hours(1);
/// The time for a task's start to reach the nodes, and for a first request.
const FIRST_REQUEST: Duration = Duration::from_secs(5);
/// The longest name of a client, in bytes.
const CLIENT_BYTES: usize = 100;
/// The most ports that are held after a wake. The lowest ones are kept, because the kernel picks high
/// ones at random.
const HELD_PORTS: usize = 64;

pub(super) enum Verdict {
    /// The phase stays, at most until then.
    Stay(Option<Duration>),
    /// This party needs the service.
    Wake(String),
    Enter(SleepPhase),
}

/// The time in which the client of an update may watch the tasks. Docker's would wait for ever for
/// those of a sleeping service. It watches the services of a stack one after the other.
#[derive(Debug)]
struct Deployment {
    spec_version: u64,
    began: Duration,
    /// When a service of the stack was last seen in a rollout. `None` once the time is over.
    rolled_at: Option<Duration>,
}

impl Deployment {
    fn is_over(&mut self, draft: &Draft<'_>, service: &Service, uptime: Duration) -> bool {
        let Some(rolled_at) = &mut self.rolled_at else {
            return true;
        };
        let (stack, mut watching) = (service.spec.annotations.stack(), CLIENT_DELAY);
        let is_member = |it: &&Service| {
            it.id == service.id || (!stack.is_empty() && it.spec.annotations.stack() == stack)
        };
        for member in draft.base().services().filter(is_member) {
            let monitor = member.spec.update.clone().unwrap_or_default().monitor;
            watching = watching.saturating_add(monitor.saturating_add(CLIENT_POLL));
            if uptime < self.began.saturating_add(LONGEST_DEPLOYMENT) && rolls_out(draft, member) {
                *rolled_at = uptime;
            }
        }
        (self
            .rolled_at
            .take_if(|at| uptime >= at.saturating_add(watching)))
        .is_some()
    }
}

/// Whether a service is on its way to run. One whose tasks fail or find no node is not.
fn rolls_out(draft: &Draft<'_>, service: &Service) -> bool {
    let is_on_its_way = |it: &Task| {
        it.is_wanted()
            && it.early_ends == 0
            && (TaskState::Assigned..it.desired_state).contains(&it.status.state)
    };
    is_updating(service)
        || service.start_hold.is_some()
        || (service.cron.is_none() && draft.tasks_of_service(&service.id).any(is_on_its_way))
}

#[derive(Debug, Default)]
pub(super) struct Watch {
    /// When the service was last in use, or not settled.
    active_at: Duration,
    /// The serial of the phase, and when the leader first saw it.
    phase: Option<(u64, Duration)>,
    deployment: Option<Deployment>,
    /// Until when the client of the last wake may wait for its next retransmission.
    client_returns: Duration,
    was_settled: bool,
    /// Whether a node has reported use since the service was closed.
    is_disturbed: bool,
    client: Option<String>,
    /// The ports that nodes have reported since the service was closed.
    ports: BTreeSet<u16>,
    /// The serial and the time of each node's last report.
    heard: BTreeMap<NodeId, (u64, Duration)>,
}

impl Watch {
    pub(super) fn new(uptime: Duration) -> Self {
        Self {
            active_at: uptime,
            ..Self::default()
        }
    }

    /// Returns whether the report may change the phase now.
    pub(super) fn note(
        &mut self,
        node: &NodeId,
        phase: SleepPhase,
        report: Activity,
        uptime: Duration,
    ) -> bool {
        self.heard.insert(node.clone(), (report.serial, uptime));
        self.ports.extend(report.ports);
        if report.is_active || report.client.is_some() {
            (self.active_at, self.is_disturbed) = (uptime, true);
        }
        if let Some(mut client) = report.client.filter(|_| phase.is_closed()) {
            client.truncate(client.floor_char_boundary(CLIENT_BYTES));
            sanitize(&mut client);
            self.client.get_or_insert(client);
        }
        matches!(phase, SleepPhase::Draining | SleepPhase::Checking) || self.client.is_some()
    }

    /// The ports on which the service's tasks listen, once the last round of reports is complete.
    pub(super) fn ports(&self) -> Vec<u16> {
        self.ports.iter().copied().take(HELD_PORTS).collect()
    }

    pub(super) fn judge(
        &mut self,
        draft: &Draft<'_>,
        service: &Service,
        is_awaited: bool,
        uptime: Duration,
    ) -> Verdict {
        let Some(status) = &service.sleep else {
            return Verdict::Stay(None);
        };
        self.phase.take_if(|it| it.0 != status.serial);
        let began = self.phase.get_or_insert((status.serial, uptime)).1;
        let need = is_awaited.then_some("a rollout that waits for it");
        let is_settled = need.is_none() && is_settled(draft, service);
        if !(core::mem::replace(&mut self.was_settled, is_settled) && is_settled) {
            self.active_at = uptime;
        }
        if !status.phase.is_closed() {
            (self.client, self.is_disturbed) = (None, false);
            self.ports.clear();
        } else if let Some(by) = self.client.as_deref().or(need) {
            return Verdict::Wake(by.into());
        }
        match status.phase {
            SleepPhase::Awake if is_settled => self.while_awake(draft, service, status, uptime),
            SleepPhase::Draining | SleepPhase::Checking => {
                let end = began.saturating_add(ROUND_TIMEOUT);
                if self.is_disturbed || !is_settled || uptime >= end {
                    self.active_at = uptime;
                    Verdict::Enter(SleepPhase::Awake)
                } else if !self.all_report(draft, service, |it| it.0 == status.serial) {
                    Verdict::Stay(Some(end))
                } else if status.phase == SleepPhase::Draining {
                    Verdict::Enter(SleepPhase::Checking)
                } else {
                    Verdict::Enter(SleepPhase::Asleep)
                }
            }
            SleepPhase::Waking | SleepPhase::Failed
                if (draft.tasks_of_service(&service.id)).any(|it| serves(draft, it)) =>
            {
                // TCP doubles its timeout, so a client may pause for as long as it has waited.
                // It waits on for a task that has yet to open its port.
                let mut tasks = draft
                    .tasks_of_service(&service.id)
                    .filter(|task| task.is_wanted());
                let pause = if tasks.any(|task| task.status.has(ConditionKind::NoListener)) {
                    WAKE_TIMEOUT
                } else {
                    uptime.saturating_sub(began).min(WAKE_TIMEOUT)
                };
                self.client_returns = uptime.saturating_add(pause + FIRST_REQUEST);
                Verdict::Enter(SleepPhase::Awake)
            }
            SleepPhase::Waking => match began.saturating_add(WAKE_TIMEOUT) {
                end if uptime < end => Verdict::Stay(Some(end)),
                _ => Verdict::Enter(SleepPhase::Failed),
            },
            SleepPhase::Awake | SleepPhase::Asleep | SleepPhase::Failed => Verdict::Stay(None),
        }
    }

    fn while_awake(
        &mut self,
        draft: &Draft<'_>,
        service: &Service,
        status: &SleepStatus,
        uptime: Duration,
    ) -> Verdict {
        let (spec_version, interval) = (service.spec_version, status.report_interval());
        self.deployment
            .take_if(|it| it.spec_version != spec_version);
        let deployment = self.deployment.get_or_insert(Deployment {
            spec_version,
            began: uptime,
            rolled_at: Some(uptime),
        });
        if !deployment.is_over(draft, service, uptime) {
            return Verdict::Stay(Some(uptime.saturating_add(interval)));
        }
        let due = (self.active_at.saturating_add(status.after)).max(self.client_returns);
        if uptime < due {
            return Verdict::Stay(Some(due));
        }
        let oldest = uptime.saturating_sub(interval * MISSED_REPORTS);
        self.heard.retain(|_, it| it.1 >= oldest);
        if self.all_report(draft, service, |it| it.0 == status.serial) {
            Verdict::Enter(SleepPhase::Draining)
        } else {
            Verdict::Stay(Some(uptime.saturating_add(interval)))
        }
    }

    /// Whether every node that may send the service a connection has made such a report.
    fn all_report(
        &self,
        draft: &Draft<'_>,
        service: &Service,
        counts: impl Fn(&(u64, Duration)) -> bool,
    ) -> bool {
        let vips = service.endpoint.iter().flat_map(|it| &it.virtual_ips);
        vips.flat_map(|vip| senders(draft, &vip.network))
            .all(|node| self.heard.get(&node).is_some_and(&counts))
    }
}

fn serves(draft: &Draft<'_>, task: &Task) -> bool {
    task.is_wanted()
        && task.status.state == TaskState::Running
        && !task.draining
        && (draft.node(&task.node)).is_some_and(|it| it.status.state != NodeState::Down)
}

/// Whether all replicas run, and no rollout is unfinished: sleep would hide a fault. The data in a
/// `VOLUME` of the image would be lost, so a task with one never counts.
fn is_settled(draft: &Draft<'_>, service: &Service) -> bool {
    let mut wanted = (draft.tasks_of_service(&service.id)).filter(|it| it.is_wanted());
    let serving = wanted.try_fold(0, |count, it| {
        (serves(draft, it) && image_volume(it).is_none()).then_some(count + 1)
    });
    serving.is_some()
        && serving == service.spec.mode.concurrent_tasks()
        && service.start_hold.is_none()
        && !is_updating(service)
        && !is_paused(service)
}
