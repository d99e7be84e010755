//! The latest decisions of the controllers about a service. Events, `service ps` and the page all
//! explain from this one record.

use alloc::string::String;

use serde::{Deserialize, Serialize};

use super::Service;
use crate::{id::TaskId, time::Timestamp};

/// How many decisions a service keeps.
const KEPT: usize = 10;
/// The longest message or detail, in bytes.
const TEXT_BYTES: usize = 300;

/// Who decides.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Controller {
    /// Versions of secrets and configs.
    Versions,
    /// Devices of tasks.
    Devices,
    /// Cron jobs.
    Cron,
    /// The start order.
    Start,
    /// Rebalancing.
    Rebalance,
    /// Rolling updates.
    Update,
    /// Sleep of idle services.
    Sleep,
    /// Trials with canaries.
    Canary,
}

impl Controller {
    /// The word that is stored and shown.
    pub const fn name(self) -> &'static str {
        match self {
            Self::Versions => "versions",
            Self::Devices => "devices",
            Self::Cron => "cron",
            Self::Start => "start",
            Self::Rebalance => "rebalance",
            Self::Update => "update",
            Self::Sleep => "sleep",
            Self::Canary => "canary",
        }
    }
}

/// Whether a decision is over, or stands until its controller makes another.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// Something has happened.
    #[default]
    Done,
    /// The controller waits, and nothing is wrong.
    Waiting,
    /// Something has failed, and a user should look at it.
    Failed,
}

/// What a controller has decided about a service, and why.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Decision {
    /// Counts the service's decisions from 1. Unlike the time, it never steps back.
    pub number: u64,
    /// When it was recorded.
    pub at: Timestamp,
    /// The name of a [`Controller`]. It is text, so that those of later releases can be read.
    pub controller: String,
    /// A stable word for scripts.
    pub action: String,
    /// Whether it is over.
    pub outcome: Outcome,
    /// A sentence for users. The role `view` reads it, so it quotes nothing of a specification that
    /// this role does not get.
    pub message: String,
    /// More about it, such as the name of a secret, for those who may read the whole specification.
    pub detail: String,
    /// The task that it is about.
    pub task: Option<TaskId>,
}

impl Decision {
    /// Something has happened.
    pub fn done(by: Controller, action: &str, message: impl Into<String>) -> Self {
        Self::new(by, action, Outcome::Done, message.into())
    }

    /// The controller waits.
    pub fn waiting(by: Controller, action: &str, message: impl Into<String>) -> Self {
        Self::new(by, action, Outcome::Waiting, message.into())
    }

    /// Something has failed.
    pub fn failed(by: Controller, action: &str, message: impl Into<String>) -> Self {
        Self::new(by, action, Outcome::Failed, message.into())
    }

    fn new(by: Controller, action: &str, outcome: Outcome, message: String) -> Self {
        Self {
            controller: by.name().into(),
            action: action.into(),
            outcome,
            message: shortened(message),
            ..Self::default()
        }
    }

    /// Names the task that it is about.
    #[must_use]
    pub fn about(self, task: &TaskId) -> Self {
        let task = Some(task.clone());
        Self { task, ..self }
    }

    /// Adds what the role `view` must not read.
    #[must_use]
    pub fn with_detail(self, detail: impl Into<String>) -> Self {
        let detail = shortened(detail.into());
        Self { detail, ..self }
    }

    /// Whether this controller made it.
    pub fn is_by(&self, controller: Controller) -> bool {
        self.controller == controller.name()
    }

    /// Whether it describes the service until its controller makes another decision.
    pub fn stands(&self) -> bool {
        self.outcome != Outcome::Done
    }
}

fn shortened(mut text: String) -> String {
    if text.len() > TEXT_BYTES {
        text.truncate(text.floor_char_boundary(TEXT_BYTES - "...".len()));
        text.push_str("...");
    }
    text
}

impl Service {
    /// Records a decision, unless it is a reason that stands already. Returns whether it did.
    pub fn decide(&mut self, now: Timestamp, mut decision: Decision) -> bool {
        if self.already_stands(&decision) {
            return false;
        }
        let last = self.decisions.last().map_or(0, |last| last.number);
        (decision.number, decision.at) = (last.saturating_add(1), now);
        self.decisions.push(decision);
        // A busy controller does not push out the last word of another.
        if self.decisions.len() > KEPT {
            let oldest = self.decisions.iter().position(|it| !self.is_latest(it));
            self.decisions.remove(oldest.unwrap_or(0));
        }
        true
    }

