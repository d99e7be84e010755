//! `maintenance.sock`: a socket beside the Engine API for commands about the agent itself, which
//! only root may send. A client sends one word, shuts its side down and reads the response.

use std::{io, path::Path, sync::Arc, time::Duration};

use swarm_agent_engine_api::Swarm as _;
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::{UnixListener, UnixStream},
    time::timeout,
};
use tracing::warn;

use super::LocalHost;
use crate::{inspect::verify, plugins::ManagedPlugins};

/// Name of the socket in the run directory.
pub(crate) const SOCKET: &str = "maintenance.sock";
/// Compare the kernel's maps with the plan and repair them.
pub(crate) const VERIFY: &str = "verify";
/// The same, with a [`Verification`](swarm_model::agent_call::Verification) as JSON.
pub(crate) const VERIFY_JSON: &str = "verify-json";
/// Rotate the keys of encrypted networks.
pub(crate) const RENEW_KEYS: &str = "renew-keys";
/// Load programs that log the reasons of their decisions.
pub(crate) const ENABLE_LOG: &str = "enable-log";
/// Stop the containers, the plugins and the manager, because the host goes down.
pub(crate) const SHUT_DOWN: &str = "shutdown";
/// Say whether this node can serve the routing mesh.
pub(crate) const CHECK_MESH: &str = "check-mesh";
/// Longest request.
const MAX_REQUEST_BYTES: u64 = 64;
/// How long a client may take to send its word.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// First byte of a response that reports a failure.
const FAILED: u8 = b'!';

/// The agent's response.
#[derive(Debug)]
pub(crate) struct Response {
    /// Whether the request could not be carried out.
    pub(crate) failed: bool,
    /// The result or the error, as it is printed.
    pub(crate) text: String,
}

/// Binds the socket. Only root may connect.
pub(crate) fn bind(path: &Path) -> io::Result<UnixListener> {
    swarm_disk::remove(path)?;
    let listener = UnixListener::bind(path)?;
    std::fs::set_permissions(path, std::os::unix::fs::PermissionsExt::from_mode(0o600))?;
    Ok(listener)
}

/// Serves until dropped.
pub(crate) async fn serve(
    host: LocalHost,
    plugins: Arc<ManagedPlugins>,
    listener: UnixListener,
) -> io::Result<()> {
    loop {
        let (stream, _) = listener.accept().await?;
        let (host, plugins) = (host.clone(), Arc::clone(&plugins));
        tokio::spawn(async move {
            if let Err(error) = respond(&host, &plugins, stream).await {
                warn!(%error, "cannot respond on the maintenance socket");
            }
        });
    }
}

async fn respond(
    host: &LocalHost,
    plugins: &ManagedPlugins,
    mut stream: UnixStream,
) -> io::Result<()> {
    let mut request = String::new();
    let mut word = (&mut stream).take(MAX_REQUEST_BYTES);
    timeout(REQUEST_TIMEOUT, word.read_to_string(&mut request)).await??;
    let text = match execute(host, plugins, &request).await {
        Ok(text) => format!(" {text}"),
        Err(error) => format!("{}{error}\n", char::from(FAILED)),
    };
    stream.write_all(text.as_bytes()).await
}

async fn execute(
    host: &LocalHost,
    plugins: &ManagedPlugins,
    request: &str,
) -> anyhow::Result<String> {
    let member = &host.member;
    Ok(match request {
        VERIFY => verify(&member.plane().await?).await?.to_string(),
        VERIFY_JSON => serde_json::to_string(&verify(&member.plane().await?).await?)? + "\n",
        CHECK_MESH => host
            .check_mesh()
            .map(|()| "OK\n".to_owned())
            .map_err(anyhow::Error::msg)?,
        RENEW_KEYS => member.renew_keys().await?,
        SHUT_DOWN => member
            .shut_down(async {
                // The plugins last, because the containers' volumes need them.
                [host.containers.shut_down().await, plugins.shut_down().await].concat()
            })
            .await
            .map(|()| String::new())?,
        ENABLE_LOG => member
            .plane()
            .await?
            .enable_log()
            .await
            .map(|()| String::new())?,
        other => anyhow::bail!("unknown request {other:?}"),
    })
}

/// Sends a request to the running agent.
pub(crate) async fn send(path: &Path, word: &str) -> io::Result<Response> {
    let mut stream = UnixStream::connect(path).await?;
    stream.write_all(word.as_bytes()).await?;
    stream.shutdown().await?;
    let mut response = String::new();
    stream.read_to_string(&mut response).await?;
    let failed = response.as_bytes().first() == Some(&FAILED);
    let text = response.get(1..).unwrap_or_default().to_owned();
    Ok(Response { failed, text })
}
