//! A volume that was filled by hand, and that replicas only read.

use anyhow::Context as _;

use super::*;

#[test]
fn one_copy_of_a_volume_that_replicas_only_read_is_saved_and_restored() {
    let swarm = swarm_beside(2, 1);
    let image = swarm.lab.web_image();
    let mount = "--mount=src=site,dst=/site,readonly";
    let page = |host| volumes_dir(&swarm, host).join("site/_data/page");
    run(swarm.lab.host(2), "volume create --label=tier=web site").unwrap();
    fs::write(page(2), "hello").unwrap();
    let create = format!("service create -q --name=web --replicas=2 {mount} {image}");
    swarm.run(&create).unwrap();

    let file = turn_on_with_directory(&swarm, &swarm.lab.directory().join("store"));
    let listed = swarm
        .run("backup ls --format={{.Name}},{{.Node}},{{.Message}}")
        .unwrap();
    assert!(listed.contains("site,host2,"), "{listed}");
    assert!(listed.contains("another copy on host1"), "{listed}");
    assert!(
        swarm
            .tasks()
            .unwrap()
            .iter()
            .map(|task| task.host)
            .eq(1..=2)
    );

    let new = swarm.lab.host(3);
    let restore = format!(
        "restore --advertise-addr={} --from={}",
        new.ip(),
        file.display()
    );
    run(new, &restore).unwrap();
    run(new, "restore --resume").unwrap();
    until_prints(new, "service ls", "2/2");
    assert_eq!(fs::read(page(3)).unwrap(), b"hello");
    assert_eq!(
        api::get(new, "/volumes/site").unwrap()["Labels"]["tier"],
        "web"
    );

    fs::write(page(2), "defaced").unwrap();
    assert!(refusal(swarm.manager(), "volume restore site").contains("--force"));
    swarm.run("volume restore --force site").unwrap();
    wait::until("the restored page in a task", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        let task = tasks
            .iter()
            .find(|task| task.host == 2)
            .context("no task")?;
        ensure!(fs::read(format!("/proc/{}/root/site/page", task.pid))? == b"hello");
        Ok(())
    })
    .unwrap();
}
