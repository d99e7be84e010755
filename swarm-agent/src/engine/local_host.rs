//! Answers the Engine API's questions about this host: facts and membership, containers, images and networks.

use std::{collections::BTreeMap, net::Ipv4Addr, sync::Arc, time::Duration};

use async_trait::async_trait;
use bytes::Bytes;
use futures::{StreamExt, stream::BoxStream};
use swarm_agent_engine_api::{
    ExecSession, FileStream, Host, HostError, HostInit, HostJoin, HostRestore, LogStream, PullEvent,
};
use swarm_agent_executor::{
    self as executor, ContainerId, PullFailure, PullRequest, RegistryCredentials, SIGKILL,
    parse_signal, resolve_image,
};
use swarm_api::{
    Refusal,
    container::{
        Container,
        archive::{PathChange, PathStat},
        exec::ExecCreate,
        stats::{Top, Usage},
    },
    image::{Image, ImageDigest, login::Login},
    logs::{LogLine, LogQuery},
    network::local::LocalNetwork,
    swarm::address::InterfaceAddress,
    system::{
        disk_usage::Sizes,
        events::Event,
        facts::{HostFacts, Membership, MembershipState},
        metrics::Metrics,
    },
    volume::{NodeVolume, VolumeCreate},
};
use swarm_core::{
    control::{Code, ControlError},
    dispatch::Assignment,
    id::NodeId,
    lock::{InvalidUnlockKey, NOT_LOCKED, SecretKey},
    model::{Network, Platform, Subnet, Task},
};
use swarm_proto::client::Phase;
use tokio::sync::mpsc;

use super::{
    containers::{
        archive,
        convert::{container, on_bridge},
        events, exec, stats,
    },
    images, manager_error, metrics,
};
use crate::{
    cluster::membership::{Member, failed},
    worker::spec::{LOCAL_GATEWAY, LOCAL_PREFIX_LEN, credentials},
};

/// This host.
#[derive(Clone)]
pub(crate) struct LocalHost {
    member: Arc<Member>,
}

impl LocalHost {
    pub(crate) fn new(member: Arc<Member>) -> Self {
        Self { member }
    }

    pub(super) fn executor(&self) -> &dyn executor::Executor {
        self.member.parts().executor.as_ref()
    }

    /// Number of a container's first process, if it runs.
    async fn first_process(&self, id: &str) -> Result<Option<u32>, HostError> {
        let found = self.executor().inspect(&container_id(id)?).await;
        match found.map_err(container_error)?.status {
            executor::Status::Running { pid, .. } => Ok(Some(pid)),
            executor::Status::Created
            | executor::Status::Exited { .. }
            | executor::Status::Lost { .. } => Ok(None),
        }
    }

    /// The identifier of one of the node's own networks.
    pub(super) fn network_id(&self, name: &str) -> String {
        self.member.parts().facts.network_id(name)
    }

    /// Containers with what their tasks say about them.
    pub(super) fn describe(&self, all: Vec<executor::Container>) -> Vec<Container> {
        let (tasks, networks) = self.assigned();
        let bridge = self.network_id("bridge");
        let describe = |found: executor::Container| {
            let label = found.spec.labels.get(crate::worker::spec::TASK_LABEL);
            let task = label.and_then(|id| tasks.get(id));
            let mut shown = container(found, task, &networks);
            shown.networks.extend(on_bridge(&shown, bridge.clone()));
            shown
        };
        all.into_iter().map(describe).collect()
    }

    /// Says where the volumes of containers are on this host.
    async fn find_volumes(&self, containers: &mut [Container]) -> Result<(), HostError> {
        let mounts = containers
            .iter_mut()
            .flat_map(|container| &mut container.mounts);
        let mounts: Vec<_> = mounts.filter(|mount| mount.kind == "volume").collect();
        if mounts.is_empty() {
            return Ok(());
        }
        let volumes = self.volumes().await?;
        for mount in mounts {
            let volume = volumes.iter().find(|volume| volume.name == mount.name);
            mount.source = volume.map_or_else(String::new, |volume| volume.mountpoint.clone());
        }
        Ok(())
    }