    /// Records a decision only if it ends a reason of its controller that stands.
    pub fn settle(&mut self, now: Timestamp, decision: Decision) -> bool {
        self.is_settled_by(&decision) && self.decide(now, decision)
    }

    /// A controller's latest decision.
    pub fn latest_decision(&self, by: Controller) -> Option<&Decision> {
        self.latest_of(by.name())
    }

    /// What the controllers wait for now, and their failures that nothing has followed.
    pub fn standing_decisions(&self) -> impl Iterator<Item = &Decision> {
        (self.decisions.iter()).filter(|it| it.stands() && self.is_latest(it))
    }

    /// The decisions that were recorded after this earlier state of the service.
    pub fn decisions_since(&self, earlier: &Self) -> impl Iterator<Item = &Decision> {
        let seen = earlier.decisions.last().map_or(0, |last| last.number);
        self.decisions.iter().filter(move |it| it.number > seen)
    }

    pub(crate) fn already_stands(&self, new: &Decision) -> bool {
        new.stands()
            && self.latest_of(&new.controller).is_some_and(|old| {
                (&old.action, old.outcome, &old.task) == (&new.action, new.outcome, &new.task)
                    && (&old.message, &old.detail) == (&new.message, &new.detail)
            })
    }

    pub(crate) fn is_settled_by(&self, new: &Decision) -> bool {
        (self.latest_of(&new.controller)).is_some_and(Decision::stands)
    }

    fn latest_of(&self, controller: &str) -> Option<&Decision> {
        self.decisions
            .iter()
            .rfind(|it| it.controller == controller)
    }

    fn is_latest(&self, decision: &Decision) -> bool {
        (self.latest_of(&decision.controller)).is_some_and(|it| it.number == decision.number)
    }
}

#[cfg(test)]
mod tests {
    use alloc::{format, vec::Vec};

    use super::{
        Controller::{Cron, Start},
        *,
    };
    use crate::{
        fixtures::{at, id, service_spec},
        store::{Capacity, Draft, Object, Store},
    };

    fn wait() -> Decision {
        Decision::waiting(Start, "wait", "waiting for db")
    }

    fn numbers<'a>(decisions: impl Iterator<Item = &'a Decision>) -> Vec<u64> {
        decisions.map(|it| it.number).collect()
    }

    #[test]
    fn a_reason_is_recorded_once_and_stands_until_its_controller_decides_again() {
        let (mut service, now) = (Service::default(), at(1));
        let release = || Decision::done(Start, "release", "db is healthy");
        let run = || Decision::done(Cron, "run", "started a run");
        assert!(!service.settle(now, release()));
        let recorded = [wait(), run(), run(), wait()].map(|it| service.decide(now, it));
        assert_eq!(recorded, [true, true, true, false]);
        assert_eq!(numbers(service.standing_decisions()), [1]);
        let earlier = service.clone();
        assert!(service.settle(now, release()));
        assert!(!service.settle(now, release()));
        assert_eq!(service.standing_decisions().count(), 0);
        // The clock has stepped back.
        assert!(service.decide(at(0), wait()));
        assert_eq!(numbers(service.decisions_since(&earlier)), [4, 5]);
    }

    #[test]
    fn the_record_is_bounded_and_keeps_the_latest_decision_of_each_controller() {
        let mut service = Service::default();
        service.decide(at(1), wait());
        for _ in 2..=30 {
            service.decide(at(1), Decision::done(Cron, "run", "é".repeat(200)));
        }
        let kept = numbers(service.decisions.iter());
        assert_eq!(kept, [1, 22, 23, 24, 25, 26, 27, 28, 29, 30]);
        let latest = service.latest_decision(Cron).unwrap();
        assert_eq!(latest.message, format!("{}...", "é".repeat(148)));
    }

    #[test]
    fn a_full_draft_takes_an_act_and_leaves_a_reason_for_later() {
        let mut store = Store::new();
        for name in ["a", "b"] {
            let service = Service {
                id: id(name),
                spec: service_spec(name, 1),
                ..Service::default()
            };
            store.restore(Object::Service(service.into()));
        }
        let capacity = Capacity {
            objects: 1,
            ..Capacity::default()
        };
        let mut draft = Draft::with_capacity(&store, at(1), capacity);
        assert!(draft.decide(&id("a"), wait()));
        assert!(!draft.decide(&id("a"), wait()));
        assert!(!draft.decide(&id("b"), wait()));
        assert!(draft.decide(&id("b"), Decision::done(Cron, "run", "started a run")));
        assert_eq!(draft.writes(), 2);
    }
}
