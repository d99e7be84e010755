//! A swarm on one machine. A lab owns a directory, a prefix of namespace names and an address
//! range, all from one number that it claims for itself, so labs run beside each other:
//!
//! ```text
//!   swlabN-host1   swlabN-host2   swlabN-host3    swlabN-client (outside the swarm)
//!   eth0 .11       eth0 .12       eth0 .13        eth0 .200        10.77.N.0/24, MTU 1500
//!      └──────────────┴──────┬───────┴───────────────┘
//!                  swlabN-net: the physical switch, .1, with the registry on port 5000
//! ```
//!
//! The switch is a Linux bridge: it stands for hardware and is no part of the product. One
//! private containerd serves all hosts, each through a containerd namespace of its own.

mod builder;
mod claim;
mod containerd;
mod disk;
mod dockerd;
mod evidence;
mod faults;
mod host;
mod image;
mod network;
mod panics;
mod provider;
mod registry;
mod registry_proxy;
mod teardown;

use std::{
    net::Ipv4Addr,
    path::{Path, PathBuf},
};

use self::{claim::Claim, image::Image, registry::Registry};
pub use self::{
    claim::{remove_stale, stop_kept},
    containerd::{Containerd, TaskProcess},
    disk::Disk,
    dockerd::Dockerd,
    host::Host,
    image::{
        Layer, Start, busybox, copy_from_with_libraries, copy_with_libraries, find_binary,
        write_script,
    },
    network::ipv6_of,
    provider::Provider,
    registry_proxy::{RegistryFault, RegistryProxy},
};
use crate::netns::{self, Netns};

/// How the hosts are wired.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Underlay {
    /// Hosts, client and registry on one switch.
    Switch,
    /// The same in 198.18.N.0/24, which is no private range.
    Public,
    /// Two hosts back to back on one cable, the registry on the first: for measuring.
    Cable,
}

/// The parts of a lab.
#[derive(Debug, Clone)]
pub struct Plan {
    pub hosts: usize,
    pub underlay: Underlay,
    /// The agent's binary.
    pub agent: PathBuf,
    /// The manager's binary, which is the command line too.
    pub manager: PathBuf,
}

impl Plan {
    /// Hosts on a switch, with the binaries that `SWARM_AGENT` and `SWARM_MANAGER` name.
    pub fn from_environment(hosts: usize) -> anyhow::Result<Self> {
        Self::with_binaries(hosts, "SWARM_AGENT", "SWARM_MANAGER")
    }

    /// The same with those of the release before this one, which `SWARM_PREVIOUS_AGENT` and
    /// `SWARM_PREVIOUS_MANAGER` name.
    pub fn of_previous_release(hosts: usize) -> anyhow::Result<Self> {
        Self::with_binaries(hosts, "SWARM_PREVIOUS_AGENT", "SWARM_PREVIOUS_MANAGER")
    }

    /// The same with those of 0.1.0 or 0.5.0, which variables such as `SWARM_TEST_0_5_0_AGENT`
    /// name. Only the release tier has them.
    pub fn of_old_release(version: &str, hosts: usize) -> anyhow::Result<Self> {
        let prefix = format!("SWARM_TEST_{}", version.replace('.', "_"));
        let agent = format!("{prefix}_AGENT");
        let manager = format!("{prefix}_MANAGER");
        Self::with_binaries(hosts, &agent, &manager)
    }

    /// The same hosts with public addresses.
    #[must_use]
    pub const fn public(mut self) -> Self {
        self.underlay = Underlay::Public;
        self
    }

    fn with_binaries(hosts: usize, agent: &str, manager: &str) -> anyhow::Result<Self> {
        let binary = |variable: &str| {
            std::env::var_os(variable)
                .map(PathBuf::from)
                .ok_or_else(|| {
                    anyhow::anyhow!(
                        "{variable} is not set; run this through `cargo xtask test netns`"
                    )
                })
        };
        Ok(Self {
            hosts,
            underlay: Underlay::Switch,
            agent: binary(agent)?,
            manager: binary(manager)?,
        })
    }
}

