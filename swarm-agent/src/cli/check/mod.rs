//! `swarm-agent check`: gathers facts about the host and prints what
//! [`swarm_agent_core::host_check`] finds. It works with or without a running agent.

mod options;

use std::{
    fs,
    io::{self, Write as _},
    net::{IpAddr, Ipv4Addr, TcpListener},
    os::unix::net::UnixStream,
    time::Duration,
};

use anyhow::ensure;
use clap::ArgMatches;
use containerd_client::services::v1::version_client::VersionClient;
use swarm_agent_core::host_check::{
    Finding, Host, Interface, Kernel, Verdict, findings, of_firewall,
};
use swarm_agent_core::host_firewall::Firewall;
use swarm_agent_datapath::{
    IngressHook, has_large_receive_offload, ignores_udp_ports, probe, try_programs, xdp_nics,
};
use swarm_agent_net::{Netlink, netlink::link::Link, sandbox::is_overlay_interface, vxlan};
use swarm_model::{
    assignments::Assignment,
    exposure,
    types::{DEFAULT_DATA_PATH_PORT, HeldPort, INGRESS_SUBNET, Protocol, Subnet, tunnel_ports},
};
use tabwriter::TabWriter;
use tokio::time::timeout;

use crate::{
    cli::output::put,
    config::Options,
    host::{firewall, interfaces, route, rules},
    restic::{self, ResticError},
    state::{NodeState, StateDir},
};

/// Where managers listen unless `--listen-addr` says otherwise.
const MANAGER_PORT: u16 = 2377;
/// How long containerd may take to report its version.
const CONTAINERD_TIMEOUT: Duration = Duration::from_secs(10);

/// Prints the table. Fails if the host cannot be a node.
pub(crate) fn run(flags: &ArgMatches) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_all()
        .build()?;
    let (options, of_options) = options::of_unit(flags)?;
    let mut findings = findings(&runtime.block_on(gather(&options))?);
    let dump = runtime.block_on(firewall::dump())?;
    findings.push(of_firewall(&Firewall::new(&dump)));
    findings.push(of_restic(&options));
    findings.extend(of_options);
    put(table(&findings)?)?;
    let is_fit = findings.iter().all(|it| it.verdict != Verdict::Failure);
    ensure!(
        is_fit,
        "this host cannot be a node yet: see the rows with FAIL"
    );
    Ok(())
}

/// restic is optional, so only one that cannot be used gets a warning.
fn of_restic(options: &Options) -> Finding {
    let advice = format!("for off-site backups, {}", restic::ADVICE);
    let (verdict, found, advice) = match restic::version(&options.restic_path) {
        Ok(version) => (Verdict::Ok, format!("restic {version}"), String::new()),
        Err(error @ ResticError::Missing) => (Verdict::Ok, error.to_string(), advice),
        Err(error) => (
            Verdict::Warning,
            format!("{:#}", anyhow::Error::new(error)),
            advice,
        ),
    };
    Finding {
        subject: "backups",
        verdict,
        found,
        advice,
    }
}

fn table(findings: &[Finding]) -> anyhow::Result<String> {
    let mut table = TabWriter::new(Vec::new()).padding(3);
    writeln!(table, "CHECK\tRESULT\tFOUND")?;
    for finding in findings {
        let result = match finding.verdict {
            Verdict::Ok => "ok",
            Verdict::Warning => "warn",
            Verdict::Failure => "FAIL",
        };
        writeln!(table, "{}\t{result}\t{}", finding.subject, finding.found)?;
        if !finding.advice.is_empty() {
            writeln!(table, "\t\t-> {}", finding.advice)?;
        }
    }
    Ok(String::from_utf8(table.into_inner()?)?)
}

async fn gather(options: &Options) -> anyhow::Result<Host> {
    let netlink = Netlink::open()?;
    let links = netlink.links().await?;
    let state = StateDir::at(&options.state_dir);
    let node = state.node().ok().flatten();
    let underlay = underlay(&netlink, node.as_ref()).await?;
    let own = links
        .iter()
        .filter(|link| !is_overlay_interface(&link.name));
    let kernel = probe(&options.bpffs);
    Ok(Host {
        kernel: match try_programs(&kernel) {
            Ok(()) => kernel
                .untested()
                .map_or_else(|| Kernel::Tested(kernel.kernel.clone()), Kernel::Untested),
            Err(problem) => Kernel::Refused {
                reason: problem.reason(),
                advice: problem.advice(),
            },
        },
        btf: kernel.btf,
        cgroup2: kernel.cgroup2.is_some(),
        controllers: controllers(),
        containerd: containerd_version(options).await,
        ports: ports(options, node.as_ref(), &netlink).await?,
        underlay: links
            .iter()
            .find(|link| Some(link.index) == underlay)
            .map(interface),
        interfaces: own.map(interface).collect(),
        routes: route::outside(&route::read(&netlink).await?, &links),
        subnets: subnets(&state),
        clock_synchronised: is_clock_synchronised(),
        dockerd: is_running("dockerd"),
        uses_xdp: options.ingress_hook != IngressHook::Tc,
        rules: rules::read(&netlink, Ipv4Addr::LOCALHOST.into())
            .await?
            .rules,
    })
}

