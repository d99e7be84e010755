//! Reads a history.

use alloc::{collections::BTreeMap, format, string::String, vec::Vec};
use core::time::Duration;

use swarm_model::{
    author,
    error::{Code, ControlError},
    id::FileId,
    requests::{ReleaseChange, ReleaseRow},
    store::Store,
    time::Timestamp,
    types::{
        FileKind, Release, ReleaseOutcome, ReleaseScope, ReleaseState, Revision, Service,
        ServiceMode, ServiceSpec,
    },
};

use crate::orchestrator::{changes::comparable, outcome};

/// How long after its last change a release takes further ones, if its client sends services singly.
const IMPLICIT_TIMEOUT: Duration = Duration::from_secs(30);
/// The same for an open one. Its client may wait for registries and ports.
const OPEN_TIMEOUT: Duration = Duration::from_mins(10);

/// The releases of a stack, the newest first.
pub fn stack_history(
    store: &Store,
    stack: &str,
    now: Timestamp,
) -> Result<Vec<ReleaseRow>, ControlError> {
    let history = History::of_stack(store, stack, now)?;
    let target = history.target().map(|release| release.id.number);
    let rows = history.releases.iter().rev().map(|release| ReleaseRow {
        is_target: target == Some(release.id.number),
        ..history.row(release)
    });
    Ok(rows.collect())
}

/// The releases that have changed a service, the newest first.
pub fn service_history(store: &Store, service: &Service, now: Timestamp) -> Vec<ReleaseRow> {
    let history = History::of_service(store, service, now);
    let releases = history.releases.iter().rev();
    let own = releases.filter(|release| history.members(release).next().is_some());
    let own: Vec<&Release> = own.copied().collect();

    let differs = |released: Released<'_>| {
        (released.spec).is_some_and(|spec| is_release(store, spec, &service.spec))
    };
    let mut working = own.iter().filter(|release| history.has_worked(release));
    let target = working.find(|release| history.members(release).any(differs));
    let rows = own.iter().map(|release| ReleaseRow {
        is_target: target == Some(release),
        ..history.row(release)
    });
    rows.collect()
}

/// The services that a history is about now.
pub(super) fn services_of<'s>(store: &'s Store, scope: &ReleaseScope) -> Vec<&'s Service> {
    match scope {
        ReleaseScope::Service(id) => Vec::from_iter(store.service(id)),
        ReleaseScope::Stack(name) => {
            let is_member = |service: &&Service| service.spec.annotations.stack() == name;
            store.services().filter(is_member).collect()
        }
    }
}

/// Whether a change of a service is one that a rollback would take back. Scaling, restarts, credentials
/// and the content of a stack's external secrets are not.
pub(super) fn is_release(store: &Store, old: &ServiceSpec, new: &ServiceSpec) -> bool {
    let released = |spec: &ServiceSpec| {
        let mut spec = comparable(spec);
        spec.task.force_update = 0;
        if let ServiceMode::Replicated { replicas } = &mut spec.mode {
            *replicas = 0;
        }

        let stack = spec.annotations.stack();
        for kind in [FileKind::Secret, FileKind::Config] {
            for reference in spec.task.container.files_mut(kind) {
                let file = store.file_by_name(kind, &reference.name);
                if !stack.is_empty()
                    && file.is_some_and(|file| file.spec.annotations.stack() != stack)
                {
                    reference.file = FileId::default();
                }
            }
        }
        spec
    };
    old != new && released(old) != released(new)
}

/// Whether a release is still waiting for its client's next change.
pub(super) fn takes_changes(store: &Store, release: &Release, now: Timestamp) -> bool {
    let timeout = match release.state {
        ReleaseState::Implicit => IMPLICIT_TIMEOUT,
        ReleaseState::Open => OPEN_TIMEOUT,
        ReleaseState::Closed | ReleaseState::Abandoned | ReleaseState::Baseline => return false,
    };
    let is_recent = |at: Timestamp| now.end_of_pause(at, timeout).is_some();
    let mut changes = store.revisions_in(&release.id);
    is_recent(release.at) || changes.any(|revision| is_recent(revision.meta.updated_at))
}

