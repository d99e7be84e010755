//! Connects the steps of builds to the network `bridge`. `buildkitd` makes a network namespace and
//! runs CNI plugins for it. Those are links to the agent's binary, which pass the request on to the
//! running agent: one line `COMMAND ID NAMESPACE`, to which the reply is `OK` or an error.

use std::{
    collections::BTreeSet,
    env,
    io::{self, Read as _, Write as _},
    net::Shutdown,
    os::unix::{fs::symlink, net},
    path::Path,
    process::ExitCode,
    sync::Arc,
    time::Duration,
};

use serde_json::{Value, json};
use swarm_disk::Survives;
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::{UnixListener, UnixStream},
    time::timeout,
};

use super::config::{DaemonConfig, make_private_dir};
use crate::node::Node;

const BRIDGE: &str = "swarm-bridge";
/// BuildKit always runs this plugin. It has nothing to do, because the other one brings `lo` up.
const LOOPBACK: &str = "loopback";
const VERSION: &str = "0.4.0";
/// CNI leaves the codes from 100 on to plugins.
const ERROR_CODE: u32 = 100;
const OK: &str = "OK";
const MAX_REQUEST_BYTES: u64 = 8192;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);

/// Runs this process as a CNI plugin, if it was started as one.
pub fn cni_plugin_main() -> Option<ExitCode> {
    let command = env::var("CNI_COMMAND").ok()?;
    let program = env::args_os().next()?;
    let name = Path::new(&program).file_name()?;
    if name != BRIDGE && name != LOOPBACK {
        return None;
    }
    let config: Value = serde_json::from_reader(io::stdin()).unwrap_or_default();
    let version = config["cniVersion"].as_str().unwrap_or(VERSION);
    let done = match (command.as_str(), config["socket"].as_str()) {
        ("ADD" | "DEL", Some(socket)) => ask_agent(socket, &command),
        _ => Ok(()),
    };
    let output = match &done {
        Ok(()) => json!({"cniVersion": version, "supportedVersions": ["0.3.1", VERSION]}),
        Err(error) => json!({"cniVersion": version, "code": ERROR_CODE, "msg": error.to_string()}),
    };
    let printed = writeln!(io::stdout(), "{output}");
    Some(ExitCode::from(u8::from(done.and(printed).is_err())))
}

fn ask_agent(socket: &str, command: &str) -> io::Result<()> {
    let [id, namespace] = ["CNI_CONTAINERID", "CNI_NETNS"].map(env::var);
    let (id, namespace) = (id.unwrap_or_default(), namespace.unwrap_or_default());
    let mut agent = net::UnixStream::connect(socket)?;
    write!(agent, "{command} {id} {namespace}")?;
    agent.shutdown(Shutdown::Write)?;
    let mut reply = String::new();
    agent.read_to_string(&mut reply)?;
    match reply.as_str() {
        OK => Ok(()),
        "" => Err(io::Error::other("the agent has ended")),
        _ => Err(io::Error::other(reply)),
    }
}

/// The agent's side.
pub(super) struct Server {
    listener: UnixListener,
    node: Arc<dyn Node>,
    connected: BTreeSet<String>,
}

impl Server {
    /// Writes the plugins and their configuration.
    pub(super) fn open(config: &DaemonConfig, node: Arc<dyn Node>) -> io::Result<Self> {
        let directory = config.cni_dir();
        make_private_dir(&directory)?;
        for plugin in [BRIDGE, LOOPBACK].map(|name| directory.join(name)) {
            swarm_disk::remove(&plugin)?;
            // Leads to the running binary even after an upgrade has replaced its file.
            symlink(format!("/proc/{}/exe", std::process::id()), plugin)?;
        }
        let socket = directory.join("agent.sock");
        let network = json!({
            "cniVersion": VERSION,
            "name": "bridge",
            "type": BRIDGE,
            "socket": socket.to_string_lossy(),
        });
        let text = network.to_string();
        swarm_disk::replace(&config.cni_file(), text.as_bytes(), 0o600, Survives::Crash)?;
        swarm_disk::remove(&socket)?;
        Ok(Self {
            listener: UnixListener::bind(socket)?,
            node,
            connected: BTreeSet::new(),
        })
    }

    /// Serves one request at a time until `end`, and then disconnects the steps that are left.
    pub(super) async fn serve_until<T>(mut self, end: impl Future<Output = T>) -> T {
        let mut end = std::pin::pin!(end);
        let ended = loop {
            let accepted = tokio::select! {
                ended = &mut end => break ended,
                accepted = self.listener.accept() => accepted,
            };
            let responded = match accepted {
                Ok((stream, _)) => self.respond(stream).await,
                Err(error) => Err(error),
            };
            if let Err(error) = responded {
                tracing::warn!(%error, "cannot respond to the CNI plugin of a build step");
            }
        };
        for id in &self.connected {
            if let Err(error) = self.node.disconnect_step(id).await {
                tracing::warn!(%error, step = id, "cannot disconnect a build step");
            }
        }
        ended
    }

    async fn respond(&mut self, mut stream: UnixStream) -> io::Result<()> {
        let mut request = String::new();
        let mut line = (&mut stream).take(MAX_REQUEST_BYTES);
        timeout(REQUEST_TIMEOUT, line.read_to_string(&mut request)).await??;
        let words: Vec<&str> = request.splitn(3, ' ').collect();
        let done = match words[..] {
            ["ADD", id, namespace] => {
                self.connected.insert(id.to_owned());
                self.node.connect_step(id, Path::new(namespace)).await
            }
            ["DEL", id, _] if self.connected.remove(id) => self.node.disconnect_step(id).await,
            ["DEL", ..] => Ok(()),
            _ => return Err(io::Error::other("invalid request")),
        };
        let reply = done.map_or_else(|error| error.to_string(), |()| OK.to_owned());
        stream.write_all(reply.as_bytes()).await
    }
}
