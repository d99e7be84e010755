//! Promotion, demotion, `swarm join`, `swarm leave` and `node rm` on whole hosts. A node changes
//! its role without any command on its host; what is refused is refused with a useful message and
//! changes nothing.

use std::{
    io::{Read as _, Write as _},
    net::TcpListener,
};

use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::{refusal, same_but_for_the_leader};

/// Every node with its manager status, such as `host1 Leader`; a worker has its name only.
fn roles(host: &Host) -> anyhow::Result<Vec<String>> {
    let format = "{{.Hostname}} {{.ManagerStatus}}";
    let listed = host.swarm(&["node", "ls", "--format", format])?;
    let mut lines: Vec<_> = listed.lines().map(|line| line.trim().to_owned()).collect();
    lines.sort();
    Ok(lines)
}

fn until_roles(host: &Host, what: &str, wanted: impl Fn(&[String]) -> bool) {
    wait::until(what, CONVERGE_TIMEOUT, || {
        let seen = roles(host)?;
        anyhow::ensure!(wanted(&seen), "roles are {seen:?}");
        Ok(())
    })
    .unwrap();
}

fn until_exactly(host: &Host, wanted: &[&str]) {
    until_roles(host, &format!("{wanted:?}"), |seen| {
        same_but_for_the_leader(seen, wanted)
    });
}

#[test]
fn a_node_changes_its_role_without_a_command_on_its_host() {
    let mut swarm = Swarm::up(3).unwrap();
    let first = swarm.manager();
    first.swarm(&["node", "promote", "host2", "host3"]).unwrap();
    let all = ["host1 Leader", "host2 Reachable", "host3 Reachable"];
    for host in swarm.lab.hosts() {
        until_exactly(host, &all);
    }
    // Any manager takes the command; of several in a row the last one counts.
    let third = swarm.lab.host(3);
    third.swarm(&["node", "demote", "host2"]).unwrap();
    third
        .swarm(&["node", "update", "--role", "manager", "host2"])
        .unwrap();
    until_exactly(third, &all);
    // A leader that is demoted hands the leadership over.
    third.swarm(&["node", "demote", "host1"]).unwrap();
    until_roles(third, "another leader", |seen| {
        seen[0] == "host1" && seen.iter().filter(|role| role.ends_with("Leader")).count() == 1
    });
    wait::until("the end of host1's manager", CONVERGE_TIMEOUT, || {
        anyhow::ensure!(swarm.manager().manager_pid().is_err(), "it still runs");
        Ok(())
    })
    .unwrap();
    // The manager process ends shortly before the agent has written the new role to disk.
    wait::until("host1 to be a worker", CONVERGE_TIMEOUT, || {
        let said = refusal(swarm.manager(), &["node", "ls"]);
        anyhow::ensure!(said.contains("Worker nodes can't be used"), "{said}");
        Ok(())
    })
    .unwrap();
    // A node that is promoted or demoted while its agent is down changes its role when the agent is
    // back.
    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm
        .lab
        .host(3)
        .swarm(&["node", "promote", "host1"])
        .unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    until_exactly_managers(swarm.lab.host(1), 3);
    swarm.lab.host_mut(1).kill_agent().unwrap();
    swarm
        .lab
        .host(3)
        .swarm(&["node", "demote", "host1"])
        .unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    wait::until("the end of host1's manager", CONVERGE_TIMEOUT, || {
        anyhow::ensure!(swarm.manager().manager_pid().is_err(), "it still runs");
        Ok(())
    })
    .unwrap();
    until_exactly_managers(swarm.lab.host(3), 2);
}

fn until_exactly_managers(host: &Host, count: usize) {
    until_roles(host, &format!("{count} managers"), |seen| {
        let managers = seen.iter().filter(|role| role.contains(' '));
        let unreachable = seen.iter().any(|role| role.ends_with("Unreachable"));
        managers.count() == count && !unreachable
    });
}

