//! `swarm-agent shutdown`, which systemd runs at a reboot or power-off.

use std::{fs, net::SocketAddr, path::Path};

use anyhow::ensure;
use swarm_testkit::{http, netns::run, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm,
    load::{Connections, Load, SERVER, push_server},
};

/// Writes down which signal came, after a clean-up that takes its time.
const RECORDER: &str = "for s in TERM QUIT; do trap \"sleep 1; echo $s > /out/$NODE; exit 0\" $s; done; while true; do sleep 0.1; done";

/// A replica of the server and a recorder of signals on each host.
fn serve(hosts: usize, managers: usize) -> Swarm {
    let swarm = Swarm::up_with_defaults(hosts, managers).unwrap();
    let server = Path::new(env!("CARGO_BIN_EXE_swarm-test-server"));
    push_server(&swarm.lab, server).unwrap();
    let create = |words: &[&str]| {
        let words = [&["service", "create", "--detach"], words].concat();
        swarm.manager().swarm(&words).unwrap();
    };
    let (replicas, publish) = (format!("--replicas={hosts}"), format!("-p{PUBLISHED}:80"));
    create(&["--name=web", &replicas, &publish, SERVER]);
    let out = swarm.lab.directory().join("out");
    fs::create_dir(&out).unwrap();
    let mount = format!("--mount=type=bind,src={},dst=/out", out.display());
    create(&[
        "--name=recorder",
        "--mode=global",
        "--stop-signal=SIGQUIT",
        "--env=NODE={{.Node.Hostname}}",
        "--entrypoint=sh",
        &mount,
        &swarm.lab.web_image(),
        "-c",
        RECORDER,
    ]);
    until_converged(&swarm, hosts);
    swarm
}

fn until_converged(swarm: &Swarm, hosts: usize) {
    wait::until("all tasks to run", CONVERGE_TIMEOUT, || {
        let words = ["service", "ls", "--format={{.Replicas}}"];
        let replicas = swarm.manager().swarm(&words)?;
        ensure!(
            replicas.matches(&format!("{hosts}/{hosts}")).count() == 2,
            "{replicas}"
        );
        Ok(())
    })
    .unwrap();
    swarm.until_tasks(2 * hosts).unwrap();
}

/// Shuts a host down while clients send requests through another one, and checks what is left of
/// it.
fn shut_down(swarm: &mut Swarm, number: usize, through: usize) {
    let to = SocketAddr::from((swarm.lab.host(through).ip(), PUBLISHED));
    let client = swarm.lab.client();
    let loads = [("new", Connections::New), ("kept", Connections::Kept)];
    let loads = loads.map(|(name, kind)| Load::start(name, &client, to, kind, (8, 200)));
    let more_requests = || {
        let wanted = loads[0].sent() + 100;
        wait::until_true("requests", CONVERGE_TIMEOUT, || loads[0].sent() > wanted).unwrap();
    };
    more_requests();
    let host = swarm.lab.host(number);
    run(&mut host.agent_command(&["shutdown"])).unwrap();
    assert!(swarm.lab.tasks(host).unwrap().is_empty());
    assert!(host.manager_pid().is_err(), "its manager runs");
    assert!(!host.exec("ip", &["link"]).unwrap().contains(": sw"));
    let signal = fs::read_to_string(swarm.lab.directory().join("out").join(host.name()));
    assert_eq!(signal.unwrap(), "QUIT\n");
    swarm.lab.host_mut(number).end_agent().unwrap();
    more_requests();
    for load in loads {
        let tally = load.stop().unwrap();
        assert_eq!(tally.failed, 0, "host {number}: {tally}");
    }
}

fn boot(swarm: &mut Swarm, number: usize) {
    swarm.lab.host_mut(number).spawn_agent().unwrap();
    until_converged(swarm, swarm.lab.hosts().len());
    let server = SocketAddr::from((swarm.lab.host(number).ip(), PUBLISHED));
    let request = || swarm.lab.client().run(|| http::get(server, "/"));
    wait::until("the host to serve again", CONVERGE_TIMEOUT, request).unwrap();
    let words = [
        "service",
        "ps",
        "--format={{.CurrentState}}",
        "web",
        "recorder",
    ];
    let states = swarm.manager().swarm(&words).unwrap();
    assert!(!states.contains("Failed"), "{states}");
}

/// Gives each host a replica of the server again.
fn spread(swarm: &Swarm) {
    let words = [
        "service",
        "update",
        "--quiet",
        "--force",
        "--replicas-max-per-node=1",
        "web",
    ];
    swarm.manager().swarm(&words).unwrap();
    until_converged(swarm, swarm.lab.hosts().len());
}

#[test]
fn a_worker_and_then_the_only_manager_reboot_without_a_lost_request() {
    let mut swarm = serve(2, 1);
    shut_down(&mut swarm, 2, 1);
    let format = "--format={{.Status.State}}: {{.Status.Message}}";
    wait::until("the node to be down", CONVERGE_TIMEOUT, || {
        let status = swarm
            .manager()
            .swarm(&["node", "inspect", format, "host2"])?;
        ensure!(
            status.starts_with("down: the host was shut down"),
            "{status}"
        );
        Ok(())
    })
    .unwrap();
    boot(&mut swarm, 2);
    spread(&swarm);
    shut_down(&mut swarm, 1, 2);
    boot(&mut swarm, 1);
}

#[test]
fn a_leader_hands_over_and_a_manager_without_a_quorum_loses_no_request_either() {
    let mut swarm = serve(3, 3);
    let words = ["node", "ls", "--format={{.ManagerStatus}}"];
    let roles = swarm.manager().swarm(&words).unwrap();
    let leader = roles.lines().position(|role| role == "Leader").unwrap() + 1;
    let (second, last) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    shut_down(&mut swarm, leader, last);
    let log = swarm.lab.host(leader).state_dir().join("manager.log");
    assert!(
        fs::read_to_string(log)
            .unwrap()
            .contains("leadership handed over")
    );
    // With the last manager stopped, no leader drains the second host's tasks.
    let manager = nix::unistd::Pid::from_raw(swarm.lab.host(last).manager_pid().unwrap());
    nix::sys::signal::kill(manager, nix::sys::signal::SIGSTOP).unwrap();
    shut_down(&mut swarm, second, last);
}
