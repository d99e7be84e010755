//! This node in memory.

use std::{collections::BTreeMap, sync::Arc};

use async_trait::async_trait;
use axum::body::Bytes;
use futures::{
    FutureExt as _, StreamExt as _,
    stream::{self, BoxStream},
};
use serde_json::json;
use swarm_agent_engine_api::{
    ExecSession, FileStream, Host, HostError, HostInit, HostJoin, HostRestore, LogStream, PullEvent,
};
use swarm_api::{
    Refusal,
    container::{
        Container,
        archive::{self, PathChange, PathStat},
        exec::ExecCreate,
        stats::{Top, Usage},
    },
    image::{Image, ImageDigest, login::Login, pull::LayerStep},
    logs::{LogLine, LogQuery, LogSource},
    network::local::LocalNetwork,
    swarm::address::InterfaceAddress,
    system::{
        disk_usage::Sizes,
        events::Event,
        facts::{HostFacts, Membership, MembershipState},
        metrics::{Kind, Metrics},
    },
    volume::{NodeVolume, VolumeCreate},
};
use swarm_core::{
    id::NodeId,
    lock::SecretKey,
    model::{Labels, Network, Platform, Subnet},
    time::Timestamp,
};

use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::world::{MANAGER, WORKER_TOKEN, World};

pub(crate) struct FakeHost(pub(crate) Arc<World>);

type Result<T> = core::result::Result<T, HostError>;

impl FakeHost {
    fn asked(&self, what: String) {
        self.0.lock().asked.push(what);
    }
}

#[async_trait]
impl Host for FakeHost {
    async fn facts(&self) -> HostFacts {
        HostFacts {
            id: "b15617a1-499f-4152-a3b2-d87c1a1b4932".to_owned(),
            hostname: "refnode2".to_owned(),
            agent_version: "0.1.0".to_owned(),
            kernel_version: "6.18.44".to_owned(),
            operating_system: "Debian GNU/Linux".to_owned(),
            architecture: "x86_64".to_owned(),
            cpus: 2,
            memory_bytes: 25_276_510_208,
            state_dir: "/var/lib/swarm".to_owned(),
            storage_driver: "overlayfs".to_owned(),
            containerd_version: "1.6.20".to_owned(),
            cgroup_version: "2".to_owned(),
            insecure_registries: vec!["127.0.0.1:5000".to_owned()],
            ..HostFacts::default()
        }
    }

    async fn membership(&self) -> Membership {
        self.0.lock().membership.clone()
    }

    async fn addresses(&self) -> Result<Vec<InterfaceAddress>> {
        Ok(vec![InterfaceAddress {
            interface: "eth0".to_owned(),
            address: "10.99.0.12".parse().unwrap(),
        }])
    }

    async fn init(&self, request: HostInit) -> Result<NodeId> {
        self.asked(format!("init {} on {}", request.advertise, request.listen));
        self.0.lock().become_manager();
        Ok(MANAGER.parse().unwrap())
    }

    async fn join(&self, request: HostJoin) -> Result<()> {
        if request.token != WORKER_TOKEN {
            return Err(Refusal::new(500, "invalid join token").into());
        }
        self.asked(format!("join {:?}", request.remotes));
        let worker = World::worker();
        self.0.lock().membership = worker.lock().membership.clone();
        Ok(())
    }

    async fn rejoin(&self, _request: HostJoin) -> Result<()> {
        Err(HostError::AlreadyMember)
    }

    async fn backup(&self, key: &SecretKey) -> Result<FileStream> {
        Ok(stream::iter([Ok(Bytes::from(key.to_human()))]).boxed())
    }

    async fn restore(
        &self,
        request: HostRestore,
        _backup: mpsc::Receiver<Bytes>,
    ) -> Result<NodeId> {
        self.asked(format!("restore {}", request.advertise));
        self.0.lock().become_manager();
        Ok(MANAGER.parse().unwrap())
    }

    async fn unlock(&self, key: &SecretKey) -> Result<()> {
        self.asked("unlock".to_owned());
        let mut state = self.0.lock();
        if state.unlock_key.as_ref() != Some(key) {
            let text = "swarm could not be unlocked: invalid key provided";
            return Err(Refusal::new(401, text).into());
        }
        state.membership.state = MembershipState::Active;
        state.membership.control_available = true;
        Ok(())
    }

    async fn leave(&self) -> Result<()> {
        self.asked("leave".to_owned());
        self.0.lock().membership = Membership::default();
        Ok(())
    }

