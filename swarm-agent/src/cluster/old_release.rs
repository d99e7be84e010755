//! The start of an agent on a host whose data path is of a release below the floor. The agent exits
//! before it has changed anything, and the host's containers run on.

use swarm_agent_session::announce_start_once;
use tracing::debug;

use crate::{cluster::node_key::NodeKey, config::Options, state::StateDir};

/// Fails on such a host, after a sign of life to the managers. The service manager starts the agent
/// again and again, so they do not replace tasks that still run here.
pub(crate) async fn refuse(options: &Options) -> anyhow::Result<()> {
    let Err(refusal) = swarm_agent_datapath::check_pins(&options.bpffs) else {
        return Ok(());
    };
    if let Err(error) = send_sign_of_life(options).await {
        debug!(%error, "cannot report to the managers that this host is alive");
    }
    Err(refusal.into())
}

async fn send_sign_of_life(options: &Options) -> anyhow::Result<()> {
    let Some(node) = StateDir::at(&options.state_dir).node()? else {
        return Ok(());
    };
    let (identity, _ca_pem) = NodeKey::new(options.certificates_dir()).identity()?;

    let managers = node.managers.iter().map(|manager| manager.addr).collect();
    announce_start_once(managers, &identity).await;
    Ok(())
}
