//! The handle of the data plane: the eBPF programs and their maps. Calls of the eBPF library block,
//! so a [`thread`] makes them. It lives as long as the agent, and has programs from
//! [`DataPlane::load`] to [`DataPlane::unload`].

mod domains;
mod thread;
mod traffic;

use std::{
    collections::{BTreeMap, BTreeSet},
    io,
    net::IpAddr,
    sync::{
        Arc,
        mpsc::{Sender, channel},
    },
};

use swarm_agent_core::{
    datapath::{Held, HostNetwork, LocalFacts, LocalInterface, Owner},
    network_encryption::{Needs, Tunnels},
    network_test::Fixture,
};
use swarm_agent_datapath::{DataPathConfig, VerifyReport};
use swarm_model::{
    assignments::Assignments,
    bans::BanPlan,
    id::NodeId,
    matrix::Totals,
    types::{Condition, Ejection, FloatingAddress, Labels},
};
use tokio::sync::{oneshot, watch};
use tracing::debug;

pub(crate) use self::domains::Domains;
use self::traffic::{NewNames, Traffic};
use crate::{config::Options, host::findings::Findings};

/// Why the kernel's maps were not programmed.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum DataPlaneError {
    /// The kernel refused.
    #[error("{0}")]
    Kernel(String),
    /// Without assignments there is no plan to compare the maps with.
    #[error("no assignments have arrived yet")]
    NothingAssigned,
    /// No programs are loaded.
    #[error("the data path is not loaded")]
    Down,
}

type Reply = oneshot::Sender<Result<(), DataPlaneError>>;

/// The interfaces of an owner.
#[derive(Debug, Default)]
pub(crate) struct Attached {
    pub(crate) veths: Vec<LocalInterface>,
    /// Its addresses on macvlan and ipvlan interfaces.
    pub(crate) sub_interfaces: Vec<IpAddr>,
}

impl From<Vec<LocalInterface>> for Attached {
    fn from(veths: Vec<LocalInterface>) -> Self {
        Self {
            veths,
            sub_interfaces: Vec::new(),
        }
    }
}

/// A change that the next plan takes into account.
#[derive(Debug)]
enum Change {
    Attach(Owner, Attached),
    Detach(Owner),
    Assign(Arc<Assignments>),
    Network(Box<HostNetwork>),
    /// The node's VXLAN device.
    Tunnel(u32),
    /// The interfaces that encrypt.
    Tunnels(Tunnels),
    /// See [`LocalFacts::floating`].
    Floating(BTreeMap<u32, Vec<FloatingAddress>>),
    /// See [`LocalFacts::held`].
    Hold(IpAddr, Option<Held>),
    BeginTest(Fixture),
    /// By the node's number in that test.
    EndTest(u16),
    /// Programs that can log their reasons.
    Log,
    /// Interfaces have been removed since they were detached.
    Sweep,
}

#[derive(Debug)]
enum Request {
    Load(Box<(DataPathConfig, LocalFacts)>, Reply),
    Change(Change, Reply),
    Verify(oneshot::Sender<Result<(VerifyReport, usize), DataPlaneError>>),
    DelaysDrain(oneshot::Sender<Result<bool, DataPlaneError>>),
    Traffic(oneshot::Sender<Result<Traffic, DataPlaneError>>),
    /// The shared bans have changed. That needs no plan of the other maps.
    Bans(Reply),
    /// The warning about another machine with the node's address, which needs no plan either.
    Conflict(Option<Condition>, Reply),
    Unload(Reply),
}

/// A handle to the data plane's thread. Cheap to clone.
#[derive(Clone, Debug)]
pub(crate) struct DataPlane {
    requests: Sender<Request>,
    outputs: Outputs,
    domains: Arc<Domains>,
}

/// What the thread publishes, and the bans and names that it reads.
#[derive(Clone, Debug, Default)]
struct Outputs {
    warnings: watch::Sender<Vec<Condition>>,
    ejections: watch::Sender<Vec<Ejection>>,
    findings: Findings,
    addresses: watch::Sender<Vec<IpAddr>>,
    engine_labels: watch::Sender<Labels>,
    needs: watch::Sender<Needs>,
    tunnels: watch::Sender<BTreeSet<NodeId>>,
    bans: watch::Sender<Arc<BanPlan>>,
    container_names: NewNames,
}

impl DataPlane {
    /// Starts the thread. Nothing is loaded yet.
    pub(crate) fn start(options: &Options) -> io::Result<Self> {
        let verify_period = options.datapath_verify_period();
        let (requests, inbox) = channel();
        let (outputs, domains) = (Outputs::default(), Arc::new(Domains::open(options)));
        let (published, shared) = (outputs.clone(), Arc::clone(&domains));
        let work = move || thread::run(&inbox, &published, &shared, verify_period);
        swarm_loops::spawn_thread("data-plane", work)?;
        Ok(Self {
            requests,
            outputs,
            domains,
        })
    }

