//! Looks for the next move, and ends the requests that have none.
//!
//! A search runs only while the other controllers have nothing to write. So it counts no task that
//! is about to be placed, and takes no room that a waiting task could get.

use alloc::{format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    id::{NodeId, Random, ServiceId},
    labels::rebalance::is_auto,
    store::{Draft, Transaction},
    types::{Controller, Decision, Rebalance, Service},
};

use super::{
    Rebalancer, SEARCH_INTERVAL,
    choice::{self, Move, Replicas, Stay, Totals, World},
    edit, moves,
};
use crate::scheduler::Placements;

/// How long a request waits for an update or a task, and how long its last failure is shown.
const MAX_WAIT: Duration = Duration::from_hours(1);
const MAX_PAUSE_FACTOR: u32 = 60;
/// How often a target is checked again whose refusal passes without a change of the store.
const RECHECK: Duration = Duration::from_mins(1);

/// What is to be done about one service.
enum Finding {
    Move(Move),
    /// Nothing for this time.
    Pause(Duration),
    /// Nothing for this reason, until the store changes or this time has passed.
    Wait(String, Option<Duration>),
    /// Nothing any more, for this reason.
    Rest(String),
}

impl Rebalancer {
    /// The transaction that begins a move or ends requests, if a search is due.
    pub(crate) fn search(
        &mut self,
        mut draft: Draft<'_>,
        placements: &Placements,
        uptime: Duration,
        rng: &mut dyn Random,
    ) -> Option<Transaction> {
        if self.until_search(uptime) != Some(Duration::ZERO) {
            return None;
        }
        self.searched = uptime;
        let (mut requested, mut automatic, mut others) = (Vec::new(), Vec::new(), Vec::new());
        for (id, finding) in self.examine_all(&draft, placements, uptime) {
            match finding {
                Finding::Move(found) => {
                    self.waiting.forget(&id);
                    if draft.service(&id).is_some_and(is_requested) {
                        requested.push(found);
                    } else {
                        automatic.push(found);
                    }
                }
                Finding::Pause(_) | Finding::Wait(..) | Finding::Rest(_) => {
                    others.push((id, finding));
                }
            }
        }
        let mut rest = None;
        // One service's move may open one for another, so the requests end together.
        if let Some(chosen) = choice::first(requested) {
            moves::begin(&mut draft, chosen, rng);
        } else {
            for (id, finding) in others {
                let wait = self.record(&mut draft, &id, finding, uptime);
                rest = wait.into_iter().chain(rest).min();
            }
            if let Some(chosen) = choice::first(automatic).filter(|_| !draft.is_full()) {
                moves::begin(&mut draft, chosen, rng);
            }
        }
        let transaction = Some(draft.into_transaction()).filter(|it| !it.is_empty());
        // A transaction may be refused, so the search stays due.
        if transaction.is_none() {
            self.due = rest.map(|rest| uptime.saturating_add(rest.max(SEARCH_INTERVAL)));
        }
        transaction
    }

    fn examine_all(
        &self,
        draft: &Draft<'_>,
        placements: &Placements,
        uptime: Duration,
    ) -> Vec<(ServiceId, Finding)> {
        let world = World {
            draft,
            placements,
            totals: &Totals::of(draft),
        };
        let services = self.watched.iter().filter_map(|id| draft.service(id));
        let findings = services.map(|it| (it.id.clone(), self.examine(world, it, uptime)));
        findings.collect()
    }

    fn examine(&self, world: World<'_>, service: &Service, uptime: Duration) -> Finding {
        let now = world.draft.now();
        let is_wanted = is_requested(service) || is_auto(&service.spec.annotations.labels);
        let failed = service.rebalance.as_ref().and_then(|it| it.failed.as_ref());
        let failed = failed.filter(|it| it.spec_version == service.spec_version && it.count > 0);
        let pause = |count| {
            if is_wanted {
                self.pause(count)
            } else {
                MAX_WAIT
            }
        };
        if let Some(end) = failed.and_then(|it| now.end_of_pause(it.at, pause(it.count))) {
            return Finding::Pause(end.since(now));
        }
        if !is_wanted {
            return Finding::Rest("neither a request nor the label asks for it".into());
        }
        let mut replicas = match Replicas::of(world.draft, service) {
            Ok(replicas) => replicas,
            Err(stay) => return Finding::of(stay, None),
        };
        replicas.avoids_failures = !is_requested(service);
        let is_early = |node: &NodeId| {
            let since = self.ready.0.get(node).map_or(uptime, |(_, since)| *since);
            !is_requested(service) && uptime.saturating_sub(since) < self.settling_time
        };
        // A target on which moves fail must not keep the tasks from the other ones.
        let elsewhere = failed.and_then(|failed| {
            let is_avoided = |node: &NodeId| *node == failed.node || is_early(node);
            replicas.best_move(world, &is_avoided).ok()
        });
        match elsewhere.map_or_else(|| replicas.best_move(world, &is_early), Ok) {
            Ok(found) => Finding::Move(found),
            Err(stay) => Finding::of(stay, Some(self.until_recheck(uptime))),
        }
    }

    /// The pause after this many failed moves in a row: by default a minute, which doubles up to an
    /// hour.
    fn pause(&self, failures: u32) -> Duration {
        let factor = 2u32.saturating_pow(failures.saturating_sub(1));
        (self.settling_time / 5).saturating_mul(factor.min(MAX_PAUSE_FACTOR))
    }

    /// The time until the next node has been ready for long enough, or [`RECHECK`].
    fn until_recheck(&self, uptime: Duration) -> Duration {
        let ends = self.ready.0.values();
        let ends = ends.map(|(_, since)| since.saturating_add(self.settling_time));
        let rests = ends
            .filter(|end| *end > uptime)
            .map(|end| end.saturating_sub(uptime));
        rests.fold(RECHECK, Duration::min)
    }

    /// Writes why a service has no move. Returns when to search again.
    fn record(
        &mut self,
        draft: &mut Draft<'_>,
        id: &ServiceId,
        finding: Finding,
        uptime: Duration,
    ) -> Option<Duration> {
        let state = draft
            .service(id)
            .filter(|_| !draft.is_full())?
            .rebalance
            .clone();
        let requested_at = state.as_ref().and_then(|it| it.requested_at);
        let (action, text) = match (finding, requested_at) {
            (Finding::Move(_), _) => return None,
            (Finding::Pause(rest), _) => return Some(rest),
            (Finding::Wait(_, rest), None) => return rest,
            (Finding::Wait(reason, rest), Some(at)) => {
                let left = MAX_WAIT.saturating_sub(self.waiting.note(id, at, uptime));
                if !left.is_zero() {
                    let text = format!("waiting to rebalance: {reason}");
                    draft.decide(id, Decision::waiting(Controller::Rebalance, "wait", text));
                    return rest.into_iter().chain([left]).min();
                }
                (
                    "expire",
                    format!("the request has waited for too long: {reason}"),
                )
            }
            (Finding::Rest(reason), _) => ("end", format!("rebalancing has ended: {reason}")),
        };
        if state.is_some() {
            edit(draft, id, |state| *state = Rebalance::default());
            draft.decide(id, Decision::done(Controller::Rebalance, action, text));
        }
        None
    }
}

impl Finding {
    fn of(stay: Stay, recheck: Option<Duration>) -> Self {
        if stay.waits {
            Self::Wait(stay.reason, recheck)
        } else {
            Self::Rest(stay.reason)
        }
    }
}

fn is_requested(service: &Service) -> bool {
    (service.rebalance.as_ref()).is_some_and(|state| state.requested_at.is_some())
}