    /// The tasks and networks that this node was last assigned. They tell more about a container than containerd does.
    fn assigned(&self) -> (BTreeMap<String, Task>, BTreeMap<String, Network>) {
        let mut tasks = BTreeMap::new();
        let mut networks = BTreeMap::new();
        let assigned = self.member.parts().state.assignments();
        for assignment in assigned.ok().flatten().unwrap_or_default().into_values() {
            match assignment {
                Assignment::Task(task) => {
                    tasks.insert(task.id.to_string(), task);
                }
                Assignment::Network(network) => {
                    networks.insert(network.id.to_string(), network);
                }
                Assignment::Endpoint(_)
                | Assignment::Service(_)
                | Assignment::Peer(_)
                | Assignment::IngressAddress(_)
                | Assignment::File(_) => {}
            }
        }
        (tasks, networks)
    }
}

#[async_trait]
impl Host for LocalHost {
    async fn facts(&self) -> HostFacts {
        let mut facts = self.member.parts().facts.engine.clone();
        if let Ok(runtime) = self.executor().runtime().await {
            super::containers::convert::add_runtime(&mut facts, runtime);
        }
        facts
    }

    async fn membership(&self) -> Membership {
        let mut membership = self.member.membership();
        if membership.manager {
            let options = &self.member.parts().options;
            match self.member.local().status().await {
                Ok(manager) => {
                    membership.control_available = manager.phase == Phase::Running;
                    if manager.phase == Phase::Locked {
                        membership.state = MembershipState::Locked;
                    }
                    membership.error = manager_error::of_running(options, manager);
                }
                Err(error) if membership.error.is_empty() => {
                    let reported = manager_error::of_ended(options);
                    membership.error = reported.unwrap_or_else(|| error.to_string());
                }
                // The supervisor knows why no manager runs.
                Err(_) => {}
            }
        }
        membership
    }

    async fn addresses(&self) -> Result<Vec<InterfaceAddress>, HostError> {
        let netlink = &self.member.parts().netlink;
        let links = netlink
            .links()
            .await
            .map_err(|error| failed("listing interfaces", &error))?;
        let found = netlink
            .addresses()
            .await
            .map_err(|error| failed("listing addresses", &error))?;
        Ok(found
            .into_iter()
            .filter_map(|address| {
                let link = links.iter().find(|link| link.index == address.ifindex)?;
                Some(InterfaceAddress {
                    interface: link.name.clone(),
                    address: address.address,
                })
            })
            .filter(|address| !address.interface.starts_with("swhost"))
            .collect())
    }

    async fn init(&self, request: HostInit) -> Result<NodeId, HostError> {
        let member = Arc::clone(&self.member);
        to_the_end(async move { member.init(request).await }).await
    }

    async fn join(&self, request: HostJoin) -> Result<(), HostError> {
        let member = Arc::clone(&self.member);
        to_the_end(async move { member.join(request).await }).await
    }

    async fn rejoin(&self, request: HostJoin) -> Result<(), HostError> {
        self.member.rejoin(&request).await
    }

    async fn backup(&self, key: &SecretKey) -> Result<FileStream, HostError> {
        let pieces = self.member.control().backup(key).await?;
        let pieces = pieces.map(|piece| piece.map(Bytes::from).map_err(std::io::Error::other));
        Ok(pieces.boxed())
    }

