//! The client of a request. The server of each socket puts it into the request's extensions.

use std::{
    sync::{Arc, Mutex, PoisonError},
    time::{Duration, Instant},
};

use swarm_api::system::{
    decision_events::{DETAIL, MESSAGE},
    events::{AUTHOR, Event},
};
use swarm_model::{id::ServiceId, types::UserRole};
use tokio::net::UnixStream;

/// A flood of refusals would use up the journal's rate limit, and changes would go unrecorded.
const MAX_REFUSALS: u32 = 100;
const REFUSALS_PERIOD: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// A user's name, `uid:N` on a unix socket, or `ui:NAME` on the page. No user's has a colon.
    pub(crate) name: String,
    /// `IP:PORT`, or `pid:N` on a unix socket.
    pub(crate) source: String,
    pub(crate) role: UserRole,
    /// Those that the role `release` may change.
    pub(crate) services: Vec<ServiceId>,
    pub(crate) refusals: Refusals,
}

impl Caller {
    /// The process that has connected, by `SO_PEERCRED`.
    pub(crate) fn of_peer(stream: &UnixStream, role: UserRole, refusals: Refusals) -> Self {
        let peer = stream.peer_cred().ok();
        let shown = |number: Option<i64>| number.map_or_else(|| "?".into(), |it| it.to_string());
        Self {
            name: format!("uid:{}", shown(peer.map(|it| it.uid().into()))),
            source: format!("pid:{}", shown(peer.and_then(|it| it.pid()).map(i64::from))),
            role,
            services: Vec::new(),
            refusals,
        }
    }

    /// Whether the service with this identifier is one of the caller's.
    pub(crate) fn may_release(&self, service: &str) -> bool {
        self.services.iter().any(|own| own.as_str() == service)
    }

    /// Whether the caller may read all of the service with this identifier, and of its tasks.
    pub(crate) fn may_read_all(&self, service: &str) -> bool {
        self.role == UserRole::Admin || self.may_release(service)
    }

    /// What the caller may see of an event. Filters apply to the result, because they would reveal
    /// the rest letter by letter. The action of an exec event contains the command's arguments.
    pub(crate) fn visible(&self, mut event: Event) -> Option<Event> {
        const KINDS: [&str; 5] = ["container", "network", "node", "service", "task"];
        const VIEW_KINDS: [&str; 2] = ["swarm", "volume"];
        let (kind, may_view) = (event.kind.as_str(), self.role >= UserRole::View);
        let is_visible = self.role == UserRole::Admin
            || KINDS.contains(&kind) && !event.action.starts_with("exec")
            || VIEW_KINDS.contains(&kind) && event.swarm && may_view;
        // A container's attributes are its labels, which can have any name.
        if event.swarm && !may_view {
            event.attributes.remove(AUTHOR);
            event.attributes.remove(MESSAGE);
        }
        if event.swarm && !self.may_read_all(&event.id) {
            event.attributes.remove(DETAIL);
        }
        is_visible.then_some(event)
    }
}

/// Counts the refusals of a user, a unix socket, or all unknown clients of a port.
#[derive(Clone, Debug, Default)]
pub(crate) struct Refusals(Arc<Mutex<Option<(Instant, u32)>>>);

/// Whether a refusal goes to the audit log.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Recorded {
    Yes,
    /// It is the last one of its period.
    Last,
    No,
}

impl Refusals {
    pub(super) fn count(&self, now: Instant) -> Recorded {
        let mut period = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let running = period.filter(|(began, _)| now.duration_since(*began) < REFUSALS_PERIOD);
        let (began, before) = running.unwrap_or((now, 0));
        *period = Some((began, before.saturating_add(1)));
        drop(period);
        match MAX_REFUSALS.saturating_sub(before) {
            0 => Recorded::No,
            1 => Recorded::Last,
            _ => Recorded::Yes,
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_model::time::Timestamp;

    use super::*;

    #[test]
    fn a_decision_is_explained_from_the_role_view_on_and_in_detail_to_an_admin() {
        let event = Event {
            swarm: true,
            ..Event::of_host("service", "versions: roll", "web", Timestamp(1))
        };
        let event = event.with(MESSAGE, "rolls").with(DETAIL, "secret key");
        let seen = [UserRole::Discover, UserRole::View, UserRole::Admin].map(|role| {
            let caller = Caller {
                name: String::new(),
                source: String::new(),
                role,
                services: Vec::new(),
                refusals: Refusals::default(),
            };
            let attributes = caller.visible(event.clone()).unwrap().attributes;
            attributes.into_keys().collect::<Vec<_>>().join(" ")
        });
        assert_eq!(seen, ["name", "message name", "detail message name"]);
    }

    #[test]
    fn a_flood_of_refusals_is_recorded_up_to_a_limit_in_each_period() {
        let (refusals, start) = (Refusals::default(), Instant::now());
        for _ in 1..MAX_REFUSALS {
            assert_eq!(refusals.count(start), Recorded::Yes);
        }
        let later = [start, start, start + REFUSALS_PERIOD].map(|now| refusals.count(now));
        assert_eq!(later, [Recorded::Last, Recorded::No, Recorded::Yes]);
    }
}
