//! Serves the calls of managers to this node's agent; see [`swarm_model::agent_call`].

pub(crate) mod backups;
mod capture;
mod containers;
pub(crate) mod diagnostics;
mod exec;
mod images;
mod import;
mod plugins;
mod probes;
mod usage;
mod volumes;

use std::sync::Arc;

use swarm_agent_executor::Executor;
use swarm_agent_plugin::Plugins;
use swarm_model::{
    agent_call::{AgentRequest, CallFailure, CallInput, ReplyItem, Verification},
    error::ControlError,
    types::Role,
};
use swarm_proto::{
    client::{AgentsClient, ReplySender},
    tls::Identity,
};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio_util::sync::CancellationToken;
use tracing::debug;

use self::{import::Importer, probes::Tester};
use super::{context::Parts, leader_stream};
use crate::{
    config::Options,
    inspect::{self, Inspector},
    network::datapath::DataPlane,
    state::{KnownManager, StateDir},
    worker::{LeaderLink, WorkerContext},
};

/// Number of reports that are read at the same time. Each may copy the conntrack tables.
const CONCURRENT_READS: usize = 2;
/// Maximal number of differences that a verification lists, so that it fits into one message.
const MAX_DIFFERENCES: usize = 100;

/// Carries out the requests of managers.
#[derive(Clone, Debug)]
pub(crate) struct CallHandler {
    options: Arc<Options>,
    plane: DataPlane,
    executor: Arc<dyn Executor>,
    plugins: Plugins,
    state: StateDir,
    leader: LeaderLink,
    host: Arc<WorkerContext>,
    reads: Arc<Semaphore>,
    importer: Arc<Importer>,
    tester: Arc<Tester>,
    sampler: Arc<usage::Sampler>,
    backups: Arc<backups::BackupJobs>,
}

impl CallHandler {
    pub(crate) fn new(parts: &Parts, plane: DataPlane, host: Arc<WorkerContext>) -> Self {
        let options = Arc::new(parts.options.clone());
        let importer = Importer::new(Arc::clone(&options), Arc::clone(&parts.executor));
        let tester = Tester::new(Arc::clone(&options), Arc::clone(&parts.network));
        Self {
            importer: Arc::new(importer),
            tester: Arc::new(tester),
            sampler: Arc::default(),
            backups: Arc::new(backups::BackupJobs::new(
                Arc::clone(&options),
                Arc::clone(&host),
            )),
            options,
            plane,
            executor: Arc::clone(&parts.executor),
            plugins: parts.plugins.clone(),
            state: parts.state.clone(),
            leader: host.leader.clone(),
            host,
            reads: Arc::new(Semaphore::new(CONCURRENT_READS)),
        }
    }

    /// Serves calls until the future is dropped.
    pub(crate) async fn run(
        self,
        identity: Arc<Identity>,
        managers: watch::Receiver<Vec<KnownManager>>,
    ) {
        let stop = CancellationToken::new();
        let _when_dropped = stop.clone().drop_guard();
        let listen = |channel| self.listen(AgentsClient::new(channel), &identity, &stop);
        leader_stream::keep_open("calls", &identity, managers, listen).await;
    }

    /// Calls that have begun go on after a change of the leader, until `stop`.
    async fn listen(
        &self,
        client: AgentsClient,
        identity: &Identity,
        stop: &CancellationToken,
    ) -> Result<(), ControlError> {
        let mut calls = client.listen().await?;
        while let Some(mut call) = calls.next().await? {
            if call.is_stream() {
                call = call.through(self.leader.connect()?);
            }
            let (handler, role) = (self.clone(), identity.this_node().role);
            let handle = move |request, reply, input| async move {
                let handled = handler.handle(role, request, reply, input).await;
                handled.map_err(|error| CallFailure::Error(format!("{error:#}")))
            };
            tokio::spawn(stop.clone().run_until_cancelled_owned(async {
                if let Err(error) = call.serve(handle).await {
                    debug!(%error, "cannot reply to a manager's call");
                }
            }));
        }
        Ok(())
    }

