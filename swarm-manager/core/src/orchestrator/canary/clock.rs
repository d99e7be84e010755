//! Timed promotion. Canaries that have got none of their service's traffic have shown nothing, so the
//! clock compares the nodes' counters at the beginning and at the end of their time.
//!
//! The time is on the leader's monotonic clock. It begins again with a new leader or a new canary.

use alloc::{
    boxed::Box,
    collections::{BTreeMap, BTreeSet},
    string::{String, ToString as _},
    vec::Vec,
};
use core::time::Duration;

use swarm_model::{
    agent_call::ServiceTraffic,
    id::{NodeId, ServiceId, TaskId},
    store::{Object, Store, Transaction},
    time::Timestamp,
    types::{Controller, Decision, Service, Task, TrialState},
};

use crate::orchestrator::trial::{canaries_of, promote};

/// The time until the counters are read again, while they keep a trial from its promotion.
const RECHECK: Duration = Duration::from_secs(10);

/// The traffic of a service by node, network and backend's address.
type Counters = BTreeMap<(NodeId, String, String), u64>;

/// The leader's volatile knowledge of the trials that end by themselves.
#[derive(Debug, Default)]
pub struct TrialClock {
    watches: BTreeMap<ServiceId, Watch>,
}

#[derive(Debug)]
struct Watch {
    canaries: Vec<TaskId>,
    /// The uptime at which they were first seen running.
    since: Duration,
    promote_after: Duration,
    /// The uptime of the last verdict.
    judged_at: Option<Duration>,
    baseline: Option<Counters>,
}

impl Watch {
    fn is_due(&self, uptime: Duration) -> bool {
        uptime >= self.since.saturating_add(self.promote_after)
            && self
                .judged_at
                .is_none_or(|at| uptime >= at.saturating_add(RECHECK))
    }
}

/// The end of a trial's time.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TrialVerdict {
    service: ServiceId,
    canaries: Vec<TaskId>,
    is_promoted: bool,
}

impl TrialClock {
    /// Follows the store, and returns whether a trial needs the nodes' counters now.
    pub fn needs_traffic(&mut self, store: &Store, uptime: Duration) -> bool {
        let mut earlier = core::mem::take(&mut self.watches);
        for service in store.services() {
            let Some((canaries, promote_after)) = timed_canaries(store, service) else {
                continue;
            };
            let known = earlier.remove(&service.id);
            let known = known.filter(|watch| watch.canaries == canaries);
            let mut watch = known.unwrap_or(Watch {
                canaries,
                since: uptime,
                promote_after,
                judged_at: None,
                baseline: None,
            });
            watch.promote_after = promote_after;
            self.watches.insert(service.id.clone(), watch);
        }

        let mut watches = self.watches.values();
        watches.any(|watch| watch.baseline.is_none() || watch.is_due(uptime))
    }

    /// Takes the counters of the nodes that are up. `None` stands for a node that has not replied.
    pub fn judge(
        &mut self,
        store: &Store,
        reports: &[(NodeId, Option<Vec<ServiceTraffic>>)],
        uptime: Duration,
    ) -> Vec<TrialVerdict> {
        let is_complete = reports.iter().all(|(_node, rows)| rows.is_some());
        let mut verdicts = Vec::new();
        for (id, watch) in &mut self.watches {
            let Some(service) = store.service(id) else {
                continue;
            };
            let now = counters(&service.spec.annotations.name, reports);
            let Some(baseline) = &watch.baseline else {
                watch.baseline = Some(now);
                continue;
            };
            if !watch.is_due(uptime) {
                continue;
            }

            let has_grown = |(key, count): &(&_, &u64)| **count > *baseline.get(*key).unwrap_or(&0);
            let used: BTreeSet<&String> =
                now.iter().filter(has_grown).map(|row| &row.0.2).collect();
            let canaries = watch.canaries.iter().filter_map(|id| store.task(id));
            let mut attachments = canaries.flat_map(|task| &task.attachments);
            let is_tried = attachments.any(|own| used.contains(&own.address.to_string()));

            watch.judged_at = Some(uptime);
            verdicts.push(TrialVerdict {
                service: id.clone(),
                canaries: watch.canaries.clone(),
                is_promoted: is_tried || (used.is_empty() && is_complete),
            });
        }
        verdicts
    }
}

impl TrialVerdict {
    /// The transaction that records it. It is empty if the trial has changed since.
    pub fn transaction(&self, store: &Store, now: Timestamp) -> Transaction {
        let is_same = |service: &&Service| {
            timed_canaries(store, service).is_some_and(|(canaries, _)| canaries == self.canaries)
        };
        let Some(stored) = store.service(&self.service).filter(is_same) else {
            return Transaction::new(now);
        };

        let mut service = stored.clone();
        if self.is_promoted {
            promote(&mut service, "after their time", now);
        } else {
            let message = "the canaries' time is over, but none of the service's connections is known to have reached one";
            if !service.decide(
                now,
                Decision::failed(Controller::Canary, "untried", message),
            ) {
                return Transaction::new(now);
            }
        }
        Transaction::new(now).put(Object::Service(Box::new(service)), stored.meta.version)
    }
}

/// The canaries of a trial that ends by itself and in which all run, and its time.
fn timed_canaries(store: &Store, service: &Service) -> Option<(Vec<TaskId>, Duration)> {
    service
        .trial
        .filter(|trial| trial.state == TrialState::Running)?;
    let promote_after = canaries_of(&service.spec)?.promote_after?;

    let is_tried = |task: &&Task| task.is_canary && task.is_wanted() && !task.draining;
    let tasks = store.tasks_of_service(&service.id).filter(is_tried);
    let canaries: Vec<TaskId> = tasks.map(|task| task.id.clone()).collect();
    (!canaries.is_empty()).then_some((canaries, promote_after))
}

fn counters(service: &str, reports: &[(NodeId, Option<Vec<ServiceTraffic>>)]) -> Counters {
    let mut counters = Counters::new();
    for (node, rows) in reports {
        let own = rows.iter().flatten().filter(|row| row.service == service);
        for row in own.filter(|row| !row.address.is_empty()) {
            // A connection that is translated in its socket counts requests instead of packets.
            let count = row
                .new
                .saturating_add(row.requests)
                .saturating_add(row.packets);
            counters.insert(
                (node.clone(), row.network.clone(), row.address.clone()),
                count,
            );
        }
    }
    counters
}
