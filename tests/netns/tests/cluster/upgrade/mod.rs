//! Two releases in one swarm, with the binaries of both: a rolling upgrade, and what an older
//! binary may not do after it.

mod floor;
mod flow_table;
mod placement;
mod programs;
mod public_nodes;
mod state;
mod stopped;

use std::{
    collections::VecDeque, fs, net::SocketAddr, path::Path, sync::mpsc, thread::JoinHandle,
    time::Duration,
};

use anyhow::Context as _;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    connection::{Connection, DEADLINE, at, connect_from, listen},
    lab::{Lab, Plan},
    traffic::{UdpEcho, ping_until},
    wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{Connections, Load, SERVER, push_server},
};

/// Managers; one more host is a worker and keeps the previous release.
const MANAGERS: usize = 3;
/// A second published port and the one behind it, on which the test listens in the tasks' place.
const LATE: (u16, u16) = (8081, 81);

/// Installs the binaries of a plan on a host and starts them as a package would: the agent, which
/// sees to its manager.
fn install(swarm: &mut Swarm, number: usize, plan: &Plan) {
    let host = swarm.lab.host_mut(number);
    host.kill_agent().unwrap();
    host.install(plan);
    host.spawn_agent().unwrap();
}

/// Its agent starts it again.
fn end_manager(swarm: &Swarm, number: usize, signal: Signal) {
    let pid = swarm.lab.host(number).manager_pid().unwrap();
    kill(Pid::from_raw(pid), signal).unwrap();
}

/// Number of the host whose manager leads, as this host knows it.
fn leader(swarm: &Swarm, asked: usize) -> anyhow::Result<usize> {
    let nodes = swarm.lab.host(asked).swarm(&["node", "ls"])?;
    let leads = |number: &usize| {
        let name = format!("host{number} ");
        let mut lines = nodes.lines();
        lines.any(|line| line.contains(&name) && line.contains("Leader"))
    };
    let found = (1..=MANAGERS).find(leads);
    found.ok_or_else(|| anyhow::anyhow!("no leader:\n{nodes}"))
}

/// Waits until all hosts are ready and managers reachable; then the tasks are those that were
/// there, and every host serves them.
fn check(swarm: &Swarm, tasks: &[Task]) {
    wait::until("the swarm to be whole", CONVERGE_TIMEOUT, || {
        let nodes = swarm.lab.host(1).swarm(&["node", "ls"])?;
        let whole = nodes.matches("Ready").count() == MANAGERS + 1
            && nodes.matches("Reachable").count() == MANAGERS - 1
            && nodes.contains("Leader");
        anyhow::ensure!(whole, "{nodes}");
        Ok(())
    })
    .unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks, "no task was replaced");
    for number in 1..=MANAGERS + 1 {
        swarm.page_from_outside(number).unwrap();
    }
}

/// Something is written through one host and read through all.
fn write(swarm: &Swarm, through: usize, name: &str) {
    let create = ["network", "create", "--driver", "overlay", name];
    swarm.lab.host(through).swarm(&create).unwrap();
    for number in 1..=MANAGERS {
        let networks = swarm.lab.host(number).swarm(&["network", "ls"]).unwrap();
        assert!(networks.contains(name), "host {number}:\n{networks}");
    }
}

