//! Shared by the end-to-end tests: a running swarm, its tasks, and the page that a task serves.
//! Every test has a lab of its own and uses the real binaries.

pub mod api;
pub mod etcd;
pub mod load;
pub mod names;
pub mod network_plugin;
pub mod object_store;
pub mod ordinary_traffic;
pub mod outside;
mod programmed;
pub mod pty;
pub mod releases;
pub mod wordpress;

use std::{
    io::Write as _,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    process::{Command, Output, Stdio},
    time::Duration,
};

use anyhow::{Context as _, bail, ensure};
use swarm_testkit::{
    http,
    lab::{self, Host, Lab, Plan},
    netns::{Netns, run},
    traffic::Endpoint,
    wait,
};

/// Deadline for the swarm to reach the state that a test asked for.
pub const CONVERGE_TIMEOUT: Duration = Duration::from_secs(40);

/// The port that [`Swarm::create_web`] publishes.
pub const PUBLISHED: u16 = 8080;

/// With this period a silent node is down after 30 s, not 2.5 s, so a busy machine loses none.
const LONG_HEARTBEAT: &str = "--dispatcher-heartbeat=1m";

/// Later updates inherit it, and return without watching their tasks for five seconds. A flag of
/// the test's own comes later, and wins.
const SHORT_MONITOR: &str = "--update-monitor=100ms";

/// A lab whose hosts are one swarm; host 1 is the manager.
#[derive(Debug)]
pub struct Swarm {
    pub lab: Lab,
}

/// A running task.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    /// Number of its host, from 1.
    pub host: usize,
    pub container: String,
    pub pid: u32,
}

/// The page that a task serves.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Page {
    /// The container's host name.
    pub hostname: String,
    /// The client address that the task saw.
    pub client: String,
}

impl Swarm {
    /// Agents on all hosts, the first a manager, the others joined with its token.
    pub fn up(hosts: usize) -> anyhow::Result<Self> {
        Self::up_with(hosts, 1)
    }

    /// Agents on all hosts, the first ones managers.
    pub fn up_with(hosts: usize, managers: usize) -> anyhow::Result<Self> {
        Self::with_managers(Lab::start(&Plan::from_environment(hosts)?)?, managers)
    }

    /// Makes the hosts of a lab one swarm with one manager.
    pub fn on(lab: Lab) -> anyhow::Result<Self> {
        Self::with_managers(lab, 1)
    }

    /// Makes the hosts of a lab one swarm with a long heartbeat, the first ones managers.
    pub fn with_managers(lab: Lab, managers: usize) -> anyhow::Result<Self> {
        Self::form(lab, managers, &[LONG_HEARTBEAT])
    }

    /// [`Self::up_with`] with the default heartbeat, for tests of node failure.
    pub fn up_with_defaults(hosts: usize, managers: usize) -> anyhow::Result<Self> {
        Self::with_defaults(Lab::start(&Plan::from_environment(hosts)?)?, managers)
    }

    /// [`Self::with_managers`] with the default heartbeat, for tests of node failure and
    /// benchmarks.
    pub fn with_defaults(lab: Lab, managers: usize) -> anyhow::Result<Self> {
        Self::form(lab, managers, &[])
    }

    fn form(mut lab: Lab, managers: usize, flags: &[&str]) -> anyhow::Result<Self> {
        let hosts = lab.hosts().len();
        for host in lab.hosts_mut() {
            host.spawn_agent()?;
        }
        let swarm = Self { lab };
        let manager = swarm.manager();
        let own = manager.ip().to_string();
        manager.swarm(&[&["swarm", "init", "--advertise-addr", &own], flags].concat())?;
        let (first, rest) = swarm.lab.hosts()[1..].split_at(managers - 1);
        let addr = swarm.manager_address();
        let token = swarm.token("manager")?;
        for host in first {
            host.swarm(&["swarm", "join", "--token", &token, &addr])?;
        }
        let token = swarm.worker_token()?;
        for host in rest {
            host.swarm(&["swarm", "join", "--token", &token, &addr])?;
        }
        wait::until("every node to be ready", CONVERGE_TIMEOUT, || {
            let nodes = api::node_states(manager)?;
            let ready = nodes.iter().filter(|node| node.ends_with(" ready"));
            ensure!(ready.count() == hosts, "{nodes:?}");
            Ok(())
        })?;
        Ok(swarm)
    }