/// The index of the node's interface; outside a swarm, of the one with the default route.
async fn underlay(netlink: &Netlink, node: Option<&NodeState>) -> anyhow::Result<Option<u32>> {
    let own: Option<IpAddr> = node.map(|node| node.data_path_addr);
    let addresses = netlink.addresses().await?;
    Ok(match addresses.iter().find(|it| Some(it.address) == own) {
        Some(found) => Some(found.ifindex),
        None => netlink.default_route().await?.map(|route| route.ifindex),
    })
}

fn interface(link: &Link) -> Interface {
    Interface {
        name: link.name.clone(),
        mtu: link.mtu,
        large_receive_offload: has_large_receive_offload(&link.name),
        ignores_udp_ports: ignores_udp_ports(&link.name),
        gains_by_xdp: xdp_nics(IngressHook::Auto)
            .iter()
            .any(|it| it.0 == link.name),
    }
}

/// Those of cgroup v2, or else the hierarchies of v1.
fn controllers() -> Vec<String> {
    if let Ok(listed) = fs::read_to_string("/sys/fs/cgroup/cgroup.controllers") {
        return listed.split_whitespace().map(str::to_owned).collect();
    }
    let hierarchies = fs::read_dir("/sys/fs/cgroup")
        .into_iter()
        .flatten()
        .flatten();
    hierarchies
        .filter_map(|it| it.file_name().into_string().ok())
        .collect()
}

async fn containerd_version(options: &Options) -> Result<String, String> {
    let request = async {
        let channel = containerd_client::connect(&options.containerd).await.ok()?;
        let reply = VersionClient::new(channel).version(()).await.ok()?;
        Some(reply.into_inner().version)
    };
    let version = timeout(CONTAINERD_TIMEOUT, request).await.ok().flatten();
    version.ok_or_else(|| format!("no reply on {}", options.containerd.display()))
}

/// The node's ports, and whether another process has bound each. It takes two looks to say so: the
/// agent may bring its interface up between the list of the links and the probe of the port.
async fn ports(
    options: &Options,
    node: Option<&NodeState>,
    netlink: &Netlink,
) -> anyhow::Result<Vec<(HeldPort, bool)>> {
    let mut found = probe_ports(options, node, &netlink.links().await?);
    if found.iter().any(|(_, is_taken)| *is_taken) {
        let again = probe_ports(options, node, &netlink.links().await?);
        for ((_, is_taken), (_, is_still)) in found.iter_mut().zip(again) {
            *is_taken &= is_still;
        }
    }
    Ok(found)
}

fn probe_ports(
    options: &Options,
    node: Option<&NodeState>,
    links: &[Link],
) -> Vec<(HeldPort, bool)> {
    let data_path = node.map_or(DEFAULT_DATA_PATH_PORT, |node| node.data_path_port);
    let is_up = |name| {
        links
            .iter()
            .any(|link| link.up && link.name.starts_with(name))
    };
    let udp = |port, is_ours: bool| {
        let protocol = Protocol::Udp;
        let is_taken = !is_ours && interfaces::check_port(port).is_err();
        (HeldPort { port, protocol }, is_taken)
    };
    let assignments = StateDir::at(&options.state_dir).assignments();
    let own = assignments.ok().flatten();
    let stored = (own.as_ref().and_then(|all| all.this_node()))
        .map_or(Some(exposure::DEFAULT_TUNNEL_PORT), |own| own.tunnel_port);
    let tunnels = tunnel_ports(stored, data_path).into_iter();
    let (port, protocol) = (
        node.map_or(MANAGER_PORT, |it| it.listen_addr.port()),
        Protocol::Tcp,
    );
    let is_taken = UnixStream::connect(options.manager_socket()).is_err()
        && TcpListener::bind((Ipv4Addr::UNSPECIFIED, port))
            .is_err_and(|error| error.kind() == io::ErrorKind::AddrInUse);

    let mut ports = vec![udp(data_path, is_up(vxlan::NAME))];
    ports.extend(tunnels.map(|port| udp(port, is_up(vxlan::WIREGUARD_PREFIX))));
    ports.push((HeldPort { port, protocol }, is_taken));
    ports
}

/// The subnets of the networks that this node carries; outside a swarm, that of the ingress
/// network, which is allocated before any node has reported its routes.
fn subnets(state: &StateDir) -> Vec<Subnet> {
    let Ok(Some(assignments)) = state.assignments() else {
        return vec![INGRESS_SUBNET];
    };
    let of_network = |item: &Assignment| {
        let Assignment::Network(network) = item else {
            return None;
        };
        Some(network.allocation?.subnet)
    };
    assignments.values().filter_map(of_network).collect()
}

#[expect(unsafe_code, reason = "no crate here wraps this call")]
fn is_clock_synchronised() -> bool {
    // SAFETY: the struct has only integers, for which zero is valid.
    let mut clock: libc::timex = unsafe { std::mem::zeroed() };
    // SAFETY: the pointer is valid during the call, which only reads the clock if `modes` is zero.
    let state = unsafe { libc::adjtimex(&raw mut clock) };
    // As timedatectl: chrony leaves `STA_UNSYNC` set, and only lowers the error from its maximum.
    state >= 0 && clock.maxerror < 16_000_000
}

fn is_running(name: &str) -> bool {
    let mut processes = fs::read_dir("/proc").into_iter().flatten().flatten();
    processes.any(|it| fs::read_to_string(it.path().join("comm")).is_ok_and(|it| it.trim() == name))
}
