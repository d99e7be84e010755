//! Runs the agent: checks that it can work on this host, continues the node of an earlier agent,
//! and serves the Engine API until SIGTERM or SIGINT. Containers, packets and the manager go on
//! without the agent.

use std::{net::SocketAddr, sync::Arc, time::Duration};

use anyhow::{Context, bail};
use nix::unistd::Uid;
use sd_notify::NotifyState;
use swarm_agent_engine_api::Bundle;
use swarm_agent_net::Netlink;
use tokio::{
    net::TcpListener,
    signal::unix::{SignalKind, signal},
    time::Instant,
};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    api_socket::Claim,
    cluster::manager_process::command_line::ManagerCommandLine,
    cluster::{context::Parts, node_key::NodeKey, old_release},
    config::{Options, containers::connect_containerd},
    engine::{Installed, LocalHost},
    host::{facts::HostFacts, health},
    network::{Network, dns_standby::Standby},
    plugins::ManagedPlugins,
    state::{StateDir, make_dir},
};

/// Why the agent has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Ended {
    /// By a signal.
    Signal,
    /// The node has another address or data path port, with which an agent has to start.
    AddressChanged,
}

/// A tested kernel gets no trial load, which would delay every start.
fn check_kernel(options: &Options) -> anyhow::Result<()> {
    let probe = swarm_agent_datapath::probe(&options.bpffs);
    probe.require_capabilities()?;
    if let Some(warning) = probe.untested() {
        swarm_agent_datapath::try_programs(&probe)?;
        tracing::warn!("{warning}");
    }
    Ok(())
}

/// The checks also run outside of a swarm, so that a node's first session has their findings.
fn watch_health(parts: &Parts) {
    let directories = health::Directories {
        state: parts.options.state_dir.clone(),
        manager: parts.options.manager_state_dir(),
        containers: parts.options.containers_dir(),
        run: parts.options.run_dir.clone(),
        of_containerd: Vec::new(),
    };
    let findings = parts.network.plane().findings().clone();
    let checks = health::run(findings, Arc::clone(&parts.executor), directories);
    swarm_loops::spawn_until("health", std::future::pending(), checks);
}

/// Serves until SIGTERM or SIGINT, or until the host has another address.
pub(crate) async fn serve(options: Options) -> anyhow::Result<Ended> {
    if !Uid::effective().is_root() {
        bail!(
            "swarm-agent must be run as root: it loads eBPF programs and makes network namespaces"
        );
    }
    // Fails only if a provider is installed already, which is as good.
    drop(swarm_http::crypto_provider().install_default());
    old_release::refuse(&options).await?;
    check_kernel(&options)?;
    // Before anything is taken from an agent that runs here.
    let claim = Claim::take(&options)?;
    crate::host::freezer::thaw(&options.run_dir)
        .context("thawing the containers of a standby copy")?;
    let plugins = options.plugins.registry();
    // Before anything is written: without containerd the agent ends and leaves the host as it was.
    let executor = connect_containerd(&options, plugins.clone()).await?;
    let metrics = listen(options.metrics_addr, "metrics", "--metrics-addr").await?;
    let tls = listen(options.tls_addr, "the Engine API", "--tls-addr").await?;
    let tls_address = tls.as_ref().map(TcpListener::local_addr).transpose()?;
    let state = StateDir::open(&options.state_dir)?;
    make_dir(&options.run_dir, 0o711)?;
    let (socket, listeners) = (options.api_socket(), claim.open(&options).await?);
    let netlink = Netlink::open()?;
    let standby = Standby::start(&options);
    let network = Network::new(&options, netlink.clone(), standby, plugins.clone())?;
    swarm_loops::spawn("plugin-discovery", plugins.clone().follow());
    let runner = executor.plugin_runner()?;
    let parts = Parts {
        facts: HostFacts::read(&options).context("reading this host's facts")?,
        plugins,
        netlink,
        network: Arc::new(network),
        executor: Arc::new(executor),
        key: NodeKey::new(options.certificates_dir()),
        moved: CancellationToken::new(),
        state,
        options,
    };
    let (moved, network) = (parts.moved.clone(), Arc::clone(&parts.network));
    let maintenance = parts.options.run_dir.join(crate::engine::admin::SOCKET);
    // Before the containers, whose volumes need them.
    let directory = std::path::absolute(parts.options.state_dir.join("plugins"))?;
    let (callable, executor) = (parts.plugins.clone(), Arc::clone(&parts.executor));
    let networks = Arc::clone(parts.network.plugins());
    let managed = ManagedPlugins::resume(directory, runner, callable, executor, networks).await;
    let state_dir = parts.options.state_dir.clone();
    let command_line = Arc::new(ManagerCommandLine::new(&parts.options));
    watch_health(&parts);
    let host = LocalHost::resume(parts).await?;
    let maintenance = crate::engine::admin::bind(&maintenance)?;
    info!(socket = %socket.display(), "serving the Engine API");
    let shutdown = CancellationToken::new();
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    if let Err(error) = sd_notify::notify(&[NotifyState::Ready]) {
        warn!(%error, "cannot notify systemd that the agent is ready");
    }
    let api = crate::engine::api(host.clone()).with_tls_address(tls_address);
    let api = api.with_command_line(command_line);
    let api = api.with_plugins(Arc::new(Installed(Arc::clone(&managed))));
    let api = api.with_page(Bundle::of(&std::env::current_exe()?), state_dir);
    tokio::select! {
    () = swarm_agent_engine_api::serve(listeners.main, api.clone(), shutdown.clone()) => {}
    never = crate::engine::serve_tls(api.clone(), tls) => match never {},
    never = swarm_agent_engine_api::serve_read_only(listeners.read_only, api.clone()) => match never {},
    ended = crate::engine::serve_metrics(api, metrics) => ended?,
    ended = crate::engine::admin::serve(host, managed, maintenance) => ended?,
    () = return_memory() => {}
    () = feed_watchdog() => {}
    () = moved.cancelled() => return Ok(Ended::AddressChanged),
    _ = terminate.recv() => info!("SIGTERM: exiting; tasks and the manager keep running"),
    _ = interrupt.recv() => info!("interrupted: exiting; tasks and the manager keep running"),
    }
    network.hand_over_resolvers().await;
    Ok(Ended::Signal)
}

