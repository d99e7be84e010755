//! The nodes' metrics, scraped by a real Prometheus, with the alerts and the dashboard that the
//! documentation offers.

use std::{
    collections::BTreeSet,
    fs,
    net::SocketAddr,
    process::{Child, Command, Stdio},
};

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{
    http,
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, run_with_stdin};

use crate::network::ipv6::connect;

pub(super) const METRICS_PORT: u16 = 9323;
const PROMETHEUS: &str = "127.0.0.1:9090";
pub(super) const MONITORING: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/monitoring");
const RECORDED: &str = include_str!("metrics.txt");
/// A published port that the service's policy does not allow.
const FORBIDDEN: u16 = 8081;

/// Prometheus on a host, which measures all hosts. It is killed with this value.
struct Prometheus<'a> {
    host: &'a Host,
    process: Child,
}

impl<'a> Prometheus<'a> {
    fn start(host: &'a Host, lab: &Lab) -> anyhow::Result<Self> {
        let directory = host.state_dir().with_file_name("prometheus");
        fs::create_dir_all(&directory)?;
        let hosts = lab.hosts().iter();
        let targets: Vec<String> = hosts
            .map(|host| format!("'{}:{METRICS_PORT}'", host.ip()))
            .collect();
        let text = format!(
            "global: {{scrape_interval: 1s, evaluation_interval: 1s}}\nrule_files: ['{MONITORING}/alerts.yml']\n\
             scrape_configs:\n- job_name: swarm\n  static_configs:\n  - targets: [{}]\n",
            targets.join(", ")
        );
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

    fn data(&self, path: &str) -> anyhow::Result<Value> {
        let server = PROMETHEUS.parse()?;
        let response = self.host.netns().run(|| http::get(server, path))?;
        let mut response: Value = serde_json::from_str(&response)?;
        ensure!(response["status"] == "success", "{response}");
        Ok(response["data"].take())
    }

    /// The single value of an expression.
    fn value(&self, expression: &str) -> anyhow::Result<f64> {
        let expression = expression.replace('{', "%7B").replace('}', "%7D");
        let expression = expression.replace('"', "%22").replace(' ', "%20");
        let data = self.data(&format!("/api/v1/query?query={expression}"))?;
        let value = data["result"][0]["value"][1].as_str();
        Ok(value.with_context(|| data.to_string())?.parse()?)
    }
}

impl Drop for Prometheus<'_> {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// The metrics that a file refers to.
fn mentioned(file: &str) -> BTreeSet<String> {
    let text = fs::read_to_string(format!("{MONITORING}/{file}")).unwrap();
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric() && letter != '_');
    let words = words.filter(|word| word.starts_with("swarm_"));
    words.map(str::to_owned).collect()
}

/// Prometheus' own opinion of the format. It dislikes some names, which are Docker's.
fn is_well_formed(text: &str) {
    let checked = run_with_stdin(Command::new("promtool"), &["check", "metrics"], text).unwrap();
    let said = String::from_utf8(checked.stderr).unwrap();
    let of_ours = said
        .lines()
        .filter(|line| !line.starts_with("swarm_manager_") && !line.starts_with("engine_daemon_"));
    let of_ours: Vec<&str> = of_ours.collect();
    assert!(of_ours.is_empty(), "{of_ours:?}");
}

/// The metrics of all hosts as lines of [`RECORDED`], with the types that Prometheus has read.
fn exported(swarm: &Swarm, prometheus: &Prometheus<'_>) -> anyhow::Result<BTreeSet<String>> {
    let metadata = prometheus.data("/api/v1/metadata")?;
    let mut lines = BTreeSet::new();
    for host in swarm.lab.hosts() {
        let server = SocketAddr::from((host.ip(), METRICS_PORT));
        let get = || http::request("GET", server, "/metrics", &[], &[]);
        let response = swarm.lab.client().run(get)?;
        let format = "text/plain; version=0.0.4; charset=utf-8";
        assert_eq!(response.header("content-type"), Some(format));
        let text = response.text();
        is_well_formed(&text);
        for sample in text.lines().filter(|line| !line.starts_with('#')) {
            let (name, rest) = sample.split_once(['{', ' ']).context("no value")?;
            if name.ends_with("_bucket") || name.ends_with("_sum") {
                continue;
            }
            let name = name.strip_suffix("_count").unwrap_or(name);
            let kind = metadata[name][0]["type"].as_str().unwrap_or("untyped");
            let labels = rest.split("\",").filter_map(|it| it.split_once('='));
            let labels: BTreeSet<&str> = labels.map(|(label, _)| label).collect();
            let words: Vec<&str> = [name, kind].into_iter().chain(labels).collect();
            lines.insert(words.join(" "));
        }
    }
    Ok(lines)
}

