//! The leader's event loop: it takes events, lets the core decide, and commits the decisions.
//! All of its inputs are in the replicated store or in `swarm_manager_core::leader::Leader`, which
//! each new leader creates afresh.

mod event;
mod reports;

use std::{net::SocketAddr, time::Duration};

use openraft::{async_runtime::watch::WatchReceiver as _, type_config::TypeConfigExt as _};
use swarm_manager_core::{
    control::{self, MemberFix},
    leader::{Leader, Machine, Report},
};
use swarm_model::{
    error::{Code, ControlError},
    feature_level,
    store::Transaction,
};
use tokio::sync::{mpsc, watch};

pub use self::event::{Awaited, DriveHandle, Event, Registration};
use self::reports::Reports;
use crate::{
    node::{Leadership, RaftNode},
    platform::Platform,
    timing::{AWAY_AFTER, QUORUM_CHECK, RETRY_PAUSE, STEP_PAUSE},
};

/// Maximal number of events that wait during a commit.
const QUEUE: usize = 4096;
/// The least time between two hand-overs of a manager that hears no other agent.
const HAND_OVER_INTERVAL: Duration = Duration::from_mins(1);

/// Makes the loop, which has to run until the manager stops, and the handle for sending events to
/// it.
pub fn new<P: Platform>(raft: RaftNode<P>) -> (DriveHandle, Drive<P>) {
    let (sender, events) = mpsc::channel(QUEUE);
    let (leads, leading) = watch::channel(false);
    let (awaits, awaited) = watch::channel(0);
    let replies = sender.downgrade();
    let handle = DriveHandle {
        events: sender,
        leading,
        awaited,
    };
    let drive = Drive {
        raft,
        events,
        replies,
        leads,
        awaits,
        waits: Vec::new(),
        handed_over: None,
    };
    (handle, drive)
}

/// The loop of one manager. It does nothing while another manager is the leader.
#[derive(Debug)]
pub struct Drive<P: Platform> {
    raft: RaftNode<P>,
    events: mpsc::Receiver<Event>,
    /// Takes the replies to probes of hosts back to `events`.
    replies: mpsc::WeakSender<Event>,
    leads: watch::Sender<bool>,
    /// See [`DriveHandle::awaited`].
    awaits: watch::Sender<u64>,
    /// See [`DriveHandle::until_programmed`].
    waits: Vec<Awaited>,
    /// The uptime at which this manager last gave up the leadership because it heard no agent.
    handed_over: Option<Duration>,
}

impl<P: Platform> Drive<P> {
    /// Runs until Raft stops.
    pub async fn run(mut self) {
        // When this manager last led.
        let mut led: Option<Duration> = None;
        while let Some(term) = self.await_leadership().await {
            tracing::info!(term, "this manager is the leader");
            let predecessor = self.raft.last_leader_contact().max(led);
            if let Err(error) = self.raft.linearize().await {
                tracing::warn!(%error, "cannot confirm the leadership with a quorum; waiting for an election");
                P::Types::sleep(RETRY_PAUSE).await;
                continue;
            }
            if let Err(error) = self.raft.raise_to_floor().await {
                tracing::warn!(%error, "cannot raise the feature level to the floor; retrying");
                P::Types::sleep(RETRY_PAUSE).await;
                continue;
            }
            self.leads.send_replace(true);
            let raft = self.raft.clone();
            tokio::select! {
                biased;
                () = raft.until_deposed(term) => {}
                () = self.lead(predecessor) => {}
            }
            led = Some(self.raft.uptime());
            self.leads.send_replace(false);
            self.waits.clear();
            tracing::info!(term, "this manager is no longer the leader");
        }
    }

    /// Waits until this manager is the leader and returns the term. Events that arrive before then
    /// are dropped, which ends the sessions they belong to.
    async fn await_leadership(&mut self) -> Option<u64> {
        let mut metrics = self.raft.roles();
        loop {
            // A Raft that has failed still names its last leader.
            if self.raft.failure().is_some() {
                return None;
            }
            if let Leadership::Here { term } = self.raft.leadership() {
                return Some(term);
            }
            tokio::select! {
                biased;
                changed = metrics.changed() => changed.ok()?,
                event = self.events.recv() => drop(event?),
                // A leader may get its majority back.
                () = P::Types::sleep(QUORUM_CHECK) => {}
            }
        }
    }

