//! One host: a network namespace, directories, and the agent that runs in them. The agent is the
//! real binary with nothing but its documented flags.

use std::{
    ffi::OsStr,
    fs::{self, OpenOptions},
    io::{Read as _, Write as _},
    net::Ipv4Addr,
    os::unix::net::UnixStream,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail};
use nix::{
    mount::{MsFlags, mount},
    sys::signal::{SigSet, Signal, kill},
    unistd::Pid,
};

use super::{Containerd, Plan, builder, claim::Slot, teardown};
use crate::{
    netns::{Netns, run},
    processes, wait,
};

const SOCKET_TIMEOUT: Duration = Duration::from_mins(1);

/// A command without the variables that configure tests, of which an agent would warn.
fn without_runner_variables(program: &str) -> Command {
    let words = "AGENT MANAGER PACKAGES PREVIOUS PROPERTY TEST".split(' ');
    let mut command = Command::new(program);
    for name in std::env::vars_os().filter_map(|(name, _)| name.into_string().ok()) {
        if words
            .clone()
            .any(|it| name.starts_with(&format!("SWARM_{it}")))
        {
            command.env_remove(name);
        }
    }
    command
}

/// What all hosts of a lab share.
#[derive(Debug, Clone)]
pub(super) struct Shared {
    pub(super) slot: Slot,
    pub(super) agent: PathBuf,
    pub(super) manager: PathBuf,
    pub(super) containerd: PathBuf,
    pub(super) registry: String,
}

/// A host of the lab.
#[derive(Debug)]
pub struct Host {
    name: String,
    netns: Netns,
    ip: Ipv4Addr,
    directory: PathBuf,
    containerd_namespace: String,
    shared: Shared,
    /// Options of the agent beside those that every agent of a lab has.
    options: Vec<String>,
    /// Its environment, likewise. A later entry takes precedence.
    variables: Vec<(String, String)>,
    agent: Option<Child>,
    pub(super) own_containerd: Option<Containerd>,
}

/// Makes the directories of a host that has just been switched on.
fn make_directories(directory: &Path) -> anyhow::Result<()> {
    for part in ["state", "run/plugins", "plugin-specs", "bpf"] {
        fs::create_dir_all(directory.join(part))?;
    }
    let bpffs = directory.join("bpf");
    let no_source: Option<&str> = None;
    mount(no_source, &bpffs, Some("bpf"), MsFlags::empty(), no_source)
        .with_context(|| format!("bpffs on {}", bpffs.display()))
}

/// Fails unless an agent replies. The socket alone says nothing, because it outlives the agents.
pub(super) fn ping(socket: &Path) -> anyhow::Result<()> {
    let mut api = UnixStream::connect(socket)?;
    api.set_read_timeout(Some(Duration::from_secs(1)))?;
    api.write_all(b"GET /_ping HTTP/1.0\r\n\r\n")?;
    let mut reply = String::new();
    api.read_to_string(&mut reply)?;
    anyhow::ensure!(reply.ends_with("OK"), "{reply}");
    Ok(())
}

impl Host {
    pub(super) fn prepare(
        number: usize,
        netns: Netns,
        ip: Ipv4Addr,
        shared: Shared,
    ) -> anyhow::Result<Self> {
        let name = format!("host{number}");
        let directory = shared.slot.directory.join(&name);
        make_directories(&directory)?;
        let containerd_namespace = shared.slot.namespace(&name);
        Ok(Self {
            name,
            netns,
            ip,
            directory,
            containerd_namespace,
            shared,
            options: Vec::new(),
            variables: Vec::new(),
            agent: None,
            own_containerd: None,
        })
    }

    pub fn name(&self) -> &str {
        &self.name
    }

    /// Its address on the underlay.
    pub const fn ip(&self) -> Ipv4Addr {
        self.ip
    }

    pub const fn netns(&self) -> &Netns {
        &self.netns
    }

    pub fn containerd_namespace(&self) -> &str {
        &self.containerd_namespace
    }

