//! What an operator does to a host: makes, joins and leaves swarms one after the other, and
//! restarts containerd under running tasks.

use std::{fs, path::Path};

use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// How often the same is done again: what is answered too early is answered in time by chance, too.
const ROUNDS: usize = 6;

fn init(host: &Host) {
    let own = host.ip().to_string();
    // With this period, only its own farewell takes a node down before a deadline.
    host.swarm(&[
        "swarm",
        "init",
        "--dispatcher-heartbeat=5m",
        "--advertise-addr",
        &own,
    ])
    .unwrap();
}

fn leave(host: &Host) {
    host.swarm(&["swarm", "leave", "--force"]).unwrap();
}

#[test]
fn a_swarm_is_usable_as_soon_as_init_and_join_return() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let (first, second) = (lab.host(1), lab.host(2));
    let remote = format!("{}:2377", first.ip());
    for round in 0..ROUNDS {
        init(first);
        let nodes = first
            .swarm(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"])
            .unwrap();
        assert_eq!(nodes.trim(), "host1 Ready", "round {round}");
        let create = ["service", "create", "--detach", "--name", "web"];
        first
            .swarm(&[&create[..], &[lab.web_image().as_str()]].concat())
            .unwrap();
        for role in ["manager", "worker"] {
            let token = first
                .swarm(&["swarm", "join-token", "--quiet", role])
                .unwrap();
            let said = second
                .swarm(&["swarm", "join", "--token", token.trim(), &remote])
                .unwrap();
            let expected = format!("This node joined a swarm as a {role}.");
            assert_eq!(said.trim(), expected, "round {round}");
            let node = second
                .swarm(&["info", "--format", "{{.Swarm.NodeID}}"])
                .unwrap();
            let nodes = first
                .swarm(&["node", "ls", "--format", "{{.ID}} {{.Status}}"])
                .unwrap();
            let ready = format!("{} Ready", node.trim());
            assert!(nodes.contains(&ready), "round {round}: no {ready}: {nodes}");
            leave(second);
            let is_down = || {
                let nodes = first.swarm(&["node", "ls", "--format", "{{.Hostname}} {{.Status}}"]);
                let nodes = nodes.unwrap();
                let mut others = nodes.lines().filter(|line| line.starts_with("host2"));
                others.all(|line| line == "host2 Down")
            };
            wait::until_true("the node that left to be down", CONVERGE_TIMEOUT, is_down).unwrap();
        }
        leave(first);
    }
    let log = fs::read(first.log()).unwrap();
    assert!(!log.contains(&0x1b), "colours in a log file");
}

/// A manager's agent has its session through that manager, which ends just before the farewell.
#[test]
fn a_farewell_is_repeated_when_its_connection_breaks() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let open = ["-Htn", "state", "established", "dport = 2377"];
    let open = worker.exec("ss", &open).unwrap();
    let own = format!("{}:", worker.ip());
    let words = open.split_whitespace();
    let ports: Vec<_> = words.filter_map(|word| word.strip_prefix(&own)).collect();
    let rules = format!(
        "add table t; add chain t in {{ type filter hook input priority 0; }}; \
         add rule t in tcp dport 2377 tcp sport {{ {} }} reject with tcp reset",
        ports.join(", ")
    );
    manager.exec("nft", &[&rules]).unwrap();
    leave(worker);
    let inspect = ["node", "inspect", "--format={{.Status.Message}}", "host2"];
    let has_left = || manager.swarm(&inspect).unwrap().contains("left the swarm");
    wait::until_true("the farewell", CONVERGE_TIMEOUT, has_left).unwrap();
}

fn runs(pid: u32) -> bool {
    Path::new(&format!("/proc/{pid}")).exists()
}

/// A database must not run beside its replacement, because both write to the same directory.
#[test]
fn a_task_is_replaced_only_after_its_container_has_ended() {
    let mut swarm = Swarm::up(1).unwrap();
    let data = swarm.lab.directory().join("data");
    fs::create_dir(&data).unwrap();
    let mount = format!("--mount=type=bind,src={},dst=/data", data.display());
    let old = swarm.create("db", 1, &[&mount]).unwrap().remove(0);
    let log = fs::read(swarm.manager().state_dir().join("manager.log")).unwrap();
    assert!(!log.contains(&0x1b), "colours in a log file");
    swarm.lab.kill_containerd().unwrap();
    let host = swarm.manager();
    // An update would not stop the task, because its replacement cannot be prepared.
    swarm.run("node update --availability=drain host1").unwrap();
    wait::until("the reason of the delay", CONVERGE_TIMEOUT, || {
        let tasks = host.swarm(&["service", "ps", "--no-trunc", "db"])?;
        anyhow::ensure!(tasks.contains("the container may still run"), "{tasks}");
        Ok(())
    })
    .unwrap();
    swarm
        .run("node update --availability=active host1")
        .unwrap();
    assert!(runs(old.pid));
    swarm.lab.start_containerd().unwrap();
    wait::until("the replacement", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        anyhow::ensure!(tasks.iter().any(|task| *task != old), "{tasks:?}");
        Ok(())
    })
    .unwrap();
    assert!(!runs(old.pid), "the old task runs beside its replacement");
    let history = swarm.manager().swarm(&["service", "ps", "db"]).unwrap();
    assert!(history.contains("Shutdown"), "{history}");
}
