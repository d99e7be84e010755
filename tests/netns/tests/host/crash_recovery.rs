//! Killed tasks are replaced; killed agents and managers interrupt neither tasks nor traffic.

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream},
    sync::mpsc,
    time::Duration,
};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    netns::Netns,
    traffic::{UdpEcho, bulk, ping_until},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, page};

#[test]
fn a_killed_task_is_replaced_and_the_service_responds_again() {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let killed = &tasks[0];
    kill(
        Pid::from_raw(i32::try_from(killed.pid).unwrap()),
        Signal::SIGKILL,
    )
    .unwrap();
    wait::until("a replacement", CONVERGE_TIMEOUT, || {
        let tasks = swarm.tasks()?;
        anyhow::ensure!(
            tasks.len() == 2 && !tasks.contains(killed),
            "running are {tasks:?}"
        );
        Ok(())
    })
    .unwrap();
    let history = swarm
        .manager()
        .swarm(&["service", "ps", "--no-trunc", "web"])
        .unwrap();
    assert!(history.contains("Failed"), "{history}");
    assert!(history.contains("non-zero exit (137)"), "{history}");
    swarm.until_served().unwrap();
    for number in [1, 2] {
        for _ in 0..20 {
            swarm.page_from_outside(number).unwrap();
        }
    }
}

/// The clients have asked and wait. They send nothing that could be refused, and the lost host
/// closes no connection.
#[test]
fn clients_that_wait_for_a_lost_host_are_reset() {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let network = ["network", "create", "--driver", "overlay", "app"];
    swarm.manager().swarm(&network).unwrap();
    let publish = format!("{PUBLISHED}:80");
    let there = ["--network", "app", "--constraint", "node.hostname==host2"];
    let flags = [&there[..], &["--publish", &publish]].concat();
    swarm.create("web", 1, &flags).unwrap();
    let here = ["--network", "app", "--constraint", "node.hostname==host1"];
    let tasks = swarm.create("asker", 1, &here).unwrap();
    swarm.until_served().unwrap();
    let round_trip = |netns: Netns, server: SocketAddr| {
        netns.run(|| {
            let mut stream = TcpStream::connect(server)?;
            stream.set_read_timeout(Some(CONVERGE_TIMEOUT))?;
            stream.write_all(b"GET / HTTP/1.0\r\n")?; // the empty line is missing
            Ok(stream)
        })
    };
    let vip = tasks[0].resolve("web").unwrap()[0];
    let published = SocketAddr::from((swarm.lab.host(1).ip(), PUBLISHED));
    let waiting = [
        round_trip(swarm.lab.client(), published).unwrap(),
        round_trip(tasks[0].netns(), published).unwrap(),
        round_trip(tasks[0].netns(), SocketAddr::from((vip, 80))).unwrap(),
    ];
    let cut = ["link", "set", "eth0", "down"];
    swarm.lab.host(2).exec("ip", &cut).unwrap();
    for mut stream in waiting {
        let error = stream.read(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset, "{error}");
    }
}

#[test]
fn killing_agents_under_a_running_ping_loses_no_packet_and_no_task() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let (one, two) = (tasks[0].on_app().unwrap(), tasks[1].on_app().unwrap());
    let echo = UdpEcho::start(&two, 0).unwrap();
    let (stop, stopped) = mpsc::channel();
    let pinging = ping_until(&one.netns, echo.address, stopped);
    kill_and_restart_agents(&mut swarm);
    drop(stop);
    let rounds = pinging.join().unwrap().unwrap();
    assert_eq!(rounds.lost, 0, "of {} pings", rounds.times.len());
    assert!(
        rounds.times.len() > 1000,
        "only {} pings",
        rounds.times.len()
    );
    assert_eq!(swarm.tasks().unwrap(), tasks, "the same tasks, adopted");
    swarm
        .manager()
        .swarm(&["service", "scale", "web=3"])
        .unwrap();
    swarm.until_tasks(3).unwrap();
}

