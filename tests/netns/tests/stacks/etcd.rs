//! `docs/tutorials/etcd.md` with the real etcd. The stack file, the commands and their output are
//! read from the guide.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use serde_json::Value;
use swarm_testkit::{netns::run, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, Swarm, api,
    etcd::{GUIDE, prepare},
};

const SLOTS: [usize; 3] = [1, 2, 3];

/// Runs the commands of a console block, and compares their output.
fn follow(swarm: &Swarm, block: &str) {
    for step in block.split("$ swarm-manager ").skip(1) {
        let (command, output) = step.split_once('\n').unwrap();
        let mut client = swarm.manager().swarm_command();
        client.current_dir(swarm.lab.directory());
        let printed = run(client.args(command.split(' '))).unwrap();
        for line in output.lines().filter(|it| *it != "...") {
            assert!(printed.lines().any(|it| it == line), "{command}: {printed}");
        }
    }
}

/// The home of a slot's volume, unless that is moving.
fn home(swarm: &Swarm, slot: usize) -> anyhow::Result<String> {
    let volume = api::get(swarm.manager(), &format!("/swarm.v1/volumes/etcd-{slot}"))?;
    ensure!(volume["State"] == "ready", "{volume}");
    Ok(volume["Home"].as_str().context("no home")?.to_owned())
}

/// Each slot's member ID, which etcd keeps with the data, once the member reads with a quorum.
fn members(swarm: &Swarm) -> [u64; 3] {
    SLOTS.map(|slot| {
        let get = format!("service exec kv_etcd.{slot} etcdctl get --write-out=json greeting");
        let reply = wait::until(&get, 2 * CONVERGE_TIMEOUT, || swarm.run(&get)).unwrap();
        let reply: Value = serde_json::from_str(&reply).unwrap();
        assert_eq!(reply["kvs"][0]["value"], "aGVsbG8=", "`hello` in base64");
        reply["header"]["member_id"].as_u64().unwrap()
    })
}

#[test]
fn each_member_of_the_guides_etcd_keeps_its_data_through_a_drain_and_a_new_deployment() {
    let swarm = Swarm::up(3).unwrap();
    prepare(&swarm.lab).unwrap();
    let blocks = GUIDE.split("```console\n").skip(1);
    let blocks: Vec<_> = blocks.filter_map(|it| it.split("```").next()).collect();
    let [deploy, drain, move_back, deploy_again] = blocks.try_into().unwrap();
    let until_home = |slot| wait::until("a home", CONVERGE_TIMEOUT, || home(&swarm, slot)).unwrap();

    follow(&swarm, deploy);
    let (ids, homes) = (members(&swarm), SLOTS.map(until_home));
    assert_eq!(BTreeSet::from(ids).len(), 3, "{ids:?}");
    assert_eq!(BTreeSet::from(homes.clone()).len(), 3, "{homes:?}");

    follow(&swarm, &drain.replace("node3", &homes[2]));
    let has_moved = || home(&swarm, 3).is_ok_and(|it| it != homes[2]);
    wait::until_true("the move", 2 * CONVERGE_TIMEOUT, has_moved).unwrap();
    assert_eq!(members(&swarm), ids);

    for block in [move_back, deploy_again] {
        follow(&swarm, &block.replace("node3", &homes[2]));
        assert_eq!(members(&swarm), ids);
        assert_eq!(SLOTS.map(until_home), homes);
    }
}
