//! The standby resolver's process.

use std::{collections::BTreeMap, fs, io, os::fd::OwnedFd, path::Path, sync::Arc};

use futures::future::join_all;
use swarm_agent_net::{
    NetnsDir,
    dns::{Resolver, Sockets},
};
use tokio::net::UnixListener;
use tracing::{info, warn};

use super::{
    ResolverState,
    channel::{self, Inherited},
    dismiss, dismissal_socket, handover_socket, names_dir,
};
use crate::{config::Options, network::datapath::Domains};

/// Holds the sockets that its agent passes until that has ended, and then serves on them until the
/// next agent dismisses it.
pub(crate) fn run(options: &Options) -> anyhow::Result<()> {
    // The next agent may connect before this process has seen the end of its own.
    let handover = channel::listen(&handover_socket(&options.run_dir))?;
    let inherited = channel::receive_all(io::stdin());
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    runtime.block_on(take_over(options, inherited, handover))
}

async fn take_over(
    options: &Options,
    inherited: Inherited,
    handover: OwnedFd,
) -> anyhow::Result<()> {
    let states = read(&names_dir(&options.run_dir));
    if states.is_empty() {
        return Ok(()); // the agent has ended before it had a container
    }
    let namespaces = NetnsDir::open(options.namespaces_dir())?;
    let resolvers = start_resolvers(&namespaces, states, inherited, Domains::open(options)).await;
    // An earlier standby is there if the agent was killed before it could dismiss it.
    let socket = dismissal_socket(&options.run_dir);
    dismiss(&socket).await?;
    swarm_disk::remove(&socket)?;
    if resolvers.is_empty() {
        return Ok(()); // the host may have left the swarm
    }
    let (dismissal, handover) = (
        UnixListener::bind(&socket)?,
        UnixListener::from_std(handover.into())?,
    );
    info!(tasks = resolvers.len(), "serving DNS while no agent runs");
    let dismissed = loop {
        tokio::select! {
            dismissed = dismissal.accept() => break dismissed?,
            agent = handover.accept() => {
                if let Err(error) = agent.and_then(|(agent, _)| hand_over(agent, &resolvers)) {
                    warn!(%error, "cannot pass the resolvers' sockets to the next agent");
                }
            }
        }
    };
    swarm_disk::remove(&socket)?;
    join_all(resolvers.into_values().map(Resolver::drain)).await;
    // Its end tells the agent that this process reads no query any more.
    drop(dismissed);
    Ok(())
}

fn hand_over(
    agent: tokio::net::UnixStream,
    resolvers: &BTreeMap<String, Resolver>,
) -> io::Result<()> {
    let agent = agent.into_std()?;
    agent.set_nonblocking(false)?;
    agent.set_write_timeout(Some(super::EXIT_TIMEOUT))?;
    (resolvers.iter())
        .try_for_each(|(name, it)| channel::send(&agent, name, &it.sockets().descriptors()))
}

/// What the agents have saved, by namespace. A file that was being written has another name.
fn read(directory: &Path) -> BTreeMap<String, ResolverState> {
    let files = fs::read_dir(directory).into_iter().flatten().flatten();
    let states = files.filter_map(|file| {
        let state = serde_json::from_slice(&fs::read(file.path()).ok()?).ok()?;
        Some((file.file_name().into_string().ok()?, state))
    });
    states.collect()
}

async fn start_resolvers(
    namespaces: &NetnsDir,
    states: BTreeMap<String, ResolverState>,
    mut inherited: Inherited,
    domains: Domains,
) -> BTreeMap<String, Resolver> {
    let (mut resolvers, domains) = (BTreeMap::new(), Arc::new(domains));
    for (name, ResolverState { servers, names }) in states {
        // A task may have ended in the last moments of the agent.
        let Ok(Some(namespace)) = namespaces.find(&name) else {
            continue;
        };
        match Sockets::open(&namespace, inherited.remove(&name)).await {
            Ok(sockets) => {
                let policy = Arc::clone(&domains);
                resolvers.insert(
                    name,
                    Resolver::start(sockets, namespace, names, servers, policy),
                );
            }
            Err(error) => warn!(name, %error, "cannot open a task's resolver"),
        }
    }
    resolvers
}