    async fn restore(
        &self,
        request: HostRestore,
        backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId, HostError> {
        let member = Arc::clone(&self.member);
        to_the_end(async move { member.restore(request, backup).await }).await
    }

    async fn unlock(&self, key: &SecretKey) -> Result<(), HostError> {
        let unlocked = self.member.unlock(key).await;
        unlocked.map_err(|error| {
            if error.code == Code::Unauthenticated {
                return Refusal::new(401, InvalidUnlockKey::Length.to_string()).into();
            }
            if error.code == Code::FailedPrecondition {
                return Refusal::new(409, NOT_LOCKED).into();
            }
            failed("unlocking", &error)
        })
    }

    async fn leave(&self) -> Result<(), HostError> {
        let member = Arc::clone(&self.member);
        to_the_end(async move { member.leave().await }).await
    }

    async fn containers(&self) -> Result<Vec<Container>, HostError> {
        let found = self
            .executor()
            .list()
            .await
            .map_err(|error| failed("listing containers", &error))?;
        let mut all = self.describe(found);
        all.sort_by_key(|container| std::cmp::Reverse(container.created_at));
        self.find_volumes(&mut all).await?;
        Ok(all)
    }

    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream, HostError> {
        let id = container_id(id)?;
        let lines = self.executor().logs(&id, &query).await;
        let lines = lines.map_err(container_error)?;
        Ok(lines
            .map(|line| match line {
                Ok(line) => Ok(LogLine {
                    timestamp: line.time,
                    source: line.source,
                    data: line.text.into_bytes(),
                    origin: None,
                    attributes: line.attributes,
                }),
                Err(error) => Err(ControlError::new(Code::Unknown, error.to_string())),
            })
            .boxed())
    }

    async fn stop_container(&self, id: &str, seconds: Option<u64>) -> Result<(), HostError> {
        let id = container_id(id)?;
        let grace = seconds.map(Duration::from_secs);
        match self.executor().stop(&id, grace).await {
            Ok(_) | Err(executor::Error::NotRunning { .. }) => Ok(()),
            Err(error) => Err(container_error(error)),
        }
    }

    async fn kill_container(&self, id: &str, signal: &str) -> Result<(), HostError> {
        let id = container_id(id)?;
        let signal = if signal.is_empty() {
            Ok(SIGKILL)
        } else {
            parse_signal(signal)
        };
        let signal = signal.map_err(container_error)?;
        let killed = self.executor().kill(&id, signal).await;
        killed.map_err(container_error)
    }

    async fn wait_container(&self, id: &str) -> Result<i64, HostError> {
        let ended = self.executor().wait(&container_id(id)?).await;
        ended.map(|exit| exit.code.into()).map_err(container_error)
    }

    async fn remove_container(&self, id: &str, force: bool) -> Result<(), HostError> {
        let id = container_id(id)?;
        let deleted = self.executor().delete(&id, force).await;
        deleted.map_err(container_error)
    }

    async fn container_usage(&self, id: &str) -> Result<Usage, HostError> {
        let pid = self.first_process(id).await?;
        Ok(pid.map_or_else(Usage::default, stats::measure))
    }

    async fn processes(&self, id: &str, arguments: &str) -> Result<Top, HostError> {
        let first = self.first_process(id).await?;
        let processes = first.map_or_else(Vec::new, stats::processes);
        let mut ps = tokio::process::Command::new("ps");
        let printed = ps.args(arguments.split_whitespace()).output().await;
        let printed = printed.map_err(|error| failed("running ps", &error))?;
        if !printed.status.success() {
            let reason = String::from_utf8_lossy(&printed.stderr);
            return Err(Refusal::new(500, format!("error running ps: {}", reason.trim())).into());
        }
        let top = Top::from_ps(&String::from_utf8_lossy(&printed.stdout), &processes);
        top.ok_or_else(|| Refusal::new(500, "couldn't find PID field in ps output").into())
    }

    async fn exec(&self, id: &str, request: ExecCreate) -> Result<ExecSession, HostError> {
        exec::run(self.executor(), &container_id(id)?, request).await
    }

    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat, HostError> {
        archive::stat(self.executor(), container, path).await
    }

    async fn read_files(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream), HostError> {
        archive::read(self.executor(), container, path).await
    }

    async fn write_files(
        &self,
        container: &Container,
        folder: &str,
        archive: mpsc::Receiver<Bytes>,
    ) -> Result<(), HostError> {
        archive::write(self.executor(), container, folder, archive).await
    }

    async fn changes(&self, container: &Container) -> Result<Vec<PathChange>, HostError> {
        archive::changes(self.executor(), container).await
    }

    fn events(&self) -> BoxStream<'static, Event> {
        events::events(self.clone())
    }

    async fn images(&self) -> Result<Vec<Image>, HostError> {
        images::images(self.executor()).await
    }