/// Has systemd restart an agent that is stalled, if the unit has `WatchdogSec`.
async fn feed_watchdog() {
    let Some(limit) = sd_notify::watchdog_enabled() else {
        return std::future::pending().await;
    };
    loop {
        // A task of its own shows that the runtime's workers get on too.
        let pause = swarm_loops::spawn("watchdog", tokio::time::sleep(limit / 4));
        if pause.await.is_ok()
            && let Err(error) = sd_notify::notify(&[NotifyState::Watchdog])
        {
            warn!(%error, "cannot notify systemd's watchdog; it may restart the agent");
        }
    }
}

/// Returns memory that is not used any more to the system. The C library keeps what a thread has
/// freed, after the start two thirds of all.
async fn return_memory() {
    const PERIOD: Duration = Duration::from_secs(10);
    let mut next = tokio::time::interval_at(Instant::now() + PERIOD, PERIOD);
    loop {
        next.tick().await;
        #[cfg(target_env = "gnu")]
        #[expect(unsafe_code, reason = "a function of the C library")]
        // SAFETY: may be called at any time, from any thread (malloc_trim(3)).
        unsafe {
            libc::malloc_trim(0);
        }
    }
}

/// After it has freed one large block, as when programs are loaded, the C library would keep twice
/// as much at the end of each thread's heap, where [`return_memory`] does not reach. Fixed limits
/// switch that off (mallopt(3), `M_MMAP_THRESHOLD`).
pub(crate) fn limit_kept_memory() {
    #[cfg(target_env = "gnu")]
    for (limit, bytes) in [
        (libc::M_TRIM_THRESHOLD, 1 << 19),
        (libc::M_MMAP_THRESHOLD, 1 << 20),
    ] {
        #[expect(unsafe_code, reason = "a function of the C library")]
        // SAFETY: takes no pointers, and is called before any other thread exists.
        unsafe {
            libc::mallopt(limit, bytes);
        }
    }
}

async fn listen(
    address: Option<SocketAddr>,
    what: &str,
    option: &str,
) -> anyhow::Result<Option<TcpListener>> {
    let Some(address) = address else {
        return Ok(None);
    };
    let listener = TcpListener::bind(address).await;
    listener
        .map(Some)
        .with_context(|| format!("cannot serve {what} on {address} ({option})"))
}