#[test]
fn a_swarm_is_upgraded_host_by_host_while_it_serves() {
    let (old, new) = (
        Plan::of_previous_release(MANAGERS + 1).unwrap(),
        Plan::from_environment(MANAGERS + 1).unwrap(),
    );
    let mut swarm = Swarm::with_defaults(Lab::start(&old).unwrap(), MANAGERS).unwrap();
    let tasks = swarm.create_web(MANAGERS + 1).unwrap();
    swarm.until_served().unwrap();

    // A follower, which goes on under a leader of the previous release.
    install(&mut swarm, 3, &new);
    check(&swarm, &tasks);
    write(&swarm, 3, "one-upgraded");
    install(&mut swarm, 2, &new);
    check(&swarm, &tasks);

    // A leader of this release, which a follower of the previous one understands.
    if leader(&swarm, 2).unwrap() == 1 {
        // It hands over. If it were killed, it could be back before the others elect another
        // leader, and lead again.
        end_manager(&swarm, 1, Signal::SIGTERM);
    }
    wait::until("an upgraded manager to lead", CONVERGE_TIMEOUT, || {
        let leads = leader(&swarm, 2)?;
        anyhow::ensure!(leads != 1, "host 1 still leads");
        Ok(())
    })
    .unwrap();
    check(&swarm, &tasks);
    write(&swarm, 1, "two-upgraded");
    assert!(!needs_this_release(&swarm, 1));

    // All of them: from now on this release's features are used, and an older manager could not
    // follow.
    install(&mut swarm, 1, &new);
    check(&swarm, &tasks);
    for number in 1..=MANAGERS {
        wait::until("the feature level to rise", CONVERGE_TIMEOUT, || {
            anyhow::ensure!(needs_this_release(&swarm, number), "host {number}");
            Ok(())
        })
        .unwrap();
    }
    write(&swarm, 2, "all-upgraded");
    let older = fs::read_to_string(swarm.lab.host(MANAGERS + 1).log()).unwrap();
    assert!(
        !older.contains("cannot be read"),
        "the older agent was sent something new"
    );
    an_older_manager_may_not_join(&swarm);
    a_downgrade_is_refused_and_undone(&mut swarm, &old, &new);
}

/// With two managers, every election and every commit needs both.
#[test]
fn managers_of_two_releases_form_one_quorum_and_hand_over_to_each_other() {
    let lab = Lab::start(&Plan::of_previous_release(2).unwrap()).unwrap();
    let mut swarm = Swarm::with_defaults(lab, 2).unwrap();
    let old = swarm.lab.host(2).manager_pid().unwrap();
    install(&mut swarm, 2, &Plan::from_environment(2).unwrap());
    let mut leads = until_restarted(&swarm, 2, old);
    for _ in 0..2 {
        let old = swarm.lab.host(leads).manager_pid().unwrap();
        end_manager(&swarm, leads, Signal::SIGTERM);
        leads = until_restarted(&swarm, leads, old);
    }
    for host in swarm.lab.hosts() {
        let log = fs::read_to_string(host.state_dir().join("manager.log")).unwrap();
        assert!(
            log.contains("this manager is the leader") && !log.contains("transfer timed out"),
            "{log}"
        );
    }
}

/// Waits until a host has another manager process, and a write succeeds. Returns the leader.
fn until_restarted(swarm: &Swarm, number: usize, old: i32) -> usize {
    let host = swarm.lab.host(number);
    wait::until("a write after the restart", CONVERGE_TIMEOUT, || {
        anyhow::ensure!(host.manager_pid()? != old, "the old manager still runs");
        host.swarm(&["swarm", "join-token", "--rotate", "worker"])?;
        leader(swarm, number)
    })
    .unwrap()
}

/// Whether the state on a manager's disk refuses binaries of the previous release.
fn needs_this_release(swarm: &Swarm, number: usize) -> bool {
    needs_release(swarm, number, env!("CARGO_PKG_VERSION"))
}

/// Whether the state on a manager's disk names this version as the oldest one that reads it.
fn needs_release(swarm: &Swarm, number: usize, version: &str) -> bool {
    let path = swarm.lab.host(number).state_dir().join("manager/seal.key");
    fs::read_to_string(path).unwrap().contains(version)
}

/// As a worker it may.
fn an_older_manager_may_not_join(swarm: &Swarm) {
    let older = swarm.lab.host(MANAGERS + 1);
    let address = swarm.manager_address();
    let token = |role| {
        let words = ["swarm", "join-token", "--quiet", role];
        swarm.manager().swarm(&words).unwrap().trim().to_owned()
    };
    older.swarm(&["swarm", "leave"]).unwrap();
    let join = |role| older.swarm(&["swarm", "join", "--token", &token(role), &address]);
    let refused = format!("{:#}", join("manager").unwrap_err());
    assert!(refused.contains("on this host and join again"), "{refused}");
    join("worker").unwrap();
    swarm.until_tasks(MANAGERS + 1).unwrap();
}

