//! Managers whose disks need two seconds for a sync.

use std::{fs, path::PathBuf, process::Command, time::Duration};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{Swarm, api, run_with_stdin};

use super::Site;

/// Has the agents load `slow_sync.c`, which their managers inherit. Returns its switch.
fn preload(lab: &mut Lab) -> PathBuf {
    let switch = lab.directory().join("slow");
    let library = format!("{}.so", switch.display());
    let define = format!("-DSWITCH=\"{}\"", switch.display());
    let words = [
        "-Wall", "-Wextra", "-Werror", "-shared", "-fPIC", &define, "-o", &library, "-xc", "-",
    ];
    let built = run_with_stdin(Command::new("cc"), &words, include_str!("slow_sync.c")).unwrap();
    assert!(built.status.success(), "{built:?}");
    for host in lab.hosts_mut() {
        host.set_variable("LD_PRELOAD", &library);
    }
    switch
}

fn leader(swarm: &Swarm) -> anyhow::Result<&Host> {
    let nodes = api::list(swarm.lab.host(2), "/nodes")?;
    let node = nodes
        .iter()
        .find(|it| it["ManagerStatus"]["Leader"] == true);
    let name = &node.context("no leader")?["Description"]["Hostname"];
    swarm
        .lab
        .hosts()
        .iter()
        .find(|it| name == it.name())
        .context("an unknown leader")
}

/// How often a manager has begun to lead.
fn leaderships(swarm: &Swarm) -> usize {
    let count = |host: &Host| {
        let log = fs::read_to_string(host.state_dir().join("manager.log")).unwrap();
        log.matches("this manager is the leader").count()
    };
    swarm.lab.hosts().iter().map(count).sum()
}

#[test]
fn managers_with_slow_disks_elect_a_leader_that_stays_and_takes_writes() {
    let mut lab = Lab::start(&Plan::from_environment(3).unwrap()).unwrap();
    let switch = preload(&mut lab);
    let site = Site::on(Swarm::with_defaults(lab, 3).unwrap());
    let swarm = &site.swarm;
    let tasks = swarm.tasks().unwrap();
    let first = leader(swarm).unwrap().manager_pid().unwrap();

    fs::write(&switch, "").unwrap();
    kill(Pid::from_raw(first), Signal::SIGKILL).unwrap();
    let next = wait::until("an election", Duration::from_mins(1), || leader(swarm)).unwrap();
    let before = leaderships(swarm);
    assert!(before >= 2);
    for name in ["one", "two", "three"] {
        let created =
            run_with_stdin(next.swarm_command(), &["config", "create", name, "-"], name).unwrap();
        assert!(created.status.success(), "{created:?}");
    }
    for host in swarm.lab.hosts() {
        site.diagnose(
            2,
            "slow-disk",
            &[host.name(), "a sync of the Raft log takes 2."],
        );
    }
    assert_eq!(leaderships(swarm), before);

    fs::remove_file(switch).unwrap();
    site.until_healed();
    assert_eq!(swarm.tasks().unwrap(), tasks);
}