/// As `systemctl restart` does. Only a node that leaves the swarm says goodbye.
#[test]
fn an_agent_that_is_terminated_leaves_its_tasks_and_their_connections_alone() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let network = ["network", "create", "--driver", "overlay", "app"];
    swarm.manager().swarm(&network).unwrap();
    let publish = format!("{PUBLISHED}:80");
    let there = ["--network", "app", "--constraint", "node.hostname==host2"];
    let flags = [&there[..], &["--publish", &publish]].concat();
    let tasks = swarm.create("web", 1, &flags).unwrap();
    swarm.until_served().unwrap();
    let server = SocketAddr::from((swarm.lab.host(1).ip(), PUBLISHED));
    let client = swarm.lab.client();
    let mut stream = client.run(|| Ok(TcpStream::connect(server)?)).unwrap();
    swarm.lab.host_mut(2).end_agent().unwrap();
    let format = "{{.Status.State}}";
    let inspect = ["node", "inspect", "--format", format, "host2"];
    let state = wait::until("the managers to miss the agent", CONVERGE_TIMEOUT, || {
        let state = swarm.manager().swarm(&inspect)?;
        anyhow::ensure!(state.trim() != "ready", "{state}");
        Ok(state)
    });
    assert_eq!(state.unwrap().trim(), "disconnected");
    stream.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    let mut response = String::new();
    stream.read_to_string(&mut response).unwrap();
    assert!(response.contains("saw client"), "{response}");
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks);
}

#[test]
fn names_resolve_while_no_agent_runs_and_follow_the_next_one() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    let task = tasks.iter().find(|task| task.host == 2).unwrap();
    let known = |name: &str, count: usize| {
        wait::until(
            &format!("{count} addresses of {name}"),
            CONVERGE_TIMEOUT,
            || {
                let addresses = task.resolve(name)?;
                anyhow::ensure!(addresses.len() == count, "{addresses:?}");
                Ok(addresses)
            },
        )
        .unwrap()
    };
    let before = known("tasks.web", 2);
    // A change is saved a moment after the resolver has it.
    let saved = format!(r#""tasks.web":{}"#, serde_json::json!(before));
    let swapped = format!(
        r#""tasks.web":{}"#,
        serde_json::json!([before[1], before[0]])
    );
    wait::until("the names to be saved", CONVERGE_TIMEOUT, || {
        let names = swarm.lab.host(2).standby_names();
        anyhow::ensure!(
            names.contains(&saved) || names.contains(&swapped),
            "{names}"
        );
        Ok(())
    })
    .unwrap();
    for _restart in 0..2 {
        swarm.lab.host_mut(2).kill_agent().unwrap();
        assert_eq!(known("tasks.web", 2), before);
        swarm.lab.host_mut(2).spawn_agent().unwrap();
    }
    let scale = ["service", "scale", "web=3"];
    swarm.manager().swarm(&scale).unwrap();
    known("tasks.web", 3);
}

#[test]
fn a_transfer_completes_while_the_agents_are_killed() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let (from, to) = (tasks[0].netns(), tasks[1].on_app().unwrap());
    let transfer = std::thread::spawn(move || bulk(&from, &to, 1 << 30));
    kill_and_restart_agents(&mut swarm);
    transfer.join().unwrap().unwrap();
}