    async fn containers(&self) -> Result<Vec<Container>> {
        let state = self.0.lock();
        if state.containers_fail {
            return Err(HostError::Failed {
                what: "cannot list containers".to_owned(),
                reason: "connection refused".to_owned(),
            });
        }
        Ok(state.containers())
    }

    async fn container_logs(&self, id: &str, query: LogQuery) -> Result<LogStream> {
        self.asked(format!("logs of {} follow={}", &id[..12], query.follow));
        let own = |line: &LogLine| LogLine {
            origin: None,
            ..line.clone()
        };
        let log = self.0.lock().log.clone();
        let lines: Vec<_> = log
            .iter()
            .filter(|line| query.wants(line.source, line.timestamp))
            .map(own)
            .collect();
        Ok(stream::iter(lines).map(Ok).boxed())
    }

    async fn stop_container(&self, id: &str, seconds: Option<u64>) -> Result<()> {
        self.asked(format!("stop {} {seconds:?}", &id[..12]));
        Ok(())
    }

    async fn kill_container(&self, id: &str, signal: &str) -> Result<()> {
        self.asked(format!("kill {} {signal}", &id[..12]));
        Ok(())
    }

    async fn wait_container(&self, _id: &str) -> Result<i64> {
        Ok(3)
    }

    async fn remove_container(&self, id: &str, force: bool) -> Result<()> {
        assert!(force, "all containers run");
        let is_it = |status: &swarm_core::model::ContainerStatus| status.container_id == id;
        self.0
            .lock()
            .tasks
            .retain(|_, task| !task.status.container.as_ref().is_some_and(is_it));
        Ok(())
    }

    async fn images(&self) -> Result<Vec<Image>> {
        Ok(vec![Image {
            id: "sha256:2414600c5d61".to_owned(),
            tags: vec!["busybox:latest".to_owned()],
            digests: Vec::new(),
            created_at: Timestamp(0),
            size: 1_000_000,
            labels: Labels::new(),
            layers: vec![("sha256:aa".to_owned(), 1_000_000)],
            configuration: json!({"os": "linux", "config": {"Cmd": ["sh"]}}),
        }])
    }

    /// Containers use a quarter of their memory, and one more second of processor time with every measurement.
    async fn container_usage(&self, _id: &str) -> Result<Usage> {
        let mut world = self.0.lock();
        world.measured += 1;
        let mut usage = Usage::default();
        usage.cpu.cpu_usage.total_usage = world.measured * 1_000_000_000;
        usage.cpu.system_cpu_usage = world.measured * 4_000_000_000;
        usage.cpu.online_cpus = 2;
        usage.memory.usage = 1 << 20;
        usage.memory.limit = 4 << 20;
        usage.pids.current = 7;
        Ok(usage)
    }

    async fn processes(&self, _id: &str, arguments: &str) -> Result<Top> {
        let printed = format!("PID COMMAND\n4711 ps {arguments}\n1 init\n");
        Ok(Top::from_ps(&printed, &[4711]).unwrap())
    }

    /// Commands print themselves, then their input.
    async fn exec(&self, _id: &str, request: ExecCreate) -> Result<ExecSession> {
        if request.cmd[0] == "nosuch" {
            return Err(HostError::CannotExecute {
                code: 127,
                reason:
                    "OCI runtime exec failed: exec: \"nosuch\": executable file not found in $PATH"
                        .to_owned(),
            });
        }
        let (sender, receiver) = mpsc::channel::<Bytes>(8);
        let words = Bytes::from(format!("{}\n", request.cmd.join(" ")));
        let said = stream::iter([(LogSource::Stdout, words)]);
        let input = request.attach_stdin.then_some(sender);
        let echo = ReceiverStream::new(receiver).map(|bytes| (LogSource::Stderr, bytes));
        Ok(ExecSession {
            pid: 4712,
            output: said.chain(echo).boxed(),
            exit: std::future::ready(Some(3)).boxed(),
            input,
            resize: None,
        })
    }

    /// Every container has one file.
    async fn path_stat(&self, container: &Container, path: &str) -> Result<PathStat> {
        match path {
            "/etc/hosts" => Ok(PathStat::new(
                path,
                9,
                0o100_644,
                Timestamp(1),
                String::new(),
            )),
            "/" | "/tmp" => Ok(PathStat::new(
                path,
                0,
                0o040_755,
                Timestamp(1),
                String::new(),
            )),
            _ => Err(archive::no_such_path(path, container).into()),
        }
    }

    async fn read_files(
        &self,
        container: &Container,
        path: &str,
    ) -> Result<(PathStat, FileStream)> {
        let stat = self.path_stat(container, path).await?;
        let content = stream::iter([Ok(Bytes::from("an archive"))]);
        Ok((stat, content.boxed()))
    }