    /// The Engine API's socket.
    pub fn socket(&self) -> PathBuf {
        self.directory.join("run/swarm.sock")
    }

    /// The socket that serves the role `discover`.
    pub fn read_only_socket(&self) -> PathBuf {
        self.directory.join("run/read-only/swarm.sock")
    }

    /// The names that the agent has saved for its standby resolver, as text.
    pub fn standby_names(&self) -> String {
        let files = fs::read_dir(self.directory.join("run/names"))
            .into_iter()
            .flatten()
            .flatten();
        let complete = files
            .map(|it| it.path())
            .filter(|it| it.extension().is_none());
        complete
            .filter_map(|it| fs::read_to_string(it).ok())
            .collect()
    }

    /// The socket of a dockerd that runs beside the agent.
    pub fn dockerd_socket(&self) -> PathBuf {
        self.directory.join("run/docker.sock")
    }

    /// Stands for the host's `/run/docker/plugins`.
    pub fn plugin_dir(&self) -> PathBuf {
        self.directory.join("run/plugins")
    }

    /// Stands for the host's `/etc/docker/plugins`.
    pub fn plugin_spec_dir(&self) -> PathBuf {
        self.directory.join("plugin-specs")
    }

    pub fn state_dir(&self) -> PathBuf {
        self.directory.join("state")
    }

    pub fn bpffs(&self) -> PathBuf {
        self.directory.join("bpf")
    }

    /// Stands for the host's `/etc/resolv.conf`. It does not exist until a test writes it.
    pub fn resolv_conf(&self) -> PathBuf {
        self.directory.join("resolv.conf")
    }

    pub fn log(&self) -> PathBuf {
        self.directory.join("agent.log")
    }

    /// Gives the host a containerd that no other host uses. Call it before the first agent starts.
    pub fn start_own_containerd(&mut self) -> anyhow::Result<()> {
        let own = Containerd::start(&self.directory)?;
        own.socket().clone_into(&mut self.shared.containerd);
        self.own_containerd = Some(own);
        Ok(())
    }

    /// The containerd from [`Self::start_own_containerd`].
    pub fn containerd(&mut self) -> anyhow::Result<&mut Containerd> {
        let own = self.own_containerd.as_mut();
        own.context("the host has no containerd of its own")
    }

    /// The directory in which the host's own containerd keeps images and snapshots.
    pub fn containerd_root(&self) -> PathBuf {
        self.directory.join("containerd/root")
    }

    /// Switches off a host with its own containerd. Its [disks](super::Disk) are unmounted.
    pub fn cut_power(&mut self) -> anyhow::Result<()> {
        self.kill_agent()?;
        self.containerd()?.kill()?;
        self.power_off()?;
        Ok(fs::remove_dir_all(self.directory.join("containerd/state"))?)
    }

    /// Gives the next agent that is started a further option, `--name=value`.
    pub fn add_option(&mut self, option: &str) {
        self.options.push(option.to_owned());
    }

    /// Sets a variable in the environment of the next agent that is started.
    pub fn set_variable(&mut self, name: &str, value: &str) {
        self.variables.push((name.to_owned(), value.to_owned()));
    }

    /// Undoes [`Self::add_option`] for an option `--name`.
    pub fn remove_option(&mut self, name: &str) {
        let prefix = format!("{name}=");
        self.options.retain(|option| !option.starts_with(&prefix));
    }

