//! Sessions between agents and the leader, as in `swarm-manager`'s `api/dispatcher/`: the leader
//! sends a snapshot of the assignments unless the session resumes, then differences; the agent
//! sends reports. One exchange stands for all messages of the real streams in that time. As with
//! the real agent, a session goes through whichever manager responds first, and an agent without
//! responses opens another one.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use swarm_manager_core::{
    dispatch::{self, Cursor, HeartbeatTimes, Progress},
    leader::{Left, SessionId},
};
use swarm_manager_replica::drive::{Event, Registration};
use swarm_model::{
    assignments::{Activity, Assignment, Assignments, Delta, Held, Resume},
    backoff::Backoff,
    error::Reason,
    id::{NodeId, TaskId},
    types::{NodeDescription, Platform, Resources, TaskStatus},
    volumes::VolumeReport,
};

use crate::{
    cluster::{Cluster, DesiredRole, Host, manager::Process},
    env::{Sabotage, elapsed, lock, sleep, spawn, within},
    invariants::{assignments_are_monotonic, resumed_equals_snapshot, secrets_do_not_leak},
    network::HostId,
};

/// The period at which an agent polls its tasks and its session.
const TICK: Duration = Duration::from_millis(100);
/// How long an agent waits for a response before it turns to another manager.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);
/// How long a manager may take to open a session. The limit grows until one does.
const OPEN_TIMEOUTS: Backoff = Backoff::new(OPEN_TIMEOUT, Duration::from_secs(10));
const OPEN_TIMEOUT: Duration = Duration::from_millis(1500);
/// How long a manager may take to accept a connection before the next one is tried.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(100);
/// Before an agent tries all managers again, milliseconds.
const RECONNECT_MS: (u64, u64) = (50, 400);

/// A session as the leader keeps it.
#[derive(Debug)]
pub(crate) struct Session {
    id: SessionId,
    cursor: Cursor<Assignment>,
    progress: Progress,
    /// The store index that the assignments reflect.
    index: Option<u64>,
}

/// A message from an agent.
struct Report {
    has_heartbeat: bool,
    statuses: Vec<(TaskId, TaskStatus)>,
    volumes: Vec<VolumeReport>,
    activities: Vec<Activity>,
    description: Option<Box<NodeDescription>>,
    programmed: Option<u64>,
}

/// A message to an agent.
struct Update {
    /// The store index that this reflects.
    index: u64,
    delta: Option<Delta>,
    digest: Option<u64>,
    /// With the first delta of a resumed session: what a snapshot would have been.
    snapshot: Option<Assignments>,
    desired_role: DesiredRole,
    heartbeat_interval: Duration,
}

/// An agent's heartbeats. Like the real one, it adopts a new interval at once.
#[derive(Default)]
struct Heartbeats {
    sent: Duration,
    interval: Duration,
}

impl Process {
    async fn open_session(
        &self,
        host: &Host,
        relay: Option<NodeId>,
        id: &SessionId,
        resume: Option<Resume>,
    ) -> Option<()> {
        self.leads()?;
        self.linearize().await.ok()?;
        let registered = self.drive.register(|reply| Registration {
            node: host.node_id.clone(),
            session: id.clone(),
            description: describe(host),
            addr: Some(host.addr()),
            data_path_addr: Some(host.addr()),
            relay,
            reply,
        });
        let refusal = registered.await.err();
        if refusal
            .as_ref()
            .is_some_and(|it| it.reason == Some(Reason::DuplicateNode))
        {
            let violation = format!("host {} is taken for its own duplicate", host.id);
            lock(&self.cluster.history.inner).record_verdict(Err(violation));
        }
        refusal.is_none().then_some(())?;
        let session = Session {
            id: id.clone(),
            cursor: Cursor::new(resume),
            progress: Progress::default(),
            index: None,
        };
        lock(&self.sessions).insert(host.node_id.clone(), session);
        Some(())
    }

    fn heartbeat(&self, node: &NodeId, id: &SessionId) {
        // As in `api/dispatcher/`, the response does not wait for the leader's loop.
        let (drive, sessions) = (self.drive.clone(), Arc::clone(&self.sessions));
        let (beating, its_session) = (node.clone(), id.clone());
        spawn(async move {
            let is_current = drive.heartbeat(beating.clone(), its_session.clone()).await;
            let mut sessions = lock(&sessions);
            let is_known = |session: &Session| session.id == its_session;
            if !is_current && sessions.get(&beating).is_some_and(is_known) {
                sessions.remove(&beating); // the next exchange ends the session
            }
        });
    }

