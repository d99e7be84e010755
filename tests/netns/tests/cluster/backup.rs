//! A swarm whose manager gets another machine or another address: `backup`, `restore`,
//! `--force-new-cluster`, and workers that rejoin.

use std::{fs, net::Ipv4Addr, os::unix::fs::MetadataExt as _};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Host, traffic::seen_source, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, run_with_stdin};

use crate::refusal;

const SECRET: &str = "geheim-4711";
const MEMBER: &str = "This node is already part of a swarm";

fn words(line: &str) -> Vec<&str> {
    line.split_whitespace().collect()
}

fn run(host: &Host, line: &str) -> String {
    host.swarm(&words(line)).unwrap()
}

/// The `swarm join` command that `restore` or `init` has printed.
fn join_command(printed: &str) -> Vec<&str> {
    let line = printed.lines().find(|line| line.contains("join --token"));
    words(line.unwrap()).split_off(1)
}

/// Runs that command once the node has noticed that its session is gone.
fn rejoin(host: &Host, printed: &str) {
    let join = || host.swarm(&join_command(printed));
    wait::until("the node to rejoin", CONVERGE_TIMEOUT, join).unwrap();
}

fn until_nodes(host: &Host, wanted: &[&str]) {
    let format = "{{.Hostname}} {{.Status}} {{.ManagerStatus}}";
    wait::until(&format!("{wanted:?}"), CONVERGE_TIMEOUT, || {
        let listed = host.swarm(&["node", "ls", "--format", format])?;
        let mut seen: Vec<_> = listed.lines().map(str::trim).collect();
        seen.sort_unstable();
        anyhow::ensure!(seen == wanted, "nodes are {seen:?}");
        Ok(())
    })
    .unwrap();
}

fn until_info(host: &Host, wanted: &str) -> String {
    wait::until(wanted, CONVERGE_TIMEOUT, || {
        let info = host.swarm(&["info"])?;
        anyhow::ensure!(info.contains(wanted), "{info}");
        Ok(info)
    })
    .unwrap()
}

fn until_tasks_meet(from: &Task, to: &Task) {
    let reach = || seen_source(&from.netns(), &to.on_app()?);
    wait::until("the other task", CONVERGE_TIMEOUT, reach).unwrap();
}

fn kill_first_manager(swarm: &mut Swarm) {
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let pid = swarm.manager().manager_pid().unwrap();
    kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
}

/// What a restore has to bring back.
fn inventory(host: &Host) -> Vec<String> {
    let lines = [
        "info --format {{.Swarm.Cluster.ID}}",
        "swarm ca",
        "swarm join-token --quiet worker",
        "swarm join-token --quiet manager",
        "service inspect web --format {{.ID}}{{.Endpoint.VirtualIPs}}",
        "service ls --quiet",
        "network inspect app --format {{.ID}}",
        "secret ls --quiet",
        "config ls --quiet",
        "node inspect host2 --format {{.ID}}{{.Spec.Labels}}",
    ];
    lines.map(|line| run(host, line)).to_vec()
}

/// Host 1 manages, host 2 works, and both have a task with a secret. Host 3 is in no swarm.
fn swarm_and_spare_host() -> (Swarm, Vec<Task>) {
    let swarm = Swarm::up_with_defaults(3, 1).unwrap();
    let manager = swarm.manager();
    run(swarm.lab.host(3), "swarm leave");
    run(manager, "node rm --force host3");
    for kind in ["secret", "config"] {
        let created = run_with_stdin(
            manager.swarm_command(),
            &[kind, "create", "key", "-"],
            SECRET,
        );
        assert!(created.unwrap().status.success());
    }
    run(manager, "node update --label-add disk=ssd host2");
    run(manager, "network create --driver overlay app");
    let flags = words("--network app --secret key --publish 8080:80");
    let tasks = swarm.create("web", 2, &flags).unwrap();
    assert_eq!([tasks[0].host, tasks[1].host], [1, 2]);
    (swarm, tasks)
}

/// Restores damaged copies of a backup, and the backup with a wrong key.
fn assert_bad_backups_change_nothing(host: &Host, file: &str, key: &str) {
    let sound = fs::read(file).unwrap();
    let (mut flipped, long) = (sound.clone(), sound.repeat(1000));
    flipped[sound.len() / 2] ^= 1;
    let (wrong_key, bad) = (
        format!("SWMKEY-1-{}", "A".repeat(43)),
        format!("{file}.bad"),
    );
    for (bytes, key, expected) in [
        (flipped.as_slice(), key, "the backup is damaged"),
        (&sound[..sound.len() - 1], key, "the backup is truncated"),
        // So long that the refusal comes while it is being sent.
        (
            long.as_slice(),
            wrong_key.as_str(),
            "encrypted with another key",
        ),
    ] {
        fs::write(&bad, bytes).unwrap();
        let ended = run_with_stdin(host.swarm_command(), &["restore", &bad], key).unwrap();
        let said = String::from_utf8_lossy(&ended.stderr);
        assert!(!ended.status.success() && said.contains(expected), "{said}");
        assert!(run(host, "info").contains("Swarm: inactive"));
        assert!(!host.state_dir().join("manager").exists());
        assert!(host.manager_pid().is_err());
    }
}