    fn pull_image(&self, reference: &str, auth: &str) -> BoxStream<'static, PullEvent> {
        let request = PullRequest {
            image: reference.to_owned(),
            auth: credentials(auth),
        };
        images::pull(Arc::clone(&self.member.parts().executor), request)
    }

    async fn remove_image(&self, name: &str) -> Result<(), HostError> {
        match self.executor().remove_image(name).await {
            Ok(()) | Err(executor::Error::NoSuchImage { .. }) => Ok(()),
            Err(error) => Err(failed("removing an image", &error)),
        }
    }

    async fn volumes(&self) -> Result<Vec<NodeVolume>, HostError> {
        let found = self.executor().volumes().await;
        let found = found.map_err(|error| failed("listing volumes", &error))?;
        Ok(found.into_iter().map(images::volume).collect())
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume, HostError> {
        let VolumeCreate {
            name,
            labels,
            driver_opts,
            ..
        } = request;
        let made = self
            .executor()
            .create_volume(&name, &labels, &driver_opts)
            .await;
        made.map(images::volume)
            .map_err(|error| images::volume_error(&error))
    }

    async fn remove_volume(&self, name: &str) -> Result<(), HostError> {
        let removed = self.executor().remove_volume(name).await;
        removed.map_err(|error| images::volume_error(&error))
    }

    async fn disk_usage(&self) -> Result<Sizes, HostError> {
        let measured = self.executor().disk_usage().await;
        let measured = measured.map_err(|error| failed("measuring the disk", &error))?;
        let containers = measured.containers.into_iter();
        Ok(Sizes {
            containers: containers
                .map(|(id, size)| (id.to_string(), size))
                .collect(),
            volumes: measured.volumes,
        })
    }

    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest, HostError> {
        let request = PullRequest {
            image: reference.to_owned(),
            auth: credentials(auth),
        };
        let registries = self.member.parts().options.registries();
        let found = resolve_image(&request, &registries)
            .await
            .map_err(|error| registry_error(reference, &error))?;
        Ok(ImageDigest {
            media_type: found.media_type,
            digest: found.digest,
            size: found.size_bytes,
            platforms: found
                .platforms
                .into_iter()
                .map(|(os, architecture)| Platform { architecture, os })
                .collect(),
        })
    }

    async fn log_in(&self, login: &Login) -> Result<(), HostError> {
        let credentials =
            RegistryCredentials::of_user(login.username.clone(), login.password.clone());
        let registry = login.registry();
        let registries = self.member.parts().options.registries();
        let known = executor::log_in(registry, &credentials, &registries).await;
        known.map_err(|failure| {
            let refusal = if matches!(failure, PullFailure::Unauthorized { .. }) {
                let text = format!("{registry}: unauthorized: incorrect username or password");
                Refusal::new(401, text)
            } else {
                Refusal::new(500, format!("login failed: {failure}"))
            };
            refusal.into()
        })
    }

    async fn measure(&self, metrics: &mut Metrics) -> Result<(), HostError> {
        metrics::add(&self.member, metrics).await
    }

    async fn assigned_networks(&self) -> Result<Vec<Network>, HostError> {
        let (_, networks) = self.assigned();
        Ok(networks.into_values().collect())
    }

    async fn local_networks(&self) -> Result<Vec<LocalNetwork>, HostError> {
        let facts = &self.member.parts().facts;
        let subnet = Subnet {
            address: Ipv4Addr::new(172, 17, 0, 0),
            prefix_len: LOCAL_PREFIX_LEN,
        };
        let network = |name: &str, driver: &str, subnet| LocalNetwork {
            id: facts.network_id(name),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnet,
            created_at: facts.started_at,
            options: BTreeMap::new(),
        };
        Ok(vec![
            network("bridge", "bridge", Some((subnet, LOCAL_GATEWAY))),
            network("host", "host", None),
            network("none", "null", None),
        ])
    }
}

/// Finishes a change of the membership also if the client that asked for it goes away meanwhile. The HTTP server then drops the
/// request, and a change that is dropped half-way would leave half a node.
async fn to_the_end<T: Send + 'static>(
    change: impl Future<Output = Result<T, HostError>> + Send + 'static,
) -> Result<T, HostError> {
    let done = tokio::spawn(change).await;
    done.unwrap_or_else(|error| Err(failed("changing the membership", &error)))
}

pub(super) fn container_id(id: &str) -> Result<ContainerId, HostError> {
    ContainerId::new(id).map_err(|_| Refusal::new(404, format!("No such container: {id}")).into())
}

/// The executor's texts are Docker's.
#[expect(clippy::needless_pass_by_value, reason = "for map_err")]
pub(super) fn container_error(error: executor::Error) -> HostError {
    if matches!(error, executor::Error::NoSuchContainer { .. }) {
        Refusal::new(404, error.to_string()).into()
    } else if matches!(error, executor::Error::StillRunning { .. }) {
        Refusal::new(409, error.to_string()).into()
    } else {
        Refusal::new(500, error.to_string()).into()
    }
}

pub(super) fn registry_error(reference: &str, error: &executor::Error) -> HostError {
    if let executor::Error::NoSuchImage {
        failure: Some(failure),
        ..
    } = error
    {
        if *failure == PullFailure::NotFound {
            return Refusal::new(404, error.to_string()).into();
        }
        if matches!(failure, PullFailure::Unauthorized { .. }) {
            return Refusal::new(401, failure.to_string()).into();
        }
    }
    if matches!(error, executor::Error::InvalidReference { .. }) {
        return Refusal::invalid(format!("invalid reference format: {reference}")).into();
    }
    failed("asking the registry", error)
}
