//! The calls about one network, one after another.

use std::{
    net::Ipv4Addr,
    sync::{Arc, Weak},
    time::Duration,
};

use openraft::async_runtime::watch::WatchReceiver as _;
use swarm_manager_core::network_plugins::{
    self, Call, Fact, Next, Purpose, Reply, Request, Session, Verdict,
};
use swarm_manager_replica::{timing::RETRY_PAUSE, write};
use swarm_model::{
    agent_call::PluginFailure,
    backoff::Backoff,
    error::{Code, ControlError},
    id::NetworkId,
    requests::Leftover,
};
use tokio::{sync::Mutex, time::sleep};

use super::leftovers::hand_over;
use crate::{
    daemon::{Running, api::agent_calls::call_plugin},
    raft::node::Leadership,
};

/// The pauses after failures.
const RETRY: Backoff = Backoff::new(Duration::from_millis(250), LONGEST_PAUSE);
const LONGEST_PAUSE: Duration = Duration::from_secs(4);

#[derive(Debug)]
pub(super) struct Worker {
    id: NetworkId,
    /// Held from the choice of a call until its outcome is stored.
    state: Mutex<Option<Turn>>,
}

/// What belongs to one term of this manager as the leader.
#[derive(Debug)]
struct Turn {
    id: NetworkId,
    term: u64,
    session: Session,
    /// Addresses of standalone containers that are being attached.
    promises: Vec<Weak<Ipv4Addr>>,
}

impl Worker {
    pub(super) fn new(id: NetworkId) -> Self {
        Self {
            id,
            state: Mutex::new(None),
        }
    }

    /// Runs until the network is removed and its plugins hold nothing for it.
    pub(super) async fn run(&self, running: &Arc<Running>) {
        let store = running.raft.store();
        let (mut applied, mut leading) = (store.watch(), running.drive.leading());
        let mut pauses = RETRY;
        while network_plugins::find(&store.read(), &self.id).is_some() {
            let is_leader = *leading.borrow_and_update();
            if is_leader && self.catch_up(running).await.is_err() {
                sleep(pauses.pause()).await;
                continue;
            }
            pauses.reset();
            // The end of a promise is no change of the store.
            tokio::select! {
                changed = applied.changed() => if changed.is_err() { return },
                changed = leading.changed() => if changed.is_err() { return },
                () = sleep(LONGEST_PAUSE), if is_leader => {}
            }
        }
    }

    async fn catch_up(&self, running: &Arc<Running>) -> Result<(), ControlError> {
        let mut state = self.state.lock().await;
        self.turn(&mut state, running)
            .await?
            .catch_up(running)
            .await
    }

    /// Gets an address for a standalone container. It is not released while the result exists.
    pub(super) async fn promise(
        &self,
        running: &Arc<Running>,
        wanted: Option<Ipv4Addr>,
    ) -> Result<Arc<Ipv4Addr>, ControlError> {
        let mut state = self.state.lock().await;
        let turn = self.turn(&mut state, running).await?;
        turn.catch_up(running).await?;
        let call = Call::RequestAddress(Purpose::Other, wanted);
        let Fact::Granted(_, address) = turn.perform(running, &call).await? else {
            return Err(ControlError::no_leader());
        };
        let promise = Arc::new(address);
        turn.promises.push(Arc::downgrade(&promise));
        Ok(promise)
    }

    /// Returns an allocation to its plugin, between the calls that could be given the same.
    pub(super) async fn release(&self, running: &Arc<Running>, leftover: Leftover) {
        let _alone = self.state.lock().await;
        if running.raft.linearize().await.is_ok() {
            release(running, &leftover).await;
        } else {
            hand_over(running, leftover);
        }
    }

    /// The state of the present term. Fails unless this manager is the leader.
    async fn turn<'a>(
        &self,
        state: &'a mut Option<Turn>,
        running: &Running,
    ) -> Result<&'a mut Turn, ControlError> {
        let Leadership::Here { term } = running.raft.leadership() else {
            return Err(ControlError::no_leader());
        };
        if state.as_ref().is_none_or(|turn| turn.term != term) {
            running.raft.linearize().await?;
            *state = Some(Turn {
                id: self.id.clone(),
                term,
                session: Session::new(&running.raft.store().read(), &self.id),
                promises: Vec::new(),
            });
        }
        state.as_mut().ok_or_else(ControlError::no_leader)
    }
}

