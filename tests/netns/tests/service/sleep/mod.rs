//! Idle services sleep, and connections wake them.

mod many_clients;

use std::{
    io::{ErrorKind, Read as _, Write as _},
    net::{SocketAddr, TcpStream, UdpSocket},
    process::Stdio,
    time::{Duration, Instant},
};

use anyhow::{Result, ensure};
use swarm_testkit::{netns::Netns, wait, walkthrough};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, api};

use crate::network::bans::until_banned;

const SLEEPS: &str = "--label=swarm.sleep.after=10s";
/// Longer than a wake may take.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(90);

fn state(swarm: &Swarm, service: &str) -> Result<String> {
    let service = api::get(swarm.manager(), &format!("/services/{service}"))?;
    Ok(service["SleepStatus"]["State"]
        .as_str()
        .unwrap_or_default()
        .to_owned())
}

/// Waits until a service sleeps, and its tasks have ended.
fn until_asleep(swarm: &Swarm, service: &str) -> Result<()> {
    wait::until("the service to sleep", 2 * CONVERGE_TIMEOUT, || {
        let tasks = swarm.run(&format!(
            "service ps --format={{{{.CurrentState}}}} {service}"
        ))?;
        let state = state(swarm, service)?;
        ensure!(
            state == "asleep" && !tasks.contains("Running"),
            "{state}: {tasks}"
        );
        Ok(())
    })
}

fn woken_by(swarm: &Swarm, service: &str) -> Result<String> {
    let by = swarm.run(&format!(
        "service inspect --format={{{{.SleepStatus.WokenBy}}}} {service}"
    ))?;
    Ok(by.trim().to_owned())
}

fn connect(from: &Netns, to: SocketAddr) -> Result<TcpStream> {
    from.run(|| Ok(TcpStream::connect_timeout(&to, CLIENT_TIMEOUT)?))
}