    /// Loads and attaches the programs. Those that run already are replaced in place: maps,
    /// conntrack entries and attached interfaces stay.
    pub(crate) async fn load(
        &self,
        config: DataPathConfig,
        facts: LocalFacts,
    ) -> Result<(), DataPlaneError> {
        self.call(|reply| Request::Load(Box::new((config, facts)), reply))
            .await
    }

    /// The egress rules by DNS name, for the resolvers.
    pub(crate) const fn domains(&self) -> &Arc<Domains> {
        &self.domains
    }

    /// What operators should know about the data plane, a sentence each.
    pub(crate) fn warnings(&self) -> watch::Receiver<Vec<Condition>> {
        self.outputs.warnings.subscribe()
    }

    /// The tasks that the programs have ejected.
    pub(crate) fn ejections(&self) -> watch::Receiver<Vec<Ejection>> {
        self.outputs.ejections.subscribe()
    }

    /// The faults of this host. The data plane reports the denied connections.
    pub(crate) const fn findings(&self) -> &Findings {
        &self.outputs.findings
    }

    /// The host's addresses that other nodes have to know.
    pub(crate) fn addresses(&self) -> watch::Receiver<Vec<IpAddr>> {
        self.outputs.addresses.subscribe()
    }

    /// The label that names the NICs with the XDP program, if there are any.
    pub(crate) fn engine_labels(&self) -> watch::Receiver<Labels> {
        self.outputs.engine_labels.subscribe()
    }

    /// The peers that the node needs WireGuard tunnels to.
    pub(crate) fn needs(&self) -> watch::Receiver<Needs> {
        self.outputs.needs.subscribe()
    }

    /// Takes the needs of the stored assignments. Running tasks are connected before the first plan, and
    /// must keep their MTU.
    pub(crate) fn resume_needs(&self, needs: Needs) {
        self.outputs.needs.send_replace(needs);
    }

    /// Sends what has to be encrypted through these tunnels.
    pub(crate) async fn encrypt(&self, tunnels: Tunnels) -> Result<(), DataPlaneError> {
        self.change(Change::Tunnels(tunnels)).await
    }

    /// The peers to which the maps have a tunnel.
    pub(crate) fn tunnels(&self) -> watch::Receiver<BTreeSet<NodeId>> {
        self.outputs.tunnels.subscribe()
    }

    /// Sets or ends the warning about another machine with the node's address.
    pub(crate) async fn set_conflict(
        &self,
        conflict: Option<Condition>,
    ) -> Result<(), DataPlaneError> {
        self.call(|reply| Request::Conflict(conflict, reply)).await
    }

    /// Attaches the interfaces of a network test, and adds its entries to the plan.
    pub(crate) async fn begin_test(&self, fixture: Fixture) -> Result<(), DataPlaneError> {
        self.change(Change::BeginTest(fixture)).await
    }

    /// Undoes that for the test in which this node has a number.
    pub(crate) async fn end_test(&self, number: u16) -> Result<(), DataPlaneError> {
        self.change(Change::EndTest(number)).await
    }

    /// Leads these addresses to the veths whose containers have added them.
    pub(crate) async fn set_floating(
        &self,
        addresses: BTreeMap<u32, Vec<FloatingAddress>>,
    ) -> Result<(), DataPlaneError> {
        self.change(Change::Floating(addresses)).await
    }

    /// Makes the programs reply for an ingress address, or with `None` stop that.
    pub(crate) async fn hold(
        &self,
        address: IpAddr,
        held: Option<Held>,
    ) -> Result<(), DataPlaneError> {
        self.change(Change::Hold(address, held)).await
    }

    /// Sets the bans for programs that are loaded from now on, and for [`Self::enforce_bans`].
    pub(crate) fn set_bans(&self, plan: BanPlan) {
        self.outputs.bans.send_replace(Arc::new(plan));
    }

    /// Returns when the maps have the bans that were set last, if the programs are loaded.
    pub(crate) async fn enforce_bans(&self) -> Result<(), DataPlaneError> {
        self.call(Request::Bans).await
    }

    /// Loads programs that can log their reasons.
    pub(crate) async fn enable_log(&self) -> Result<(), DataPlaneError> {
        self.change(Change::Log).await
    }

    /// Drops what arrives through the node's VXLAN device, unless IPsec has protected it.
    pub(crate) async fn guard_tunnel(&self, ifindex: u32) -> Result<(), DataPlaneError> {
        self.change(Change::Tunnel(ifindex)).await
    }

