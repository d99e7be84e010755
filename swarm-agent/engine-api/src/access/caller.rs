//! The client of a request. The server of each socket puts it into the request's extensions.

use std::{
    collections::BTreeSet,
    sync::Arc,
    time::{Duration, Instant},
};

use parking_lot::Mutex;
use swarm_api::system::{
    decision_events::{DETAIL, MESSAGE},
    events::{AUTHOR, Event},
};
use swarm_model::{
    id::ServiceId,
    types::{UserRole, legacy},
};
use tokio::net::UnixStream;

use crate::state::page::UserKey;

/// A flood of refusals would use up the journal's rate limit, and changes would go unrecorded.
const MAX_REFUSALS: u32 = 100;
const REFUSALS_PERIOD: Duration = Duration::from_secs(10);
/// The attributes of events that every role gets, also with the endings `.old` and `.new`.
const PUBLIC_ATTRIBUTES: &str = "name oldName image imageID imageRef exitCode signal execDuration \
    height width container type driver reclaimed availability role state desiredstate replicas \
    updatestate node move changed outcome com.docker.swarm.service.id com.docker.swarm.node.id \
    com.docker.swarm.task.id";

#[derive(Clone, Debug)]
pub(crate) struct Caller {
    /// A user's name, `uid:N` on a unix socket, or `ui:NAME` on the page. No user's has a colon.
    pub(crate) name: String,
    /// `IP:PORT`, or `pid:N` on a unix socket.
    pub(crate) source: String,
    pub(crate) role: UserRole,
    /// Those that the role `release` may change.
    pub(crate) services: Vec<ServiceId>,
    /// Whether that role may change them although they have root on their host.
    pub(crate) allows_host_root: bool,
    /// Whether that role may read their logs.
    pub(crate) allows_logs: bool,
    /// The users whose end is the end of these rights, and of all that are derived from them.
    pub(crate) sources: BTreeSet<UserKey>,
    pub(crate) refusals: Refusals,
}

impl Caller {
    /// A client of this role that has no name yet.
    pub(crate) fn new(source: String, role: UserRole, refusals: Refusals) -> Self {
        Self {
            name: String::new(),
            source,
            role,
            services: Vec::new(),
            allows_host_root: false,
            allows_logs: false,
            sources: BTreeSet::new(),
            refusals,
        }
    }

    /// The process that has connected, by `SO_PEERCRED`.
    pub(crate) fn of_peer(stream: &UnixStream, role: UserRole, refusals: Refusals) -> Self {
        let peer = stream.peer_cred().ok();
        let shown = |number: Option<i64>| number.map_or_else(|| "?".into(), |it| it.to_string());
        let source = format!("pid:{}", shown(peer.and_then(|it| it.pid()).map(i64::from)));
        Self {
            name: format!("uid:{}", shown(peer.map(|it| it.uid().into()))),
            ..Self::new(source, role, refusals)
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

    /// Whether the caller may read the output of health checks, which is like that of a log.
    pub(crate) fn may_read_output(&self) -> bool {
        self.role == UserRole::Admin || self.allows_logs
    }

    /// Removes a health check's output from a quoted error, unless the caller may read it.
    pub(crate) fn withhold_output(&self, error: &mut String) {
        if !self.may_read_output() {
            *error = legacy::without_probe_output(error);
        }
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
        let may_read_all =
            self.role == UserRole::Admin || event.swarm && self.may_release(&event.id);
        event.attributes.retain(|name, _| {
            let stem = name
                .strip_suffix(".old")
                .or_else(|| name.strip_suffix(".new"));
            match stem.unwrap_or(name) {
                _ if self.role == UserRole::Admin || event.labels.contains(name) => true,
                AUTHOR | MESSAGE => may_view,
                DETAIL => may_read_all,
                other => PUBLIC_ATTRIBUTES.split(' ').any(|public| public == other),
            }
        });
        if let Some(detail) = event.attributes.get_mut(DETAIL) {
            self.withhold_output(detail);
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
        let mut period = self.0.lock();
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
    use swarm_api::container::Container;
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
            let caller = Caller::new(String::new(), role, Refusals::default());
            let attributes = caller.visible(event.clone()).unwrap().attributes;
            attributes.into_keys().collect::<Vec<_>>().join(" ")
        });
        assert_eq!(seen, ["name", "message name", "detail message name"]);
    }

    #[test]
    fn labels_of_a_container_pass_and_an_attribute_that_nobody_has_listed_does_not() {
        let container = Container {
            labels: [("team", "a"), ("comment", "b")]
                .map(|(k, v)| (k.into(), v.into()))
                .into(),
            ..Container::default()
        };
        let event = Event::of_container(&container, "commit", None, Timestamp(1));
        let event = event.with("comment", "password").with("invented", "1");
        let caller = Caller::new(String::new(), UserRole::View, Refusals::default());
        let seen: Vec<_> = caller
            .visible(event)
            .unwrap()
            .attributes
            .into_keys()
            .collect();
        assert_eq!(seen, ["image", "name", "team"]);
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