/// A running lab; dropping it takes everything down.
#[derive(Debug)]
pub struct Lab {
    hosts: Vec<Host>,
    registry: Registry,
    containerd: Containerd,
    // Dropped last, because dropping the claim takes the lab down.
    claim: Claim,
}

impl Lab {
    /// Takes down what killed runs left, then starts a lab without agents.
    pub fn start(plan: &Plan) -> anyhow::Result<Self> {
        remove_stale()?;
        let mut claim = Claim::new()?;
        claim.slot.is_public = plan.underlay == Underlay::Public;
        evidence::request(&claim.slot, plan)?;
        let network = network::build(&claim.slot, plan)?;
        let registry = Registry::start(&claim.slot, network.registry, network.registry_ip)?;
        let containerd = Containerd::start(&claim.slot.directory)?;
        registry.push_web_image(&claim.slot)?;
        let mut hosts = Vec::new();
        for (index, (netns, ip)) in network.hosts.into_iter().enumerate() {
            let shared = host::Shared {
                slot: claim.slot.clone(),
                agent: plan.agent.clone(),
                manager: plan.manager.clone(),
                containerd: containerd.socket().to_owned(),
                registry: registry.address().to_owned(),
            };
            hosts.push(Host::prepare(index + 1, netns, ip, shared)?);
        }
        Ok(Self {
            hosts,
            registry,
            containerd,
            claim,
        })
    }

    /// Host `number`, counted from 1 as in its name.
    pub fn host(&self, number: usize) -> &Host {
        &self.hosts[number - 1]
    }

    /// Host `number`, to start or stop its agent.
    pub fn host_mut(&mut self, number: usize) -> &mut Host {
        &mut self.hosts[number - 1]
    }

    pub fn hosts(&self) -> &[Host] {
        &self.hosts
    }

    pub fn hosts_mut(&mut self) -> &mut [Host] {
        &mut self.hosts
    }

    /// The namespace of a machine on the segment that is no part of the swarm.
    pub fn client(&self) -> Netns {
        Netns::named(&self.claim.slot.namespace("client"))
    }

    /// The namespace of the switch, of a lab that has one.
    pub fn switch(&self) -> Netns {
        Netns::named(&self.claim.slot.namespace("net"))
    }

    /// Has the hosts, the client and the switch between them send short frames, see
    /// [`netns::shorten_frames`].
    pub fn shorten_frames(&self) -> anyhow::Result<()> {
        let switch = self.switch();
        for port in 0..=self.hosts.len() {
            netns::shorten_frames(&switch, &format!("port{port}"))?;
        }
        let hosts = self.hosts.iter().map(|host| host.netns().clone());
        for end in hosts.chain([self.client()]) {
            netns::shorten_frames(&end, "eth0")?;
        }
        Ok(())
    }

    pub fn client_ip(&self) -> Ipv4Addr {
        self.claim.slot.ip(network::CLIENT)
    }

    /// An address in the hosts' subnet that nothing has.
    pub fn free_ip(&self) -> Ipv4Addr {
        self.claim.slot.ip(network::CLIENT - 1)
    }

    /// Gives the hosts and the client the [IPv6 addresses](ipv6_of) for theirs.
    pub fn add_ipv6(&self) -> anyhow::Result<()> {
        let hosts = self
            .hosts
            .iter()
            .map(|host| (host.netns().clone(), host.ip()));
        for (end, ip) in hosts.chain([(self.client(), self.client_ip())]) {
            let address = format!("{}/64", ipv6_of(ip));
            netns::run(
                end.command("ip")
                    .args(["address", "add", &address, "dev", "eth0", "nodad"]),
            )?;
        }
        Ok(())
    }

    /// Makes one more namespace without any link; it is removed with the lab.
    pub fn namespace(&self, role: &str) -> anyhow::Result<(String, Netns)> {
        let name = self.claim.slot.namespace(role);
        let netns = Netns::create(&name)?;
        Ok((name, netns))
    }

