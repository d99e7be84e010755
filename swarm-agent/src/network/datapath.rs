//! The data plane runs on a thread of its own, because calls of the eBPF library block. The thread collects changes (assignments,
//! interfaces that were added or removed), makes one plan for all of them, writes it to the kernel's maps, and answers everybody who
//! waited for it.

use std::{
    collections::BTreeMap,
    io,
    sync::{
        Arc,
        mpsc::{Receiver, RecvTimeoutError, Sender, channel},
    },
    thread,
    time::{Duration, Instant},
};

use swarm_agent_datapath::{Crowded, DataPath, DataPathError, VerifyReport};
use swarm_core::{
    datapath::{Chore, DesiredMaps, HostNetwork, LocalFacts, LocalInterface, Owner, Upkeep, plan},
    dispatch::Assignments,
    encryption::Needs,
    id::NodeId,
};
use tokio::sync::{oneshot, watch};
use tracing::{debug, error, warn};

/// Why the kernel's maps were not programmed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DataPlaneError {
    /// The kernel refused.
    #[error("{0}")]
    Kernel(String),
    /// Without assignments there is no plan to compare the maps with.
    #[error("no assignments have arrived yet")]
    NothingAssigned,
    /// The thread has ended.
    #[error("the data plane was taken down")]
    Down,
}

type Reply = oneshot::Sender<Result<(), DataPlaneError>>;

/// A change that the next plan takes into account.
#[derive(Debug)]
enum Change {
    Attach(Owner, Vec<LocalInterface>),
    Detach(Owner),
    Assign(Arc<Assignments>),
    Network(HostNetwork),
    /// An interface from which nothing may come.
    Bar(u32),
    /// The interfaces that encrypt.
    Secure(BTreeMap<NodeId, u32>),
    /// Programs that can log their reasons.
    Log,
}

#[derive(Debug)]
enum Request {
    Change(Change, Reply),
    Verify(oneshot::Sender<Result<(VerifyReport, usize), DataPlaneError>>),
    Destroy(Reply),
}

/// A handle to the data plane's thread. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DataPlane {
    requests: Sender<Request>,
    warnings: watch::Receiver<Vec<String>>,
    merging: watch::Receiver<Option<bool>>,
    needs: watch::Receiver<Needs>,
}

impl DataPlane {
    /// Moves the opened data path onto its thread.
    pub(crate) fn start(
        datapath: DataPath,
        facts: LocalFacts,
        compare_period: Duration,
    ) -> io::Result<Self> {
        let (requests, inbox) = channel();
        let (warned, warnings) = watch::channel(Vec::new());
        let (merges, merging) = watch::channel(None);
        let (encrypts, needs) = watch::channel(Needs::default());
        let plane = Plane {
            datapath,
            facts,
            interfaces: BTreeMap::new(),
            assignments: None,
            compare_period,
            repaired: 0,
            crowded: Vec::new(),
            warned,
            merges,
            encrypts,
        };
        thread::Builder::new()
            .name(String::from("data-plane"))
            .spawn(move || plane.run(&inbox))?;
        Ok(Self {
            requests,
            warnings,
            merging,
            needs,
        })
    }

    /// What operators should know about the data plane, a sentence each.
    pub(crate) fn warnings(&self) -> watch::Receiver<Vec<String>> {
        self.warnings.clone()
    }

    /// Whether the kernel may merge what other nodes send; `None` until there is a plan.
    pub(crate) fn merging(&self) -> watch::Receiver<Option<bool>> {
        self.merging.clone()
    }

    /// Whom the node has to speak to on encrypted networks.
    pub(crate) fn needs(&self) -> watch::Receiver<Needs> {
        self.needs.clone()
    }

    /// Sends packets of encrypted networks through these interfaces, one for each other node.
    pub(crate) async fn encrypt(&self, ways: BTreeMap<NodeId, u32>) -> Result<(), DataPlaneError> {
        self.change(Change::Secure(ways)).await
    }

    /// Loads programs that can log their reasons.
    pub(crate) async fn enable_log(&self) -> Result<(), DataPlaneError> {
        self.change(Change::Log).await
    }

    /// Has everything dropped that arrives through an interface.
    pub(crate) async fn bar(&self, ifindex: u32) -> Result<(), DataPlaneError> {
        self.change(Change::Bar(ifindex)).await
    }

    /// Attaches an owner's interfaces to the data path, in place of those that it had.
    pub(crate) async fn attach(
        &self,
        owner: Owner,
        interfaces: Vec<LocalInterface>,
    ) -> Result<(), DataPlaneError> {
        self.change(Change::Attach(owner, interfaces)).await
    }

    /// Detaches an owner's interfaces from the data path.
    pub(crate) async fn detach(&self, owner: Owner) -> Result<(), DataPlaneError> {
        self.change(Change::Detach(owner)).await
    }