#[test]
fn a_backup_is_restored_on_another_machine_and_the_worker_keeps_its_task() {
    let (mut swarm, tasks) = swarm_and_spare_host();
    let file = swarm.lab.directory().join("backup").display().to_string();
    let printed = run(swarm.manager(), &format!("backup --output {file}"));
    let key = words(&printed)
        .into_iter()
        .find(|word| word.starts_with("SWMKEY-1-"));
    let (key, key_file) = (key.unwrap(), format!("{file}.key"));
    fs::write(&key_file, format!("{key}\n")).unwrap();
    assert_eq!(fs::metadata(&file).unwrap().mode() & 0o777, 0o600);
    let to_pipe = ["backup", "-o", "-", "--key-file", &key_file];
    let piped = run_with_stdin(swarm.manager().swarm_command(), &to_pipe, "").unwrap();
    assert!(
        piped.status.success() && piped.stderr.is_empty(),
        "{piped:?}"
    );
    fs::write(format!("{file}.piped"), piped.stdout).unwrap();
    let before = inventory(swarm.manager());
    let restore = format!("restore --key-file {key_file} {file}.piped");
    assert!(refusal(swarm.lab.host(2), &words(&restore)).contains(MEMBER));
    // The worker is ahead of the backup.
    let on_worker = ["--constraint", "node.hostname==host2"];
    swarm.create("later", 1, &on_worker).unwrap();
    kill_first_manager(&mut swarm);

    let (worker, new) = (swarm.lab.host(2), swarm.lab.host(3));
    assert_bad_backups_change_nothing(new, &file, key);
    let printed = run(new, &restore);
    assert_eq!(inventory(new), before);
    until_nodes(new, &["host1 Down", "host2 Unknown", "host3 Ready Leader"]);
    let foreign = format!("SWMTKN-1-{}-{}", "0".repeat(50), "0".repeat(25));
    let foreign = format!("swarm join --token {foreign} {}", new.ip());
    assert!(refusal(worker, &words(&foreign)).contains(MEMBER));
    rejoin(worker, &printed);
    assert!(refusal(worker, &join_command(&printed)).contains(MEMBER));
    until_nodes(new, &["host1 Down", "host2 Ready", "host3 Ready Leader"]);
    let now = wait::until("a task on each host", CONVERGE_TIMEOUT, || {
        let now = swarm.tasks()?;
        anyhow::ensure!(now.iter().map(|task| task.host).eq(1..=3), "{now:?}");
        Ok(now)
    });
    let now = now.unwrap();
    assert_eq!(now[1], tasks[1]);
    assert_eq!(now[2].exec(&["cat", "/run/secrets/key"]).unwrap(), SECRET);
    until_tasks_meet(&now[1], &now[2]);

    // The former manager returns with a damaged disk, says so, and rejoins as a worker.
    fs::write(swarm.manager().state_dir().join("manager/seal.key"), "").unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let info = until_info(swarm.manager(), "seal.key is not a key file");
    assert!(info.contains("swarm-manager restore"), "{info}");
    assert!(refusal(swarm.manager(), &["node", "ls"]).contains("seal.key"));
    rejoin(swarm.manager(), &printed);
    let all = ["host1 Ready", "host2 Ready", "host3 Ready Leader"];
    until_nodes(swarm.lab.host(3), &all);
    until_info(swarm.manager(), "Is Manager: false");
}

#[test]
fn a_worker_returns_by_itself_to_a_swarm_that_is_restored_at_the_same_address() {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let manager = swarm.manager();
    let file = swarm.lab.directory().join("backup").display().to_string();
    let made = run_with_stdin(manager.swarm_command(), &["backup", "-o", "-"], "").unwrap();
    fs::write(&file, made.stdout).unwrap();
    let said = String::from_utf8(made.stderr).unwrap();
    let key = said.lines().find(|line| line.contains("SWMKEY-1-"));
    run(manager, "swarm leave --force");
    let restored =
        run_with_stdin(manager.swarm_command(), &["restore", &file], key.unwrap()).unwrap();
    assert!(restored.status.success(), "{restored:?}");
    until_nodes(
        manager,
        &["host1 Down", "host1 Ready Leader", "host2 Ready"],
    );
    let now = swarm.until_tasks(2).unwrap();
    assert!(now.contains(&tasks[1]), "{now:?}");
    until_tasks_meet(&now[0], &now[1]);
    swarm.until_served().unwrap();

    run(manager, "node update --label-add disk=ssd host1");
    assert!(run(manager, "node inspect self").contains("ssd"));
    run(manager, "node rm host1");
    until_nodes(manager, &["host1 Ready Leader", "host2 Ready"]);
}