    pub fn manager(&self) -> &Host {
        self.lab.host(1)
    }

    /// The address for `swarm join`.
    pub fn manager_address(&self) -> String {
        format!("{}:2377", self.manager().ip())
    }

    pub fn worker_token(&self) -> anyhow::Result<String> {
        self.token("worker")
    }

    fn token(&self, role: &str) -> anyhow::Result<String> {
        let token = self
            .manager()
            .swarm(&["swarm", "join-token", "--quiet", role])?;
        Ok(token.trim().to_owned())
    }

    pub fn nodes(&self) -> anyhow::Result<String> {
        self.manager().swarm(&["node", "ls"])
    }

    /// `network create --driver overlay app`, then a service `web` on it that publishes
    /// [`PUBLISHED`]; returns when all replicas run.
    pub fn create_web(&self, replicas: usize) -> anyhow::Result<Vec<Task>> {
        self.manager()
            .swarm(&["network", "create", "--driver", "overlay", "app"])?;
        let publish = format!("{PUBLISHED}:80");
        self.create(
            "web",
            replicas,
            &["--network", "app", "--publish", &publish],
        )
    }

    /// A service of the page-serving image; returns every running task when all replicas run.
    pub fn create(&self, name: &str, replicas: usize, flags: &[&str]) -> anyhow::Result<Vec<Task>> {
        let before = self.tasks()?;
        let count = replicas.to_string();
        let image = self.lab.web_image();
        let mut words = vec![
            "service",
            "create",
            "--detach",
            "--name",
            name,
            "--replicas",
            &count,
            SHORT_MONITOR,
        ];
        words.extend(flags);
        words.push(&image);
        self.manager().swarm(&words)?;
        self.until_started(name, replicas, &before, &flags.join(" "))?;
        self.tasks()
    }

    /// A service with one task on a host; returns that task when it runs. `words` are flags, and
    /// then perhaps an image with a command.
    pub fn start(&self, name: &str, host: usize, words: &str) -> anyhow::Result<Task> {
        let before = self.tasks()?;
        let has_image = words.split_whitespace().any(|word| !word.starts_with('-'));
        let image = if has_image {
            String::new()
        } else {
            self.lab.web_image()
        };
        self.run(&format!("service create --detach --name={name} --constraint=node.hostname==host{host} {SHORT_MONITOR} {words} {image}"))?;
        Ok(self.until_started(name, 1, &before, words)?.remove(0))
    }

    /// Waits for this many running tasks of a new service. Other tasks do not count: those of a
    /// removed service, perhaps of the same name, run on for a moment after `service rm`.
    /// Unless the test's `words` have `--detach`, the tasks must also serve. The command itself
    /// would go on watching them for five seconds.
    fn until_started(
        &self,
        service: &str,
        count: usize,
        before: &[Task],
        words: &str,
    ) -> anyhow::Result<Vec<Task>> {
        let what = format!("{count} running tasks of {service}");
        let started = wait::until(&what, CONVERGE_TIMEOUT, || {
            let mut containers = Vec::new();
            for host in self.lab.hosts() {
                containers.extend(self.lab.containers_of(host, service)?);
            }
            let mut tasks = self.tasks()?;
            tasks.retain(|task| containers.contains(&task.container) && !before.contains(task));
            ensure!(tasks.len() == count, "running are {tasks:?}");
            Ok(tasks)
        });
        let started = started.and_then(|tasks| {
            if !words.contains("--detach") {
                self.until_serving(service, count)?;
            }
            Ok(tasks)
        });
        started.with_context(|| {
            let states = self.run(&format!("service ps --no-trunc {service}"));
            states.unwrap_or_else(|error| error.to_string())
        })
    }