/// Whether a client has opened the release, and has changed nothing yet.
pub(super) fn is_empty(store: &Store, release: &Release) -> bool {
    release.state == ReleaseState::Open && store.revisions_in(&release.id).next().is_none()
}

/// A service as a release has left it.
#[derive(Clone, Copy)]
pub(super) struct Released<'s> {
    /// `None` if it did not exist.
    pub(super) spec: Option<&'s ServiceSpec>,
    outcome: ReleaseOutcome,
    /// The change that has ended this state.
    pub(super) next: Option<&'s Revision>,
}

/// A service's part of a history.
#[derive(Default)]
struct Lineage<'s> {
    /// The oldest first.
    revisions: Vec<&'s Revision>,
    present: Option<(&'s ServiceSpec, ReleaseOutcome)>,
}

/// The history of a stack, or the part of it that is about one service.
pub(super) struct History<'s> {
    store: &'s Store,
    now: Timestamp,
    /// The oldest first.
    pub(super) releases: Vec<&'s Release>,
    services: BTreeMap<&'s str, Lineage<'s>>,
}

impl<'s> History<'s> {
    pub(super) fn of(store: &'s Store, scope: &ReleaseScope, now: Timestamp) -> Self {
        Self::new(store, scope, &services_of(store, scope), |_name| true, now)
    }

    pub(super) fn of_stack(
        store: &'s Store,
        stack: &str,
        now: Timestamp,
    ) -> Result<Self, ControlError> {
        let history = Self::of(store, &ReleaseScope::Stack(stack.into()), now);
        if stack.is_empty() || history.services.is_empty() {
            let text = format!("nothing found in stack: {stack}");
            return Err(ControlError::new(Code::NotFound, text));
        }
        Ok(history)
    }

    pub(super) fn of_service(store: &'s Store, service: &'s Service, now: Timestamp) -> Self {
        let is_own = |name: &str| name == service.spec.annotations.name;
        Self::new(store, &ReleaseScope::of(service), &[service], is_own, now)
    }

    fn new(
        store: &'s Store,
        scope: &ReleaseScope,
        present: &[&'s Service],
        is_included: impl Fn(&str) -> bool,
        now: Timestamp,
    ) -> Self {
        let mut services: BTreeMap<&str, Lineage<'_>> = BTreeMap::new();
        for revision in store.revisions_of(scope) {
            if is_included(&revision.service) {
                services
                    .entry(&revision.service)
                    .or_default()
                    .revisions
                    .push(revision);
            }
        }
        for service in present {
            let lineage = services.entry(&service.spec.annotations.name).or_default();
            lineage.present = Some((&service.spec, outcome::of_service(store, service, now)));
        }

        let releases = store.releases_of(scope);
        Self {
            store,
            now,
            releases: releases
                .filter(|release| !is_empty(store, release))
                .collect(),
            services,
        }
    }

    /// The release with this number.
    pub(super) fn find(&self, number: u64) -> Result<&'s Release, ControlError> {
        let mut releases = self.releases.iter().copied();
        releases
            .find(|release| release.id.number == number)
            .ok_or_else(|| {
                let kept = self
                    .releases
                    .iter()
                    .map(|release| format!("{}", release.id.number));
                let text = match kept.collect::<Vec<String>>().join(", ") {
                    kept if kept.is_empty() => {
                        format!("release {number} not found: the history is empty")
                    }
                    kept => format!("release {number} not found: the history has {kept}"),
                };
                ControlError::new(Code::NotFound, text)
            })
    }

    /// Every service that the history knows, as the release with this number has left it.
    pub(super) fn after(&self, number: u64) -> impl Iterator<Item = (&'s str, Released<'s>)> {
        let services = self.services.iter();
        services.map(move |(name, lineage)| (*name, lineage.after(number)))
    }