    async fn handle(
        &self,
        role: Role,
        request: AgentRequest,
        reply: ReplySender,
        input: mpsc::Receiver<CallInput>,
    ) -> anyhow::Result<()> {
        let items: Vec<_> = match request {
            AgentRequest::Flows { service, limit } => self.flows(service, limit).await?,
            AgentRequest::Traffic => {
                let rows = self.read(|maps| Ok(maps.traffic()?)).await?;
                rows.into_iter().map(ReplyItem::Traffic).collect()
            }
            AgentRequest::Drops => {
                let rows = self.read(Inspector::drops).await?;
                rows.into_iter().map(ReplyItem::Drops).collect()
            }
            AgentRequest::Policy => {
                let rows = self
                    .read(|maps| {
                        Ok(maps
                            .names
                            .policy_traffic(&maps.observer, &maps.observer.answers()?)?)
                    })
                    .await?;
                rows.into_iter()
                    .chain(self.plane.domains().refusals())
                    .map(ReplyItem::Policy)
                    .collect()
            }
            AgentRequest::Matrix(query) => {
                let traffic = self.plane.traffic().await?;
                tokio::task::spawn_blocking(move || traffic.reply(&query)).await?
            }
            AgentRequest::Verify => vec![ReplyItem::Verification(verify(&self.plane).await?)],
            AgentRequest::Exec(request) => {
                // A task of its own, which outlives a cancelled call to end the command.
                let (executor, state) = (Arc::clone(&self.executor), self.state.clone());
                return tokio::spawn(exec::run(executor, state, request, reply, input)).await?;
            }
            AgentRequest::Probe(request) => {
                // A task of its own, which outlives a cancelled call to clean up.
                return tokio::spawn(Arc::clone(&self.tester).run(request, reply, input)).await?;
            }
            AgentRequest::FindImage { reference } => {
                let found = images::find(&*self.executor, &reference).await?;
                found.into_iter().map(ReplyItem::Image).collect()
            }
            AgentRequest::ReadBlob {
                reference,
                digest,
                offset,
            } => {
                let executor = &*self.executor;
                return images::send_blob(executor, &reference, &digest, offset, &reply).await;
            }
            AgentRequest::Plugin(call) => {
                anyhow::ensure!(role == Role::Manager, "a worker calls no plugin for others");
                return plugins::serve(&self.plugins, &call, &reply).await;
            }
            AgentRequest::Usage => self.sampler.usage(&*self.executor, &self.state).await?,
            AgentRequest::Diagnostics { max_log_bytes } => {
                let (options, verify) = (&self.options, verify(&self.plane));
                let files = diagnostics::collect(options, &*self.executor, verify, max_log_bytes);
                return diagnostics::send(Box::pin(files).await, &reply).await;
            }
            AgentRequest::Capture(it) => return capture::run(&self.options, it, &reply).await,
            AgentRequest::Backup(it) => return Arc::clone(&self.backups).serve(*it, &reply).await,
            AgentRequest::Containers => containers::list(&*self.executor, &self.state).await?,
            AgentRequest::Import(step) => return self.importer.run(step, &reply).await,
            AgentRequest::Volumes { name } => {
                if let Some(name) = &name {
                    self.host.volumes.keeper.check_standby(name).await?;
                }
                volumes::list(&*self.executor, self.options.volume_disk(), name).await?
            }
            AgentRequest::ProbeAddress(address) => {
                vec![ReplyItem::Address(self.host.ingress.probe(address).await?)]
            }
            AgentRequest::ReadVolume(pass) => {
                return volumes::send(&self.host.volumes.keeper, pass, &reply).await;
            }
        };
        Ok(reply.send(&items).await?)
    }

    async fn flows(&self, service: Option<String>, limit: u64) -> anyhow::Result<Vec<ReplyItem>> {
        let limit = usize::try_from(limit).unwrap_or(usize::MAX);
        let flows = self.read(move |maps| Ok(maps.flows(service.as_deref(), limit)?));
        let flows = flows.await?;
        let omitted = (flows.omitted > 0).then_some(ReplyItem::Omitted(flows.omitted));
        let rows = flows.rows.into_iter().map(ReplyItem::Connection);
        Ok(rows.chain(omitted).collect())
    }

    /// Reads the maps on a thread that may block. The thread holds the permit, because it cannot
    /// be cancelled with the call.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Inspector) -> anyhow::Result<T> + Send + 'static,
    ) -> anyhow::Result<T> {
        let permit = Arc::clone(&self.reads).acquire_owned().await?;
        let options = Arc::clone(&self.options);
        let thread = tokio::task::spawn_blocking(move || {
            let _permit = permit;
            read(&Inspector::open(&options)?)
        });
        thread.await?
    }
}

/// Compares the maps with the plan and repairs them. Lists only the first differences.
pub(crate) async fn verify(plane: &DataPlane) -> anyhow::Result<Verification> {
    let mut verification = inspect::verify(plane).await?;
    verification.differences.truncate(MAX_DIFFERENCES);
    Ok(verification)
}