    /// A command on the manager, whose words have no spaces.
    pub fn run(&self, words: &str) -> anyhow::Result<String> {
        self.manager()
            .swarm(&words.split_whitespace().collect::<Vec<_>>())
    }

    /// Pushes an image of busybox, a program of this machine, and these files.
    pub fn push_program(&self, program: &str, files: &[(&str, &str)]) -> anyhow::Result<()> {
        let root = self.lab.directory().join(format!("image-{program}"));
        let binary = lab::find_binary(program)?;
        lab::busybox(&root)?;
        lab::copy_with_libraries(&root, vec![binary.clone()])?;
        std::os::unix::fs::symlink(binary, root.join("bin").join(program))?;
        for (path, text) in files {
            lab::write_script(&root, path, text)?;
        }
        let start = lab::Start {
            command: &["/start"],
            ..lab::Start::default()
        };
        self.lab
            .push_to_hub_mirror(program, &lab::Layer::of(&root)?, &start)
    }

    /// Waits until the client reaches an ingress address at a host other than `former`, and returns
    /// that host's number.
    pub fn holder(
        &self,
        address: impl Into<std::net::IpAddr>,
        former: usize,
    ) -> anyhow::Result<usize> {
        let (address, client) = (address.into().to_string(), self.lab.client());
        wait::until("a holder of the address", CONVERGE_TIMEOUT, || {
            run(client
                .command("busybox")
                .args(["ping", "-c1", "-W1", &address]))?;
            let entry = run(client
                .command("ip")
                .args(["neigh", "show", &address, "dev", "eth0"]))?;
            let mac = entry.split(' ').nth(2).context("no neighbour")?;
            let has_mac = |it: &Host| {
                it.exec("ip", &["link", "show", "eth0"])
                    .is_ok_and(|it| it.contains(mac))
            };
            let found = self.lab.hosts().iter().position(has_mac).map(|it| it + 1);
            found.filter(|it| *it != former).context(entry)
        })
    }

    /// Waits for exactly this many running tasks in the swarm.
    pub fn until_tasks(&self, count: usize) -> anyhow::Result<Vec<Task>> {
        wait::until(&format!("{count} running tasks"), CONVERGE_TIMEOUT, || {
            let tasks = self.tasks()?;
            if tasks.len() == count {
                Ok(tasks)
            } else {
                bail!("running are {tasks:?}")
            }
        })
    }

    /// Every running task, by host.
    pub fn tasks(&self) -> anyhow::Result<Vec<Task>> {
        let mut tasks = Vec::new();
        for (index, host) in self.lab.hosts().iter().enumerate() {
            for process in self.lab.tasks(host)? {
                tasks.push(Task {
                    host: index + 1,
                    container: process.id,
                    pid: process.pid,
                });
            }
        }
        tasks.sort(); // containerd lists them in any order
        Ok(tasks)
    }

    /// Requests the published page from host `number`, as a client outside of the swarm.
    pub fn page_from_outside(&self, number: usize) -> anyhow::Result<Page> {
        let server = SocketAddr::from((self.lab.host(number).ip(), PUBLISHED));
        self.lab.client().run(|| page(server))
    }

    /// Waits until every host serves the published page to the client outside.
    pub fn until_served(&self) -> anyhow::Result<()> {
        for number in 1..=self.lab.hosts().len() {
            wait::until(
                &format!("host {number} to serve the page"),
                CONVERGE_TIMEOUT,
                || self.page_from_outside(number),
            )?;
        }
        Ok(())
    }
}

impl Drop for Swarm {
    #[expect(clippy::print_stderr, reason = "what a failed test has to go on")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            for host in self.lab.hosts() {
                eprintln!(
                    "== last log lines of {}'s agent\n{}",
                    host.name(),
                    host.log_tail()
                );
            }
        }
    }
}

