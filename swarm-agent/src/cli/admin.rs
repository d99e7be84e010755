//! The client of `maintenance.sock`, for the commands that need the running agent.

use anyhow::{Context as _, ensure};

use super::output::put;
use crate::{config::Options, engine::admin};

/// Sends a request to the running agent and prints its response.
pub(crate) fn request(options: &Options, request: &str) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let socket = options.run_dir.join(admin::SOCKET);
    let response = runtime
        .block_on(admin::send(&socket, request))
        .with_context(|| format!("is the agent running? Its socket is {}", socket.display()))?;
    put(&response.text)?;
    ensure!(!response.failed, "the request to the agent failed");
    Ok(())
}
