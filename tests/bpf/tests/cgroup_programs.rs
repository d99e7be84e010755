//! The cgroup programs, with real sockets: a node's own processes reach published ports on
//! `localhost` and the node's address. Two nodes' programs sit on one cgroup, as on a machine that
//! runs several nodes; only the one of the process's network namespace may act.

use std::fs::File;
use std::net::{Ipv4Addr, SocketAddr};
use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context as _, Result, ensure};
use aya::programs::{CgroupAttachMode, CgroupSockAddr};
use swarm_abi::resolver;
use swarm_abi::verdict::{Program, Verdict};
use swarm_tests_bpf::cluster::Cluster;
use swarm_tests_bpf::fixture::{CGROUP, Fixture};
use swarm_tests_bpf::netns::Netns;
use swarm_tests_bpf::server::{serve, serve_at};
use swarm_tests_bpf::world;

/// A control group of this test.
struct Cgroup(PathBuf);

impl Cgroup {
    fn new(label: &str) -> Result<Self> {
        let name = format!("/sys/fs/cgroup/unified/bpft{}{label}", std::process::id());
        let path = PathBuf::from(name);
        std::fs::create_dir(&path).with_context(|| path.display().to_string())?;
        Ok(Self(path))
    }

    fn attach(&self, fixture: &mut Fixture) -> Result<()> {
        for name in CGROUP {
            let program: &mut CgroupSockAddr = fixture.program(name)?.try_into()?;
            // Links always allow further programs; the kernel refuses the flag that asks for it.
            program.attach(File::open(&self.0)?, CgroupAttachMode::Single)?;
        }
        Ok(())
    }

    /// Runs a client as a process of this group and of a namespace.
    fn ask(&self, netns: &Netns, to: SocketAddr) -> Result<Vec<String>> {
        self.run(netns, &to.to_string())
    }

    fn run(&self, netns: &Netns, arguments: &str) -> Result<Vec<String>> {
        let script = format!(
            "echo $$ > {}/cgroup.procs && exec nsenter --net={} \"$0\" {arguments}",
            self.0.display(),
            netns.path().display(),
        );
        let output = Command::new("sh")
            .args(["-c", &script])
            .arg(env!("CARGO_BIN_EXE_swarm-bpf-client"))
            .output()?;
        let text = String::from_utf8(output.stdout)?;
        let lines: Vec<_> = text
            .lines()
            .filter_map(|line| line.strip_prefix("reply "))
            .map(str::to_owned)
            .collect();
        ensure!(
            output.status.success(),
            "{text}\n{}",
            String::from_utf8_lossy(&output.stderr)
        );
        Ok(lines)
    }
}

impl Drop for Cgroup {
    fn drop(&mut self) {
        // Fails only while a process is inside; the directory's name says whose it is.
        drop(std::fs::remove_dir(&self.0));
    }
}

#[test]
fn a_nodes_own_processes_reach_published_ports() {
    let mut cluster = Cluster::new("h").unwrap();
    serve(&cluster.two, world::TARGET, "two").unwrap();
    serve(&cluster.far, world::TARGET, "far").unwrap();
    let cgroup = Cgroup::new("h").unwrap();
    cgroup.attach(&mut cluster.node_a).unwrap();
    cgroup.attach(&mut cluster.node_b).unwrap();
    for addr in [[127, 0, 0, 1], world::NODE_B] {
        let to = SocketAddr::from((Ipv4Addr::from(addr), world::PUBLISHED));
        for _ in 0..4 {
            let lines = cgroup.ask(&cluster.b, to).unwrap();
            assert_eq!(lines.len(), 2, "{lines:?}");
            for (line, kind) in lines.iter().zip(["tcp", "udp"]) {
                let seen = [
                    format!("{kind} two 10.0.0.3 from {to}"),
                    format!("{kind} far 10.0.0.3 from {to}"),
                ];
                assert!(seen.contains(line), "{line}");
            }
        }
    }
    let rewritten = |fixture: &Fixture, program| {
        let rows = fixture.verdicts().unwrap();
        rows.iter()
            .find(|(key, _)| *key == (program, Verdict::HostRewrite))
            .unwrap()
            .1
    };
    for program in [
        Program::Connect4,
        Program::Sendmsg4,
        Program::Recvmsg4,
        Program::Getpeername4,
    ] {
        assert_eq!(
            rewritten(&cluster.node_a, program),
            0,
            "{program} of the other node"
        );
        assert!(rewritten(&cluster.node_b, program) >= 8, "{program}");
    }
}

