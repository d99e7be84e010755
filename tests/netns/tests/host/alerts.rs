//! The shipped alerts, evaluated by `promtool test rules` on the metrics of a real manager.

use std::{
    fs,
    io::{self, Write as _},
    net::TcpStream,
    path::Path,
    process::Command,
    time::Duration,
};

use anyhow::{Context as _, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use serde_json::{Value, json};
use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::metrics::{METRICS_PORT, MONITORING};

/// The default of Prometheus.
const SCRAPE_TIMEOUT: Duration = Duration::from_secs(10);

fn scrape(swarm: &Swarm, host: usize) -> anyhow::Result<String> {
    let server = (swarm.lab.host(host).ip(), METRICS_PORT);
    let mut stream = swarm.lab.client().run(|| Ok(TcpStream::connect(server)?))?;
    stream.set_read_timeout(Some(SCRAPE_TIMEOUT))?;
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n")?;
    let response = io::read_to_string(stream)?;
    let (_, body) = response.split_once("\r\n\r\n").context("no body")?;
    Ok(body.to_owned())
}

/// The manager's metrics, once they have a line that begins with each of these texts.
fn until_metrics(swarm: &Swarm, wanted: &[&str]) -> String {
    wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
        let text = scrape(swarm, 1)?;
        let has = |start: &&str| text.lines().any(|line| line.starts_with(start));
        ensure!(wanted.iter().all(has), "{text}");
        Ok(text)
    })
    .unwrap()
}

/// Checks the alerts that fire when the metrics have stayed the same for an hour.
fn check_alerts(swarm: &Swarm, metrics: &str, expected: &[&str]) {
    check_growing(swarm.lab.directory(), metrics, 0, expected);
}

/// The same with counters that grow by `step` in each minute.
fn check_growing(directory: &Path, metrics: &str, step: u32, expected: &[&str]) {
    let samples = metrics.lines().filter(|line| !line.starts_with('#'));
    let series = samples.filter_map(|line| line.rsplit_once(' '));
    let series = series.map(|(name, value)| {
        let step = if name.contains("_total{") { step } else { 0 };
        json!({"series": name, "values": format!("{value}+{step}x60")})
    });
    let alert = |labels| json!({"labels": format!("{{{labels}}}"), "value": 1});
    let test = json!({
        "rule_files": [format!("{MONITORING}/alerts.yml")],
        "tests": [{
            "interval": "1m",
            "input_series": series.collect::<Value>(),
            "promql_expr_test": [{
                "expr": r#"sum without (alertstate) (ALERTS{alertstate="firing"})"#,
                "eval_time": "1h",
                "exp_samples": expected.iter().map(alert).collect::<Value>(),
            }],
        }],
    });
    let file = directory.join("alerts-test.yml");
    fs::write(&file, test.to_string()).unwrap();
    let mut promtool = Command::new("promtool");
    let tested = promtool.args(["test", "rules"]).arg(file).output().unwrap();
    assert!(tested.status.success(), "{tested:?}");
}

