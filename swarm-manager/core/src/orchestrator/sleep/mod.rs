//! Idle services sleep, see [`SleepPhase`]. This module decides their phases. The orchestrator
//! stops the tasks of a service that is asleep, and makes new ones in every other phase.
//!
//! Tasks stop only after two rounds of reports. In the first, every node that may send the service
//! a connection confirms that it no longer does. In the second, no node finds one that is open.
//! Any use, and any missing report, keeps the service awake.

mod watch;

use alloc::{collections::BTreeMap, format, string::String};
use core::time::Duration;

use swarm_model::{
    assignments::Activity,
    id::{NodeId, ServiceId},
    labels::sleep,
    store::{Draft, Store},
    time::Timestamp,
    types::{
        Controller, Decision, Service, ServiceMode, SleepPhase, SleepStatus, UpdateState,
        UpdateStatus, WAKE_TIMEOUT,
    },
};

use watch::{Verdict, Watch};

/// The leader's volatile knowledge of the services that may sleep. After an election, their idle
/// time begins again.
#[derive(Debug, Default)]
pub(crate) struct Sleepers {
    watches: BTreeMap<ServiceId, Watch>,
    /// Whether no phase ever changes, as in a dry run.
    pub(crate) is_off: bool,
}

impl Sleepers {
    /// The services that may sleep.
    pub(crate) fn services(&self) -> impl Iterator<Item = &ServiceId> {
        self.watches.keys()
    }

    /// Takes a node's report. Returns whether the service needs a turn.
    pub(crate) fn note(
        &mut self,
        store: &Store,
        node: &NodeId,
        report: Activity,
        uptime: Duration,
    ) -> bool {
        let Some(phase) = store
            .service(&report.service)
            .and_then(Service::sleep_phase)
        else {
            return false;
        };
        let watch = self.watches.entry(report.service.clone());
        let watch = watch.or_insert_with(|| Watch::new(uptime));
        watch.note(node, phase, report, uptime)
    }

    /// Moves a service to its next phase. `is_awaited`: the rollout of another one waits for it.
    /// Returns the uptime of its next turn.
    pub(crate) fn drive(
        &mut self,
        draft: &mut Draft<'_>,
        id: &ServiceId,
        is_awaited: impl FnOnce() -> bool,
        uptime: Duration,
    ) -> Option<Duration> {
        let may_sleep = |it: &&Service| it.sleep.is_some() || idle_time(draft.base(), it).is_some();
        let Some(stored) = draft.service(id).filter(may_sleep).filter(|_| !self.is_off) else {
            self.watches.remove(id);
            return None;
        };
        let (mut service, now) = (stored.clone(), draft.now());
        follow_label(draft.base(), &mut service, now);
        let watch = self.watches.entry(id.clone());
        let watch = watch.or_insert_with(|| Watch::new(uptime));
        let mut due = None;
        match watch.judge(draft, &service, is_awaited(), uptime) {
            Verdict::Stay(until) => due = until,
            Verdict::Wake(by) => wake(&mut service, &by, now),
            Verdict::Enter(phase) => enter(&mut service, phase, now),
        }
        if let Some(status) = &mut service.sleep {
            if status.phase == SleepPhase::Asleep && !stored.is_asleep() {
                status.held_ports = watch.ports();
            }
            let release = release_ports(status, now).map(|left| uptime.saturating_add(left));
            due = due.into_iter().chain(release).min();
        }
        if service.sleep != stored.sleep {
            draft.put_service(service);
        }
        due
    }
}

/// The idle time of a service that may sleep. An earlier release may have stored any label.
fn idle_time(store: &Store, service: &Service) -> Option<Duration> {
    let spec = &service.spec;
    let after = sleep::after(&spec.annotations.labels).ok()??;
    let mut networks = (spec.task.networks.iter()).filter_map(|it| store.network(&it.network));
    let can_sleep = sleep::check(spec).is_ok()
        && spec.mode != ServiceMode::Replicated { replicas: 0 }
        && !networks.any(|it| it.spec.driver.bypasses_data_path());
    can_sleep.then_some(after)
}

fn follow_label(store: &Store, service: &mut Service, now: Timestamp) {
    if let Some(after) = idle_time(store, service) {
        let new = || SleepStatus {
            // A report about an earlier time with the label must not count.
            serial: store.index(),
            since: now,
            ..SleepStatus::default()
        };
        service.sleep.get_or_insert_with(new).after = after;
    } else if service.sleep_phase() != Some(SleepPhase::Waking) {
        service.sleep = None;
    }
}

/// Lets the tasks refuse clients again when the time for a wake is over. Returns how long the ports
/// of a woken service are still held.
fn release_ports(status: &mut SleepStatus, now: Timestamp) -> Option<Duration> {
    if status.held_ports.is_empty() || status.phase == SleepPhase::Asleep {
        return None;
    }
    let left = WAKE_TIMEOUT.saturating_sub(now.since(status.woken_at.unwrap_or_default()));
    if left.is_zero() {
        status.held_ports.clear();
        return None;
    }
    Some(left)
}

fn enter(service: &mut Service, phase: SleepPhase, now: Timestamp) {
    let Some(status) = &mut service.sleep else {
        return;
    };
    (status.phase, status.since) = (phase, now);
    status.serial = status.serial.saturating_add(1);
    let (action, message) = match phase {
        SleepPhase::Asleep => ("sleep", "it is idle, and sleeps until a connection".into()),
        SleepPhase::Waking => ("wake", format!("woken by {}", status.woken_by)),
        SleepPhase::Failed => ("fail", "no task runs, so its clients get a reset".into()),
        SleepPhase::Awake | SleepPhase::Draining | SleepPhase::Checking => return,
    };
    service.decide(now, Decision::done(Controller::Sleep, action, message));
}

/// Wakes a service that sleeps, or is about to.
pub(crate) fn wake(service: &mut Service, by: &str, now: Timestamp) {
    let Some(status) = service.sleep.as_mut().filter(|it| it.phase.is_closed()) else {
        return;
    };
    if status.phase == SleepPhase::Asleep {
        (status.woken_at, status.woken_by) = (Some(now), String::from(by));
        enter(service, SleepPhase::Waking, now);
    } else {
        enter(service, SleepPhase::Awake, now);
    }
}

/// Wakes a service whose specification has changed. Its client waits for the tasks, and a broken
/// image must fail the update.
pub(super) fn on_update(before: &Service, service: &mut Service, now: Timestamp) {
    if service.spec.mode == (ServiceMode::Replicated { replicas: 0 }) {
        service.sleep = None;
        return;
    }
    wake(service, "an update", now);
    let has_new_tasks = before.is_asleep() && before.spec.task != service.spec.task;
    // No outdated task is left that would begin the update.
    if has_new_tasks && service.start_hold.is_none() {
        service.update_status.get_or_insert_with(|| UpdateStatus {
            state: UpdateState::Updating,
            started_at: now,
            completed_at: None,
            message: String::from("update in progress"),
        });
    }
}
