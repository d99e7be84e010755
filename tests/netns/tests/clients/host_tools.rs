//! What cAdvisor, Ansible, Watchtower and a reverse proxy need of a host.

use std::{
    fs,
    io::{BufRead as _, BufReader, Read as _, Write as _},
    os::unix::net::UnixStream,
};

use serde_json::{Value, json};
use swarm_testkit::{
    http,
    lab::{Lab, Plan, find_binary},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, api};

use crate::background::Background;

fn post(swarm: &Swarm, path: &str, body: &Value) -> Value {
    let reply =
        http::request_unix("POST", &swarm.manager().socket(), path, &body.to_string()).unwrap();
    assert_eq!(reply.status, 201, "{}", reply.text());
    serde_json::from_slice(&reply.body).unwrap()
}

/// The steps of cAdvisor's containerd factory: from the name of a cgroup to a container's labels.
#[test]
fn cadvisor_finds_a_task_that_names_the_network_host_by_its_id() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    swarm.run("network create own").unwrap();
    let local = r#"{"TaskTemplate":{"ContainerSpec":{"Image":"a"},"Networks":[{"Target":"own"}]}}"#;
    let refusal = http::request_unix("POST", &host.socket(), "/services/create", local).unwrap();
    assert_eq!(refusal.status, 403, "{}", refusal.text());
    let network = swarm
        .run("network ls -q --no-trunc -f driver=host")
        .unwrap();
    let task = json!({
        "ContainerSpec": {"Image": swarm.lab.web_image()},
        "Networks": [{"Target": network.trim()}],
    });
    post(
        &swarm,
        "/services/create",
        &json!({"Name": "web", "TaskTemplate": task}),
    );
    let has_task = || !swarm.run("ps -q").unwrap().is_empty();
    wait::until_true("the task", CONVERGE_TIMEOUT, has_task).unwrap();
    let path = format!("/containers/{}/json", swarm.run("ps -q").unwrap().trim());
    let container = api::get(host, &path).unwrap();
    assert_eq!(container["HostConfig"]["NetworkMode"], "host");

    let cgroups =
        fs::read_to_string(format!("/proc/{}/cgroup", container["State"]["Pid"])).unwrap();
    let id = cgroups.trim().rsplit('/').next().unwrap();
    assert_eq!(id.matches(|it: char| it.is_ascii_hexdigit()).count(), 64);
    let words = ["-n", host.containerd_namespace(), "containers", "info", id];
    let stored: Value = serde_json::from_str(&swarm.lab.ctr(&words).unwrap()).unwrap();
    assert_eq!(stored["Labels"]["com.docker.swarm.service.name"], "web");
    assert_eq!(stored["Image"], swarm.lab.web_image());
}

#[test]
fn a_link_survives_a_reconnection_of_bridge() {
    let swarm = Swarm::up(1).unwrap();
    let image = swarm.lab.web_image();
    for line in [
        &format!("run -d --name db {image}"),
        &format!("create --name web --link db:data --entrypoint cat {image} /etc/hosts"),
        "network disconnect -f bridge web",
        "network connect bridge web",
        "network connect bridge web",
    ] {
        swarm.run(line).unwrap();
    }
    assert!(swarm.run("start -a web").unwrap().contains("data"));
    let links = swarm.run("inspect -f {{.HostConfig.Links}} web").unwrap();
    assert_eq!(links.trim(), "[/db:/web/data]");
}

#[test]
fn the_page_takes_a_free_port_if_a_manager_has_its_own() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let (address, swarm) = (lab.host(1).ip(), Swarm { lab });
    let init = format!("swarm init --listen-addr 0.0.0.0:2378 --advertise-addr {address}:2378");
    swarm.run(&init).unwrap();
    let link = swarm.run("ui").unwrap();
    let server = link.split('/').nth(2).unwrap().parse().unwrap();
    let page = swarm.manager().netns().run(|| http::get(server, "/"));
    assert!(page.unwrap().contains("<html"));
}

#[test]
fn quiet_websockets_outlast_the_read_timeout_of_nginx() {
    const PING: u8 = 0x89;
    let swarm = Swarm::up(1).unwrap();
    swarm
        .run(&format!("run -d --name one {}", swarm.lab.web_image()))
        .unwrap();
    let command = json!({"Cmd": ["sleep", "999"], "AttachStdout": true, "Tty": true});
    let exec = post(&swarm, "/containers/one/exec", &command);
    let (here, agent) = (swarm.lab.directory().display(), swarm.manager().socket());
    let paths = ["client_body", "proxy", "fastcgi", "uwsgi", "scgi"];
    let paths = paths
        .map(|it| format!("{it}_temp_path {here}/{it};"))
        .concat();
    let config = format!(
        "daemon off; master_process off; pid {here}/nginx.pid; events {{}} http {{ access_log off; {paths}
         server {{ listen unix:{here}/proxy.sock; location / {{ proxy_pass http://unix:{};
         proxy_http_version 1.1; proxy_set_header Upgrade $http_upgrade;
         proxy_set_header Connection upgrade; proxy_read_timeout 35s; }} }} }}",
        agent.display()
    );
    fs::write(format!("{here}/nginx.conf"), config).unwrap();
    let mut nginx = swarm
        .manager()
        .netns()
        .command(find_binary("nginx").unwrap());
    nginx.args(["-e", "stderr", "-c", &format!("{here}/nginx.conf")]);
    let _nginx = Background::start(&mut nginx, format!("{here}/nginx.log").into());
    let terminal = format!("/swarm.v1/exec/{}/ws", exec["Id"].as_str().unwrap());
    let sockets = [(&*terminal, "exec"), ("/events", "stream")].map(|(path, protocol)| {
        let connect = || Ok(UnixStream::connect(format!("{here}/proxy.sock"))?);
        let mut socket = wait::until("nginx", CONVERGE_TIMEOUT, connect).unwrap();
        let request = format!(
            "GET {path} HTTP/1.1\r\nHost: a\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\
             Sec-WebSocket-Key: a2V5\r\nSec-WebSocket-Protocol: swarm.{protocol}.v1\r\n\r\n"
        );
        socket.write_all(request.as_bytes()).unwrap();
        BufReader::new(socket)
    });
    for mut socket in sockets {
        let mut status = String::new();
        socket.read_line(&mut status).unwrap();
        assert!(status.contains(" 101 "), "{status}");
        let pings = socket.bytes().map(Result::unwrap).filter(|it| *it == PING);
        assert_eq!(pings.take(2).count(), 2);
    }
}