#[test]
fn a_node_that_left_or_was_removed_disappears_from_every_manager() {
    let swarm = Swarm::up(3).unwrap();
    let first = swarm.manager();
    first.swarm(&["node", "promote", "host2", "host3"]).unwrap();
    until_exactly_managers(first, 3);
    let warned = refusal(swarm.lab.host(3), &["swarm", "leave"]);
    assert!(
        warned.contains(
            "You are attempting to leave the swarm on a node that is participating as a manager."
        ),
        "{warned}"
    );
    swarm
        .lab
        .host(3)
        .swarm(&["swarm", "leave", "--force"])
        .unwrap();
    until_exactly_managers(first, 2);
    // `node rm` refuses a manager, and a worker that is up unless it is forced.
    let manager = refusal(first, &["node", "rm", "host2"]);
    assert!(
        manager.contains("It must be demoted to worker before removal"),
        "{manager}"
    );
    first.swarm(&["node", "demote", "host2", "host3"]).unwrap();
    until_exactly_managers(first, 1);
    let there = refusal(first, &["node", "rm", "host2"]);
    assert!(
        there.contains("is not down and can't be removed"),
        "{there}"
    );
    first.swarm(&["node", "rm", "--force", "host2"]).unwrap();
    first.swarm(&["node", "rm", "--force", "host3"]).unwrap();
    until_exactly(first, &["host1 Leader"]);
    // A host that has left can join again and becomes a new node.
    let token = swarm.worker_token().unwrap();
    let address = swarm.manager_address();
    let third = swarm.lab.host(3);
    third
        .swarm(&["swarm", "join", "--token", &token, &address])
        .unwrap();
    until_exactly(first, &["host1 Leader", "host3"]);
    let last = refusal(first, &["swarm", "leave"]);
    assert!(
        last.contains("Removing the last manager erases all current state"),
        "{last}"
    );
}

/// Starts a server that is no manager and gives its port.
fn web_server(lab: &Lab) -> u16 {
    let port = lab.client().run(|| {
        let listener = TcpListener::bind("0.0.0.0:0")?;
        let port = listener.local_addr()?.port();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                let mut stream = stream;
                let mut some = [0; 32];
                drop(stream.read(&mut some));
                drop(stream.write_all(b"HTTP/1.1 400 Bad Request\r\n\r\n"));
            }
        });
        Ok(port)
    });
    port.unwrap()
}

#[test]
fn a_join_that_cannot_work_says_why_and_can_be_abandoned() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let (one, two) = (lab.host(1), lab.host(2));
    let own = one.ip().to_string();
    let init = ["swarm", "init", "--advertise-addr", &own];
    // Two `init` at once make one swarm.
    let (a, b) = std::thread::scope(|scope| {
        let a = scope.spawn(|| one.swarm(&init));
        let b = scope.spawn(|| one.swarm(&init));
        (a.join().unwrap(), b.join().unwrap())
    });
    let refused = match (a, b) {
        (Ok(_), Err(refused)) | (Err(refused), Ok(_)) => format!("{refused:#}"),
        other => panic!("one of two: {other:?}"),
    };
    assert!(
        refused.contains("This node is already part of a swarm"),
        "{refused}"
    );
    let token = one
        .swarm(&["swarm", "join-token", "-q", "manager"])
        .unwrap();
    let token = token.trim();
    let join =
        |host: &Host, address: &str| refusal(host, &["swarm", "join", "--token", token, address]);

    // The host itself, and a server that is no manager.
    let itself = join(two, &two.ip().to_string());
    assert!(
        itself.contains("is this host itself, where no manager runs"),
        "{itself}"
    );
    let web = join(two, &format!("{}:{}", lab.client_ip(), web_server(&lab)));
    assert!(
        web.contains("does not respond as a swarm manager does"),
        "{web}"
    );
    // An advertised address that is not the host's: the leader refuses it and does not list the
    // node.
    let manager = format!("{}:2377", one.ip());
    let words = [
        "swarm",
        "join",
        "--token",
        token,
        "--advertise-addr",
        "10.255.255.1",
        &manager,
    ];
    let unreachable = refusal(two, &words);
    assert!(
        unreachable.contains("using its advertised address"),
        "{unreachable}"
    );
    until_exactly(one, &["host1 Leader"]);
    // A port where nothing listens.
    let closed = join(two, &format!("{}:2399", one.ip()));
    assert!(closed.contains("Connection refused"), "{closed}");
    assert!(two.swarm(&["info"]).unwrap().contains("Swarm: inactive"));
    // An unused address: the join goes on in the background, `info` says why it fails, and `leave`
    // ends it.
    let [a, b, c, _] = one.ip().octets();
    let timed_out = join(two, &format!("{a}.{b}.{c}.99:2377"));
    assert!(
        timed_out.contains("Timeout was reached before node joined."),
        "{timed_out}"
    );
    let info = two.swarm(&["info"]).unwrap();
    assert!(
        info.contains("Swarm: pending") && info.contains("No route to host"),
        "{info}"
    );
    two.swarm(&["swarm", "leave"]).unwrap();
    assert!(two.swarm(&["info"]).unwrap().contains("Swarm: inactive"));
    two.swarm(&["swarm", "join", "--token", token, &manager])
        .unwrap();
    until_exactly(one, &["host1 Leader", "host2 Reachable"]);
    let again = join(two, &manager);
    assert!(
        again.contains("This node is already part of a swarm"),
        "{again}"
    );
}