    /// One exchange; `None` ends the session.
    async fn exchange(&self, host: &Host, id: &SessionId, report: Report) -> Option<Update> {
        (*self.drive.leading().borrow()).then_some(())?;
        let node = &host.node_id;
        if report.has_heartbeat {
            self.heartbeat(node, id);
        }
        if let Some(description) = report.description {
            let node = node.clone();
            self.drive
                .send(Event::Description { node, description })
                .await
                .ok()?;
        }
        for report in report.volumes {
            let (node, report) = (node.clone(), self.sabotaged(report));
            self.drive.send(Event::Volume { node, report }).await.ok()?;
        }
        if !report.activities.is_empty() {
            let (node, reports) = (node.clone(), report.activities);
            let event = Event::Activities { node, reports };
            self.drive.send(event).await.ok()?;
        }
        if !report.statuses.is_empty() {
            let (node, reports) = (node.clone(), report.statuses);
            let event = Event::Statuses { node, reports };
            self.drive.send(event).await.ok()?;
        }
        let (received, reached) = self.update(host, id, report.programmed)?;
        let acks_early = self.cluster.env.sabotage == Some(Sabotage::AcknowledgedEarly);
        if let Some(index) = acks_early.then_some(u64::MAX).or(reached) {
            let node = node.clone();
            let event = Event::Programmed { node, index };
            self.drive.send(event).await.ok()?;
        }
        Some(received)
    }

    /// A report as the leader gets it.
    fn sabotaged(&self, mut report: VolumeReport) -> VolumeReport {
        if self.cluster.env.sabotage == Some(Sabotage::EpochNotReported)
            && let Some(volume) = self.store().read().volume(&report.name)
        {
            report.epoch = volume.epoch;
        }
        report
    }

    /// The changes that the agent does not have yet, and the index that its kernel has reached if
    /// the leader waits for it.
    fn update(
        &self,
        host: &Host,
        id: &SessionId,
        acknowledged: Option<u64>,
    ) -> Option<(Update, Option<u64>)> {
        let node_id = &host.node_id;
        let store = self.store().read();
        let mut sessions = lock(&self.sessions);
        let session = sessions
            .get_mut(node_id)
            .filter(|session| session.id == *id)?;
        let node = store.node(node_id)?;
        let desired_role = DesiredRole {
            role: node.spec.role,
            member: node.manager.as_ref().map(|manager| manager.raft_id),
        };
        let index = store.index();
        if let Some(index) = acknowledged {
            session.progress.acknowledged(index);
        }
        let awaited = *self.drive.awaited().borrow();
        let heartbeat_interval = HeartbeatTimes::of(&store).interval;
        let mut update = Update {
            index,
            delta: None,
            digest: None,
            snapshot: None,
            desired_role,
            heartbeat_interval,
        };
        if session.index == Some(index) {
            return Some((update, session.progress.take_update(awaited)));
        }
        let is_first = session.index.replace(index).is_none();
        update.delta = lock(&self.feed).next(&store, node_id, &mut session.cursor);
        if let Some(delta) = &update.delta {
            update.digest = lock(&self.feed).digest(&session.cursor);
            if is_first && !delta.snapshot {
                update.snapshot = Some(dispatch::assignments_for(&store, node_id));
            }
            let received = delta.upserts.iter();
            let received = received
                .map(|item| (swarm_model::assignments::key_of(item), item.clone()))
                .collect();
            let verdict = secrets_do_not_leak::check(&store, node_id, &received);
            lock(&self.cluster.history.inner).record_verdict(verdict);
            session.progress.sent(index);
        } else {
            session.progress.unchanged(index);
        }
        Some((update, session.progress.take_update(awaited)))
    }
}