    /// Starts the agent and waits until its API responds.
    pub fn spawn_agent(&mut self) -> anyhow::Result<()> {
        // A supervised process has blocked signals. The agent would pass them on to its manager,
        // which could then not be terminated.
        SigSet::empty().thread_set_mask()?;
        let log = OpenOptions::new()
            .create(true)
            .append(true)
            .open(self.log())?;
        let agent = self.agent_command(&[]);
        // In a session of its own the agent gets a share of the CPUs, as a systemd service does,
        // however many threads of the test are busy. And Ctrl-C reaches only the owner of the lab,
        // which takes it down.
        let mut child = without_runner_variables("setsid")
            .arg(agent.get_program())
            .args(agent.get_args())
            .envs(
                agent
                    .get_envs()
                    .filter_map(|(name, value)| Some((name, value?))),
            )
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()
            .with_context(|| format!("cannot start {}", self.shared.agent.display()))?;
        let socket = self.socket();
        let responded = wait::until("the agent's socket", SOCKET_TIMEOUT, || {
            if let Some(status) = child.try_wait()? {
                return Ok(Some(status));
            }
            ping(&socket)?;
            Ok(None)
        });
        let tail = || {
            format!(
                "{}: the agent's last log lines:\n{}",
                self.name,
                self.log_tail()
            )
        };
        if let Some(status) = responded.with_context(tail)? {
            bail!(
                "{}: the agent ended ({status}); its last log lines:\n{}",
                self.name,
                self.log_tail()
            );
        }
        self.agent = Some(child);
        Ok(())
    }

    /// The agent's command line, or that of a subcommand about this host.
    pub fn agent_command(&self, subcommand: &[&str]) -> Command {
        let path = |part: &str| self.directory.join(part);
        let mut agent = self.netns.command(&self.shared.agent);
        agent.args(subcommand);
        agent
            .arg("--state-dir")
            .arg(path("state"))
            .arg("--run-dir")
            .arg(path("run"));
        agent.arg("--bpffs").arg(self.bpffs());
        agent.arg("--containerd").arg(&self.shared.containerd);
        agent.args(["--containerd-namespace", &self.containerd_namespace]);
        agent.args(["--hostname", &self.name]);
        agent.arg("--manager-binary").arg(&self.shared.manager);
        agent.args(["--insecure-registry", &self.shared.registry]);
        agent.env(
            "SWARM_REGISTRY_MIRRORS",
            format!("http://{}", self.shared.registry),
        );
        agent.arg("--cgroup-root").arg(unified_cgroup());
        // In the environment, because the previous release does not know these options.
        agent.env("SWARM_RESOLV_CONF", self.resolv_conf());
        agent.env("SWARM_DATAPATH_VERIFY_PERIOD", "5");
        agent.env("SWARM_IMPORT_FROM", self.dockerd_socket());
        agent.env("SWARM_PLUGIN_SOCKET_DIR", self.plugin_dir());
        agent.env("SWARM_PLUGIN_SPEC_DIRS", self.plugin_spec_dir());
        // The table of a small host, because dozens of agents share this machine.
        agent.env("SWARM_CONNTRACK_MAX", "65536");
        agent.envs(self.variables.iter().cloned());
        agent.args(&self.options);
        agent
    }

    /// Installs the binaries of a plan; the next agent that is started is of them, and so is its
    /// manager.
    pub fn install(&mut self, plan: &Plan) {
        self.shared.agent.clone_from(&plan.agent);
        self.shared.manager.clone_from(&plan.manager);
    }

    /// Kills the agent with SIGKILL and waits for its end.
    pub fn kill_agent(&mut self) -> anyhow::Result<()> {
        let mut child = self.agent.take().context("no agent was started here")?;
        child.kill()?;
        child.wait()?;
        Ok(())
    }

    /// Ends the host's processes, and leaves nothing of it but its disk and its NIC.
    pub(super) fn power_off(&self) -> anyhow::Result<()> {
        teardown::stop(&self.directory)?;
        fs::remove_dir_all(self.directory.join("run"))?;
        let links = self.exec("ip", &["-oneline", "link"])?;
        for interface in ["swhost0", "swlocal0", "swtunnel"] {
            if links.contains(&format!(": {interface}")) {
                self.exec("ip", &["link", "delete", interface])?;
            }
        }
        let runc = Path::new("/run/containerd/runc").join(&self.containerd_namespace);
        if runc.exists() {
            fs::remove_dir_all(runc)?;
        }
        make_directories(&self.directory)
    }