fn kill_and_restart_agents(swarm: &mut Swarm) {
    for number in [2, 1] {
        swarm.lab.host_mut(number).kill_agent().unwrap();
        // A host serves without its agent.
        for _ in 0..20 {
            swarm.page_from_outside(number).unwrap();
        }
        swarm.lab.host_mut(number).spawn_agent().unwrap();
        for _ in 0..20 {
            swarm.page_from_outside(number).unwrap();
        }
    }
    wait::until("the swarm to be whole again", CONVERGE_TIMEOUT, || {
        let nodes = swarm.nodes()?;
        anyhow::ensure!(nodes.matches("Ready").count() == 2, "{nodes}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn a_killed_manager_restarts_with_its_whole_state() {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let before = swarm
        .manager()
        .swarm(&["service", "inspect", "web"])
        .unwrap();
    let killed = swarm.manager().manager_pid().unwrap();
    kill(Pid::from_raw(killed), Signal::SIGKILL).unwrap();
    let host = swarm.manager();
    let server = SocketAddr::from((host.ip(), PUBLISHED));
    swarm.lab.client().run(|| page(server)).unwrap();
    wait::until("another manager process", CONVERGE_TIMEOUT, || {
        let pid = host.manager_pid()?;
        anyhow::ensure!(pid != killed, "it is the old one");
        Ok(())
    })
    .unwrap();
    let after = wait::until("the manager to respond", CONVERGE_TIMEOUT, || {
        host.swarm(&["service", "inspect", "web"])
    })
    .unwrap();
    assert_eq!(before, after);
    wait::until("both nodes to be back", CONVERGE_TIMEOUT, || {
        let nodes = swarm.nodes()?;
        anyhow::ensure!(nodes.matches("Ready").count() == 2, "{nodes}");
        Ok(())
    })
    .unwrap();
    assert_eq!(swarm.tasks().unwrap(), tasks);
    host.swarm(&["service", "scale", "web=4"]).unwrap();
    swarm.until_tasks(4).unwrap();
}

/// Its tasks and their packets go on until a manager has sent its assignments again.
#[test]
fn an_agent_that_cannot_read_its_assignments_asks_for_them() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let manager = swarm.manager().manager_pid().unwrap();
    kill(Pid::from_raw(manager), Signal::SIGKILL).unwrap();
    swarm.lab.host_mut(2).kill_agent().unwrap();
    let file = swarm.lab.host(2).state_dir().join("assignments.json");
    let content = std::fs::read(&file).unwrap();
    std::fs::write(&file, &content[..content.len() / 2]).unwrap();
    for _restart in 0..2 {
        swarm.lab.host_mut(2).spawn_agent().unwrap();
        for _ in 0..20 {
            swarm.page_from_outside(2).unwrap();
        }
        assert_eq!(swarm.tasks().unwrap(), tasks);
        swarm.lab.host_mut(2).kill_agent().unwrap();
    }
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    wait::until("the assignments", CONVERGE_TIMEOUT, || {
        anyhow::ensure!(file.exists(), "not there yet");
        Ok(())
    })
    .unwrap();
    swarm
        .manager()
        .swarm(&["service", "scale", "web=4"])
        .unwrap();
    let more = swarm.until_tasks(4).unwrap();
    assert!(tasks.iter().all(|task| more.contains(task)), "{more:?}");
    swarm.until_served().unwrap();
}

#[test]
fn a_worker_keeps_serving_without_any_manager() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    let manager = swarm.manager().manager_pid();
    if let Ok(pid) = manager {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }
    for _ in 0..50 {
        swarm.page_from_outside(2).unwrap();
    }
    let task = swarm
        .tasks()
        .unwrap()
        .into_iter()
        .find(|task| task.host == 2)
        .unwrap();
    wait::until("the name web", Duration::from_secs(5), || {
        let addresses = task.resolve("web")?;
        anyhow::ensure!(addresses.len() == 1, "web is {addresses:?}");
        Ok(())
    })
    .unwrap();
}

#[test]
fn without_managers_a_task_that_dies_is_taken_out_of_service_on_all_nodes() {
    let mut swarm = Swarm::up_with_defaults(3, 1).unwrap();
    let tasks = swarm.create_web(3).unwrap();
    swarm.until_served().unwrap();
    let (asking, dying) = (&tasks[1], &tasks[2]);
    let until_named = |count| {
        wait::until("the names to follow", CONVERGE_TIMEOUT, || {
            let addresses = asking.resolve("tasks.web")?;
            anyhow::ensure!(addresses.len() == count, "{addresses:?}");
            Ok(())
        })
    };
    until_named(3).unwrap();
    let virtual_ip = SocketAddr::from((asking.resolve("web").unwrap()[0], 80));
    let manager = swarm.manager().manager_pid().unwrap();
    swarm.lab.host_mut(1).kill_agent().unwrap();
    for pid in [manager, dying.pid.cast_signed()] {
        kill(Pid::from_raw(pid), Signal::SIGKILL).unwrap();
    }
    until_named(2).unwrap();
    for _ in 0..30 {
        swarm.page_from_outside(asking.host).unwrap();
        swarm.page_from_outside(dying.host).unwrap();
        asking.netns().run(|| page(virtual_ip)).unwrap();
    }
}
