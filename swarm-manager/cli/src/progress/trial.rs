//! The wait for an update with canaries. It ends when they run, because the rest is up to the user.

use swarm_api::swarm::service::Service;
use swarm_model::{labels::start::AWAITS_TRIAL, types::Controller};

use super::Line;

/// How far the canaries of a trial are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Canaries {
    Starting,
    Running,
}

impl Canaries {
    pub(super) fn of(service: &Service) -> Option<Self> {
        match service.trial.as_ref()?.state.as_str() {
            "waiting" | "starting" => Some(Self::Starting),
            "running" => Some(Self::Running),
            _ => None,
        }
    }

    /// Adds the line of a poll, and returns whether all run.
    pub(super) fn update(self, lines: &mut Vec<Line>) -> bool {
        let text = match self {
            Self::Starting => "starting",
            Self::Running => "running",
        };
        lines.push(Line::new("canaries", text));
        self == Self::Running
    }
}

/// The last line of the wait, which says how the trial goes on.
pub(super) fn line(service: &Service) -> Line {
    let status = service.update_status.as_ref();
    Line::new("verify", status.map_or("", |status| &status.message))
}

/// Whether the service's rollout waits for the promotion of another service's canaries.
pub(super) fn is_awaited(service: &Service) -> bool {
    let mut decisions = service.decisions.iter();
    let latest = decisions.rfind(|decision| decision.controller == Controller::Start.name());
    latest.is_some_and(|decision| decision.action == AWAITS_TRIAL)
}