/// A port with `mode=host` of a task that is not on the ingress network.
#[test]
fn a_nodes_own_processes_reach_a_task_that_is_on_another_network() {
    let mut cluster = Cluster::new("k").unwrap();
    serve(&cluster.one, world::TARGET, "one").unwrap();
    world::publish(&mut cluster.node_a, 9, &[5]).unwrap();
    let cgroup = Cgroup::new("k").unwrap();
    cgroup.attach(&mut cluster.node_a).unwrap();
    for addr in [[127, 0, 0, 1], world::NODE_A] {
        let to = SocketAddr::from((Ipv4Addr::from(addr), world::PUBLISHED));
        let lines = cgroup.ask(&cluster.a, to).unwrap();
        let expected = ["tcp", "udp"].map(|kind| format!("{kind} one 10.0.0.2 from {to}"));
        assert_eq!(lines, expected);
    }
}

/// The other node trusts what comes from this one, so a process without any rights could send into
/// every network.
#[test]
fn a_nodes_own_processes_cannot_send_to_the_data_path_of_another_node() {
    let mut cluster = Cluster::new("d").unwrap();
    let cgroup = Cgroup::new("d").unwrap();
    cgroup.attach(&mut cluster.node_a).unwrap();
    let try_port = |port| {
        let to = SocketAddr::from((Ipv4Addr::from(world::NODE_B), port));
        cgroup.run(&cluster.a, &format!("{to} datagrams")).unwrap()
    };
    assert_eq!(try_port(4789), ["Err(PermissionDenied)"; 4]);
    assert_eq!(try_port(4788), ["Ok(5)", "Ok(())", "Ok(5)", "Ok(())"]);
}

/// A task's own DNS server can have port 53.
#[test]
fn dns_queries_of_a_task_reach_the_resolver_on_its_other_port() {
    let mut cluster = Cluster::new("r").unwrap();
    serve(&cluster.one, 53, "own").unwrap();
    let listens = SocketAddr::from((Ipv4Addr::from(resolver::ADDRESS), resolver::PORT));
    serve_at(&cluster.one, listens, "resolver").unwrap();
    let cgroup = Cgroup::new("r").unwrap();
    cgroup.attach(&mut cluster.node_a).unwrap();
    let to = SocketAddr::from((Ipv4Addr::from(resolver::ADDRESS), resolver::QUERY_PORT));
    serve_at(&cluster.far, to, "stranger").unwrap();
    for (netns, name) in [(&cluster.one, "resolver"), (&cluster.far, "stranger")] {
        let expected = ["tcp", "udp"].map(|kind| format!("{kind} {name} 127.0.0.1 from {to}"));
        assert_eq!(cgroup.ask(netns, to).unwrap(), expected);
    }
    let own = SocketAddr::from((Ipv4Addr::LOCALHOST, 53));
    let replies = cgroup.ask(&cluster.one, own).unwrap();
    assert_eq!(replies[0], format!("tcp own 127.0.0.1 from {own}"));
}

#[test]
fn processes_of_other_namespaces_are_left_alone() {
    let mut cluster = Cluster::new("o").unwrap();
    serve(&cluster.far, world::TARGET, "far").unwrap();
    let cgroup = Cgroup::new("o").unwrap();
    cgroup.attach(&mut cluster.node_b).unwrap();
    let to = SocketAddr::from((Ipv4Addr::LOCALHOST, world::PUBLISHED));
    let error = cgroup.ask(&cluster.one, to).unwrap_err().to_string();
    assert!(error.contains("Connection refused"), "{error}");
    let acted: u64 = cluster
        .node_b
        .verdicts()
        .unwrap()
        .iter()
        .filter(|((program, _), _)| *program == Program::Connect4)
        .map(|(_, packets)| packets)
        .sum();
    assert_eq!(acted, 0);
}