    async fn write_files(
        &self,
        _container: &Container,
        folder: &str,
        mut archive: mpsc::Receiver<Bytes>,
    ) -> Result<()> {
        let mut received = 0;
        while let Some(piece) = archive.recv().await {
            received += piece.len();
        }
        self.asked(format!("unpack {received} bytes into {folder}"));
        Ok(())
    }

    async fn changes(&self, _container: &Container) -> Result<Vec<PathChange>> {
        let path = "/tmp/new".to_owned();
        Ok(vec![PathChange { path, kind: 1 }])
    }

    fn events(&self) -> BoxStream<'static, Event> {
        stream::pending().boxed()
    }

    fn pull_image(&self, reference: &str, _auth: &str) -> BoxStream<'static, PullEvent> {
        self.asked(format!("pull {reference}"));
        if reference.contains("nosuch") {
            let error = Refusal::new(404, format!("No such image: {reference}"));
            return stream::iter([PullEvent::Failed(error.into())]).boxed();
        }
        let layer = |step| PullEvent::Layer(format!("sha256:{}", "ab".repeat(32)), step);
        let done = PullEvent::Done {
            digest: format!("sha256:{}", "cd".repeat(32)),
            is_new: true,
        };
        stream::iter([layer(LayerStep::Complete), done]).boxed()
    }

    async fn remove_image(&self, name: &str) -> Result<()> {
        self.asked(format!("remove image {name}"));
        Ok(())
    }

    async fn volumes(&self) -> Result<Vec<NodeVolume>> {
        Ok(self.0.lock().volumes.clone())
    }

    async fn create_volume(&self, request: VolumeCreate) -> Result<NodeVolume> {
        let volume = NodeVolume {
            mountpoint: format!("/var/lib/swarm/volumes/{}/_data", request.name),
            name: request.name,
            labels: request.labels,
            options: request.driver_opts,
            created_at: Timestamp(1_795_359_157_000_000_000),
        };
        self.0.lock().volumes.push(volume.clone());
        Ok(volume)
    }

    async fn remove_volume(&self, name: &str) -> Result<()> {
        self.0.lock().volumes.retain(|volume| volume.name != name);
        Ok(())
    }

    async fn disk_usage(&self) -> Result<Sizes> {
        let volumes = self.0.lock().volumes.clone().into_iter();
        Ok(Sizes {
            containers: BTreeMap::new(),
            volumes: volumes.map(|volume| (volume.name, 2_000_000)).collect(),
        })
    }

    async fn image_digest(&self, reference: &str, auth: &str) -> Result<ImageDigest> {
        self.asked(format!("digest of {reference} auth={auth}"));
        if reference.starts_with("nosuch") {
            return Err(Refusal::new(404, format!("No such image: {reference}")).into());
        }
        if reference.starts_with("unreachable") {
            return Err(HostError::Failed {
                what: "cannot ask the registry".to_owned(),
                reason: "connection refused".to_owned(),
            });
        }
        Ok(ImageDigest {
            media_type: "application/vnd.oci.image.manifest.v1+json".to_owned(),
            digest: format!("sha256:{}", "ab".repeat(32)),
            size: 610,
            platforms: vec![Platform {
                architecture: "amd64".to_owned(),
                os: "linux".to_owned(),
            }],
        })
    }

    async fn log_in(&self, login: &Login) -> Result<()> {
        if login.password == "right" {
            return Ok(());
        }
        let text = format!("{} does not know {}", login.registry(), login.username);
        Err(Refusal::new(401, text).into())
    }

    async fn assigned_networks(&self) -> Result<Vec<Network>> {
        Ok(self.0.lock().networks.values().cloned().collect())
    }

    async fn local_networks(&self) -> Result<Vec<LocalNetwork>> {
        let network = |id: &str, name: &str, driver: &str, subnet| LocalNetwork {
            id: id.repeat(32),
            name: name.to_owned(),
            driver: driver.to_owned(),
            subnet,
            created_at: Timestamp(1_795_359_157_000_000_000),
            options: BTreeMap::new(),
        };
        let subnet = Subnet {
            address: [172, 17, 0, 0].into(),
            prefix_len: 16,
        };
        Ok(vec![
            network(
                "b9",
                "bridge",
                "bridge",
                Some((subnet, [172, 17, 0, 1].into())),
            ),
            network("c8", "host", "host", None),
            network("b0", "none", "null", None),
        ])
    }

    async fn measure(&self, metrics: &mut Metrics) -> Result<()> {
        metrics.one(Kind::Gauge, "fake", "Of this node alone", 7);
        Ok(())
    }
}
