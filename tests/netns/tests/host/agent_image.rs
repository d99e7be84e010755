//! A host whose agent runs from the image, with the commands of `docs/start/install.md`.

use std::{env, fs, net::SocketAddr, os::unix::fs::MetadataExt as _, path::Path, process};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    processes, wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{Connections, Load, SERVER, push_server},
};

const VERSION: &str = env!("CARGO_PKG_VERSION");
const IMAGE: &str = concat!("localhost/swarm-agent:", env!("CARGO_PKG_VERSION"));

/// runc keeps the ID of a container that ended with its lab, and would refuse it in the next run.
fn container() -> String {
    format!("swarm-agent-{}", process::id())
}

/// `ctr` in a containerd namespace apart from the tasks'.
fn ctr(lab: &Lab, words: &[&str]) -> anyhow::Result<String> {
    let namespace = format!("--namespace={}-system", lab.host(1).containerd_namespace());
    lab.ctr(&[&[namespace.as_str()], words].concat())
}

fn import(lab: &Lab) {
    let name = format!("swarm-agent-{VERSION}-linux-{}.oci.tar", env::consts::ARCH);
    let packages = env::var("SWARM_PACKAGES").expect("`cargo xtask test` sets it");
    ctr(lab, &["images", "import", &format!("{packages}/{name}")]).unwrap();
}

/// The options of `ctr run` that make the container the agent of a lab's host.
fn options(lab: &Lab, host: &Host) -> Vec<String> {
    let containerd = lab.directory().join("containerd/containerd.sock");
    let run_dir = host.socket().parent().unwrap().to_owned();
    vec![
        format!("--with-ns=pid:/proc/{}/ns/pid", process::id()),
        format!("--with-ns=network:{}", host.netns().path().display()),
        format!("--log-uri=file://{}", host.log().display()),
        format!("--env=SWARM_STATE_DIR={}", host.state_dir().display()),
        format!("--env=SWARM_RUN_DIR={}", run_dir.display()),
        format!("--env=SWARM_BPFFS={}", host.bpffs().display()),
        format!("--env=SWARM_CONTAINERD={}", containerd.display()),
        format!(
            "--env=SWARM_CONTAINERD_NAMESPACE={}",
            host.containerd_namespace()
        ),
        format!(
            "--env=SWARM_PLUGIN_SOCKET_DIR={}",
            host.plugin_dir().display()
        ),
        format!(
            "--env=SWARM_PLUGIN_SPEC_DIRS={}",
            host.plugin_spec_dir().display()
        ),
        format!("--env=SWARM_HOSTNAME={}", host.name()),
        format!("--env=SWARM_INSECURE_REGISTRIES={}", lab.registry()),
    ]
}

fn start_container(lab: &Lab) {
    let host = lab.host(1);
    let options = options(lab, host);
    let mut words = vec!["run", "--detach", "--privileged"];
    words.extend(options.iter().map(String::as_str));
    let container = container();
    words.extend([IMAGE, &container]);
    ctr(lab, &words).unwrap();
    wait::until("the agent's API", CONVERGE_TIMEOUT, || {
        host.swarm(&["info"])
    })
    .unwrap_or_else(|error| panic!("{error:#}\n{}", host.log_tail()));
}

fn remove_container(lab: &Lab, signal: &str) {
    ctr(lab, &["tasks", "kill", "--signal", signal, &container()]).unwrap();
    let agent = lab.host(1).state_dir().join("bin/swarm-agent");
    wait::until(
        "the agent to end with its container",
        CONVERGE_TIMEOUT,
        || {
            let is_agent = |row: &processes::Row| row.arguments == [agent.to_str().unwrap()];
            ensure!(!processes::table()?.iter().any(is_agent), "it runs");
            ctr(lab, &["tasks", "delete", &container()])
        },
    )
    .unwrap();
    ctr(lab, &["containers", "delete", &container()]).unwrap();
}

/// A server that first prints a file of the host, which the agent's container has not mounted.
fn create_web(swarm: &Swarm) -> Vec<Task> {
    let (lab, host) = (&swarm.lab, swarm.manager());
    push_server(lab, Path::new(env!("CARGO_BIN_EXE_swarm-test-server"))).unwrap();
    let file = lab.directory().join("greeting");
    fs::write(&file, "from the host\n").unwrap();
    host.swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    let create = [
        "service",
        "create",
        "--name=web",
        "--network=app",
        &format!("--publish={PUBLISHED}:80"),
        &format!(
            "--mount=type=bind,source={},target=/greeting",
            file.display()
        ),
        &format!("{}/library/{SERVER}", lab.registry()),
        "sh",
        "-c",
        "cat /greeting; exec server",
    ];
    host.swarm(&create).unwrap();
    swarm.until_tasks(1).unwrap()
}

fn until_served(loads: &[Load]) {
    for load in loads {
        let before = load.sent();
        wait::until("more requests", CONVERGE_TIMEOUT, || {
            ensure!(load.sent() >= before + 20, "{}", load.name());
            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn the_agents_container_is_replaced_and_no_connection_is_lost() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    import(&lab);
    start_container(&lab);
    let swarm = Swarm { lab };
    let (lab, host) = (&swarm.lab, swarm.manager());
    host.swarm(&["swarm", "init", "--advertise-addr", &host.ip().to_string()])
        .unwrap();
    let tasks = create_web(&swarm);
    let manager = host.manager_pid().unwrap();
    let socket = || fs::metadata(host.socket()).unwrap().ino();
    let first_socket = socket();
    let virtual_ip = tasks[0].resolve("web").unwrap();
    let published = SocketAddr::from((host.ip(), PUBLISHED));
    let loads = [Connections::New, Connections::Kept].map(|kind| {
        Load::start(
            &format!("{kind:?}"),
            &lab.client(),
            published,
            kind,
            (4, 100),
        )
    });
    for signal in ["SIGTERM", "SIGKILL"] {
        until_served(&loads);
        remove_container(lab, signal);
        let resolve = || tasks[0].resolve("web");
        let resolved = wait::until("the standby resolver", CONVERGE_TIMEOUT, resolve);
        assert_eq!(resolved.unwrap(), virtual_ip, "{signal}");
        until_served(&loads);
        start_container(lab);
        assert_eq!(host.manager_pid().unwrap(), manager, "{signal}");
        assert_eq!(socket(), first_socket, "{signal}");
        assert_eq!(swarm.tasks().unwrap(), tasks, "{signal}");
    }
    let scale = || host.swarm(&["service", "scale", "web=2"]);
    wait::until("the new agent to start a task", CONVERGE_TIMEOUT, scale).unwrap();
    // It fails without the page's files, which only the image has.
    host.swarm(&["ui"]).unwrap();
    let logs = host.swarm(&["service", "logs", "--raw", "web"]).unwrap();
    assert_eq!(logs.matches("from the host").count(), 2, "{logs}");
    for load in loads {
        let tally = load.stop().unwrap();
        assert_eq!(tally.failed, 0, "{tally}");
    }
    remove_container(lab, "SIGTERM");
}