    /// Decides and commits. The caller drops this future when the manager is no longer the leader,
    /// even while a commit still waits for a majority.
    async fn lead(&mut self, predecessor: Option<Duration>) {
        let began = self.raft.uptime();
        let lately = |seen: &Duration| began.saturating_sub(*seen) < AWAY_AFTER;
        let may_hand_over =
            (self.handed_over).is_none_or(|last| began.saturating_sub(last) >= HAND_OVER_INTERVAL);
        let mut leader = Leader::new(began, predecessor.filter(lately))
            .with_hand_over(may_hand_over.then(|| self.raft.raft_id()))
            .with_capacity(self.raft.platform().capacity())
            .with_retention(self.raft.platform().retention())
            .with_settling_time(self.raft.platform().settling_time());
        let mut reports = Reports::default();
        let mut applied = self.raft.store().watch();
        let mut metrics = self.raft.raft().server_metrics();
        let mut levels = self.raft.store().levels();
        loop {
            applied.mark_unchanged();
            self.take_events(&mut leader, &mut reports);
            let now = self.raft.now();
            if reports.due(now).is_some_and(|due| due <= now) {
                reports.write(&self.raft, &mut leader).await;
                // A step follows even if more reports are due, or a storm of them would hold up all
                // decisions.
                self.take_events(&mut leader, &mut reports);
            }
            leader.note_lost_managers(self.raft.lost_managers(began));
            let step = self.step(&mut leader);
            self.probe_hosts(&mut leader);
            if leader.take_hand_over() {
                self.hand_over().await;
            }
            self.follow_waits(&leader);
            if let Some(transaction) = step.transaction {
                self.commit(transaction).await;
                continue;
            }
            self.reconcile_members(began).await;
            let now = self.raft.now();
            let due = reports.due(now).map(|due| due.since(now));
            let rest = [step.rest, due].into_iter().flatten().min();
            let is_alive = tokio::select! {
                biased;
                open = self.await_event(&mut leader, &mut reports), if !reports.is_full() => open,
                changed = applied.changed() => changed.is_ok(),
                changed = metrics.changed() => changed.is_ok(),
                changed = levels.changed() => changed.is_ok(),
                () = sleep::<P>(rest) => true,
            };
            if !is_alive {
                return;
            }
        }
    }

    /// Handles events until one calls for a step. A heartbeat only moves a deadline, and a large
    /// swarm sends thousands a second. Returns false if no more events can come. Cancel safe.
    async fn await_event(&mut self, leader: &mut Leader, reports: &mut Reports) -> bool {
        let until = self.raft.uptime() + STEP_PAUSE;
        while let Some(event) = self.events.recv().await {
            let is_routine = matches!(event, Event::Heartbeat { .. } | Event::Activities { .. });
            self.handle(leader, reports, event);
            if !is_routine || leader.has_work() || self.raft.uptime() >= until {
                return true;
            }
        }
        false
    }

    async fn hand_over(&mut self) {
        tracing::warn!(
            "no other node's agent is heard, although the managers reply; handing the leadership over, because a firewall may block this manager's port"
        );
        self.handed_over = Some(self.raft.uptime());
        self.raft.transfer_leadership().await;
    }

    /// Probes the hosts of late agents at this manager's port, which firewalls open between nodes.
    fn probe_hosts(&self, leader: &mut Leader) {
        for (node, host) in leader.take_host_probes() {
            let this = self.raft.members().remove(&self.raft.raft_id());
            let Some(mut address) = this.and_then(|this| this.addr.parse::<SocketAddr>().ok())
            else {
                return;
            };
            address.set_ip(host);

            let (platform, replies) = (self.raft.platform().clone(), self.replies.clone());
            drop(P::Types::spawn(async move {
                if platform.probe_host(address).await
                    && let Some(replies) = replies.upgrade()
                    && replies.send(Event::HostReplied(node)).await.is_err()
                {
                    tracing::debug!(%address, "dropping a host's reply: the manager is stopping");
                }
            }));
        }
    }

    /// Ends the waits that are over, and publishes the index that the sessions have to report.
    fn follow_waits(&mut self, leader: &Leader) {
        let store = self.raft.store();
        self.waits.retain(|wait| {
            !wait.done.is_closed()
                && !leader.is_programmed(&store.read(), &wait.networks, wait.index)
        });
        let indexes = self.waits.iter().map(|wait| wait.index);
        let awaited = indexes.fold(leader.awaited(), u64::max);
        self.awaits
            .send_if_modified(|index| std::mem::replace(index, awaited) != awaited);
    }

    /// Handles the events that wait, heartbeats among them.
    fn take_events(&mut self, leader: &mut Leader, reports: &mut Reports) {
        while !reports.is_full()
            && let Ok(event) = self.events.try_recv()
        {
            self.handle(leader, reports, event);
        }
    }

    fn step(&self, leader: &mut Leader) -> swarm_manager_core::leader::Step {
        let mut random = self.raft.platform().random();
        let (now, uptime) = (self.raft.now(), self.raft.uptime());
        leader.step(&self.raft.store().read(), now, uptime, &mut random)
    }

    /// Commits a transaction of the controllers. If it is refused, they decide again. It is normal
    /// that another write came first.
    async fn commit(&self, transaction: Transaction) {
        let Err(error) = self.raft.propose(transaction).await else {
            return;
        };
        if error.code == Code::Aborted {
            tracing::debug!(%error, "dropping a transaction of the leader: version conflict");
        } else {
            tracing::warn!(%error, "cannot commit a transaction of the leader; retrying");
        }
        P::Types::sleep(RETRY_PAUSE).await;
    }