fn describe(host: &Host) -> NodeDescription {
    NodeDescription {
        hostname: format!("host{}", host.id),
        boot_id: format!("{:?}", *lock(&host.booted)),
        platform: Platform {
            architecture: "x86_64".to_owned(),
            os: "linux".to_owned(),
        },
        resources: Resources {
            nano_cpus: 4_000_000_000,
            memory_bytes: 8 << 30,
        },
        feature_level: swarm_model::feature_level::CURRENT,
        findings: swarm_model::types::HostFindings {
            // The first two subnets of the default pool.
            routes: "10.0.0.0/23".parse().into_iter().collect(),
            ..Default::default()
        },
        ..NodeDescription::default()
    }
}

/// The description, if the host's health or the report about the ingress address has changed.
fn new_description(host: &Host) -> Option<Box<NodeDescription>> {
    let (mut findings, report) = {
        let worker = &mut *lock(&host.worker);
        let report = worker.ingress.report.clone();
        let is_new = std::mem::replace(&mut worker.ingress.reported, report.clone()) != report;
        (worker.sickness.take_change() || is_new).then(|| (worker.sickness.findings(), report))?
    };
    let mut description = describe(host);
    findings.ingress.extend(report);
    findings.routes = description.findings.routes;
    description.findings = findings;
    Some(Box::new(description))
}

/// The agent's side of a host: supervises its tasks.
pub(crate) async fn work(cluster: Arc<Cluster>, host: HostId) {
    let host = cluster.host(host);
    loop {
        sleep(TICK).await;
        if host.has_agent() {
            lock(&host.worker).tick(&cluster.env, host.now(), cluster.is_chaos());
        }
    }
}

/// The agent's side of a host: keeps a session with whoever leads.
pub(crate) async fn run_sessions(cluster: Arc<Cluster>, host: HostId) {
    let mut remembered: BTreeSet<HostId> = BTreeSet::new();
    let mut last = None;
    let mut held = Held::default();
    let mut timeouts = OPEN_TIMEOUTS;
    loop {
        remembered.extend(cluster.managers());
        if !cluster.host(host).has_agent() {
            held = Held::default();
        }
        if cluster.host(host).has_agent()
            && let Some(route) = connect(&cluster, host, &remembered, &mut last).await
        {
            serve(route, &mut held, &mut timeouts).await;
        }
        sleep(cluster.env.millis(RECONNECT_MS.0, RECONNECT_MS.1)).await;
    }
}

/// The route of a session's messages: from the host to a manager, and from there to the leader.
struct Route {
    cluster: Arc<Cluster>,
    host: HostId,
    relay: HostId,
    leader: HostId,
}

impl Route {
    async fn there(&self) -> Option<()> {
        let network = &self.cluster.network;
        network.stream(self.host, self.relay).await.ok()?;
        self.is_passed_on().await?;
        network.stream(self.relay, self.leader).await.ok()?;
        self.cluster.host(self.leader).thawed().await;
        Some(())
    }

    async fn back(&self) -> Option<()> {
        let network = &self.cluster.network;
        network.stream(self.leader, self.relay).await.ok()?;
        self.is_passed_on().await?;
        network.stream(self.relay, self.host).await.ok()
    }

    async fn is_passed_on(&self) -> Option<()> {
        self.cluster.host(self.relay).thawed().await;
        self.cluster.process(self.relay).map(drop)
    }
}

/// Finds the first manager that accepts a connection, the one of the last attempt at the end, and
/// asks it for the leader.
async fn connect(
    cluster: &Arc<Cluster>,
    host: HostId,
    managers: &BTreeSet<HostId>,
    last: &mut Option<HostId>,
) -> Option<Route> {
    let mut managers: Vec<HostId> = managers.iter().copied().collect();
    let first = cluster.env.index(managers.len());
    managers.rotate_left(first);
    managers.sort_by_key(|manager| Some(*manager) == *last);
    for relay in managers {
        let mut route = Route {
            cluster: Arc::clone(cluster),
            host,
            relay,
            leader: relay,
        };
        let accepted = async {
            route.there().await?;
            route.back().await
        };
        if within(CONNECT_TIMEOUT, accepted).await.flatten().is_none() {
            continue;
        }
        *last = Some(relay);
        let process = cluster.process(relay)?;
        route.leader = within(OPEN_TIMEOUT, process.leader_host()).await??;
        return Some(route);
    }
    None
}