    /// The image whose page names its task and the client it saw.
    pub fn web_image(&self) -> String {
        format!("{}/web:1", self.registry.address())
    }

    /// Makes an image whose name has no domain, such as `alpine` or `alpine:3.10`. The lab's
    /// registry is a mirror of Docker's.
    pub fn push_to_hub_mirror(
        &self,
        name: &str,
        layer: &Layer,
        start: &Start<'_>,
    ) -> anyhow::Result<()> {
        let directory = if name.contains('/') { "" } else { "library/" };
        self.push(&format!("{directory}{name}"), layer, start)
    }

    /// Makes an image `REPOSITORY[:TAG]` in the lab's registry.
    pub fn push(&self, name: &str, layer: &Layer, start: &Start<'_>) -> anyhow::Result<()> {
        let (repository, tag) = name.split_once(':').unwrap_or((name, "latest"));
        self.registry
            .push(repository, tag, &Image::new(layer, start))
    }

    /// Makes an image `REPOSITORY:ARCHITECTURE` of each layer, and `REPOSITORY:latest` of them all.
    pub fn push_platforms(
        &self,
        repository: &str,
        layers: &[(&str, Layer)],
        start: &Start<'_>,
    ) -> anyhow::Result<()> {
        let images = layers
            .iter()
            .map(|(it, layer)| (*it, Image::for_architecture(it, layer, start)));
        self.registry
            .push_index(repository, &images.collect::<Vec<_>>())
    }

    /// Makes a managed plugin `REPOSITORY:latest` in the lab's registry, from its `config.json`.
    pub fn push_plugin(
        &self,
        repository: &str,
        layer: &Layer,
        config: serde_json::Value,
    ) -> anyhow::Result<()> {
        let plugin = Image::plugin(layer, config);
        self.registry.push(repository, "latest", &plugin)
    }

    /// `HOST:PORT` of the registry.
    pub fn registry(&self) -> &str {
        self.registry.address()
    }

    /// Everything the lab has on disk is below this directory.
    pub fn directory(&self) -> &Path {
        &self.claim.slot.directory
    }

    /// The containerd that a host uses: its own, or that of all.
    pub fn containerd_of<'a>(&'a self, host: &'a Host) -> &'a Containerd {
        host.own_containerd.as_ref().unwrap_or(&self.containerd)
    }

    /// Running tasks of a host, as containerd knows them.
    pub fn tasks(&self, host: &Host) -> anyhow::Result<Vec<TaskProcess>> {
        self.containerd_of(host).tasks(host.containerd_namespace())
    }

    /// The IDs of a service's containers on a host, running or not.
    pub fn containers_of(&self, host: &Host, service: &str) -> anyhow::Result<Vec<String>> {
        let filter = format!(r#"labels."com.docker.swarm.service.name"=="{service}""#);
        let namespace = ["--namespace", host.containerd_namespace()];
        let list = ["containers", "list", "--quiet", &filter];
        let ids = self
            .containerd_of(host)
            .ctr(&[&namespace[..], &list].concat())?;
        Ok(ids.lines().map(str::to_owned).collect())
    }

    /// Runs containerd's own client.
    pub fn ctr(&self, words: &[&str]) -> anyhow::Result<String> {
        self.containerd.ctr(words)
    }

    /// Kills the containerd of all hosts. Their containers go on.
    pub fn kill_containerd(&mut self) -> anyhow::Result<()> {
        self.containerd.kill()
    }

    /// Starts containerd again after [`Self::kill_containerd`].
    pub fn start_containerd(&mut self) -> anyhow::Result<()> {
        self.containerd.spawn()
    }

    /// Leaves the lab running when this process ends; [`stop_kept`] takes it down.
    pub fn keep(self) -> anyhow::Result<()> {
        for host in self.hosts {
            host.detach();
        }
        self.registry.detach();
        self.containerd.detach();
        self.claim.keep()
    }
}
