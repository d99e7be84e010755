//! Tasks follow their volumes, and nothing is copied.

use super::*;

const KEEP: &str = "--label=swarm.volume.policy=keep";
const PS: &str = "service ps --no-trunc db";

#[test]
fn under_none_a_drain_says_everywhere_that_the_data_stays_behind() {
    let swarm = with_database("--label=swarm.volume.policy=none");
    let manager = swarm.manager();
    let mut drain = manager.swarm_command();
    let drain = drain.args(["node", "update", "--availability=drain", "host2"]);
    let warning = String::from_utf8(drain.output().unwrap().stderr).unwrap();
    let expected = "volume data stays here, and its tasks start elsewhere without that data\n";
    assert_eq!(warning, expected);
    assert_eq!(rows_on(&swarm, 1), "");
    until_prints(
        manager,
        PS,
        "started without the data of volume data, which is on host2",
    );
    let message = "db.1 started on host1 without the data, which is on host2";
    until_prints(
        manager,
        "events --since=10m --until=0s --filter=type=volume",
        message,
    );
    until_home(&swarm, "data", 1, "ready");
    let list = "volume ls --all-nodes --format={{.Name}}:{{.Home}}:{{.Copies}}";
    until_prints(manager, list, "data:host1:host2 (");

    swarm
        .run("node update --availability=active host2")
        .unwrap();
    let wrong = refusal(manager, "volume adopt dta host2");
    assert!(wrong.contains("host2 has no volume dta"), "{wrong}");
    let adopted = swarm.run("volume adopt data host2").unwrap();
    assert_eq!(adopted, "Volume data is on host2.\n");
    assert_eq!(rows_on(&swarm, 2), "1");
}

#[test]
fn a_kept_volume_survives_a_prune_and_is_not_made_again_after_a_loss() {
    let swarm = Swarm::up(2).unwrap();
    swarm.run("swarm update --volume-policy=none").unwrap();
    let swarm = add_database(swarm, "");
    swarm.run("swarm update --volume-policy=keep").unwrap();
    let stamp = volumes_dir(&swarm, 2).join("data/home.json");
    let is_kept = || fs::read_to_string(&stamp).is_ok_and(|it| it.contains(r#""is_kept":true"#));
    wait::until_true("the policy on its node", CONVERGE_TIMEOUT, is_kept).unwrap();
    let (manager, home) = (swarm.manager(), swarm.lab.host(2));
    swarm.run("service scale --detach db=0").unwrap();
    let is_unused = || run(home, "ps -aq").is_ok_and(|listed| listed.is_empty());
    wait::until_true("no container", CONVERGE_TIMEOUT, is_unused).unwrap();
    run(home, "volume prune --all --force").unwrap();
    assert_eq!(run(home, "volume ls -q").unwrap(), "data\n");

    let (own, away) = (
        volumes_dir(&swarm, 2).join("data"),
        swarm.lab.directory().join("away"),
    );
    fs::rename(&own, &away).unwrap();
    swarm.run("service scale --detach db=1").unwrap();
    until_prints(manager, PS, "volume data is missing on host2");
    assert!(!own.exists());
    fs::rename(&away, &own).unwrap();
    assert_eq!(rows_on(&swarm, 2), "1");

    // The operator's own removal is no loss.
    swarm.run("service rm db").unwrap();
    wait::until("the removal", CONVERGE_TIMEOUT, || {
        run(home, "volume rm data")
    })
    .unwrap();
    let is_forgotten = || {
        swarm
            .run("volume ls --all-nodes -q")
            .is_ok_and(|it| it.is_empty())
    };
    wait::until_true("no home", CONVERGE_TIMEOUT, is_forgotten).unwrap();
    swarm.run("swarm update --volume-policy=none").unwrap();
    swarm.start("db", 1, MOUNT).unwrap();
    let policies = swarm.run("volume ls --all-nodes --format={{.Name}}:{{.Policy}}");
    assert_eq!(policies.unwrap(), "data:\n");
}

#[test]
fn a_new_service_of_the_same_name_starts_when_the_old_writer_has_ended() {
    let swarm = Swarm::up(1).unwrap();
    let image = swarm.lab.web_image();
    let script = "trap 'until [ -e /data/go ]; do sleep 0.1; done; echo end >>/data/rows; exit' TERM; \
        echo start >>/data/rows; while :; do sleep 0.1; done";
    let flags = [
        "--detach",
        "--name=db",
        "--stop-grace-period=5m",
        MOUNT,
        KEEP,
    ];
    let create = [
        &["service", "create"],
        &flags[..],
        &[&image, "sh", "-c", script],
    ]
    .concat();
    let until_rows = |wanted: &str| {
        let rows = || fs::read_to_string(data_dir(&swarm, 1).join("rows"));
        let is_written = || rows().is_ok_and(|rows| rows == wanted);
        wait::until_true(wanted, CONVERGE_TIMEOUT, is_written).unwrap();
    };
    swarm.manager().swarm(&create).unwrap();
    until_rows("start\n");
    swarm.run("service rm db").unwrap();
    swarm.manager().swarm(&create).unwrap();
    until_prints(
        swarm.manager(),
        PS,
        "volume data is in use until a task of db has stopped",
    );
    fs::write(data_dir(&swarm, 1).join("go"), "").unwrap();
    until_rows("start\nend\nstart\n");
}

#[test]
fn after_a_restore_on_the_same_machine_the_task_has_its_data() {
    let swarm = Swarm::up(1).unwrap();
    swarm.create("db", 1, &[MOUNT, KEEP]).unwrap();
    fs::write(data_dir(&swarm, 1).join("rows"), "1").unwrap();
    until_home(&swarm, "data", 1, "ready");
    let [backup, key] = ["backup", "key"].map(|it| swarm.lab.directory().join(it));
    let printed = swarm
        .run(&format!("backup --output={}", backup.display()))
        .unwrap();
    let line = printed.lines().find(|line| line.starts_with("    "));
    fs::write(&key, line.unwrap().trim()).unwrap();
    let (backup, key, address) = (backup.display(), key.display(), swarm.manager().ip());
    swarm.run("swarm leave --force").unwrap();
    swarm
        .run(&format!(
            "restore --key-file={key} --advertise-addr={address} {backup}"
        ))
        .unwrap();
    assert_eq!(rows_on(&swarm, 1), "1");
}