    /// Plans with these assignments from now on. Returns when the kernel's maps hold the plan.
    pub(crate) async fn assign(&self, assignments: Arc<Assignments>) -> Result<(), DataPlaneError> {
        self.change(Change::Assign(assignments)).await
    }

    /// Has the node reached through these interfaces and at these addresses of the host.
    pub(crate) async fn set_network(&self, network: HostNetwork) -> Result<(), DataPlaneError> {
        self.change(Change::Network(network)).await
    }

    /// Compares the kernel's maps with the plan and repairs them. Also returns the number of
    /// entries that were repaired since the agent started.
    pub(crate) async fn verify(&self) -> Result<(VerifyReport, usize), DataPlaneError> {
        self.ask(Request::Verify).await
    }

    /// Removes programs, maps and links: the node left the swarm.
    pub(crate) async fn destroy(&self) -> Result<(), DataPlaneError> {
        self.ask(Request::Destroy).await
    }

    async fn change(&self, change: Change) -> Result<(), DataPlaneError> {
        self.ask(|reply| Request::Change(change, reply)).await
    }

    async fn ask<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, DataPlaneError>>) -> Request,
    ) -> Result<T, DataPlaneError> {
        let (reply, answer) = oneshot::channel();
        self.requests
            .send(request(reply))
            .map_err(|_| DataPlaneError::Down)?;
        answer.await.map_err(|_| DataPlaneError::Down)?
    }
}

struct Plane {
    datapath: DataPath,
    facts: LocalFacts,
    interfaces: BTreeMap<Owner, Vec<LocalInterface>>,
    /// `None` until the first ones arrive. Nothing is planned before that, because an empty plan would remove what an earlier agent
    /// programmed.
    assignments: Option<Arc<Assignments>>,
    /// Time between two comparisons of the maps with the plan.
    compare_period: Duration,
    /// Entries that were not as planned since the agent has started.
    repaired: usize,
    /// Maps that are almost full, or too small for the last plan.
    crowded: Vec<Crowded>,
    /// Takes warnings for the operator.
    warned: watch::Sender<Vec<String>>,
    /// Takes whether the kernel may merge what other nodes send.
    merges: watch::Sender<Option<bool>>,
    /// Takes whom the node has to speak to on encrypted networks.
    encrypts: watch::Sender<Needs>,
}

