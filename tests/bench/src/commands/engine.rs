//! The two engines, and the three ways in which a command reaches them.

use std::{
    fs::File,
    io,
    path::{Path, PathBuf},
    process::{Command, Stdio},
    thread,
    time::Duration,
};

use anyhow::{Context as _, Result, ensure};
use serde_json::Value;
use swarm_testkit::{
    http,
    lab::{Dockerd, Host, Lab, Plan, Underlay},
    processes, wait,
};

use crate::datapath::memory::map_bytes;

pub(super) const TIMEOUT: Duration = Duration::from_mins(5);
/// The agent returns freed memory every 10 s.
const REST: Duration = Duration::from_secs(15);
/// The beginnings of the names of the processes whose memory counts.
const DAEMONS: [&str; 3] = ["swarm-", "containerd", "dockerd"];

#[derive(Debug)]
pub(super) struct Setup {
    pub(super) agent: PathBuf,
    pub(super) manager: PathBuf,
    pub(super) dockerd: PathBuf,
}

impl Setup {
    /// A lab of two hosts, on which nothing runs yet.
    pub(super) fn lab(&self) -> Result<Lab> {
        let mut lab = Lab::start(&Plan {
            hosts: 2,
            underlay: Underlay::Switch,
            agent: self.agent.clone(),
            manager: self.manager.clone(),
        })?;
        for host in lab.hosts_mut() {
            host.set_variable("SWARM_CONNTRACK_MAX", ""); // the default, not the lab's
        }
        Ok(lab)
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Side {
    /// Docker's client and our engine.
    Ours,
    /// Docker's client and dockerd.
    Peer,
    /// Our client and our engine.
    OwnClient,
}

/// Ours on host 1, and dockerd on host 2.
#[derive(Debug)]
pub(super) struct Engines {
    dockerd: Dockerd,
    pub(super) lab: Lab,
    /// busybox with a web server, which both have pulled.
    pub(super) image: String,
}

impl Engines {
    pub(super) fn start(setup: &Setup) -> Result<Self> {
        let mut lab = setup.lab()?;
        lab.host_mut(1).spawn_agent()?;
        let engines = Self {
            dockerd: Dockerd::start(lab.host(2), &setup.dockerd, lab.registry())?,
            image: lab.web_image(),
            lab,
        };
        for client in engines.both() {
            client.init_swarm()?;
            client.run(&format!("run --rm {} true", engines.image))?;
        }
        Ok(engines)
    }

    /// One client of each engine.
    pub(super) fn both(&self) -> [Client<'_>; 2] {
        [Side::Ours, Side::Peer].map(|side| Client::of(&self.lab, side))
    }

    pub(super) fn clients(&self) -> [Client<'_>; 3] {
        [Side::Ours, Side::Peer, Side::OwnClient].map(|side| Client::of(&self.lab, side))
    }

    /// The MiB of our engine and of dockerd after a rest: the PSS of the daemons, containerd and the
    /// shims, and our BPF maps.
    #[expect(clippy::cast_precision_loss, reason = "far below 2^52 KiB")]
    #[expect(clippy::disallowed_methods, reason = "the rest is what is measured")]
    pub(super) fn memory(&self) -> Result<[f64; 2]> {
        thread::sleep(REST);
        let mut kib = [map_bytes(self.lab.host(1))? / 1024, 0];
        for process in processes::table()? {
            let names = |directory: &Path| {
                let directory = format!("{}/", directory.display());
                process.arguments.iter().any(|it| it.contains(&directory))
            };
            if DAEMONS.iter().any(|it| process.name.starts_with(it)) && names(self.lab.directory())
            {
                kib[usize::from(names(&self.dockerd.directory))] +=
                    processes::pss_kib(process.pid)?;
            }
        }
        Ok(kib.map(|kib| kib as f64 / 1024.0))
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) struct Client<'a> {
    pub(super) side: Side,
    pub(super) host: &'a Host,
}

impl<'a> Client<'a> {
    pub(super) fn of(lab: &'a Lab, side: Side) -> Self {
        let host = lab.host(if side == Side::Peer { 2 } else { 1 });
        Self { side, host }
    }

    /// A line is split at blanks, up to ` -- `. What follows that is a script for `sh -c`.
    fn command(self, line: &str) -> Result<Command> {
        let mut command = match self.side {
            Side::Ours | Side::Peer => self.host.docker_with_plugins()?,
            Side::OwnClient => self.host.swarm_command(),
        };
        let (words, script) = line.split_once(" -- ").unzip();
        command.args(words.unwrap_or(line).split_whitespace());
        command.args(script.into_iter().flat_map(|script| ["sh", "-c", script]));
        command.stdin(Stdio::null());
        Ok(command)
    }

    /// Returns what a command has printed.
    pub(super) fn output(self, line: &str) -> Result<String> {
        let output = self.command(line)?.output()?;
        let errors = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{line}: {errors}");
        Ok(String::from_utf8(output.stdout)?)
    }

    pub(super) fn run(self, line: &str) -> Result<()> {
        self.output(line).map(drop)
    }

    /// Runs a command that must print at least so many bytes, which are discarded.
    pub(super) fn prints(self, line: &str, least: usize) -> Result<()> {
        let mut child = self.command(line)?.stdout(Stdio::piped()).spawn()?;
        let printed = io::copy(child.stdout.as_mut().context("a pipe")?, &mut io::sink())?;
        let is_done = child.wait()?.success() && printed >= least as u64;
        ensure!(is_done, "{line} has failed after {printed} bytes");
        Ok(())
    }

    pub(super) fn feeds(self, line: &str, input: &Path) -> Result<()> {
        let status = self.command(line)?.stdin(File::open(input)?).status()?;
        ensure!(status.success(), "{line}: {status}");
        Ok(())
    }

    /// A request without a client's process. With a body it is a POST.
    pub(super) fn api(self, path: &str, body: Option<&Value>) -> Result<Value> {
        let method = if body.is_some() { "POST" } else { "GET" };
        let body = body.map_or_default(Value::to_string);
        let response = http::request_unix(method, &self.host.socket(), path, &body)?;
        ensure!(response.status < 300, "{path}: {}", response.text());
        Ok(serde_json::from_slice(&response.body)?)
    }

    /// Waits until so many objects of a list are as wanted.
    pub(super) fn until_listed(
        self,
        path: &str,
        count: usize,
        is_wanted: impl Fn(&Value) -> bool,
    ) -> Result<()> {
        wait::until(path, TIMEOUT, || {
            let listed = self.api(path, None)?;
            let found = listed
                .as_array()
                .into_iter()
                .flatten()
                .filter(|it| is_wanted(it))
                .count();
            ensure!(found == count, "{found} of {count}");
            Ok(())
        })
    }

    pub(super) fn until_running(self, tasks: usize) -> Result<()> {
        self.until_listed("/tasks", tasks, is_running)
    }

    pub(super) fn until_empty(self) -> Result<()> {
        self.until_listed("/containers/json?all=1", 0, |_| true)
    }

    pub(super) fn until_ready(self) -> Result<()> {
        self.until_listed("/nodes", 1, |node| node["Status"]["State"] == "ready")
    }

    pub(super) fn init_swarm(self) -> Result<()> {
        self.run(&format!("swarm init --advertise-addr {}", self.host.ip()))?;
        self.until_ready()
    }
}

pub(super) fn is_running(task: &Value) -> bool {
    task["Status"]["State"] == "running" && task["DesiredState"] == "running"
}