/// Two hosts whose service `web` has served a client outside, and dropped one of its packets.
fn swarm_with_traffic() -> Swarm {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        let address = format!("{}:{METRICS_PORT}", host.ip());
        host.add_option(&format!("--metrics-addr={address}"));
    }
    let swarm = Swarm::on(lab).unwrap();
    swarm.run("network create --driver overlay app").unwrap();
    let flags = [
        "--network=app",
        "--label=swarm.policy.allow=outside:80",
        &format!("--publish={PUBLISHED}:80"),
        &format!("--publish={FORBIDDEN}:81"),
    ];
    swarm.create("web", 2, &flags).unwrap();
    swarm.until_served().unwrap();
    let cron = "--name=cron --mode=replicated-job --label=swarm.cron.schedule=@yearly";
    let create = format!("service create --detach {cron} {}", swarm.lab.web_image());
    swarm.run(&create).unwrap();
    for _ in 0..5 {
        swarm.page_from_outside(2).unwrap();
    }
    connect(&swarm.lab.client(), (swarm.manager().ip(), FORBIDDEN)).unwrap_err();
    swarm
}

#[test]
fn prometheus_scrapes_nodes_services_and_packets_for_the_alerts_and_the_dashboard() {
    let swarm = swarm_with_traffic();
    let prometheus = Prometheus::start(swarm.manager(), &swarm.lab).unwrap();
    for (expression, at_least) in [
        ("sum(up)", 2.0),
        ("min(swarm_measured)", 1.0),
        (r#"max(swarm_manager_nodes{state="ready"})"#, 2.0),
        (r#"max(swarm_service_tasks_running{service="web"})"#, 2.0),
        (
            r#"sum(swarm_service_connections_total{service="web",network="ingress"})"#,
            5.0,
        ),
        (r#"sum(swarm_task_memory_bytes{service="web"})"#, 1.0),
        (
            r#"sum(swarm_traffic_connections_total{source="outside",destination="web"})"#,
            5.0,
        ),
        (
            r#"sum(swarm_traffic_dropped_packets_total{destination="web",reason="Policy"})"#,
            1.0,
        ),
        (
            "histogram_quantile(0.5,sum by(le)(swarm_traffic_rtt_seconds_bucket))",
            1e-6,
        ),
        ("max(swarm_raft_applied_index)", 1.0),
        ("max(engine_daemon_events_total)", 1.0),
        ("count(engine_daemon_health_checks_total)", 2.0),
    ] {
        wait::until(expression, CONVERGE_TIMEOUT, || {
            let value = prometheus.value(expression)?;
            ensure!(value >= at_least, "{value}");
            Ok(())
        })
        .unwrap();
    }
    let names = prometheus.data("/api/v1/label/__name__/values").unwrap();
    for file in ["alerts.yml", "dashboard.json"] {
        for name in mentioned(file) {
            let known = names
                .as_array()
                .unwrap()
                .iter()
                .any(|known| *known == *name);
            assert!(known, "{file}: no node exports {name}");
        }
    }
    wait::until("all alerts to be evaluated", CONVERGE_TIMEOUT, || {
        let groups = prometheus.data("/api/v1/rules")?;
        let rules = groups["groups"][0]["rules"]
            .as_array()
            .context("no rules")?;
        ensure!(
            !rules.is_empty() && rules.iter().all(|rule| rule["health"] == "ok"),
            "{groups}"
        );
        Ok(())
    })
    .unwrap();
    let recorded = RECORDED.lines().filter(|line| !line.starts_with('#'));
    let recorded: BTreeSet<String> = recorded.map(str::to_owned).collect();
    wait::until("the recorded metrics", CONVERGE_TIMEOUT, || {
        let exported = exported(&swarm, &prometheus)?;
        let different: Vec<_> = exported.symmetric_difference(&recorded).collect();
        ensure!(different.is_empty(), "{different:?}");
        Ok(())
    })
    .unwrap();
}
