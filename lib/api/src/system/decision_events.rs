//! The controllers' decisions as events of their service. The action has the form of Docker's
//! `health_status: healthy`, so `--filter event=cron` selects all decisions of a controller.

use swarm_model::{
    id::TaskId,
    store::{self, Object},
    time::Timestamp,
    types::Decision,
};

use super::events::Event;
use crate::json::enum_names::EnumName as _;

/// The attribute with the explanation, for the roles from `view` on.
pub const MESSAGE: &str = "message";
/// The attribute for those who may read the service's whole specification.
pub const DETAIL: &str = "detail";
const OUTCOME: &str = "outcome";
const TASK: &str = "com.docker.swarm.task.id";

impl Event {
    /// The decisions that a change of the store has recorded.
    pub fn of_decisions(change: &store::Event, at: Timestamp) -> Vec<Self> {
        let (new, decisions): (_, Vec<&Decision>) = match change {
            store::Event::Created(Object::Service(new)) => (new, new.decisions.iter().collect()),
            store::Event::Updated {
                old: Object::Service(old),
                new: Object::Service(new),
            } => (new, new.decisions_since(old).collect()),
            store::Event::Created(_) | store::Event::Updated { .. } | store::Event::Removed(_) => {
                return Vec::new();
            }
        };
        let event = |decision: &Decision| {
            let attributes = [
                ("name", new.spec.annotations.name.as_str()),
                (OUTCOME, decision.outcome.api_name()),
                (MESSAGE, decision.message.as_str()),
                (DETAIL, decision.detail.as_str()),
                (TASK, decision.task.as_ref().map_or("", TaskId::as_str)),
            ];
            let given = attributes.into_iter().filter(|it| !it.1.is_empty());
            Self {
                kind: "service".to_owned(),
                action: format!("{}: {}", decision.controller, decision.action),
                id: new.id.to_string(),
                attributes: given.map(|(k, v)| (k.to_owned(), v.to_owned())).collect(),
                swarm: true,
                at,
                ..Self::default()
            }
        };
        decisions.into_iter().map(event).collect()
    }

    /// Whether it is a controller's decision.
    pub fn is_decision(&self) -> bool {
        self.swarm && self.attributes.contains_key(OUTCOME)
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;
    use swarm_model::types::{Controller, Service, ServiceSpec};

    use super::*;
    use crate::{
        filters::{self, Filters},
        swarm,
        system::events::EventFilters,
    };

    const AT: Timestamp = Timestamp(5_000_000_000);
    const TASK_ID: &str = "ttttttttttttttttttttttttt";

    fn change(old: &Service, new: &Service) -> store::Event {
        store::Event::Updated {
            old: Object::Service(Box::new(old.clone())),
            new: Object::Service(Box::new(new.clone())),
        }
    }

    #[test]
    fn a_new_decision_is_an_event_and_a_member_of_its_service_but_no_update() {
        let mut old = Service {
            spec: ServiceSpec::replicated("backup", "backup:1", 1),
            ..Service::default()
        };
        let shown = |it: &Service| json!(swarm::service::Service::from_core(it, false));
        assert_eq!(shown(&old).get("Decisions"), None);
        old.decide(AT, Decision::done(Controller::Cron, "run", "started"));
        let mut new = old.clone();
        let failed = Decision::failed(Controller::Cron, "fail", "has failed").with_detail("why");
        new.decide(AT, failed.about(&TASK_ID.parse().unwrap()));
        assert_eq!(
            shown(&new)["Decisions"][1],
            json!({
                "Time": crate::json::rfc3339(AT), "Controller": "cron", "Action": "fail",
                "Outcome": "failed", "Message": "has failed", "Detail": "why", "TaskID": TASK_ID,
            })
        );

        assert_eq!(Event::of_cluster(&change(&old, &new), AT), None);
        let [event] = <[Event; 1]>::try_from(Event::of_decisions(&change(&old, &new), AT)).unwrap();
        assert!(event.is_decision());
        assert_eq!(event.action, "cron: fail");
        assert_eq!(
            json!(event.attributes),
            json!({
                "name": "backup", "outcome": "failed", "message": "has failed", "detail": "why",
                "com.docker.swarm.task.id": TASK_ID,
            })
        );
        for (text, expected) in [
            (r#"{"event":["cron"],"service":["backup"]}"#, true),
            (r#"{"event":["cron: fail"]}"#, true),
            (r#"{"label":["outcome=failed"]}"#, true),
            (r#"{"event":["update"]}"#, false),
        ] {
            let filters = Filters::parse(Some(text), filters::EVENTS).unwrap();
            let filters = EventFilters::new(filters, Timestamp(1), None);
            assert_eq!(filters.accept(&event), expected, "{text}");
        }

        // A user's update is one even if it repeats the specification.
        new.spec_version += 1;
        let update = Event::of_cluster(&change(&old, &new), AT).unwrap();
        assert_eq!(update.action, "update");
    }
}
