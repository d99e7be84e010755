//! Every kind of name, resolved in the tasks of two stacks through Docker's client. So the same
//! table can be filled by this swarm and by dockerd (`swarm-record-names`).

use std::{collections::BTreeMap, fmt::Write as _, process::Command};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::netns::run;

use crate::run_with_stdin;

/// Lines of `CLIENT | QUERY | REPLY`, as recorded from dockerd.
pub const DOCKERD: &str = include_str!("dockerd.txt");

const STACKS: [(&str, &str); 2] = [
    ("shop", include_str!("shop.yml")),
    ("blog", include_str!("blog.yml")),
];
const OWN_ADDRESSES: &str = "busybox grep -w $(hostname) /etc/hosts";
const CONTAINERS: usize = 14;

/// Makes Docker's client for a one-node swarm.
pub type Docker<'a> = &'a dyn Fn() -> Command;

/// Deploys the stacks with an image of busybox.
pub fn deploy(docker: Docker<'_>, image: &str) -> anyhow::Result<()> {
    run(docker().args(["network", "create", "--driver=overlay", "proxy"]))?;
    for (name, file) in STACKS {
        let mut client = docker();
        client.env("IMAGE", image);
        let words = ["stack", "deploy", "--resolve-image=never", "-c-", name];
        let output = run_with_stdin(client, &words, file)?;
        let error = String::from_utf8_lossy(&output.stderr);
        ensure!(output.status.success(), "{error}");
    }
    Ok(())
}

/// The table of [`DOCKERD`] with this swarm's replies. Fails until all containers run.
pub fn table(docker: Docker<'_>) -> anyhow::Result<String> {
    let objects = Objects::inspect(docker)?;
    let rows = DOCKERD.lines().filter_map(|line| {
        let mut cells = line.split(" | ");
        Some((cells.next()?, cells.next()?))
    });
    let rows: Vec<_> = rows.collect();
    let mut table = String::new();
    for group in rows.chunk_by(|one, other| one.0 == other.0) {
        let client = group[0].0;
        let commands = group.iter().map(|(_, query)| objects.command(query));
        let script = commands.collect::<anyhow::Result<Vec<_>>>()?;
        let script = script.join("; echo ==; ") + "; true";
        let container = &objects.container(client)?.id;
        let output = run(docker().args(["exec", container, "sh", "-c", &script]))?;
        for ((_, query), output) in group.iter().zip(output.split("==\n")) {
            writeln!(table, "{client} | {query} | {}", objects.reply(output))?;
        }
    }
    Ok(table)
}

#[derive(Debug)]
struct Container {
    id: String,
    name: String,
}

/// What differs from run to run. Tasks are written `SERVICE.SLOT`, and addresses `TASK@NETWORK` or,
/// for a virtual IP, `SERVICE@NETWORK`.
#[derive(Debug, Default)]
struct Objects {
    containers: BTreeMap<String, Container>,
    addresses: BTreeMap<String, String>,
}

impl Objects {
    fn inspect(docker: Docker<'_>) -> anyhow::Result<Self> {
        let mut found = Self::default();
        let mut networks = BTreeMap::new();
        let containers = inspect_all(docker, "container")?;
        ensure!(containers.len() == CONTAINERS, "{} run", containers.len());
        for container in containers {
            let name = text(&container["Name"]).trim_start_matches('/').to_owned();
            let task = name.rsplit_once('.').context("a task's name")?.0.to_owned();
            let attached = container["NetworkSettings"]["Networks"].as_object();
            for (network, endpoint) in attached.into_iter().flatten() {
                networks.insert(text(&endpoint["NetworkID"]).to_owned(), network.clone());
                found.add_address(&endpoint["IPAddress"], &task, network);
            }
            let id = text(&container["Id"])[..12].to_owned();
            found.containers.insert(task, Container { id, name });
        }
        for service in inspect_all(docker, "service")? {
            let vips = service["Endpoint"]["VirtualIPs"].as_array();
            for vip in vips.into_iter().flatten() {
                let network = networks.get(text(&vip["NetworkID"])).context("a network")?;
                found.add_address(&vip["Addr"], text(&service["Spec"]["Name"]), network);
            }
        }
        Ok(found)
    }

    fn add_address(&mut self, address: &Value, owner: &str, network: &str) {
        let address = text(address).split('/').next().unwrap_or_default();
        self.addresses
            .insert(address.to_owned(), format!("{owner}@{network}"));
    }

    fn container(&self, task: &str) -> anyhow::Result<&Container> {
        let found = self.containers.get(task);
        found.with_context(|| format!("no container of {task}"))
    }

    /// The shell command for a query.
    fn command(&self, query: &str) -> anyhow::Result<String> {
        let placeholder = query.strip_prefix('{').and_then(|all| all.split_once('}'));
        let (placeholder, rest) = placeholder.unwrap_or(("", query));
        let (kind, name) = match placeholder.split_once(':') {
            Some(("name", task)) => ("-type=a", self.container(task)?.name.as_str()),
            Some(("id", task)) => ("-type=a", self.container(task)?.id.as_str()),
            Some((_ptr, owner)) => {
                let found = self.addresses.iter().find(|(_, known)| *known == owner);
                ("", found.context("an address")?.0.as_str())
            }
            None if placeholder == "hosts" => return Ok(OWN_ADDRESSES.to_owned()),
            None => ("-type=a", ""),
        };
        Ok(format!("nslookup {kind} {name}{rest}"))
    }

    /// The addresses and container names in a command's output; `-` if there are none.
    fn reply(&self, output: &str) -> String {
        let mut found = Vec::new();
        let mut previous = "";
        for word in output.split_whitespace() {
            if previous == "=" {
                let mut all = self.containers.iter();
                let known = all.find(|(_, container)| word.starts_with(&container.name));
                found.push(known.map_or_else(
                    || word.to_owned(),
                    |(task, container)| word.replace(&container.name, &format!("{{name:{task}}}")),
                ));
            }
            found.extend(self.addresses.get(word).cloned());
            previous = word;
        }
        found.sort();
        if found.is_empty() {
            return "-".to_owned();
        }
        found.join(" ")
    }
}

fn inspect_all(docker: Docker<'_>, kind: &str) -> anyhow::Result<Vec<Value>> {
    let ids = run(docker().args([kind, "ls", "--quiet"]))?;
    let json = run(docker().args([kind, "inspect"]).args(ids.lines()))?;
    Ok(serde_json::from_str(&json)?)
}

fn text(value: &Value) -> &str {
    value.as_str().unwrap_or_default()
}