/// A session from its beginning to its end.
async fn serve(route: Route, held: &mut Held, timeouts: &mut Backoff) -> Option<()> {
    let (cluster, host) = (Arc::clone(&route.cluster), route.host);
    let (this, env) = (cluster.host(host), &cluster.env);
    let manager = cluster.process(route.leader)?;
    let id = SessionId(format!("{:016x}", env.below(u64::MAX)));
    // An agent that waits for a lost manager shows only if the leader does not know why the node is
    // silent.
    let is_named = route.relay != route.leader && env.sabotage != Some(Sabotage::SilenceUnnoticed);
    let relay = is_named.then(|| cluster.host(route.relay).node_id.clone());
    let opened = async {
        route.there().await?;
        manager
            .open_session(this, relay, &id, held.resume())
            .await?;
        route.back().await
    };
    if within(timeouts.pause(), opened).await.flatten().is_some() {
        timeouts.reset();
        env.trace(format_args!(
            "session of host {host} with host {} through {}",
            route.leader, route.relay
        ));
        lock(&this.worker).connected();
        let mut heartbeats = Heartbeats::default();
        while exchange(&route, &manager, &id, &mut heartbeats, held)
            .await
            .is_some()
        {
            sleep(TICK).await;
        }
        lock(&this.worker).ingress.has_session = false;
        env.trace(format_args!("session of host {host} ends"));
    }
    spawn(close_session(route, manager, id));
    None
}

/// One exchange between the agent and the leader; `None` ends the session.
async fn exchange(
    route: &Route,
    manager: &Process,
    id: &SessionId,
    heartbeats: &mut Heartbeats,
    held: &mut Held,
) -> Option<()> {
    let (cluster, this) = (&route.cluster, route.cluster.host(route.host));
    this.has_agent().then_some(())?;

    let (statuses, programmed) = lock(&this.worker).report();
    let has_heartbeat = elapsed() >= heartbeats.sent + heartbeats.interval;
    if has_heartbeat {
        heartbeats.sent = elapsed();
        *lock(&this.last_heartbeat) = elapsed();
    }
    let activities = lock(&this.worker).sleepers.take_reports(&cluster.env);
    let report = Report {
        has_heartbeat,
        statuses,
        description: new_description(this),
        volumes: lock(&this.worker).volumes.take_reports(),
        activities,
        programmed,
    };
    let received = async {
        route.there().await?;
        manager.is_alive().then_some(())?;
        let received = manager.exchange(this, id, report).await?;
        route.back().await?;
        Some(received)
    };
    let timeout = match cluster.env.sabotage {
        Some(Sabotage::SilenceUnnoticed) => 10 * RESPONSE_TIMEOUT,
        Some(_) | None => RESPONSE_TIMEOUT,
    };
    let received = within(timeout, received).await.flatten();
    let received = received.filter(|_| this.has_agent())?;
    heartbeats.interval = received.heartbeat_interval;
    *lock(&this.desired_role) = Some(received.desired_role);
    let verdict =
        assignments_are_monotonic::check(&mut lock(&this.received), &this.node_id, received.index);
    lock(&cluster.history.inner).record_verdict(verdict);
    if let Some(delta) = received.delta {
        lock(&this.worker).take(delta.clone());
        held.note(&delta, received.digest);
        let history = &mut *lock(&cluster.history.inner);
        let programmed = history.programmed.entry(this.node_id.clone()).or_default();
        swarm_model::assignments::apply(programmed, delta);
        let has_files = (history.scheduling.versions).check_node(&history.store, programmed);
        if let Some(snapshot) = received.snapshot {
            let verdict = resumed_equals_snapshot::check(&this.node_id, programmed, &snapshot);
            history.record_verdict(verdict);
            history.resumed_sessions += 1;
        }
        history.record_verdict(has_files);
    }
    Some(())
}

/// Notifies the leader that the session has ended, as the kernel does that closes the connection.
/// The leader learns nothing if a host on the way is off or cannot be reached.
async fn close_session(route: Route, manager: Arc<Process>, id: SessionId) {
    let this = route.cluster.host(route.host);
    if this.is_powered() && route.there().await.is_some() {
        let closed = Event::Closed {
            node: this.node_id.clone(),
            session: id,
            why: Left::Closed,
        };
        drop(manager.drive.send(closed).await);
    }
}