    /// Ends the agent with SIGTERM, as a service manager does, and waits for its end.
    pub fn end_agent(&mut self) -> anyhow::Result<()> {
        let mut child = self.agent.take().context("no agent was started here")?;
        kill(Pid::from_raw(i32::try_from(child.id())?), Signal::SIGTERM)?;
        child.wait()?;
        Ok(())
    }

    /// The agent's process number.
    pub fn agent_pid(&self) -> Option<u32> {
        self.agent.as_ref().map(Child::id)
    }

    /// The process number of the manager this host's agent runs, if it runs one.
    pub fn manager_pid(&self) -> anyhow::Result<i32> {
        let managers = processes::of_binary("swarm-manager", &self.directory)?;
        managers
            .first()
            .map(|row| row.pid)
            .with_context(|| format!("no manager on {}", self.name))
    }

    pub(super) fn detach(mut self) {
        self.agent = None;
    }

    /// A command inside the host's network namespace, run to its end.
    pub fn exec<S: AsRef<OsStr>>(&self, program: &str, arguments: &[S]) -> anyhow::Result<String> {
        run(self.netns.command(program).args(arguments))
    }

    /// Docker's own client, pointed at this host.
    pub fn docker(&self, words: &[&str]) -> anyhow::Result<String> {
        run(self.docker_command().args(words))
    }

    /// Docker's own client, with no configuration of the user's.
    pub fn docker_command(&self) -> Command {
        self.client("docker", &self.directory.join("docker"))
    }

    /// A recent release of Docker's client, with the plugins `buildx` and `compose`.
    pub fn docker_with_plugins(&self) -> anyhow::Result<Command> {
        let configuration = self.directory.join("docker-with-plugins");
        builder::link_plugins(&configuration)?;
        Ok(self.client(builder::CLIENT, &configuration))
    }

    /// Starts a BuildKit for this host. The next agent that is started builds with it.
    pub fn start_builder(&mut self) -> anyhow::Result<()> {
        let socket = builder::start(&builder::Setup {
            netns: &self.netns,
            directory: &self.directory.join("builder"),
            containerd: &self.shared.containerd,
            namespace: &self.containerd_namespace,
            registry: &self.shared.registry,
        })?;
        self.add_option(&format!("--buildkit-addr=unix://{}", socket.display()));
        Ok(())
    }

    fn client(&self, program: &str, configuration: &Path) -> Command {
        let mut docker = Command::new(program);
        docker
            .env("DOCKER_CONFIG", configuration)
            .env("DOCKER_HOST", format!("unix://{}", self.socket().display()))
            .env("DOCKER_CLI_HINTS", "false")
            .env_remove("DOCKER_CONTEXT");
        docker
    }

    /// Our command line, pointed at this host.
    pub fn swarm(&self, words: &[&str]) -> anyhow::Result<String> {
        run(self.swarm_command().args(words))
    }

    pub fn swarm_command(&self) -> Command {
        let mut swarm = Command::new(&self.shared.manager);
        swarm.env("SWARM_HOST", format!("unix://{}", self.socket().display()));
        swarm
    }

    /// A subcommand of the agent's binary that inspects this host's data path.
    pub fn datapath(&self, words: &[&str]) -> anyhow::Result<String> {
        let words: Vec<_> = ["datapath"].iter().chain(words).copied().collect();
        run(&mut self.agent_command(&words))
    }

    /// The same without running it.
    pub fn datapath_command(&self, word: &str) -> Command {
        self.agent_command(&["datapath", word])
    }

    /// The end of the agent's log.
    pub fn log_tail(&self) -> String {
        let text = fs::read_to_string(self.log()).unwrap_or_default();
        let lines: Vec<_> = text.lines().collect();
        lines[lines.len().saturating_sub(40)..].join("\n")
    }
}

/// Where cgroup version 2 is mounted, alone or beside version 1.
fn unified_cgroup() -> &'static Path {
    let compat = Path::new("/sys/fs/cgroup/unified");
    if compat.exists() {
        compat
    } else {
        Path::new("/sys/fs/cgroup")
    }
}