impl Task {
    pub fn netns(&self) -> Netns {
        Netns::of_process(self.pid)
    }

    /// Runs a program of the task's image, with the task's files and network.
    pub fn exec(&self, words: &[&str]) -> anyhow::Result<String> {
        let pid = self.pid.to_string();
        let mut nsenter = Command::new("nsenter");
        run(nsenter
            .args(["--target", &pid, "--mount", "--net", "--uts", "--"])
            .args(words))
    }

    /// The task's address that begins with a prefix such as `10.0.1.`.
    pub fn address(&self, prefix: &str) -> anyhow::Result<Ipv4Addr> {
        let mut ip = self.netns().command("ip");
        let text = run(ip.args(["-4", "-oneline", "address", "show"]))?;
        text.split_whitespace()
            .filter_map(|word| word.split_once('/'))
            .map(|(address, _)| address)
            .find(|address| address.starts_with(prefix))
            .with_context(|| format!("no address {prefix}* in\n{text}"))?
            .parse()
            .context("an address")
    }

    /// The task on the service network `app`, the first that was created.
    pub fn on_app(&self) -> anyhow::Result<Endpoint> {
        Ok(Endpoint {
            netns: self.netns(),
            address: self.address(APP)?,
        })
    }

    /// The IPv4 addresses that a name resolves to in the task, in order.
    pub fn resolve(&self, name: &str) -> anyhow::Result<Vec<Ipv4Addr>> {
        let text = self.exec(&["nslookup", name])?;
        let answers = text.split_once("Name:").map_or("", |(_, answers)| answers);
        let mut addresses: Vec<Ipv4Addr> = answers
            .split_whitespace()
            .filter_map(|word| word.split(':').next()?.parse().ok())
            .collect();
        addresses.sort_unstable();
        Ok(addresses)
    }

    /// The first IPv6 address of a name, once it has one.
    pub fn resolve_ipv6(&self, name: &str) -> anyhow::Result<Ipv6Addr> {
        wait::until(
            &format!("an AAAA record of {name}"),
            CONVERGE_TIMEOUT,
            || {
                let text = self.exec(&["nslookup", "-type=AAAA", name])?;
                text.split_whitespace()
                    .find_map(|word| word.parse().ok())
                    .context(text)
            },
        )
    }
}

/// Prefix of the addresses on the first network that a user creates.
pub const APP: &str = "10.0.0.";

/// Requests the page from a server; the calling thread's network namespace is the client's.
pub fn page(server: SocketAddr) -> anyhow::Result<Page> {
    parse_page(&http::get(server, "/")?)
}

fn parse_page(text: &str) -> anyhow::Result<Page> {
    let (hostname, client) = text
        .trim()
        .strip_prefix("task ")
        .and_then(|rest| rest.split_once(" saw client "))
        .with_context(|| format!("page {text:?}"))?;
    Ok(Page {
        hostname: hostname.to_owned(),
        client: client.to_owned(),
    })
}

/// Runs a client to its end with `input` on its standard input.
pub fn run_with_stdin(mut client: Command, words: &[&str], input: &str) -> anyhow::Result<Output> {
    let mut child = client
        .args(words)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    let mut stdin = child.stdin.take().context("no standard input")?;
    stdin.write_all(input.as_bytes())?;
    drop(stdin);
    Ok(child.wait_with_output()?)
}

/// The page that a client gets, once it gets one.
pub fn until_page(client: &Netns, server: impl Into<SocketAddr>) -> anyhow::Result<Page> {
    let server = server.into();
    wait::until(&format!("the page of {server}"), CONVERGE_TIMEOUT, || {
        client.run(|| page(server))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_page_names_its_task_and_client() {
        let page = parse_page("task 0123456789ab saw client 10.77.1.200\n").unwrap();
        assert_eq!(page.hostname, "0123456789ab");
        assert_eq!(page.client, "10.77.1.200");
        assert!(parse_page("<html>").is_err());
    }
}