/// The manager says why it does not start; with the right binaries it goes on.
fn a_downgrade_is_refused_and_undone(swarm: &mut Swarm, old: &Plan, new: &Plan) {
    let tasks = swarm.tasks().unwrap();
    swarm.lab.host_mut(3).kill_agent().unwrap();
    end_manager(swarm, 3, Signal::SIGKILL);
    swarm.lab.host_mut(3).install(old);
    swarm.lab.host_mut(3).spawn_agent().unwrap();
    let log = swarm.lab.host(3).state_dir().join("manager.log");
    wait::until("the refusal", CONVERGE_TIMEOUT, || {
        let text = fs::read_to_string(&log)?;
        let said = text.contains("seal.key") && text.contains(env!("CARGO_PKG_VERSION"));
        anyhow::ensure!(said, "{text}");
        Ok(())
    })
    .unwrap();
    install(swarm, 3, new);
    wait::until("the manager to be back", CONVERGE_TIMEOUT, || {
        let nodes = swarm.nodes()?;
        let reachable = nodes.matches("Reachable").count() + nodes.matches("Leader").count();
        anyhow::ensure!(reachable == MANAGERS, "{nodes}");
        Ok(())
    })
    .unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks);
}

/// The recipe of `docs/operate/upgrade.md`, with clients that send requests all the time and a task on each
/// host that counts into its log.
#[test]
fn an_upgrade_loses_no_packet_no_connection_and_no_line_of_a_log() {
    let old = Plan::of_previous_release(2).unwrap();
    let mut swarm = Swarm::with_defaults(Lab::start(&old).unwrap(), 1).unwrap();
    let (tasks, loads) = put_under_load(&swarm);
    let echo = UdpEcho::start(&tasks[1].on_app().unwrap(), 0).unwrap();
    let (stop, stopped) = mpsc::channel();
    let pinging = ping_until(&tasks[0].netns(), echo.address, stopped);
    let (stop_late, late) = respond_late(&swarm, &tasks);
    for number in [1, 2] {
        let host = swarm.lab.host_mut(number);
        host.install(&Plan::from_environment(2).unwrap());
        host.end_agent().unwrap();
        host.spawn_agent().unwrap();
        wait::until("the node to be back", CONVERGE_TIMEOUT, || {
            let nodes = swarm.nodes()?;
            let is_back =
                |line: &&str| line.contains("Ready") && line.contains(env!("CARGO_PKG_VERSION"));
            anyhow::ensure!(nodes.lines().filter(is_back).count() == number, "{nodes}");
            Ok(())
        })
        .unwrap();
    }
    ipv6_clients_are_served(&swarm);
    drop((stop, stop_late));
    late.join().unwrap().unwrap();
    assert_eq!(pinging.join().unwrap().unwrap().lost, 0);
    for load in loads {
        let name = load.name().to_owned();
        let tally = load.stop().unwrap();
        assert!(tally.sent > 0 && tally.failed == 0, "{name}: {tally}");
    }
    no_line_is_missing(&swarm, &tasks);
}

/// The tasks from before serve IPv6 clients as well.
fn ipv6_clients_are_served(swarm: &Swarm) {
    swarm.lab.add_ipv6().unwrap();
    wait::until_true("an IPv6 subnet", CONVERGE_TIMEOUT, || {
        swarm
            .run("network inspect --format={{.EnableIPv6}} ingress")
            .is_ok_and(|it| it.trim() == "true")
    })
    .unwrap();
    for host in swarm.lab.hosts() {
        let at = (swarm_testkit::lab::ipv6_of(host.ip()), PUBLISHED).into();
        let request = || swarm.lab.client().run(|| swarm_testkit::http::get(at, "/"));
        wait::until("a page over IPv6", CONVERGE_TIMEOUT, request).unwrap();
    }
}