/// Replaces the host's addresses by these of the same subnet, and returns the first and the last.
fn renumber(host: &Host, last_bytes: &[u8]) -> (Ipv4Addr, Ipv4Addr) {
    let [a, b, c, _] = host.ip().octets();
    let address = |last: &u8| Ipv4Addr::new(a, b, c, *last);
    let all: Vec<_> = last_bytes.iter().map(address).collect();
    let ip = |line: &str| host.exec("ip", &words(line)).unwrap();
    ip("addr flush dev eth0");
    for address in &all {
        ip(&format!("addr add {address}/24 dev eth0"));
    }
    ip(&format!("route add default via {}", address(&1)));
    (all[0], all[all.len() - 1])
}

/// Forces a new cluster at `advertised`, and checks that the swarm works with the same tasks.
fn force(swarm: &Swarm, tasks: &[Task], advertised: Ipv4Addr, flags: &str) {
    let manager = swarm.manager();
    let init = format!("swarm init --force-new-cluster --advertise-addr {advertised} {flags}");
    let printed = run(manager, &init);
    assert!(
        printed.contains(&format!(" {advertised}:2377")),
        "{printed}"
    );
    rejoin(swarm.lab.host(2), &printed);
    until_tasks_meet(&tasks[0], &tasks[1]);
    until_tasks_meet(&tasks[1], &tasks[0]);
    until_nodes(manager, &["host1 Ready Leader", "host2 Ready"]);
    let recorded = run(
        manager,
        "node inspect self --format {{.ManagerStatus.Addr}}",
    );
    assert_eq!(recorded.trim(), format!("{advertised}:2377"));
    assert_eq!(swarm.tasks().unwrap(), tasks);
}

fn assert_data_path(swarm: &Swarm, address: Ipv4Addr) {
    let state = fs::read_to_string(swarm.manager().state_dir().join("node.json")).unwrap();
    let state: serde_json::Value = serde_json::from_str(&state).unwrap();
    assert_eq!(state["data_path_addr"], address.to_string());
}

#[test]
fn a_manager_that_cannot_start_at_its_old_address_forces_a_new_cluster_at_another() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    // The second time, the manager's stored listen address is gone as well.
    for addresses in [[101].as_slice(), &[102, 103]] {
        kill_first_manager(&mut swarm);
        let (advertised, data_path) = renumber(swarm.manager(), addresses);
        swarm.lab.host_mut(1).spawn_agent().unwrap();
        until_info(swarm.manager(), "Swarm: error");
        let flags = if data_path == advertised {
            format!("--listen-addr {advertised}")
        } else {
            format!("--data-path-addr {data_path}")
        };
        force(&swarm, &tasks, advertised, &flags);
        assert_data_path(&swarm, data_path);
    }
}

#[test]
fn a_running_manager_forces_a_new_cluster_at_another_address() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    // A manager that an agent starts for an existing node has the address on its command line.
    kill_first_manager(&mut swarm);
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    until_nodes(swarm.manager(), &["host1 Ready Leader", "host2 Ready"]);
    let (advertised, data_path) = renumber(swarm.manager(), &[101, 102]);
    let flags = format!("--data-path-addr {data_path}");
    force(&swarm, &tasks, advertised, &flags);
    assert_data_path(&swarm, data_path);
}

#[test]
fn a_new_cluster_is_not_forced_beside_a_quorum_and_a_split_is_reported_and_healed() {
    let swarm = Swarm::up_with_defaults(3, 3).unwrap();
    let (cut_off, kept) = (swarm.lab.host(3), swarm.manager());
    let force = format!(
        "swarm init --force-new-cluster --advertise-addr={}",
        cut_off.ip()
    );
    let refused = format!("{:#}", cut_off.swarm(&words(&force)).unwrap_err());
    assert!(refused.contains("replies as part of a quorum"), "{refused}");

    swarm.lab.partition(&[3], &[1, 2]).unwrap();
    run(cut_off, &force);
    swarm.lab.heal().unwrap();
    wait::until("a report of the split", 2 * CONVERGE_TIMEOUT, || {
        let problems = swarm_tests_netns::api::get(kept, "/swarm.v1/problems")?.to_string();
        anyhow::ensure!(problems.contains("the swarm is split"), "{problems}");
        Ok(())
    })
    .unwrap();

    let token = run(kept, "swarm join-token --quiet manager");
    run(
        cut_off,
        &format!("swarm join --token {token} {}", swarm.manager_address()),
    );
    run(kept, "config create after /etc/hostname");
    wait::until("one swarm", 2 * CONVERGE_TIMEOUT, || {
        cut_off.swarm(&words("config inspect after"))?;
        let listed = kept.swarm(&words("node ls --format={{.Status}}{{.ManagerStatus}}"))?;
        let mut states: Vec<_> = listed.lines().collect();
        states.sort_unstable();
        anyhow::ensure!(
            states == ["ReadyLeader", "ReadyReachable", "ReadyReachable"],
            "{listed}"
        );
        Ok(())
    })
    .unwrap();
}
