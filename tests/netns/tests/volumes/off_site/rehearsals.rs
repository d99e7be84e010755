//! A swarm that is restored from a file, beside the one that made it.

use swarm_tests_netns::{PUBLISHED, until_page};

use super::*;

/// Restores the present state on host3, which is in no swarm, and returns the command's output.
fn rehearse(swarm: &Swarm) -> String {
    let file = swarm.lab.directory().join("state").display().to_string();
    let printed = swarm.run(&format!("backup --output={file}")).unwrap();
    let mut words = printed.split_whitespace();
    let key = words.find(|word| word.starts_with("SWMKEY-1-")).unwrap();
    fs::write(format!("{file}.key"), key).unwrap();

    let host = swarm.lab.host(3);
    let restore = format!(
        "restore --advertise-addr={} --key-file={file}.key {file}",
        host.ip()
    );
    run(host, &restore).unwrap()
}

/// Lets the database of the rehearsal start empty.
fn start_empty(rehearsal: &Host) {
    run(rehearsal, "node rm --force host1 host2").unwrap();
    run(rehearsal, "volume adopt --empty data host3").unwrap();
    until_prints(rehearsal, "service ls --filter=name=db", "1/1");
    let is_ready =
        || api::get(rehearsal, "/swarm.v1/volumes/data").is_ok_and(|data| data["State"] == "ready");
    wait::until_true("the empty volume", CONVERGE_TIMEOUT, is_ready).unwrap();
}

fn snapshot_files(store: &Path) -> Vec<PathBuf> {
    let of = |name| fs::read_dir(store.join(name).join("snapshots")).unwrap();
    let all = ["state", "volume-data"].into_iter().flat_map(of);
    let mut all: Vec<_> = all.map(|entry| entry.unwrap().path()).collect();
    all.sort();
    all
}

#[test]
fn a_rehearsal_is_refused_a_store_in_use_and_its_origin_ignores_the_snapshots_that_it_forces() {
    let swarm = add_database(swarm_beside(2, 1), "");
    let (store, rehearsal) = (swarm.lab.directory().join("store"), swarm.lab.host(3));
    turn_on_with_directory(&swarm, &store);
    rehearse(&swarm);
    start_empty(rehearsal);
    assert!(refusal(rehearsal, "backup run").contains("restore --finish"));

    back_up(&swarm);
    let stored = snapshot_files(&store);
    run(rehearsal, "restore --finish").unwrap();
    assert!(refusal(rehearsal, "backup run").contains("still writes to this store"));
    assert_eq!(snapshot_files(&store), stored);

    run(rehearsal, "backup run --force").unwrap();
    run(rehearsal, "swarm leave --force").unwrap();
    swarm.run("volume restore --as=back data").unwrap();
    let rows = volumes_dir(&swarm, 2).join("back/_data/rows");
    assert_eq!(fs::read(rows).unwrap(), b"1");

    back_up(&swarm);
    until_status(swarm.manager(), "a restored copy of this swarm has written");
}

#[test]
fn a_swarm_from_a_file_takes_the_ingress_address_only_once_a_former_node_has_rejoined() {
    let mut swarm = swarm_beside(2, 1);
    let address = swarm.lab.free_ip();
    swarm.create_web(1).unwrap();
    swarm
        .run(&format!("swarm update --ingress-address={address}"))
        .unwrap();
    until_page(&swarm.lab.client(), (address, PUBLISHED)).unwrap();

    let printed = rehearse(&swarm);
    assert!(printed.contains("restore --finish"), "{printed}");
    let restored = swarm.lab.host(3);
    until_status(restored, "the ingress address are off since the restore");
    let status = api::get(restored, "/swarm.v1/status").unwrap();
    assert_eq!(status["IngressAddresses"], serde_json::json!({}));

    swarm.lab.set_connected(1, false).unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let join = printed.lines().find(|line| line.contains("join --token"));
    let join = join.unwrap().trim().split_once(' ').unwrap().1;
    wait::until("the worker to rejoin", CONVERGE_TIMEOUT, || {
        run(swarm.lab.host(2), join)
    })
    .unwrap();

    let restored = swarm.lab.host(3);
    run(restored, "node update --availability=drain host2").unwrap();
    wait::until("the new holder", CONVERGE_TIMEOUT, || {
        let status = api::get(restored, "/swarm.v1/status")?;
        ensure!(
            status["IngressAddresses"][address.to_string()] == "host3",
            "{status}"
        );
        Ok(())
    })
    .unwrap();
    until_page(&swarm.lab.client(), (address, PUBLISHED)).unwrap();
}