#[test]
fn a_failed_job_and_a_lost_quorum_fire_alerts_and_finished_tasks_do_not() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.add_option(&format!("--metrics-addr={}:{METRICS_PORT}", host.ip()));
    }
    let mut swarm = Swarm::on(lab).unwrap();
    let image = swarm.lab.web_image();
    let create = |flags: &str, result: &str| {
        let create = "service create --detach --restart-condition=none --entrypoint=busybox";
        let command = format!("{create} {flags} {image} {result}");
        swarm.run(&command).unwrap();
    };
    let cron = "--mode=replicated-job --label=swarm.cron.schedule=@yearly";
    create("--name=once", "true");
    create("--name=job --mode=replicated-job", "true");
    create(&format!("--name=good {cron}"), "true");
    create(&format!("--name=bad {cron}"), "false");
    swarm.run("service update --detach --force good").unwrap();
    let healthy = until_metrics(
        &swarm,
        &[
            r#"swarm_manager_tasks_total{state="complete"} 3"#,
            r#"swarm_service_tasks_desired{service="once"} 0"#,
            r#"swarm_service_tasks_desired{service="job"} 0"#,
            r#"swarm_service_tasks_desired{service="good"} 0"#,
            r#"swarm_cron_last_success_timestamp_seconds{service="good"} 1"#,
        ],
    );
    check_alerts(&swarm, &healthy, &[]);

    swarm.run("service update --detach --force bad").unwrap();
    let failed = until_metrics(
        &swarm,
        &[
            r#"swarm_service_tasks_desired{service="bad"} 0"#,
            r#"swarm_cron_last_success_timestamp_seconds{service="bad"} 0"#,
            r#"swarm_problems{kind="job-failed",severity="warning"} 1"#,
        ],
    );
    let alert = r#"alertname="SwarmHasWarnings",kind="job-failed",severity="warning""#;
    check_alerts(&swarm, &failed, &[alert]);

    let alert = r#"alertname="SwarmProblemsAreUnknown",severity="critical""#;
    check_alerts(&swarm, &scrape(&swarm, 2).unwrap(), &[alert]);

    swarm.run("node promote host2").unwrap();
    wait::until("the second manager", CONVERGE_TIMEOUT, || {
        let nodes = swarm.lab.host(2).swarm(&["node", "ls"])?;
        ensure!(nodes.contains("Reachable"), "{nodes}");
        Ok(())
    })
    .unwrap();
    let manager = Pid::from_raw(swarm.lab.host(2).manager_pid().unwrap());
    swarm.lab.host_mut(2).kill_agent().unwrap();
    kill(manager, Signal::SIGKILL).unwrap();
    let lost = [
        r#"swarm_problems{kind="quorum",severity="error"} 1"#,
        "swarm_manager_leader 0",
    ];
    let alert = r#"alertname="SwarmHasErrors",kind="quorum",severity="critical""#;
    let leaderless = r#"alertname="SwarmHasNoLeader",severity="critical""#;
    let unmeasured = r#"alertname="SwarmNodeIsNotMeasured",part="cluster",severity="warning""#;
    check_alerts(
        &swarm,
        &until_metrics(&swarm, &lost),
        &[alert, leaderless, unmeasured],
    );
}

#[test]
fn the_alerts_of_release_0_4_fire_under_their_names_and_labels() {
    let metrics = r#"swarm_problems{kind="quorum",severity="error"} 0
swarm_manager_leader 0
swarm_manager_nodes{state="down"} 1
swarm_service_tasks_desired{service="web"} 2
swarm_service_tasks_running{service="web"} 1
swarm_service_refused_total{service="web"} 0
swarm_service_ejected{service="web",task="web.1"} 1
swarm_datapath_map_entries{instance="a",map="peers"} 95
swarm_datapath_map_capacity{instance="a",map="peers"} 100
swarm_datapath_dropped_packets_total{instance="a",reason="UnknownPeer"} 0
swarm_traffic_dropped_packets_total{source="web",source_kind="service",destination="db",reason="Policy"} 0
swarm_raft_last_index{instance="a"} 2000
swarm_raft_applied_index{instance="a"} 1
swarm_measured{instance="a",part="tasks"} 0"#;
    let expected = [
        r#"alertname="SwarmHasNoLeader",severity="critical""#,
        r#"alertname="SwarmNodeIsDown",severity="warning",state="down""#,
        r#"alertname="SwarmServiceMissesTasks",severity="warning",service="web""#,
        r#"alertname="SwarmServiceRefusesConnections",severity="critical",service="web""#,
        r#"alertname="SwarmTaskIsEjected",severity="warning",service="web",task="web.1""#,
        r#"alertname="SwarmDataPathMapIsFull",severity="warning",instance="a",map="peers""#,
        r#"alertname="SwarmDataPathDropsPackets",severity="warning",instance="a",reason="UnknownPeer""#,
        r#"alertname="SwarmPolicyBlocksService",severity="warning",source="web",destination="db""#,
        r#"alertname="SwarmManagerIsBehind",severity="warning",instance="a""#,
        r#"alertname="SwarmNodeIsNotMeasured",severity="warning",instance="a",part="tasks""#,
    ];
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    check_growing(lab.directory(), metrics, 600, &expected);
}