impl Plane {
    fn run(mut self, inbox: &Receiver<Request>) {
        let start = Instant::now();
        let mut upkeep = Upkeep::new(self.compare_period, Duration::ZERO);
        loop {
            while let Some(chore) = upkeep.due(start.elapsed()) {
                self.attend_to(chore);
            }
            let first = match inbox.recv_timeout(upkeep.rest(start.elapsed())) {
                Ok(first) => first,
                Err(RecvTimeoutError::Timeout) => continue,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            let mut waiting = Vec::new();
            // All changes that are waiting share one plan, so a hundred tasks that start together cost one pass over the maps.
            for request in std::iter::once(first).chain(inbox.try_iter()) {
                match request {
                    Request::Change(change, reply) => match self.note(change) {
                        Ok(()) => waiting.push(reply),
                        Err(error) => answer(reply, Err(kernel(&error))),
                    },
                    Request::Verify(reply) => {
                        let report = self.verify();
                        answer(reply, report);
                    }
                    Request::Destroy(reply) => {
                        let destroyed = self.datapath.destroy();
                        answer(reply, destroyed.map_err(|error| kernel(&error)));
                        return;
                    }
                }
            }
            if !waiting.is_empty() {
                self.apply(waiting);
            }
        }
    }

    fn attend_to(&mut self, chore: Chore) {
        match chore {
            Chore::SweepFlows => {
                if let Err(error) = self.datapath.sweep_flows() {
                    warn!(%error, "connections that ended long ago are still remembered");
                }
                if let Err(error) = self.datapath.end_abandoned_watch() {
                    warn!(%error, "the programs may still report packets to nobody");
                }
                self.warn();
            }
            Chore::Compare => match self.compare() {
                Ok(report) => report_repairs(&report),
                Err(DataPlaneError::NothingAssigned) => {}
                Err(error) => warn!(%error, "the data path's maps are not compared with the plan"),
            },
        }
    }

    fn note(&mut self, change: Change) -> Result<(), DataPathError> {
        match change {
            Change::Attach(owner, interfaces) => self.attach(owner, interfaces)?,
            Change::Detach(owner) => self.detach(&owner),
            Change::Assign(assignments) => {
                let needs = Needs::of(&assignments);
                self.encrypts.send_if_modified(|known| {
                    let is_new = *known != needs;
                    *known = needs;
                    is_new
                });
                self.assignments = Some(assignments);
            }
            Change::Log => self.datapath.enable_log()?,
            Change::Secure(ways) => self.facts.secure = ways,
            Change::Network(network) => {
                self.facts.network = network;
                self.datapath.set_nics(self.facts.network.nics.clone())?;
            }
            // The task program drops what comes through an interface that is not in the maps.
            Change::Bar(ifindex) => self.datapath.attach_task_interface(ifindex)?,
        }
        Ok(())
    }

    fn apply(&mut self, waiting: Vec<Reply>) {
        let applied = match self.desired() {
            Some(desired) => self.datapath.apply(&desired).map(|report| {
                self.crowded = report.crowded;
                self.warn();
                let merges = Some(desired.may_merge());
                self.merges
                    .send_if_modified(|known| std::mem::replace(known, merges) != merges);
            }),
            None => Ok(()),
        };
        let applied = applied.map_err(|error| kernel(&error));
        if let Err(problem) = &applied {
            error!(error = %problem, "data path not programmed");
        }
        for reply in waiting {
            answer(reply, applied.clone());
        }
    }

    /// Tells operators which maps are almost full, and which drivers have refused the XDP program.
    fn warn(&self) {
        let crowded = self.crowded.iter().chain(self.datapath.crowded_flows());
        let refusals = self.datapath.refusals().cloned();
        let warnings: Vec<String> = crowded.map(ToString::to_string).chain(refusals).collect();
        self.warned.send_if_modified(|known| {
            let is_new = *known != warnings;
            if is_new {
                for warning in &warnings {
                    warn!("{warning}");
                }
                *known = warnings;
            }
            is_new
        });
    }

    /// Compares the kernel's maps with the plan and repairs them.
    fn compare(&mut self) -> Result<VerifyReport, DataPlaneError> {
        let desired = self.desired().ok_or(DataPlaneError::NothingAssigned)?;
        let report = self.datapath.verify(&desired, true);
        let report = report.map_err(|error| kernel(&error))?;
        self.repaired += report.foreign().count();
        Ok(report)
    }

    fn verify(&mut self) -> Result<(VerifyReport, usize), DataPlaneError> {
        Ok((self.compare()?, self.repaired))
    }

    fn desired(&mut self) -> Option<DesiredMaps> {
        self.facts.interfaces = self.interfaces.values().flatten().cloned().collect();
        Some(plan(self.assignments.as_ref()?, &self.facts))
    }

    fn attach(
        &mut self,
        owner: Owner,
        interfaces: Vec<LocalInterface>,
    ) -> Result<(), DataPathError> {
        for interface in &interfaces {
            self.datapath.attach_task_interface(interface.ifindex)?;
        }
        self.interfaces.insert(owner, interfaces);
        Ok(())
    }

    fn detach(&mut self, owner: &Owner) {
        for interface in self.interfaces.remove(owner).unwrap_or_default() {
            if let Err(error) = self.datapath.detach_task_interface(interface.ifindex) {
                warn!(ifindex = interface.ifindex, %error, "link of a removed interface stays");
            }
        }
    }
}

/// Writes to the log which entries were not as planned, the first few by name. Full maps have a
/// warning of their own.
fn report_repairs(report: &VerifyReport) {
    const NAMED: usize = 10;
    for difference in report.foreign().take(NAMED) {
        warn!("the data path's maps were changed by somebody else, repaired: {difference}");
    }
    let others = report.foreign().count().saturating_sub(NAMED);
    if others > 0 {
        warn!("{others} more entries of the data path's maps were repaired");
    }
}

fn kernel(error: &DataPathError) -> DataPlaneError {
    DataPlaneError::Kernel(error.to_string())
}

fn answer<T>(reply: oneshot::Sender<Result<T, DataPlaneError>>, result: Result<T, DataPlaneError>) {
    if reply.send(result).is_err() {
        // The task was stopped meanwhile, and its runner detaches its interfaces.
        debug!("nobody waits for a change of the data path any more");
    }
}

#[cfg(test)]
impl DataPlane {
    /// A data plane without a kernel. It answers the first changes with these results, in order, and then ends.
    pub(crate) fn scripted(answers: impl IntoIterator<Item = Result<(), DataPlaneError>>) -> Self {
        let (requests, inbox) = channel();
        let answers: Vec<_> = answers.into_iter().collect();
        thread::spawn(move || {
            for result in answers {
                match inbox.recv() {
                    Ok(Request::Change(_, reply) | Request::Destroy(reply)) => {
                        answer(reply, result);
                    }
                    Ok(Request::Verify(_)) | Err(_) => return,
                }
            }
        });
        let (_, warnings) = watch::channel(Vec::new());
        let (_, merging) = watch::channel(None);
        let (_, needs) = watch::channel(Needs::default());
        Self {
            requests,
            warnings,
            merging,
            needs,
        }
    }
}