    /// Attaches an owner's interfaces to the data path, in place of those that it had. Before the
    /// programs are loaded, they are kept for the first plan.
    pub(crate) async fn attach(
        &self,
        owner: Owner,
        interfaces: impl Into<Attached> + Send,
    ) -> Result<(), DataPlaneError> {
        self.change(Change::Attach(owner, interfaces.into())).await
    }

    /// Removes the programs' links to interfaces that no longer exist.
    pub(crate) async fn sweep(&self) -> Result<(), DataPlaneError> {
        self.change(Change::Sweep).await
    }

    /// Detaches an owner's interfaces from the data path. Those of a standalone container keep the
    /// program, which drops all that they send: taking it off waits for an RCU grace period.
    pub(crate) async fn detach(&self, owner: Owner) -> Result<(), DataPlaneError> {
        self.change(Change::Detach(owner)).await
    }

    /// Plans with these assignments from now on. Returns when the kernel's maps hold the plan.
    pub(crate) async fn assign(&self, assignments: Arc<Assignments>) -> Result<(), DataPlaneError> {
        self.change(Change::Assign(assignments)).await
    }

    /// Makes the node reachable through these interfaces and at these addresses of the host.
    pub(crate) async fn set_network(&self, network: HostNetwork) -> Result<(), DataPlaneError> {
        self.change(Change::Network(Box::new(network))).await
    }

    /// Compares the kernel's maps with the plan and repairs them. Also returns the number of
    /// entries that were repaired since the programs were loaded.
    pub(crate) async fn verify(&self) -> Result<(VerifyReport, usize), DataPlaneError> {
        self.call(Request::Verify).await
    }

    /// Whether a container's socket is still connecting to a backend that is draining.
    pub(crate) async fn delays_drain(&self) -> Result<bool, DataPlaneError> {
        self.call(Request::DelaysDrain).await
    }

    /// Names standalone containers, by their identifiers, in the traffic matrix.
    pub(crate) fn name_containers(&self, names: impl Iterator<Item = (String, String)>) {
        self.outputs.container_names.lock().extend(names);
    }

    /// This node's traffic matrix, up to this moment.
    pub(crate) async fn traffic(&self) -> Result<Traffic, DataPlaneError> {
        self.call(Request::Traffic).await
    }

    /// Its counters for metrics. There are none while no programs are loaded.
    pub(crate) async fn traffic_totals(&self) -> Totals {
        let Ok(traffic) = self.traffic().await else {
            return Totals::default();
        };
        let totals = tokio::task::spawn_blocking(move || traffic.totals());
        totals.await.unwrap_or_default()
    }

    /// Removes programs, maps and links, if they are loaded.
    pub(crate) async fn unload(&self) -> Result<(), DataPlaneError> {
        self.call(Request::Unload).await
    }

    async fn change(&self, change: Change) -> Result<(), DataPlaneError> {
        self.call(|reply| Request::Change(change, reply)).await
    }

    async fn call<T>(
        &self,
        request: impl FnOnce(oneshot::Sender<Result<T, DataPlaneError>>) -> Request,
    ) -> Result<T, DataPlaneError> {
        let (reply, response) = oneshot::channel();
        self.requests
            .send(request(reply))
            .map_err(|_| DataPlaneError::Down)?;
        response.await.map_err(|_| DataPlaneError::Down)?
    }
}

fn respond<T>(
    reply: oneshot::Sender<Result<T, DataPlaneError>>,
    result: Result<T, DataPlaneError>,
) {
    if reply.send(result).is_err() {
        // The task was stopped meanwhile, and its runner detaches its interfaces.
        debug!("the caller no longer waits for its change of the data path");
    }
}

#[cfg(test)]
impl DataPlane {
    /// A data plane without a kernel. It replies to the first requests with these results, in
    /// order, and then ends.
    pub(crate) fn scripted(results: impl IntoIterator<Item = Result<(), DataPlaneError>>) -> Self {
        let (requests, inbox) = channel();
        let results: Vec<_> = results.into_iter().collect();
        std::thread::spawn(move || {
            let mut results = results.into_iter().peekable();
            while results.peek().is_some() {
                match inbox.recv() {
                    Ok(
                        Request::Load(_, reply)
                        | Request::Change(_, reply)
                        | Request::Bans(reply)
                        | Request::Conflict(_, reply)
                        | Request::Unload(reply),
                    ) => respond(reply, results.next().unwrap()),
                    Ok(Request::DelaysDrain(reply)) => respond(reply, Ok(false)),
                    Ok(Request::Verify(_) | Request::Traffic(_)) | Err(_) => return,
                }
            }
        });
        let outputs = Outputs::default();
        Self {
            requests,
            outputs,
            domains: Arc::new(Domains::at("".into(), "".into())),
        }
    }
}
