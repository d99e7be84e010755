//! Tasks, copies of volumes and the ingress address stay where the previous release has put them.

use std::fs;

use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task, until_page};

use super::needs_this_release;

/// Each service with its host, its volume and further flags. It mounts the volume at `/SERVICE`.
const SERVICES: [(&str, usize, &str, &str); 5] = [
    ("php", 1, "files", ""),
    ("nginx", 2, "files", ""),
    ("app", 2, "uploads", ""),
    ("worker", 2, "uploads", ""),
    (
        "db",
        1,
        "data",
        "--label=swarm.volume.policy=keep --label=swarm.volume.standby=@yearly",
    ),
];

/// Starts the services, and leaves them without a constraint and with a file of their own.
fn deploy(swarm: &Swarm) {
    for (name, host, volume, flags) in SERVICES {
        let flags = format!("--mount=src={volume},dst=/{name} --stop-grace-period=0s {flags}");
        let task = swarm.start(name, host, &flags).unwrap();
        fs::write(own_file(&task, name), name).unwrap();
        let free = format!("service update --detach --constraint-rm=node.hostname==host{host}");
        swarm.run(&format!("{free} {name}")).unwrap();
    }
    swarm
        .start("web", 1, &format!("--publish={PUBLISHED}:80"))
        .unwrap();
    wait::until("a standby copy", CONVERGE_TIMEOUT, || {
        swarm.run("volume sync data")
    })
    .unwrap();
}

fn own_file(task: &Task, service: &str) -> String {
    format!("/proc/{}/root/{service}/{service}", task.pid)
}

/// The managers' view, which also has tasks that are about to start or stop.
fn placement(swarm: &Swarm) -> [String; 2] {
    let names = SERVICES.map(|it| it.0).join(" ");
    let format = "--format={{.ID}}:{{.Node}}:{{.DesiredState}}";
    let homes = "volume ls --all-nodes --format={{.Name}}:{{.Home}}";
    [&format!("service ps {format} {names}"), homes].map(|line| swarm.run(line).unwrap())
}

#[test]
fn an_upgrade_moves_and_restarts_no_task_whether_services_share_a_copy_or_have_their_own() {
    let lab = Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap();
    let mut swarm = Swarm::with_defaults(lab, 1).unwrap();
    let address = swarm.lab.free_ip();
    swarm
        .run(&format!("swarm update --ingress-address={address}"))
        .unwrap();
    deploy(&swarm);
    let holder = swarm.holder(address, 0).unwrap();
    let (before, tasks) = (placement(&swarm), swarm.tasks().unwrap());

    for host in swarm.lab.hosts_mut() {
        host.install(&Plan::from_environment(2).unwrap());
        host.end_agent().unwrap();
        host.spawn_agent().unwrap();
    }
    let has_risen = || needs_this_release(&swarm, 1);
    wait::until_true("the feature level to rise", CONVERGE_TIMEOUT, has_risen).unwrap();
    // Once these run, the leader and both agents have acted at the new level.
    let later = [1, 2].map(|host| swarm.start(&format!("later{host}"), host, "").unwrap());
    swarm.run("volume sync data").unwrap();
    let mut now = swarm.tasks().unwrap();
    now.retain(|task| !later.contains(task));
    assert_eq!((placement(&swarm), &now), (before, &tasks));
    assert_eq!(swarm.holder(address, 0).unwrap(), holder);
    until_page(&swarm.lab.client(), (address, PUBLISHED)).unwrap();

    for (name, host, ..) in SERVICES {
        swarm
            .run(&format!("service update --detach --force {name}"))
            .unwrap();
        let has_file = |it: &Task| fs::read(own_file(it, name)).is_ok();
        let is_back = |it: &Task| !tasks.contains(it) && it.host == host && has_file(it);
        wait::until_true(
            &format!("a new task of {name} with its file"),
            CONVERGE_TIMEOUT,
            || swarm.tasks().is_ok_and(|all| all.iter().any(is_back)),
        )
        .unwrap();
    }
}
