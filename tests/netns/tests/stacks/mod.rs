//! A stack from Compose files on real hosts, deployed by our command line and by Docker's client,
//! with two tools on the read-only socket: Traefik, which routes requests to services by their
//! labels, and Prometheus, which finds what to scrape.

mod dockerd_parity;
mod dry_run;
mod etcd;
mod history;
mod https;
pub(crate) mod lost_host;
mod refusals;
mod releases;
mod settled;
mod start_order;
mod upgraded_site;
mod versions;
mod wordpress;

use std::{
    fs,
    net::SocketAddr,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    http,
    lab::{Host, find_binary},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

const FILES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/stacks");
/// Where Traefik is published.
const PROXY: u16 = 8000;
const PROMETHEUS: &str = "127.0.0.1:9090";

/// A client's command about stacks, with the variables of the files.
fn stack(swarm: &Swarm, mut client: Command, words: &[&str]) -> String {
    client
        .current_dir(FILES)
        .env("IMAGE", swarm.lab.web_image())
        .env("TRAEFIK", find_binary("traefik").unwrap())
        .env("SOCKET", swarm.manager().read_only_socket())
        .env("SHOP_KEY", "geheim-4711")
        .arg("stack")
        .args(words);
    run(&mut client).unwrap()
}

fn ours(swarm: &Swarm, words: &[&str]) -> String {
    stack(swarm, swarm.manager().swarm_command(), words)
}

fn dockers(swarm: &Swarm, words: &[&str]) -> String {
    stack(swarm, swarm.manager().docker_command(), words)
}

/// The tasks of a stack that are to run, by the tables of both clients.
fn tasks(swarm: &Swarm, name: &str) -> Vec<String> {
    let words = [
        "ps",
        "--no-trunc",
        "--filter=desired-state=running",
        "--format={{.ID}} {{.Name}}",
        name,
    ];
    let listed = ours(swarm, &words);
    assert_eq!(listed, dockers(swarm, &words));
    let mut tasks: Vec<_> = listed.lines().map(str::to_owned).collect();
    tasks.sort();
    tasks
}

/// Which containers serve requests for the shop's name.
fn containers(swarm: &Swarm) -> anyhow::Result<Vec<String>> {
    let server = SocketAddr::from((swarm.lab.host(2).ip(), PROXY));
    let mut containers = Vec::new();
    for _ in 0..4 {
        let name = [("Host", "shop.example")];
        let response = swarm
            .lab
            .client()
            .run(|| http::request("GET", server, "/", &name, &[]))?;
        ensure!(
            response.status == 200,
            "{} {}",
            response.status,
            response.text()
        );
        let text = response.text();
        let task = text
            .strip_prefix("task ")
            .and_then(|rest| rest.split(' ').next());
        containers.push(task.context("a page of a task")?.to_owned());
    }
    containers.sort();
    containers.dedup();
    Ok(containers)
}

/// What the file says about a service is so in its containers.
fn is_as_written(swarm: &Swarm, container: &str) {
    let tasks = swarm.tasks().unwrap();
    let task = tasks
        .iter()
        .find(|task| task.container.starts_with(container))
        .unwrap();
    // The limits are those of the task: of the processes that `exec` starts, runc 1.1 sets them in
    // a race (its issue 4195).
    let script = "cat /run/secrets/key; echo; ls -ln /etc/key; cat /etc/motd; grep 'open files' /proc/1/limits; grep mail /etc/hosts; \
        echo $GREETING, $PRICE, $PLACE, $LEVEL, $TZ; cat /proc/mounts; ls -d /files";
    let host = swarm.lab.host(task.host);
    let seen = host
        .docker(&["exec", &task.container, "sh", "-c", script])
        .unwrap();
    let seen = seen.split_whitespace().collect::<Vec<_>>().join(" ");
    let place = format!("hello, 5 $, {}, production, UTC", host.name());
    for wanted in [
        "geheim-4711 -r-------- 1 7 8 11 ",
        "open at eight Max open files 500 600 files 192.0.2.25 mail.example",
        &place,
        "tmpfs /scratch tmpfs ",
        "/files",
    ] {
        assert!(seen.contains(wanted), "{wanted:?} is not in\n{seen}");
    }
}

#[test]
fn a_stack_of_compose_files_serves_through_traefik_and_is_found_by_prometheus() {
    let swarm = Swarm::up(2).unwrap();
    let prometheus = Prometheus::start(swarm.manager()).unwrap();
    let files = ["-c", "compose.yml", "-c", "production.yml"];
    let deploy = [&["deploy"], &files[..], &["shop"]].concat();
    let said = ours(&swarm, &deploy);
    for object in [
        "network shop_back",
        "network shop_front",
        "secret shop_key",
        "config shop_motd",
        "service shop_web",
    ] {
        assert!(said.contains(&format!("Creating {object}\n")), "{said}");
    }
    let serving = wait::until("Traefik to route to both tasks", CONVERGE_TIMEOUT, || {
        let serving = containers(&swarm)?;
        ensure!(serving.len() == 2, "{serving:?}");
        Ok(serving)
    });
    is_as_written(&swarm, &serving.unwrap()[0]);
    for words in [
        &["ls"][..],
        &["services", "shop"],
        &["ps", "--format={{.Name}} {{.Image}} {{.Node}}", "shop"],
    ] {
        assert_eq!(ours(&swarm, words), dockers(&swarm, words), "{words:?}");
    }
    wait::until("Prometheus to find everything", CONVERGE_TIMEOUT, || {
        let targets = prometheus.targets()?;
        for (label, value) in [
            ("node_hostname", "host2"),
            ("service_name", "shop_web"),
            ("service_label_traefik_enable", "true"),
            ("task_state", "running"),
        ] {
            let wanted = format!(r#""__meta_dockerswarm_{label}":"{value}""#);
            ensure!(targets.contains(&wanted), "{wanted} is not in {targets}");
        }
        Ok(())
    })
    .unwrap();

    let before = tasks(&swarm, "shop");
    let said = ours(&swarm, &deploy);
    assert!(said.contains("Updating service shop_web (id: "), "{said}");
    assert!(!said.contains("changed"), "{said}");
    assert_eq!(tasks(&swarm, "shop"), before, "nothing has changed");
    classic(&swarm);
    ours(&swarm, &["rm", "--detach=false", "shop"]);
    is_gone(&swarm);
}

/// A stack that Docker's client deploys and ours changes.
fn classic(swarm: &Swarm) {
    let merged = swarm.lab.directory().join("merged.yml");
    fs::write(&merged, ours(swarm, &["config", "-c", "classic.yml"])).unwrap();
    assert_eq!(
        dockers(swarm, &["config", "-c", "classic.yml"]),
        dockers(swarm, &["config", "-c", merged.to_str().unwrap()]),
        "both clients read the same in a file"
    );
    dockers(swarm, &["deploy", "-c", "classic.yml", "old"]);
    let before = tasks(swarm, "old");
    assert_eq!(before.len(), 2, "{before:?}");
    let said = ours(
        swarm,
        &[
            "deploy",
            "--detach=false",
            "--quiet",
            "--prune",
            "--resolve-image=changed",
            "-c",
            "without-old.yml",
            "old",
        ],
    );
    assert!(said.contains("Removing service old_old\n"), "{said}");
    assert!(said.contains("  changed: Labels.season\n"), "{said}");
    let after = tasks(swarm, "old");
    assert!(
        after.len() == 1 && before.contains(&after[0]),
        "{before:?} became {after:?}"
    );
    a_lost_rule_is_named(swarm);
    dockers(swarm, &["rm", "old"]);
}

fn a_lost_rule_is_named(swarm: &Swarm) {
    let labels = [
        "swarm.policy.allow.suggested=outside:80/tcp",
        "swarm.traffic.allow=10.0.0.0/8",
        "swarm.volume.policy=keep",
    ];
    let added = labels.join(" --label-add ");
    let update = format!("service update --detach --label-add {added} old_page");
    for command in [
        "service rollback --detach old_page",
        "service update --detach --rollback old_page",
        "stack deploy -c without-old.yml old",
    ] {
        swarm.run(&update).unwrap();
        let mut client = swarm.manager().swarm_command();
        let client = client
            .current_dir(FILES)
            .env("IMAGE", swarm.lab.web_image());
        let output = client.args(command.split(' ')).output().unwrap();
        let warned = String::from_utf8(output.stderr).unwrap();
        assert!(output.status.success(), "{command}: {warned}");
        for label in labels {
            // A deployment keeps the restrictions that were set by hand.
            let (name, _) = label.split_once('=').unwrap();
            let expected = if command.starts_with("stack") && name.contains(".allow") {
                format!("old_page keeps the label {name}")
            } else {
                format!("old_page loses the label {label}")
            };
            assert!(warned.contains(&expected), "{command}: {warned}");
        }
    }
}

fn is_gone(swarm: &Swarm) {
    swarm.until_tasks(0).unwrap();
    for kind in ["service", "secret", "config", "network"] {
        let left = swarm
            .manager()
            .swarm(&[kind, "ls", "--format={{.Name}}"])
            .unwrap();
        let of_stacks = left
            .lines()
            .filter(|name| name.starts_with("shop_") || name.starts_with("old_"));
        assert_eq!(of_stacks.count(), 0, "{left}");
    }
}

/// Prometheus on a host, which finds its targets through the host's Engine API. It is killed with
/// this value.
struct Prometheus<'a> {
    host: &'a Host,
    process: Child,
}

impl<'a> Prometheus<'a> {
    fn start(host: &'a Host) -> anyhow::Result<Self> {
        let directory = host.state_dir().with_file_name("prometheus");
        fs::create_dir_all(&directory)?;
        let socket = host.read_only_socket();
        let jobs = ["nodes", "services", "tasks"].map(|role| {
            format!(
                "- job_name: {role}\n  dockerswarm_sd_configs:\n  - {{host: 'unix://{}', role: {role}, refresh_interval: 1s}}\n",
                socket.display()
            )
        });
        let text = format!("scrape_configs:\n{}", jobs.concat());
        let configuration = directory.join("prometheus.yml");
        fs::write(&configuration, text)?;
        let log = fs::File::create(directory.join("log"))?;
        let mut prometheus = host.netns().command("prometheus");
        prometheus
            .arg(format!("--config.file={}", configuration.display()))
            .arg(format!("--storage.tsdb.path={}", directory.display()))
            .arg(format!("--web.listen-address={PROMETHEUS}"));
        let process = prometheus
            .stdin(Stdio::null())
            .stdout(log.try_clone()?)
            .stderr(log)
            .spawn()?;
        Ok(Self { host, process })
    }

    /// What it has found, as JSON.
    fn targets(&self) -> anyhow::Result<String> {
        let server = PROMETHEUS.parse()?;
        self.host
            .netns()
            .run(|| http::get(server, "/api/v1/targets?state=active"))
    }
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}