fn no_line_is_missing(swarm: &Swarm, tasks: &[Task]) {
    for task in tasks {
        let counted = task.exec(&["busybox", "tail", "-n1", "/counted"]).unwrap();
        let log = swarm
            .lab
            .host(task.host)
            .swarm(&["logs", &task.container])
            .unwrap();
        let numbers: Vec<usize> = log.lines().map(|line| line.parse().unwrap()).collect();
        assert!(numbers.iter().copied().eq(1..=numbers.len()), "{numbers:?}");
        assert!(
            numbers.len() >= counted.trim().parse().unwrap(),
            "the log has ended"
        );
    }
}

/// Opens connections all the time, on each of which the server sends first, half a second later. No
/// packet of the client helps a node that has forgotten one. Ends when the sender is dropped.
fn respond_late(
    swarm: &Swarm,
    tasks: &[Task],
) -> (mpsc::Sender<()>, JoinHandle<anyhow::Result<()>>) {
    const PAUSE: Duration = Duration::from_millis(4);
    const WAITING: usize = 125;
    let listener = |task: &Task| {
        let listener = listen(&task.netns(), LATE.1).unwrap();
        listener.set_nonblocking(true).unwrap();
        listener
    };
    let listeners: Vec<_> = tasks.iter().map(listener).collect();
    let to = at(swarm.manager().ip().octets(), LATE.0);
    let (stop, stopped) = mpsc::channel();
    let thread = swarm.lab.client().spawn(move || {
        let mut waiting = VecDeque::new();
        while stopped.recv_timeout(PAUSE) == Err(mpsc::RecvTimeoutError::Timeout) {
            let client = connect_from(0, to)?;
            let (server, _) = wait::until("a task to accept", DEADLINE, || {
                let accepted = listeners.iter().find_map(|listener| listener.accept().ok());
                accepted.context("none has a connection")
            })?;
            server.set_read_timeout(Some(DEADLINE))?;
            waiting.push_back(Connection { client, server });
            for mut oldest in waiting.drain(..waiting.len().saturating_sub(WAITING)) {
                oldest.check(1)?;
            }
        }
        waiting.iter_mut().try_for_each(|open| open.check(1))
    });
    (stop, thread)
}

/// A server on each host, and its clients outside and in a task.
fn put_under_load(swarm: &Swarm) -> (Vec<Task>, Vec<Load>) {
    const COUNTING: &str =
        "server & i=0; while sleep 0.05; do echo $i >> /counted; echo $((i += 1)); done";
    let (manager, publish) = (swarm.manager(), format!("--publish={PUBLISHED}:80"));
    push_server(
        &swarm.lab,
        Path::new(env!("CARGO_BIN_EXE_swarm-test-server")),
    )
    .unwrap();
    manager
        .swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    let image = format!("{}/library/{SERVER}", swarm.lab.registry());
    let create = [
        "service",
        "create",
        "--name=web",
        "--replicas=2",
        "--network=app",
        &publish,
        &format!("--publish={}:{}", LATE.0, LATE.1),
    ];
    manager
        .swarm(&[&create[..], &[&image, "sh", "-c", COUNTING]].concat())
        .unwrap();
    let tasks = swarm.until_tasks(2).unwrap();
    let virtual_ip = tasks[0].resolve("web").unwrap()[0];
    let mut loads = Vec::new();
    for (from, to) in [
        (
            swarm.lab.client(),
            SocketAddr::from((manager.ip(), PUBLISHED)),
        ),
        (tasks[0].netns(), SocketAddr::from((virtual_ip, 80))),
    ] {
        for kind in [Connections::New, Connections::Kept] {
            loads.push(Load::start(
                &format!("{to}, {kind:?}"),
                &from,
                to,
                kind,
                (8, 100),
            ));
        }
    }
    let outside = SocketAddr::from((swarm.lab.host(2).ip(), PUBLISHED));
    loads.push(Load::start(
        "masqueraded",
        &tasks[0].netns(),
        outside,
        Connections::Kept,
        (8, 100),
    ));
    (tasks, loads)
}
