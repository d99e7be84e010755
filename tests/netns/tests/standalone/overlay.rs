//! Standalone containers on attachable overlay networks.

use anyhow::Context as _;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

/// Docker's client, with a command line whose words have no spaces.
pub(super) fn docker(host: &Host, line: &str) -> anyhow::Result<String> {
    let words: Vec<&str> = line.split_whitespace().collect();
    Ok(host.docker(&words)?.trim().to_owned())
}

#[track_caller]
pub(super) fn assert_refused(host: &Host, line: &str, part: &str) {
    let error = format!("{:#}", docker(host, line).unwrap_err());
    assert!(error.contains(part), "{error}");
}

/// A container's address on a network.
pub(super) fn address(host: &Host, container: &str, network: &str) -> String {
    let format = format!("{{{{.NetworkSettings.Networks.{network}.IPAddress}}}}");
    docker(host, &format!("inspect -f {format} {container}")).unwrap()
}

/// Sends one echo request, so a lost first packet is a failure.
pub(super) fn ping(host: &Host, container: &str, to: &str) -> anyhow::Result<String> {
    docker(host, &format!("exec {container} ping -c1 -W10 {to}"))
}

fn ping_from(task: &Task, to: &str) -> anyhow::Result<String> {
    task.exec(&["ping", "-c1", "-W10", to])
}

/// The attachable network `app` with the service `web`, whose task runs on host 1.
fn serve(swarm: &Swarm) -> Task {
    let create = "network create -d overlay --attachable --subnet 10.7.0.0/24 app";
    docker(swarm.manager(), create).unwrap();
    let flags = ["--network=app", "--constraint=node.hostname==host1"];
    swarm.create("web", 1, &flags).unwrap().remove(0)
}

#[test]
fn a_container_on_a_worker_and_the_swarm_reach_each_other_by_name() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, worker, task) = (swarm.manager(), swarm.lab.host(2), serve(&swarm));
    let image = swarm.lab.web_image();
    let first = format!("run --rm --network app --entrypoint ping {image} -c1 -W10 tasks.web");
    docker(worker, &first).unwrap();
    let flags = "--name box --network app --network-alias db --ip 10.7.0.99 -p 8081:80";
    let id = docker(worker, &format!("run -d {flags} {image}")).unwrap();
    for name in ["box", "db", "box.app", &id[..12]] {
        assert!(ping_from(&task, name).unwrap().contains("10.7.0.99"));
    }
    let page = docker(worker, "exec box wget -qO- http://web/").unwrap();
    assert!(page.ends_with("saw client 10.7.0.99"), "{page}");
    let published = || {
        swarm
            .lab
            .client()
            .run(|| swarm_tests_netns::page((worker.ip(), 8081).into()))
    };
    wait::until("the published port", CONVERGE_TIMEOUT, published).unwrap();
    let inspected = docker(worker, "network inspect app").unwrap();
    assert!(inspected.contains(&id) && inspected.contains("10.7.0.99/24"));

    docker(manager, "node update --availability drain host2").unwrap();
    docker(
        manager,
        &format!("run -d --name peer --network app {image}"),
    )
    .unwrap();
    ping(worker, "box", "peer").unwrap();
    docker(worker, "rename box crate").unwrap();
    ping(manager, "peer", "crate").unwrap();
    assert!(task.resolve("box").unwrap_or_default().is_empty());
    assert_eq!(docker(manager, "node ps -q host2").unwrap(), "");

    refuses_what_cannot_be_attached(&swarm);
    connects_and_disconnects_while_running(&swarm);

    docker(worker, "network connect bridge crate").unwrap();
    docker(worker, "swarm leave").unwrap();
    let shown = docker(worker, "inspect -f {{.NetworkSettings.Networks}} crate").unwrap();
    let own = docker(worker, "exec crate ip address").unwrap();
    assert!(
        !shown.contains("app:") && !own.contains("10.7.0."),
        "{shown} {own}"
    );
    ping(worker, "crate", &swarm.lab.client_ip().to_string()).unwrap();
    docker(manager, "service rm web").unwrap();
    docker(manager, "rm -f peer").unwrap();
    docker(manager, "network rm app").unwrap();
}

fn refuses_what_cannot_be_attached(swarm: &Swarm) {
    let (worker, image) = (swarm.lab.host(2), swarm.lab.web_image());
    docker(swarm.manager(), "network create -d overlay closed").unwrap();
    for (flags, part) in [
        ("--network closed", "network closed not manually attachable"),
        ("--network nonesuch", "network nonesuch not found"),
        ("--network app --ip 10.7.0.99", "Address already in use"),
        ("--network app --ip 10.8.0.9", "10.7.0.0/24"),
        // The next start would fail if this one kept its address.
        (
            "--network app --ip 10.7.0.98 --entrypoint nonesuch",
            "not found",
        ),
    ] {
        assert_refused(worker, &format!("run --rm {flags} {image}"), part);
    }
    let again = format!("run --rm --network app --ip 10.7.0.98 --entrypoint true {image}");
    docker(worker, &again).unwrap();
}

