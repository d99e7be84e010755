//! `import docker`, from swarms of real dockerds on the hosts of our agents. This kernel may lack
//! IPVS, so nothing here goes through Docker's routing mesh; `tests/machines` does that.

mod moving;
mod plugin_networks;
mod plugin_volumes;
mod ports;
mod refusals;
mod volumes;

use std::{path::Path, process::Command};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Dockerd, Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

/// The suffixes of the binaries of an old and a newer Docker.
pub(crate) const OLD: &str = "";
const NEW: &str = "-new";

/// Docker's swarm and ours, on the same hosts. Host 1 manages both.
pub(crate) struct Both {
    daemons: Vec<Dockerd>,
    pub(crate) swarm: Swarm,
    releases: &'static [&'static str],
}

impl Both {
    fn up(releases: &'static [&'static str]) -> Self {
        Self::up_after(releases, |_| {})
    }

    /// Calls `prepare` when Docker has its swarm, and we have none.
    fn up_after(releases: &'static [&'static str], prepare: fn(&Self)) -> Self {
        Self::on(
            &Plan::from_environment(releases.len()).unwrap(),
            releases,
            prepare,
        )
    }

    pub(crate) fn on(plan: &Plan, releases: &'static [&'static str], prepare: fn(&Self)) -> Self {
        let mut lab = Lab::start(plan).unwrap();
        let start = |(host, release)| {
            let binary = format!("dockerd{release}");
            Dockerd::beside(host, Path::new(&binary), lab.registry()).unwrap()
        };
        let daemons = lab.hosts().iter().zip(releases).map(start).collect();
        for host in lab.hosts_mut() {
            host.spawn_agent().unwrap();
        }
        let both = Self {
            daemons,
            swarm: Swarm { lab },
            releases,
        };
        let address = both.host(1).ip();
        both.docker(1, &format!("swarm init --advertise-addr {address}"));
        prepare(&both);
        let listen = "--listen-addr 0.0.0.0:2378";
        both.ours(&format!(
            "swarm init {listen} --advertise-addr {address}:2378 --data-path-port 4792"
        ));
        let theirs = both.docker(1, "swarm join-token --quiet worker");
        let ours = both.ours("swarm join-token --quiet worker");
        for number in 2..=releases.len() {
            both.docker(number, &format!("swarm join --token {theirs} {address}"));
            let join = format!("swarm join {listen} --token {ours} {address}:2378");
            both.host(number)
                .swarm(&join.split(' ').collect::<Vec<_>>())
                .unwrap();
        }
        both
    }

    fn host(&self, number: usize) -> &Host {
        self.swarm.lab.host(number)
    }

    /// The client of a host's dockerd.
    fn client(&self, number: usize) -> Command {
        let mut client = self
            .host(number)
            .netns()
            .command(format!("docker{}", self.releases[number - 1]));
        let socket = self.host(number).dockerd_socket();
        client.env("DOCKER_HOST", format!("unix://{}", socket.display()));
        client.env("DOCKER_CONFIG", self.swarm.lab.directory().join("client"));
        client.env_remove("DOCKER_CONTEXT");
        client
    }

    pub(crate) fn docker(&self, number: usize, line: &str) -> String {
        run(self.client(number).args(line.split(' ')))
            .unwrap()
            .trim()
            .to_owned()
    }

    fn docker_with_stdin(&self, line: &str, input: &str) {
        let output =
            run_with_stdin(self.client(1), &line.split(' ').collect::<Vec<_>>(), input).unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }

    fn ours(&self, line: &str) -> String {
        self.swarm.run(line).unwrap().trim().to_owned()
    }

    /// The error of an import.
    fn refused(&self, flags: &str) -> String {
        let line = format!("import docker {flags}");
        crate::refusal(self.host(1), &line.split_whitespace().collect::<Vec<_>>())
    }

    /// Waits until Docker's services have these numbers of tasks.
    pub(crate) fn until_docker_runs(&self, expected: &[&str]) {
        let listed = wait::until("Docker's services", CONVERGE_TIMEOUT * 2, || {
            let listed = self.docker(1, "service ls --format {{.Name}}={{.Replicas}}");
            ensure!(listed.lines().eq(expected.iter().copied()), "{listed}");
            Ok(())
        });
        if let Err(error) = listed {
            let tasks = self.docker(1, "node ps --no-trunc");
            panic!("{error:#}\n{tasks}");
        }
    }

    /// All that an import could change in our swarm, with the versions.
    fn objects(&self) -> Vec<String> {
        let mut all = vec![
            self.ours("network ls"),
            self.ours("volume ls"),
            self.ours("image ls -q"),
        ];
        for (kind, shown) in [
            ("secret", "{{.Version}}"),
            ("config", "{{.Version}}"),
            ("service", "{{.ID}}{{.Version}}"),
            ("node", "{{.Spec}}"),
        ] {
            for id in self.ours(&format!("{kind} ls -q")).lines() {
                all.push(self.ours(&format!("{kind} inspect --format {shown} {id}")));
            }
        }
        all
    }
}

#[track_caller]
fn assert_says(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no {part:?} in:\n{text}");
    }
}
