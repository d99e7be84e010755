//! The `VOLUME` of an image, where the service mounts nothing.

use swarm_testkit::lab::{Lab, Plan};

use super::*;

/// Pushes an image with `VOLUME /data`, whose default command is a web server with this name.
fn push_declaring(swarm: &Swarm, program: &str) -> String {
    let (host, web) = (swarm.manager(), swarm.lab.web_image());
    let image = format!("{}/{program}", swarm.lab.registry());
    let script = format!(
        "printf '#!/bin/sh\\ntrap exit TERM\\nhttpd -f &\\nwait\\n' >/bin/{program}; chmod +x /bin/{program}"
    );
    host.docker(&["run", "--name=base", &web, "sh", "-c", &script])
        .unwrap();

    let command = format!(r#"--change=CMD ["{program}"]"#);
    host.docker(&["commit", "--change=VOLUME /data", &command, "base", &image])
        .unwrap();
    host.docker(&["rm", "base"]).unwrap();
    host.docker(&["push", &image]).unwrap();
    image
}

/// Starts the service `db` on host2 without a lasting constraint, and writes `rows`.
fn start_writing(swarm: &Swarm, program: &str) {
    let image = push_declaring(swarm, program);
    let task = swarm
        .start("db", 2, &format!("--restart-delay=1ms {image}"))
        .unwrap();
    fs::write(format!("/proc/{}/root/data/rows", task.pid), "1").unwrap();
    swarm
        .run("service update --quiet --constraint-rm=node.hostname==host2 db")
        .unwrap();
}

fn listed(swarm: &Swarm, host: usize) -> Vec<String> {
    let names = run(swarm.lab.host(host), "volume ls --quiet").unwrap();
    names.lines().map(str::to_owned).collect()
}

fn until_all_are_deleted(swarm: &Swarm) {
    swarm.run("service rm db").unwrap();
    wait::until("no volume", CONVERGE_TIMEOUT, || {
        let all = swarm.run("volume ls --all-nodes --quiet")?;
        let on_disks = [listed(swarm, 1), listed(swarm, 2)].concat();
        ensure!(all.is_empty() && on_disks.is_empty(), "{all} {on_disks:?}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_database_keeps_its_rows_through_updates_a_prune_and_a_drain_until_it_is_removed() {
    let swarm = Swarm::up(2).unwrap();
    swarm.run("swarm update --task-history-limit=1").unwrap();
    start_writing(&swarm, "postgres");
    for _ in 0..3 {
        swarm.run("service update --force --quiet db").unwrap();
        assert_eq!(rows_on(&swarm, 2), "1");
    }
    let names = listed(&swarm, 2);
    assert_eq!(names.len(), 1);

    swarm.run("service scale --detach db=0").unwrap();
    let is_unused = || run(swarm.lab.host(2), "ps -aq").is_ok_and(|all| all.is_empty());
    wait::until_true("no container", CONVERGE_TIMEOUT, is_unused).unwrap();
    run(swarm.lab.host(2), "volume prune --all --force").unwrap();
    swarm.run("service scale db=1").unwrap();
    assert_eq!(rows_on(&swarm, 2), "1");

    swarm.run("node update --availability=drain host2").unwrap();
    until_home(&swarm, &names[0], 1, "ready");
    assert_eq!(rows_on(&swarm, 1), "1");
    until_prints(swarm.manager(), "volume ls --all-nodes", "sealed");
    until_all_are_deleted(&swarm);
}

#[test]
fn another_program_starts_afresh_and_its_last_volume_can_be_rescued() {
    let swarm = Swarm::up(2).unwrap();
    start_writing(&swarm, "app");
    let names = listed(&swarm, 2);
    assert_eq!(names.len(), 1);

    swarm
        .run("service update --quiet --constraint-add=node.hostname==host2 --force db")
        .unwrap();
    assert_eq!(rows_on(&swarm, 2), "");
    let rescue = format!(
        "run --rm -v {}:/old {} cat /old/rows",
        names[0],
        swarm.lab.web_image()
    );
    assert_eq!(run(swarm.lab.host(2), &rescue).unwrap(), "1");
    until_all_are_deleted(&swarm);
}

#[test]
fn a_database_of_the_previous_release_passes_its_volume_on_after_the_upgrade() {
    let plan = Plan::from_environment(2).unwrap();
    let mut swarm = Swarm::on(Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap()).unwrap();
    start_writing(&swarm, "postgres");
    let tasks = swarm.tasks().unwrap();

    for host in swarm.lab.hosts_mut() {
        host.kill_agent().unwrap();
        host.install(&plan);
        host.spawn_agent().unwrap();
    }
    until_prints(
        swarm.manager(),
        "volume ls --all-nodes --format={{.Home}}:{{.State}}",
        "host2:ready",
    );
    assert_eq!(swarm.tasks().unwrap(), tasks);

    swarm.run("service update --force --quiet db").unwrap();
    assert_eq!(rows_on(&swarm, 2), "1");
}