impl Turn {
    fn next(&mut self, running: &Running) -> Next {
        self.promises.retain(|it| it.strong_count() > 0);
        let promised = self.promises.iter().filter_map(Weak::upgrade);
        let promised: Vec<Ipv4Addr> = promised.map(|it| *it).collect();
        self.session.next(&running.raft.store().read(), &promised)
    }

    /// Takes steps until there is nothing to do, or one fails.
    async fn catch_up(&mut self, running: &Arc<Running>) -> Result<(), ControlError> {
        while self.next(running) != Next::Wait {
            // A deposed leader could release an address that its successor has been given again.
            running.raft.linearize().await?;
            if self.has_ended(running) {
                return Err(ControlError::no_leader());
            }
            match self.next(running) {
                Next::Call(call) => drop(self.perform(running, &call).await?),
                Next::Record(fact) => self.record(running, &fact).await?,
                Next::Wait => {}
            }
        }
        Ok(())
    }

    /// Makes a call and stores its outcome. What the plugin has allocated is either stored or
    /// returned to it.
    async fn perform(&mut self, running: &Arc<Running>, call: &Call) -> Result<Fact, ControlError> {
        let store = running.raft.store();
        let network = network_plugins::find(&store.read(), &self.id).cloned();
        let missing =
            || ControlError::new(Code::NotFound, format!("network {} not found", self.id));
        let network = network.ok_or_else(missing)?;
        let outcome = send(running, &call.request(&network)).await;
        let Verdict { fact, allocated } =
            (self.session).conclude(&store.read(), &network, call, &outcome);
        let recorded = self.record(running, &fact).await;
        match allocated {
            Some(leftover) if recorded.is_err() => hand_over(running, leftover),
            Some(leftover) if matches!(fact, Fact::Failed(_) | Fact::Confirmed) => {
                release(running, &leftover).await;
            }
            Some(_) | None => {}
        }
        match (&fact, outcome) {
            (Fact::Failed(error), _) => {
                if *error != network.plugins.error {
                    tracing::warn!(network = %self.id, error, "a call to a plugin has failed");
                }
                return Err(ControlError::new(Code::FailedPrecondition, error.clone()));
            }
            (Fact::Released(_) | Fact::PoolReleased | Fact::Freed, Err(failure)) => {
                tracing::warn!(network = %self.id, ?call, %failure, "a plugin has refused a release; it is not repeated");
            }
            (_, _) => {}
        }
        recorded.map(|()| fact)
    }

    /// Stores a fact. It fails only once no attempt can be committed any more, so that the next
    /// leader's store shows whether one has been.
    async fn record(&self, running: &Running, fact: &Fact) -> Result<(), ControlError> {
        while !self.has_ended(running) {
            let written = write(&running.raft, |store, now| {
                Ok(((), fact.record(store, &self.id, now)))
            });
            match written.await {
                Ok(_) => return Ok(()),
                Err(error) => {
                    tracing::debug!(network = %self.id, %error, "cannot store the reply of a plugin; retrying");
                }
            }
            sleep(RETRY_PAUSE).await;
        }
        Err(ControlError::no_leader())
    }

    /// Whether an entry of a later term is applied. No entry of this term can follow it.
    fn has_ended(&self, running: &Running) -> bool {
        let applied = running.raft.raft().metrics().borrow_watched().last_applied;
        applied.is_some_and(|id| id.leader_id.term > self.term)
    }
}

async fn release(running: &Running, leftover: &Leftover) {
    let request = network_plugins::release_of(leftover, &running.raft.store().read());
    if let Some(request) = request
        && let Err(failure) = send(running, &request).await
    {
        tracing::warn!(?leftover, %failure, "cannot return an unused allocation to its plugin; release it there");
    }
}

async fn send(running: &Running, request: &Request) -> Result<Reply, PluginFailure> {
    call_plugin(running, &request.plugin, request.method, &request.body).await
}