/// The body of a response of 200. The request is not repeated.
fn get(mut stream: TcpStream, host: &str, path: &str) -> Result<String> {
    stream.set_read_timeout(Some(CLIENT_TIMEOUT))?;
    stream.write_all(format!("GET {path} HTTP/1.0\r\nHost: {host}\r\n\r\n").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let (head, body) = response.split_once("\r\n\r\n").unwrap_or_default();
    ensure!(head.contains(" 200 "), "{response}");
    Ok(body.to_owned())
}

fn mesh(swarm: &Swarm, host: usize, port: u16) -> SocketAddr {
    (swarm.lab.host(host).ip(), port).into()
}

/// Lets an idle period pass, for which a service without clients is the clock.
fn pass_idle_period(swarm: &Swarm) -> Result<()> {
    until_asleep(swarm, "clock")?;
    get(connect(&swarm.lab.client(), mesh(swarm, 1, 8099))?, "", "/").map(drop)
}

fn with_clock(hosts: usize) -> Result<Swarm> {
    let swarm = Swarm::up(hosts)?;
    swarm.run("network create -d overlay app")?;
    swarm.start("clock", 1, &format!("{SLEEPS} --publish=8099:80"))?;
    Ok(swarm)
}

#[test]
fn a_sleeping_application_in_front_of_a_sleeping_database_serves_its_first_request() -> Result<()> {
    let swarm = Swarm::up(2)?;
    walkthrough::push(&swarm.lab)?;
    swarm.run("network create -d overlay app")?;
    let flags = "--env=POSTGRES_PASSWORD=secret --stop-signal=SIGINT --mount=src=data,dst=/var/lib/postgresql";
    let check = "--health-cmd=PGPASSWORD=secret psql -h $(hostname) -U postgres -c ''";
    let create = format!(
        "service create --name=db --network=app {SLEEPS} {flags} --health-interval=1s --health-start-period=1m"
    );
    swarm.manager().docker(
        &[
            &create.split(' ').collect::<Vec<_>>()[..],
            &[check, "postgres"],
        ]
        .concat(),
    )?;
    let flags = format!(
        "{SLEEPS} --init --network=app --publish={PUBLISHED}:80 --mount=src=settings,dst=/tmp"
    );
    swarm.start("site", 2, &format!("{flags} drupal"))?;
    let visit = |path| {
        get(
            connect(&swarm.lab.client(), mesh(&swarm, 1, PUBLISHED))?,
            "",
            path,
        )
    };
    visit("/?database=db&password=secret")?;
    assert_eq!(visit("/")?, "visits in the database at db: 1\n");
    let spec = swarm.run("service inspect --format={{.Spec}} db")?;

    until_asleep(&swarm, "site")?;
    until_asleep(&swarm, "db")?;
    let listed = swarm.run("service ls --format={{.Name}}={{.Replicas}}")?;
    assert_eq!(listed, "db=0/0 (asleep)\nsite=0/0 (asleep)\n");
    let listed = swarm
        .manager()
        .docker(&["service", "ls", "--format={{.Replicas}}"])?;
    assert_eq!(listed, "0/0\n0/0\n");
    assert!(swarm.run("status")?.contains("No problems"));
    for host in swarm.lab.hosts() {
        let before = host.docker(&["images", "--quiet"])?;
        host.docker(&["system", "prune", "--all", "--force"])?;
        host.docker(&["volume", "prune", "--all", "--force"])?;
        assert_eq!(host.docker(&["images", "--quiet"])?, before);
    }

    assert_eq!(visit("/")?, "visits in the database at db: 2\n");
    assert_eq!(woken_by(&swarm, "db")?, "service site");
    let tasks = swarm
        .manager()
        .swarm_command()
        .args(["service", "ps", "site"])
        .output()?;
    let decisions = String::from_utf8(tasks.stderr)?;
    assert!(
        decisions.contains(&format!("woken by {}", swarm.lab.client_ip())),
        "{decisions}"
    );
    assert_eq!(swarm.run("service inspect --format={{.Spec}} db")?, spec);
    Ok(())
}

#[test]
fn a_silent_connection_and_a_running_command_outlast_three_idle_periods() -> Result<()> {
    let swarm = with_clock(2)?;
    let image = swarm.lab.web_image();
    let flags = format!("{SLEEPS} --init --network=app");
    let echo = format!("{flags} --publish=7000:7000 {image} nc -ll -p 7000 -e cat");
    swarm.start("echo", 2, &echo)?;
    let mut silent = connect(&swarm.lab.client(), mesh(&swarm, 1, 7000))?;
    swarm.start("shell", 2, &flags)?;
    until_asleep(&swarm, "shell")?;
    let mut exec = swarm.manager().swarm_command();
    exec.args(["service", "exec", "-i", "shell", "cat"]);
    let mut exec = exec.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn()?;
    for _ in 0..3 {
        pass_idle_period(&swarm)?;
    }
    let mut reply = [0];
    silent.write_all(b"x")?;
    silent.read_exact(&mut reply)?;
    exec.stdin
        .take()
        .map(|mut it| it.write_all(b"y"))
        .transpose()?;
    assert_eq!(
        (&reply[..], &exec.wait_with_output()?.stdout[..]),
        (&b"x"[..], &b"y"[..])
    );
    assert_eq!(woken_by(&swarm, "shell")?, "a request");
    drop(silent);
    until_asleep(&swarm, "echo")?;
    until_asleep(&swarm, "shell")
}

#[test]
fn the_waking_client_waits_for_a_port_that_opens_late_and_a_closed_one_is_refused() -> Result<()> {
    let swarm = Swarm::up(2)?;
    swarm.run("network create -d overlay app")?;
    let create = format!(
        "service create --name=late --network=app {SLEEPS} --init --publish={PUBLISHED}:80 \
         --constraint=node.hostname==host2 --health-cmd=true --health-interval=1s {} sh -c",
        swarm.lab.web_image()
    );
    let mut words: Vec<_> = create.split(' ').collect();
    words.push("nc -ll -p 9100 -e cat & sleep 6; exec nc -ll -p 80 -e cat");
    swarm.manager().swarm(&words)?;
    let proxy = swarm.start("proxy", 1, "--network=app")?;
    let vip = proxy.resolve("late")?[0];
    let by_vip = || connect(&proxy.netns(), (vip, 80).into());
    wait::until("the first task to listen", CONVERGE_TIMEOUT, by_vip)?;
    until_asleep(&swarm, "late")?;

    std::thread::scope(|scope| {
        let outside = scope.spawn(|| connect(&swarm.lab.client(), mesh(&swarm, 1, PUBLISHED)));
        by_vip()?;
        outside.join().unwrap()
    })?;

    let closed = || {
        Ok(TcpStream::connect_timeout(
            &(vip, 81).into(),
            Duration::from_secs(10),
        ))
    };
    let refused = proxy.netns().run(closed)?.unwrap_err();
    assert_eq!(refused.kind(), ErrorKind::ConnectionRefused);
    Ok(())
}

/// Sends first SYNs that are never repeated.
fn flood(from: &Netns, to: SocketAddr, count: u32) -> Result<()> {
    from.run(|| {
        for _ in 0..count {
            drop(TcpStream::connect_timeout(&to, Duration::from_nanos(1)));
        }
        Ok(())
    })
}

#[test]
fn forbidden_clients_wake_nothing_and_many_allowed_ones_wake_once() -> Result<()> {
    let swarm = with_clock(2)?;
    let (client, own) = (swarm.lab.client(), swarm.lab.client_ip());
    let outsider = swarm.start("outsider", 1, "--network=app")?;
    let friend = swarm.start("friend", 1, "--network=app")?;
    let services = [
        ("private", 8081, "--label=swarm.policy.allow=friend"),
        ("listed", 8082, "--label=swarm.traffic.allow=203.0.113.0/24"),
        ("open", 8083, "--publish=5300:53/udp"),
    ];
    for (name, port, rule) in services {
        swarm.start(
            name,
            2,
            &format!("{SLEEPS} --network=app --publish={port}:80 {rule}"),
        )?;
    }
    for (name, ..) in services {
        until_asleep(&swarm, name)?;
    }
    let vip = SocketAddr::from((outsider.resolve("private")?[0], 80));
    flood(&outsider.netns(), vip, 10_000)?;
    for (host, port) in [(1, 8081), (2, 8081), (1, 8082), (2, 8082)] {
        flood(&client, mesh(&swarm, host, port), 2500)?;
        flood(&outsider.netns(), mesh(&swarm, host, port), 100)?;
    }
    swarm.run(&format!("ban add {own}"))?;
    until_banned(&swarm.lab, 1, swarm.manager().ip(), 8099);
    flood(&client, mesh(&swarm, 1, 8083), 10_000)?;
    swarm.run(&format!("ban rm {own}"))?;
    // The clock's signal passes the same node after all others.
    pass_idle_period(&swarm)?;
    for (name, ..) in services {
        assert_eq!(state(&swarm, name)?, "asleep", "{name}");
        assert!(
            !swarm
                .run(&format!("service inspect {name}"))?
                .contains("WokenBy")
        );
    }

    flood(&friend.netns(), vip, 10_000)?;
    get(connect(&friend.netns(), vip)?, "", "/")?;
    let decisions = swarm.run("service inspect --pretty private")?;
    assert_eq!(
        decisions.matches("woken by service friend").count(),
        1,
        "{decisions}"
    );
    let to = mesh(&swarm, 1, 5300);
    client.run(|| Ok(UdpSocket::bind("0.0.0.0:0")?.send_to(b"x", to)?))?;
    wait::until("the datagram's wake", CONVERGE_TIMEOUT, || {
        ensure!(woken_by(&swarm, "open")? == own.to_string());
        Ok(())
    })
}

/// Asserts that a connection waits for the wake's minute, and is then reset.
fn assert_reset(from: &Netns, to: SocketAddr) {
    let began = Instant::now();
    let error = connect(from, to).unwrap_err();
    let kind = error
        .downcast_ref::<std::io::Error>()
        .map(std::io::Error::kind);
    assert_eq!(kind, Some(ErrorKind::ConnectionRefused), "{error:#}");
    assert!(began.elapsed() >= Duration::from_mins(1));
}

#[test]
fn a_wake_without_room_is_a_problem_and_its_clients_get_a_reset() -> Result<()> {
    let swarm = with_clock(1)?;
    until_asleep(&swarm, "clock")?;
    swarm.run("node update --availability=pause host1")?;
    let (client, to) = (swarm.lab.client(), mesh(&swarm, 1, 8099));
    assert_reset(&client, to);
    let status = format!("{:#}", swarm.run("status").unwrap_err());
    assert!(
        status.contains("it does not wake") && status.contains("no suitable node"),
        "{status}"
    );
    swarm.run("node update --availability=active host1")?;
    swarm_tests_netns::until_page(&client, to)?;
    until_asleep(&swarm, "clock")
}

#[test]
fn without_a_quorum_clients_get_a_reset_and_the_service_wakes_with_its_return() -> Result<()> {
    let mut swarm = with_clock(2)?;
    until_asleep(&swarm, "clock")?;
    swarm.lab.set_connected(1, false)?;
    let (client, to) = (swarm.lab.client(), mesh(&swarm, 2, 8099));
    assert_reset(&client, to);
    swarm.lab.set_connected(1, true)?;
    swarm_tests_netns::until_page(&client, to)?;

    until_asleep(&swarm, "clock")?;
    swarm.lab.host_mut(2).kill_agent()?;
    flood(&client, to, 1)?;
    swarm.lab.host_mut(2).spawn_agent()?;
    wait::until("the SYN that no agent has seen", CONVERGE_TIMEOUT, || {
        ensure!(state(&swarm, "clock")? == "awake");
        Ok(())
    })
}

#[test]
fn only_a_deployment_that_changes_a_sleeping_service_wakes_it() -> Result<()> {
    let swarm = Swarm::up(1)?;
    let file = swarm.lab.directory().join("wiki.yml");
    let deploy = |edition: u8| {
        let image = swarm.lab.web_image();
        let stack = format!(
            "services: {{web: {{image: '{image}', ports: ['8080:80'], environment: [EDITION={edition}], \
             deploy: {{labels: [swarm.sleep.after=10s]}}}}}}"
        );
        std::fs::write(&file, stack)?;
        swarm.run(&format!("stack deploy -d -c {} wiki", file.display()))
    };
    deploy(1)?;
    until_asleep(&swarm, "wiki_web")?;

    deploy(1)?;
    assert_eq!(state(&swarm, "wiki_web")?, "asleep");
    deploy(2)?;
    assert_eq!(woken_by(&swarm, "wiki_web")?, "an update");
    Ok(())
}
