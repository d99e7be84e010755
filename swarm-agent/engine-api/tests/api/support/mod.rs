//! An engine for tests: the real server on a real socket over in-memory fakes of the cluster and
//! the host.

pub(crate) mod audit_log;
pub(crate) mod client;
mod fake_agents;
pub(crate) mod fake_builder;
mod fake_calls;
pub(crate) mod fake_control;
pub(crate) mod fake_host;
mod lookups;
pub(crate) mod users;
pub(crate) mod world;

use std::{net::SocketAddr, path::PathBuf, sync::Arc};

use serde_json::{Value, json};
use swarm_agent_engine_api::{Api, Bundle, bind, serve, serve_read_only, serve_tls};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use self::{fake_control::FakeControl, fake_host::FakeHost, world::World};

/// A running engine; the socket goes with it.
pub(crate) struct Engine {
    pub(crate) world: Arc<World>,
    pub(crate) socket: PathBuf,
    pub(crate) read_only: PathBuf,
    pub(crate) tls: SocketAddr,
    /// The prefix of the agent's binary, which has no web page at first.
    pub(crate) directory: tempfile::TempDir,
    shutdown: CancellationToken,
}

impl Engine {
    /// Serves `world`.
    pub(crate) async fn start(world: World) -> Self {
        Self::start_in(world, tempfile::tempdir().unwrap()).await
    }

    /// The same with the files of an earlier agent.
    pub(crate) async fn start_in(world: World, directory: tempfile::TempDir) -> Self {
        let socket = directory.path().join("swarm.sock");
        let world = Arc::new(world);
        audit_log::install();
        let api = Api::new(
            Arc::new(FakeControl(world.clone())),
            Arc::new(FakeHost(world.clone())),
            Arc::new(fake_builder::NoBuilder),
        );
        let bundle = Bundle::of(&directory.path().join("bin/swarm-agent"));
        let api = api.with_page(bundle, directory.path().to_owned());
        let listener = bind(&socket).await.unwrap();
        let shutdown = CancellationToken::new();
        tokio::spawn(serve(listener, api.clone(), shutdown.clone()));
        let port = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let tls = port.local_addr().unwrap();
        tokio::spawn(
            shutdown
                .clone()
                .run_until_cancelled_owned(serve_tls(port, api.clone())),
        );
        let read_only = directory.path().join("read-only.sock");
        let served = serve_read_only(bind(&read_only).await.unwrap(), api);
        tokio::spawn(shutdown.clone().run_until_cancelled_owned(served));
        Self {
            world,
            socket,
            read_only,
            tls,
            directory,
            shutdown,
        }
    }
}

impl Drop for Engine {
    fn drop(&mut self) {
        self.shutdown.cancel();
    }
}

pub(crate) const NO_SWARM: &str = "This node is not a swarm manager. Use \"docker swarm init\" or \"docker swarm join\" to connect this node to swarm and try again.";
pub(crate) const WORKER_TEXT: &str = "This node is not a swarm manager. Worker nodes can't be used to view or modify cluster state. Please run this command on a manager node or promote the current node to a manager.";

pub(crate) fn web(replicas: u64) -> Value {
    json!({
        "Name": "web",
        "TaskTemplate": {"ContainerSpec": {"Image": "busybox:latest", "Init": false, "DNSConfig": {}}},
        "Mode": {"Replicated": {"Replicas": replicas}},
        "EndpointSpec": {"Mode": "vip", "Ports": [{"Protocol": "tcp", "TargetPort": 80, "PublishedPort": 8080, "PublishMode": "ingress"}]},
    })
}

pub(crate) async fn with_web() -> Engine {
    let engine = Engine::start(World::manager()).await;
    let created = engine.post("/services/create", web(2)).await;
    assert_eq!(created.status, 201);
    assert_eq!(created.json()["Warnings"], Value::Null);
    engine
}

pub(crate) fn refused(status: u16, text: &str) -> (u16, String) {
    (status, text.to_owned())
}