    /// The services that a release has changed, as it has left them.
    fn members(&self, release: &Release) -> impl Iterator<Item = Released<'s>> {
        let number = release.id.number;
        self.services.values().filter_map(move |lineage| {
            let released = lineage.after(number);
            let is_member = if release.state == ReleaseState::Baseline {
                released.spec.is_some()
            } else {
                lineage.revision(number).is_some()
            };
            is_member.then_some(released)
        })
    }

    fn outcome(&self, release: &Release) -> ReleaseOutcome {
        let is_latest = self
            .releases
            .last()
            .is_some_and(|last| last.id == release.id);
        match release.state {
            ReleaseState::Open if is_latest && takes_changes(self.store, release, self.now) => {
                ReleaseOutcome::Updating
            }
            ReleaseState::Open | ReleaseState::Abandoned => ReleaseOutcome::Incomplete,
            ReleaseState::Implicit | ReleaseState::Closed | ReleaseState::Baseline => {
                let outcomes = self.members(release).map(Released::shown_outcome);
                outcomes.max().unwrap_or_default()
            }
        }
    }

    /// Whether a release has completed, and a return to it brings back no update that had not.
    fn has_worked(&self, release: &Release) -> bool {
        let mut services = self.after(release.id.number);
        self.outcome(release) == ReleaseOutcome::Completed
            && !services.any(|(_name, released)| released.is_unfinished())
    }

    /// The last release before this number that has worked.
    pub(super) fn last_working(&self, before: u64) -> Option<&'s Release> {
        let earlier = self.releases.iter().rev().copied();
        let mut earlier = earlier.filter(|release| release.id.number < before);
        earlier.find(|release| self.has_worked(release))
    }

    /// The release to which a rollback returns. After a rollback it lies before that one's, so that
    /// repeated rollbacks never toggle.
    pub(super) fn target(&self) -> Option<&'s Release> {
        let present = self.releases.last()?;
        match present.restores {
            Some(number) if self.outcome(present) == ReleaseOutcome::Incomplete => {
                self.find(number).ok()
            }
            Some(number) => self.last_working(self.origin(number)),
            None => self.last_working(present.id.number),
        }
    }

    /// The number of the release that first had the state of this one.
    pub(super) fn origin(&self, mut number: u64) -> u64 {
        while let Some(earlier) = self.find(number).ok().and_then(|release| release.restores) {
            number = earlier.min(number.saturating_sub(1));
        }
        number
    }

    fn row(&self, release: &Release) -> ReleaseRow {
        let lineages = self.services.values();
        let revisions = lineages.filter_map(|lineage| lineage.revision(release.id.number));
        let changes = revisions.map(|revision| ReleaseChange {
            service: revision.service.clone(),
            summary: revision.summary.clone(),
            details: revision.details.clone(),
        });
        let author = Some(&release.author).filter(|name| *name != author::UNKNOWN);

        ReleaseRow {
            number: release.id.number,
            at: release.at,
            author: author.cloned().unwrap_or_default(),
            outcome: self.outcome(release),
            restores: release.restores,
            is_target: false,
            changes: changes.collect(),
        }
    }
}

impl<'s> Lineage<'s> {
    fn revision(&self, number: u64) -> Option<&'s Revision> {
        let mut revisions = self.revisions.iter().copied();
        revisions.find(|revision| revision.release.number == number)
    }

    fn after(&self, number: u64) -> Released<'s> {
        let mut revisions = self.revisions.iter().copied();
        let next = revisions.find(|revision| revision.release.number > number);
        let (spec, outcome) = match next {
            Some(next) => (next.before.as_ref(), Some(next.before_outcome)),
            None => self.present.unzip(),
        };
        Released {
            spec,
            outcome: outcome.unwrap_or_default(),
            next,
        }
    }
}

impl Released<'_> {
    fn shown_outcome(self) -> ReleaseOutcome {
        let was_under_way = matches!(
            self.outcome,
            ReleaseOutcome::Starting | ReleaseOutcome::Updating | ReleaseOutcome::Trial
        );
        if was_under_way && self.next.is_some() {
            ReleaseOutcome::Superseded
        } else {
            self.outcome
        }
    }

    /// Whether an update of it has failed, or was replaced before it could. No rollback restores a job.
    fn is_unfinished(self) -> bool {
        let was_untried = matches!(
            self.outcome,
            ReleaseOutcome::Updating | ReleaseOutcome::Trial
        );
        self.spec.is_some_and(|spec| !spec.mode.is_job())
            && (self.outcome == ReleaseOutcome::Paused || (was_untried && self.next.is_some()))
    }
}
