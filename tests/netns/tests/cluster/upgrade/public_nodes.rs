//! An upgrade turns on the encryption between public addresses.

use std::{net::SocketAddr, path::Path, sync::mpsc};

use swarm_testkit::{
    http,
    lab::{Lab, Plan},
    traffic::{UdpEcho, ping_until},
    wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, Swarm, Task,
    load::{Connections, Load, SERVER, push_server},
};

use super::install;
use crate::{
    network::{
        encryption::change_keys,
        public_nodes::{admit_only_dockers_ports, client_and_server, readable, through_the_mesh},
    },
    observability::status::until_problems,
};

const EXPOSED: [&str; 2] = [
    "path host1: its traffic with node host2 crosses a public network in clear text: ",
    "path host2: its traffic with node host1 crosses a public network in clear text: ",
];

/// A swarm of the previous release, and a load through its mesh.
fn serving() -> (Swarm, [Task; 2], Load) {
    let old = Plan::of_previous_release(2).unwrap().public();
    let swarm = Swarm::on(Lab::start(&old).unwrap()).unwrap();
    let tasks = client_and_server(&swarm);
    assert_eq!(readable(&swarm, &tasks).len(), 4);

    let program = Path::new(env!("CARGO_BIN_EXE_swarm-test-server"));
    push_server(&swarm.lab, program).unwrap();
    let image = format!("{}/library/{SERVER}", swarm.lab.registry());
    swarm
        .start("api", 2, &format!("--publish=8090:80 {image} server"))
        .unwrap();
    let entry = SocketAddr::from((swarm.manager().ip(), 8090));
    let is_served = || swarm.lab.client().run(|| http::get(entry, "/"));
    wait::until("the server", CONVERGE_TIMEOUT, is_served).unwrap();
    let load = Load::start(
        "mesh",
        &swarm.lab.client(),
        entry,
        Connections::New,
        (2, 20),
    );
    (swarm, tasks, load)
}

fn assert_no_failure(load: Load) {
    let tally = load.stop().unwrap();
    assert!(tally.sent > 0 && tally.failed == 0, "{tally}");
}

#[test]
fn public_nodes_begin_to_encrypt_without_a_failed_request_and_keep_their_two_ports() {
    let (mut swarm, tasks, load) = serving();
    let new = Plan::from_environment(2).unwrap();

    install(&mut swarm, 1, &new);
    let too_old = format!("{}host2 needs version 0.7.0", EXPOSED[0]);
    until_problems(swarm.manager(), &[&too_old]);
    install(&mut swarm, 2, &new);
    until_problems(swarm.manager(), &[]);
    swarm.run("network test").unwrap();
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
    // The tasks have the MTU from before.
    through_the_mesh(&swarm, &tasks[1]);

    let echo = UdpEcho::start(&tasks[1].on_app().unwrap(), 0).unwrap();
    let (stop, stopped) = mpsc::channel();
    let pings = ping_until(&tasks[0].netns(), echo.address, stopped);
    change_keys(&swarm);
    stop.send(()).unwrap();
    let rounds = pings.join().unwrap().unwrap();
    assert!(rounds.times.len() > 1000, "{}", rounds.times.len());
    assert_eq!(rounds.lost, 0, "of {}", rounds.times.len());
    assert_no_failure(load);
}

#[test]
fn behind_a_firewall_for_docker_upgraded_nodes_serve_on_and_are_an_error_until_they_encrypt() {
    let (mut swarm, tasks, load) = serving();
    admit_only_dockers_ports(&swarm.lab);
    let new = Plan::from_environment(2).unwrap();

    install(&mut swarm, 2, &new);
    install(&mut swarm, 1, &new);
    let blocked = "WireGuard gets no reply: a firewall may block UDP ports 4790 and 4791";
    let expected = EXPOSED.map(|start| format!("{start}{blocked}"));
    until_problems(swarm.manager(), &[&expected[0], &expected[1]]);

    swarm.run("swarm update --tunnel-port=7946").unwrap();
    until_problems(swarm.manager(), &[]);
    assert_eq!(readable(&swarm, &tasks), [""; 0]);
    assert_no_failure(load);

    // The switch is for good, also without a tunnel.
    swarm.run("swarm update --tunnel-port=7000").unwrap();
    for number in [1, 2] {
        install(&mut swarm, number, &new);
    }
    let broken = "path host1: the overlay path to host2 is broken: WireGuard gets no reply";
    until_problems(swarm.manager(), &[broken]);
}
