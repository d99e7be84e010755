//! `volume move`.

use std::process::Command;

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::netns;

use super::*;

const MOVE: &str = "--label=swarm.volume.policy=move";

#[test]
fn a_volume_moves_with_its_labels_and_back_and_no_container_gets_the_sealed_copy() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, source) = (swarm.manager(), swarm.lab.host(2));
    run(source, "volume create --label=owner=shop data").unwrap();
    fs::write(data_dir(&swarm, 2).join("rows"), "1").unwrap();
    swarm.create("db", 1, &[MOUNT, MOVE]).unwrap();
    assert_eq!(rows_on(&swarm, 2), "1", "the only copy is found");
    run(manager, "volume create data").unwrap();
    fs::write(data_dir(&swarm, 1).join("rows"), "other").unwrap();

    let image = swarm.lab.web_image();
    run(source, &format!("create --name=tool -v data:/data {image}")).unwrap();
    let refused = refusal(manager, "volume move data host1");
    assert!(
        refused.contains("host2: container tool has volume data"),
        "{refused}"
    );
    run(source, "rm tool").unwrap();

    let printed = swarm.run("volume move data host1").unwrap();
    assert!(printed.ends_with("Volume data is on host1.\n"), "{printed}");
    assert_eq!(rows_on(&swarm, 1), "1");
    let owner = swarm
        .run("volume inspect -f {{.Labels.owner}} data")
        .unwrap();
    assert_eq!(owner, "shop\n");
    let aside = swarm.run("volume ls -q --filter=name=data.aside-").unwrap();
    let aside = volumes_dir(&swarm, 1).join(aside.trim()).join("_data/rows");
    assert_eq!(fs::read_to_string(aside).unwrap(), "other");
    let refused = refusal(source, &format!("run -v data:/data {image} true"));
    assert!(
        refused.contains("volume data is sealed on this node"),
        "{refused}"
    );

    fs::write(data_dir(&swarm, 1).join("rows"), "2").unwrap();
    swarm.run("volume move data host2").unwrap();
    assert_eq!(rows_on(&swarm, 2), "2");
    assert_eq!(run(source, "volume ls -q").unwrap(), "data\n");
}

#[test]
fn a_cancelled_move_and_one_to_a_small_disk_leave_the_task_running() {
    let swarm = with_database(MOVE);
    let (manager, before) = (swarm.manager(), swarm.tasks().unwrap());
    let source = swarm.lab.host(2).agent_pid().unwrap();
    let source = Pid::from_raw(source.try_into().unwrap());
    kill(source, Signal::SIGSTOP).unwrap();
    let begun = swarm.run("volume move --detach data host1");
    let cancelled = swarm.run("volume move --cancel data");
    kill(source, Signal::SIGCONT).unwrap();
    begun.unwrap();
    assert_eq!(cancelled.unwrap(), "Volume data stays on host2.\n");

    let agent = manager.agent_pid().unwrap().to_string();
    let mut mount = Command::new("nsenter");
    mount.args([
        "-t", &agent, "-m", "mount", "-t", "tmpfs", "-o", "size=8m", "small",
    ]);
    netns::run(mount.arg(volumes_dir(&swarm, 1))).unwrap();
    let refused = refusal(manager, "volume move data host1");
    assert!(
        refused.contains("host1: not enough disk space"),
        "{refused}"
    );
    swarm.run("node update --availability=drain host2").unwrap();
    until_prints(manager, "node inspect host2", "not enough disk space");
    until_prints(manager, "service ps --no-trunc db", "not enough disk space");
    assert_eq!(swarm.tasks().unwrap(), before);
}
