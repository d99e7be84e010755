//! Applications that drive standalone containers: Compose, Traefik's docker provider and
//! Testcontainers.

use std::{net::SocketAddr, path::Path};

use anyhow::ensure;
use swarm_testkit::{
    http,
    lab::{Lab, Plan, find_binary},
    netns::run,
    wait, walkthrough,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

const PROJECT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/standalone/compose");

/// A test as its users write it: a chosen port, a wait for a log line, exec, and a network.
const TESTCONTAINERS: &str = r#"
import sys, urllib.request
from testcontainers.core.container import DockerContainer
from testcontainers.core.network import Network
from testcontainers.core.wait_strategies import LogMessageWaitStrategy, PortWaitStrategy

with Network() as network:
    web = DockerContainer(sys.argv[1], network=network, network_aliases=["web"])
    client = DockerContainer(sys.argv[1], network=network)
    with web.with_exposed_ports(80).waiting_for(LogMessageWaitStrategy("serves port")), client:
        PortWaitStrategy(80).wait_until_ready(web)
        address = f"http://{web.get_container_host_ip()}:{web.get_exposed_port(80)}/"
        print(urllib.request.urlopen(address).read().decode())
        print(client.exec(["wget", "-qO-", "http://web/"]).output.decode())
"#;

fn compose(lab: &Lab, link: &Path, proxy_port: &str, words: &[&str]) -> String {
    let mut docker = lab.host(1).docker_with_plugins().unwrap();
    docker
        .current_dir(PROJECT)
        .env("TRAEFIK", find_binary("traefik").unwrap())
        .env("SOCKET", link)
        .env("PROXY_PORT", proxy_port);
    let done = run(docker.arg("compose").args(words));
    done.unwrap_or_else(|error| panic!("{error:#}\n{}", lab.host(1).log_tail()))
}

/// Requests a page of the application through Traefik, from outside.
fn visit(lab: &Lab, path: &str) -> String {
    let proxy = SocketAddr::from((lab.host(1).ip(), 8000));
    let page = wait::until("Traefik to route", CONVERGE_TIMEOUT, || {
        let send = || http::request("GET", proxy, path, &[("Host", "shop.example")], b"");
        let reply = lab.client().run(send)?;
        ensure!(reply.status == 200, "{}: {}", reply.status, reply.text());
        Ok(reply.text())
    });
    page.unwrap()
}

#[test]
fn a_compose_project_with_a_database_and_a_built_application_serves_through_traefik() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    walkthrough::push(&lab).unwrap();
    let link = lab.directory().join("docker.sock");
    let host = lab.host_mut(1);
    host.add_option(&format!("--docker-socket={}", link.display()));
    host.start_builder().unwrap();
    host.spawn_agent().unwrap();
    let with_port = |port: &str, words: &[&str]| compose(&lab, &link, port, words);
    let compose = |words: &[&str]| with_port("80", words);
    let sql =
        |statement: &str| format!("PGPASSWORD=secret psql -h db -U postgres -qtAc '{statement}'");

    compose(&["build"]);
    compose(&["up", "--detach", "--wait"]);
    let create = sql("create table visits (at timestamptz)");
    compose(&["exec", "-T", "app", "sh", "-c", &create]);
    assert_eq!(visit(&lab, "/release"), "built\n");
    assert_eq!(visit(&lab, "/"), "visits in the database at db: 1\n");
    assert!(compose(&["logs", "db"]).contains("ready to accept connections"));
    let from_front = [
        "exec",
        "-T",
        "proxy",
        "sh",
        "-c",
        "ping -c1 db || echo unknown",
    ];
    assert_eq!(compose(&from_front), "unknown\n");

    // A changed setting replaces the container, which takes over its name and its port.
    with_port("81", &["up", "--detach", "proxy"]);
    assert_eq!(visit(&lab, "/"), "visits in the database at db: 2\n");

    compose(&["down"]);
    let count = sql("select count(*) from visits");
    assert_eq!(
        compose(&["run", "--rm", "-T", "app", "sh", "-c", &count]),
        "2\n"
    );
    compose(&["down", "--volumes"]);
    let left = |words: &[&str]| lab.host(1).docker(words).unwrap();
    assert_eq!(left(&["ps", "-aq"]) + &left(&["volume", "ls", "-q"]), "");
    assert_eq!(left(&["network", "ls", "-q", "--filter=type=custom"]), "");
}

#[test]
fn testcontainers_for_python_starts_reaches_and_removes_its_containers() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let host = lab.host(1);
    let mut python = host.netns().command("python-with-testcontainers");
    python
        .args(["-c", TESTCONTAINERS, &lab.web_image()])
        .env("DOCKER_HOST", format!("unix://{}", host.socket().display()))
        .env("DOCKER_CONFIG", lab.directory())
        .env("no_proxy", "*")
        .env("TESTCONTAINERS_CONNECTION_MODE", "docker_host")
        // Its reaper is an image from Docker Hub.
        .env("TESTCONTAINERS_RYUK_DISABLED", "true");
    let pages = run(&mut python).unwrap();
    assert_eq!(pages.matches("saw client").count(), 2, "{pages}");
    assert_eq!(host.docker(&["ps", "-aq"]).unwrap(), "");
}