    /// Handles an event. Changes to the store wait for the next write.
    fn handle(&mut self, leader: &mut Leader, reports: &mut Reports, event: Event) {
        let (store, uptime) = (self.raft.store(), self.raft.uptime());
        match event {
            Event::Starting(node) => leader.starting(&store.read(), &node, uptime),
            Event::Register(new) => {
                let machine = Machine::new(&new.description, new.data_path_addr);
                let store = store.read();
                let checked = leader.check_release(&store, &new.node, &new.description, uptime);
                match checked.and_then(|()| leader.admit(&store, &new.node, machine, uptime)) {
                    Ok(()) => reports.register(*new),
                    refused => drop(new.reply.send(refused)),
                }
            }
            Event::Heartbeat {
                node,
                session,
                current,
            } => {
                let known = leader.heartbeat(&store.read(), &node, &session, uptime);
                if current.send(known).is_err() {
                    tracing::debug!(%node, "cannot acknowledge a heartbeat: the session has ended");
                }
            }
            Event::HostReplied(node) => leader.host_replied(&node, uptime),
            Event::Closed { node, session, why } => {
                if leader.close_session(&store.read(), &node, &session, uptime) {
                    reports.add(node, Report::Left(why));
                }
            }
            Event::Statuses { node, reports: all } => {
                for report in Report::tasks(all) {
                    reports.add(node.clone(), report);
                }
            }
            Event::Description { node, description } => {
                reports.add(node, Report::Described(*description));
            }
            Event::Volume { node, report } => reports.add(node, Report::Volume(report)),
            Event::Activities { node, reports } => {
                leader.note_activities(&store.read(), &node, reports, uptime);
            }
            Event::Programmed { node, index } => leader.programmed(&node, index),
            Event::Attach {
                node,
                request,
                reply,
            } => reports.attach(node, request, reply),
            Event::Await(awaited) => self.waits.push(awaited),
        }
    }

    /// Removes demoted managers from Raft, and completes or undoes membership changes that a crash
    /// interrupted. If a manager is joining at the moment, nothing happens; this function is called
    /// again afterwards.
    async fn reconcile_members(&self, began: Duration) {
        let Ok(_alone) = self.raft.changing.try_lock() else {
            return;
        };
        if let Err(error) = self.raft.leave_joint_config().await {
            tracing::warn!(%error, "cannot complete an interrupted membership change; retrying");
            P::Types::sleep(RETRY_PAUSE).await;
            return;
        }
        let fixes = {
            let members = match self.raft.members_for_core(began) {
                Ok(members) => members,
                Err(error) => {
                    tracing::warn!(%error, "cannot reconcile the Raft membership with the nodes");
                    return;
                }
            };
            control::member_fixes(&self.raft.store().read(), &members, self.raft.raft_id())
        };
        let mut has_failed = false;
        for fix in fixes {
            // A manager deletes its state when its node is no member any more. After a failed
            // removal it still votes, and the swarm may need that vote.
            if has_failed && matches!(fix, MemberFix::Record { manager: None, .. }) {
                continue;
            }
            if let Err(error) = self.fix_member(&fix).await {
                has_failed = true;
                tracing::warn!(?fix, %error, "cannot correct the Raft membership; retrying");
                P::Types::sleep(RETRY_PAUSE).await;
            }
        }
        self.raise_level().await;
    }

    /// Raises the feature level to the highest one that all managers can read. No manager can join
    /// meanwhile.
    async fn raise_level(&self) {
        let (store, this) = (self.raft.store(), self.raft.raft_id());
        let raised = {
            let levels = store.levels();
            let seen = levels.borrow();
            let members = self.raft.members().into_keys();
            let reads = members.map(|id| {
                let own = (id == this).then_some(feature_level::CURRENT);
                own.or_else(|| seen.get(&id).copied())
            });
            feature_level::raise(&store.read(), reads, self.raft.now())
        };
        let Some(raised) = raised else {
            return;
        };
        match self.raft.propose(raised).await {
            Ok(()) => {
                let level = feature_level::of(&store.read());
                tracing::info!(
                    level = level.0,
                    "every manager is of version {} or later: its features can be used",
                    feature_level::release(level)
                );
            }
            Err(error) => tracing::warn!(%error, "cannot raise the feature level; retrying"),
        }
    }

    async fn fix_member(&self, fix: &MemberFix) -> Result<(), ControlError> {
        tracing::info!(
            ?fix,
            "correcting the Raft membership: it does not match the nodes"
        );
        match fix {
            // The next leader removes this manager from Raft.
            MemberFix::HandOver => match self.raft.transfer_leadership().await {
                Some(_target) => Ok(()),
                None => Err(ControlError::new(
                    Code::Unavailable,
                    "cannot transfer the leadership of this demoted manager: no other voter is up to date",
                )),
            },
            MemberFix::Remove { raft_id } => self.raft.remove_member(*raft_id).await,
            MemberFix::Record { node, manager } => {
                let (store, now) = (self.raft.store(), self.raft.now());
                let recorded = control::set_manager(&store.read(), node, manager.clone(), now)?;
                self.raft.propose(recorded).await
            }
        }
    }
}

async fn sleep<P: Platform>(rest: Option<Duration>) {
    match rest {
        Some(rest) => P::Types::sleep(rest).await,
        None => std::future::pending().await,
    }
}