/// With a network that is both encrypted and internal.
fn connects_and_disconnects_while_running(swarm: &Swarm) {
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let create = "network create -d overlay --attachable --internal -o encrypted secret";
    docker(manager, create).unwrap();
    docker(manager, "network connect --alias vault secret peer").unwrap();
    docker(worker, "network connect secret crate").unwrap();
    let reply = ping(worker, "crate", "vault").unwrap();
    assert!(
        reply.contains(&address(manager, "peer", "secret")),
        "{reply}"
    );
    docker(manager, "network disconnect secret peer").unwrap();
    assert_refused(manager, "network rm secret", "is in use by container");
    assert_eq!(
        docker(manager, "network prune -f").unwrap(),
        "Deleted Networks:\nclosed"
    );
    docker(worker, "network disconnect secret crate").unwrap();
    docker(manager, "network rm secret").unwrap();
    ping(worker, "crate", "peer").unwrap();
}

#[test]
fn an_attachment_survives_its_agent_and_is_back_after_a_reboot_and_a_power_cut() {
    let mut swarm = Swarm::up(2).unwrap();
    let (task, image) = (serve(&swarm), swarm.lab.web_image());
    let start =
        |host: &Host, flags: &str| docker(host, &format!("run -d --network app {flags} {image}"));
    start(swarm.lab.host(2), "--name box --restart always").unwrap();
    let once = start(swarm.lab.host(2), "--name once --ip 10.7.0.99").unwrap();

    // A container ends while its agent is dead, and the next agent has no manager.
    swarm.lab.host_mut(1).end_agent().unwrap();
    let manager = nix::unistd::Pid::from_raw(swarm.manager().manager_pid().unwrap());
    nix::sys::signal::kill(manager, nix::sys::signal::SIGKILL).unwrap();
    swarm.lab.host_mut(2).kill_agent().unwrap();
    let namespace = swarm.lab.host(2).containerd_namespace();
    let kill = ["-n", namespace, "task", "kill", "-s", "KILL", &once];
    swarm.lab.ctr(&kill).unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    ping(swarm.lab.host(2), "box", "tasks.web").unwrap();
    ping_from(&task, "box").unwrap();
    let refused = start(swarm.lab.host(2), "--rm").unwrap_err().to_string();
    assert!(refused.contains("no manager"), "{refused}");
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let heir = format!("run --rm --network app --ip 10.7.0.99 --entrypoint true {image}");
    let take_over = || docker(swarm.manager(), &heir);
    wait::until("the address to be free", CONVERGE_TIMEOUT, take_over).unwrap();

    run(&mut swarm.lab.host(2).agent_command(&["shutdown"])).unwrap();
    swarm.lab.host_mut(2).end_agent().unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    until_both_reach_each_other(&swarm);

    swarm.lab.cut_power().unwrap();
    for number in [2, 1] {
        swarm.lab.host_mut(number).spawn_agent().unwrap();
    }
    until_both_reach_each_other(&swarm);
}

fn until_both_reach_each_other(swarm: &Swarm) {
    wait::until("both directions", CONVERGE_TIMEOUT, || {
        ping(swarm.lab.host(2), "box", "tasks.web")?;
        docker(swarm.lab.host(2), "exec box wget -qO- http://web/")?;
        let tasks = swarm.tasks()?;
        let task = tasks.iter().find(|task| task.host == 1);
        ping_from(task.context("no task")?, "box")
    })
    .unwrap();
}

#[test]
fn a_task_on_a_worker_of_the_previous_release_reaches_a_container_by_name() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.host_mut(2)
        .install(&Plan::of_previous_release(2).unwrap());
    let swarm = Swarm::on(lab).unwrap();
    let (manager, image) = (swarm.manager(), swarm.lab.web_image());
    docker(manager, "network create -d overlay --attachable app").unwrap();
    let flags = ["--network=app", "--constraint=node.hostname==host2"];
    let task = swarm.create("web", 1, &flags).unwrap().remove(0);
    docker(manager, &format!("run -d --name box --network app {image}")).unwrap();
    ping_from(&task, "box").unwrap();
    let page = docker(manager, "exec box wget -qO- http://web/").unwrap();
    assert!(page.ends_with(&address(manager, "box", "app")), "{page}");
}
