//! Published ports: every host serves the port, wherever the task runs, and the task sees the
//! client's own address.

use std::{
    collections::BTreeSet,
    net::{Ipv4Addr, SocketAddr},
};

use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, page, run_with_stdin};

#[test]
fn one_task_is_reached_through_every_host_and_sees_the_clients_own_address() {
    let swarm = Swarm::up(3).unwrap();
    let tasks = swarm.create_web(1).unwrap();
    assert_eq!(tasks.len(), 1);
    swarm.until_served().unwrap();
    let client = swarm.lab.client_ip().to_string();
    for number in 1..=3 {
        // One of the three hosts runs the task, the other two forward to it.
        for _ in 0..20 {
            assert_eq!(
                swarm.page_from_outside(number).unwrap().client,
                client,
                "host {number}"
            );
        }
    }
    from_the_hosts_themselves(&swarm);
}

fn from_the_hosts_themselves(swarm: &Swarm) {
    for host in swarm.lab.hosts() {
        for address in [Ipv4Addr::LOCALHOST, Ipv4Addr::new(127, 0, 0, 9), host.ip()] {
            let server = SocketAddr::from((address, PUBLISHED));
            let what = format!("{} asking {server}", host.name());
            wait::until(&what, CONVERGE_TIMEOUT, || {
                host.netns().run(|| page(server))
            })
            .unwrap();
        }
        for other in swarm
            .lab
            .hosts()
            .iter()
            .filter(|other| other.name() != host.name())
        {
            let server = SocketAddr::from((other.ip(), PUBLISHED));
            let page = host.netns().run(|| page(server));
            let page =
                page.unwrap_or_else(|error| panic!("{} asks {server}: {error:#}", host.name()));
            assert_eq!(page.client, host.ip().to_string());
        }
    }
}

#[test]
fn requests_are_spread_over_all_tasks_and_the_port_closes_with_the_service() {
    let swarm = Swarm::up(3).unwrap();
    swarm.create_web(3).unwrap();
    swarm.until_served().unwrap();
    all_tasks_respond(&swarm, 3);
    swarm.manager().swarm(&["service", "rm", "web"]).unwrap();
    swarm.until_tasks(0).unwrap();
    for number in 1..=3 {
        wait::until_true(
            &format!("host {number} to stop serving"),
            CONVERGE_TIMEOUT,
            || swarm.page_from_outside(number).is_err(),
        )
        .unwrap();
    }
}

/// Every host hands connections to all three tasks, and each gets a response.
fn all_tasks_respond(swarm: &Swarm, hosts: usize) {
    for number in 1..=hosts {
        let responders: BTreeSet<String> = (0..60)
            .map(|_| swarm.page_from_outside(number).unwrap().hostname)
            .collect();
        assert_eq!(
            responders.len(),
            3,
            "host {number} reached only {responders:?}"
        );
    }
}

#[test]
fn ports_published_on_a_new_ingress_network_are_served_as_soon_as_the_update_says_so() {
    let swarm = Swarm::up(2).unwrap();
    swarm.create_web(3).unwrap();
    let manager = swarm.manager();
    let unpublish = ["service", "update", "--quiet", "--publish-rm", "80", "web"];
    manager.swarm(&unpublish).unwrap();
    let removed = run_with_stdin(
        manager.swarm_command(),
        &["network", "rm", "ingress"],
        "y\n",
    )
    .unwrap();
    assert!(removed.status.success(), "{removed:?}");
    let create = "network create --ingress --driver overlay --subnet 10.200.0.0/16 mesh";
    let publish = "service update --quiet --publish-add 8080:80 web";
    for line in [create, publish] {
        let words: Vec<&str> = line.split(' ').collect();
        manager.swarm(&words).unwrap();
    }
    all_tasks_respond(&swarm, 2);
}
