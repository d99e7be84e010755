//! SQLite in WAL mode and a writer with `O_DIRECT` share a group of two volumes. Every standby copy
//! passes their checks, while source, target and leader are killed during cycles.

use std::{path::Path, process::Command};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::netns;

use super::{postgres::leader, standby::STANDBY, *};

/// Transfers keep the sum of the accounts. Block N of the ring is written before the head says N.
const WRITERS: &str = r#"#!/bin/sh
put() { printf '%4096d' "$n" | dd of="$1" bs=4096 seek="$2" iflag=fullblock oflag=direct conv=notrunc 2>/dev/null; }
(n=0; while n=$((n + 1)); put /log/ring $((n % 8)) && put /data/head 0; do sleep 0.01; done) &
{
    echo "pragma journal_mode=wal; pragma wal_autocheckpoint=50;"
    echo "create table accounts as select value id, 100 amount, randomblob(900) pad from generate_series(1, 999);"
    echo "create index by_amount on accounts(amount);"
    while sleep 0.01; do
        echo "begin; update accounts set amount = amount - 1 where id = $RANDOM % 999 + 1;"
        echo "update accounts set amount = amount + 1 where id = $RANDOM % 999 + 1; commit;"
    done
} | sqlite3 -bail /data/db
"#;

/// Returns the head.
fn check(swarm: &Swarm, [data, log]: [&Path; 2]) -> u64 {
    let numbers = |path: PathBuf| -> Vec<u64> {
        let text = fs::read_to_string(path).unwrap();
        text.split_whitespace()
            .map(|it| it.parse().unwrap())
            .collect()
    };
    let (head, mut ring) = (numbers(data.join("head"))[0], numbers(log.join("ring")));
    ring.sort_unstable();
    assert!(
        [head, head + 1].contains(&ring[7]) && ring[7] - ring[0] == 7,
        "{head} {ring:?}"
    );
    let scratch = swarm.lab.directory().join("checked");
    netns::run(Command::new("cp").arg("-a").arg(data).arg(&scratch)).unwrap();
    let query = "pragma integrity_check; select sum(amount), max(amount) > 100 from accounts";
    let said = netns::run(Command::new("sqlite3").arg(scratch.join("db")).arg(query));
    assert_eq!(said.unwrap(), "ok\n99900|1\n");
    fs::remove_dir_all(scratch).unwrap();
    head
}

/// The data of host 2's slots in a state.
fn slots(swarm: &Swarm, name: &str, state: &str) -> Vec<PathBuf> {
    let both = [0, 1].map(|it| volumes_dir(swarm, 2).join(format!(".standby/{name}/{it}")));
    let has_state =
        |it: &&PathBuf| fs::read_to_string(it.join("slot.json")).is_ok_and(|it| it.contains(state));
    both.iter()
        .filter(has_state)
        .map(|it| it.join("_data"))
        .collect()
}

fn kill_during_cycle(swarm: &mut Swarm, victim: usize) {
    let mut sync = swarm.manager().swarm_command();
    let mut sync = sync.args(["volume", "sync", "data"]).spawn().unwrap();
    let has_begun =
        || !slots(swarm, "log", "Incomplete").is_empty() || sync.try_wait().unwrap().is_some();
    wait::until_true("the cycle", CONVERGE_TIMEOUT, has_begun).unwrap();
    let host = swarm.lab.host_mut(victim);
    let manager = Pid::from_raw(host.manager_pid().unwrap());
    host.kill_agent().unwrap();
    kill(manager, Signal::SIGKILL).unwrap();
    host.spawn_agent().unwrap();
    sync.wait().unwrap();
}

#[test]
fn every_copy_passes_the_writers_checks_in_fifty_cycles_with_kills() {
    let mut swarm = Swarm::up_with(3, 3).unwrap();
    swarm
        .push_program("sqlite3", &[("start", WRITERS)])
        .unwrap();
    let flags =
        format!("{MOUNT} --mount=src=log,dst=/log {STANDBY} --constraint=node.hostname!=host1");
    swarm
        .run(&format!(
            "service create --quiet --name=db {flags} --constraint=node.hostname==host3 sqlite3"
        ))
        .unwrap();
    swarm
        .run("service update --detach --constraint-rm=node.hostname==host3 db")
        .unwrap();
    let mut heads = Vec::new();
    for cycle in 1..=50 {
        if cycle % 8 == 0 {
            let victim = [3, 2, leader(&swarm)][cycle % 3];
            kill_during_cycle(&mut swarm, victim);
        }
        if cycle % 8 == 0 || cycle == 1 {
            wait::until("a cycle", 2 * CONVERGE_TIMEOUT, || {
                swarm.run("volume sync log")
            })
            .unwrap();
        }
        swarm.run("volume sync log").unwrap();
        let [data, log] = ["data", "log"].map(|name| slots(&swarm, name, "\"Complete").remove(0));
        heads.push(check(&swarm, [&data, &log]));
    }
    assert!(heads.is_sorted() && heads[40] < heads[49], "{heads:?}");
    swarm.run("service scale --detach db=0").unwrap();
    swarm.run("volume adopt --force data host2").unwrap();
    until_home(&swarm, "log", 2, "ready");
    let log = volumes_dir(&swarm, 2).join("log/_data");
    assert_eq!(check(&swarm, [&data_dir(&swarm, 2), &log]), heads[49]);
}
