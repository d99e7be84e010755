//! A port is open only to the clients that its owner has named, whatever happens to its service.

use std::{
    collections::BTreeSet,
    fs,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    process::Command,
    thread,
    time::Duration,
};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::{Netns, run},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, run_with_stdin, until_page};

use crate::import::{Both, OLD};

/// How long a connection is tried that must not open.
const REFUSED_AFTER: Duration = Duration::from_secs(1);
/// The published ports of [`STACK`] and of the imported service, and those on which tasks listen.
const PORTS: [u16; 7] = [80, 9000, 8080, 8081, 8082, 8083, 8084];
const SECRET: &str = "planted-secret";

/// `blog` is public, and `db` is on loopback. `vault` has no way out, and `batch` no network.
const STACK: &str = "
x-server: &server
  image: ${IMAGE}
  command: [sh, -c, 'httpd -p 9000 -h /www; exec httpd -f -p 80 -h /www']
  stop_grace_period: 0s
  deploy: {update_config: {failure_action: rollback, monitor: 1s}, rollback_config: {monitor: 1s}}
services:
  blog: {<<: *server, ports: ['8080:80'], networks: [blog]}
  db: {<<: *server, ports: ['127.0.0.1:8081:80'], networks: [back]}
  admin: {<<: *server, ports: ['8082:80'], networks: [back]}
  vault: {<<: *server, ports: ['8083:80'], networks: [sealed]}
  batch: {<<: *server, network_mode: none, security_opt: ['no-new-privileges:true']}
networks: {blog: {}, back: {}, sealed: {internal: true}}
";

/// The ports of an address that accept a connection from a namespace.
fn scan(from: &Netns, address: Ipv4Addr) -> BTreeSet<u16> {
    let probe = |port| {
        let server = SocketAddr::from((address, port));
        let is_open = from.run(|| Ok(TcpStream::connect_timeout(&server, REFUSED_AFTER).is_ok()));
        is_open.unwrap().then_some(port)
    };
    thread::scope(|scope| {
        let probes = PORTS.map(|port| scope.spawn(move || probe(port)));
        let results = probes.into_iter().map(|probe| probe.join().unwrap());
        results.flatten().collect()
    })
}

fn until_open(from: &Netns, address: Ipv4Addr, expected: &[u16]) {
    wait::until("the open ports", CONVERGE_TIMEOUT, || {
        let found = scan(from, address);
        ensure!(
            found.iter().eq(expected),
            "{address} has {found:?}, not {expected:?}"
        );
        Ok(())
    })
    .unwrap();
}

fn task_of(swarm: &Swarm, service: &str) -> Task {
    wait::until(service, CONVERGE_TIMEOUT, || {
        let mut containers = Vec::new();
        for host in swarm.lab.hosts() {
            containers.extend(swarm.lab.containers_of(host, &format!("site_{service}"))?);
        }
        let mut tasks = swarm.tasks()?;
        tasks.retain(|task| containers.contains(&task.container));
        ensure!(tasks.len() == 1, "{tasks:?}");
        Ok(tasks.remove(0))
    })
    .unwrap()
}

fn deploy(swarm: &Swarm) {
    let file = swarm.lab.directory().join("site.yml");
    fs::write(&file, STACK).unwrap();
    let mut client = swarm.manager().swarm_command();
    client.env("IMAGE", swarm.lab.web_image());
    client.args(["stack", "deploy", "--detach=false", "-c"]);
    run(client.arg(file).arg("site")).unwrap();
}

/// Scans every node from outside, from itself and from `blog`, and the other tasks from `blog`.
fn assert_open(swarm: &Swarm, public: &[u16], local: &[u16]) {
    let blog = task_of(swarm, "blog").netns();
    for host in swarm.lab.hosts() {
        until_open(host.netns(), Ipv4Addr::LOCALHOST, local);
        until_open(&swarm.lab.client(), host.ip(), public);
        until_open(&blog, host.ip(), public);
    }
    let on_ingress = |service| task_of(swarm, service).address("10.255.").unwrap();
    until_open(&blog, on_ingress("vault"), &[80]);
    until_open(&blog, on_ingress("db"), &[]);

    for service in ["vault", "batch"] {
        until_open(&task_of(swarm, service).netns(), swarm.manager().ip(), &[]);
    }
}

/// Docker's service publishes 8084, which `DOCKER-USER` admits only from an office.
fn import_a_restricted_service(both: &Both) {
    let lab = &both.swarm.lab;
    let flags = "--detach --name office --stop-grace-period 0s --publish 8084:80";
    both.docker(1, &format!("service create {flags} {}", lab.web_image()));
    both.until_docker_runs(&["office=1/1"]);

    let rule = "-I DOCKER-USER -p tcp -m conntrack --ctorigdstport 8084 --ctdir ORIGINAL ! -s 192.0.2.0/24 -j DROP";
    for host in lab.hosts() {
        host.exec("iptables", &rule.split(' ').collect::<Vec<_>>())
            .unwrap();
    }
    both.swarm.run("import docker --all").unwrap();
}

/// A health check prints [`SECRET`], and a user types it in place of a command.
fn mishandle_a_secret(swarm: &Swarm) {
    let create = ["secret", "create", "key", "-"];
    let created = run_with_stdin(swarm.manager().swarm_command(), &create, SECRET).unwrap();
    assert!(created.status.success(), "{created:?}");
    swarm.start("quiet", 2, "--secret=key").unwrap();
    swarm
        .run(&format!("service exec quiet {SECRET}"))
        .unwrap_err();

    let flags = "service create --detach --name=loud --secret=key --health-interval=100ms --restart-condition=none";
    let (probe, image) = (
        "--health-cmd=busybox cat /run/secrets/key; exit 1",
        swarm.lab.web_image(),
    );
    let words: Vec<&str> = flags.split(' ').chain([probe, &image]).collect();
    swarm.manager().swarm(&words).unwrap();
    let has_failed = || {
        swarm
            .run("service ps --no-trunc loud")
            .is_ok_and(|it| it.contains("[redacted]"))
    };
    wait::until_true("the health check to fail", CONVERGE_TIMEOUT, has_failed).unwrap();
}

/// Searches the files of the hosts and of their containerd, without the tasks' own mounts.
fn files_with_the_secret(swarm: &Swarm) -> String {
    let mut find = Command::new("find");
    find.arg(swarm.lab.directory())
        .args(["-xdev", "-type", "f"]);
    let found = find
        .args(["-exec", "grep", "-lsF", SECRET, "{}", "+"])
        .output();
    String::from_utf8(found.unwrap().stdout).unwrap()
}

#[test]
fn a_scan_finds_only_the_opened_ports_after_an_import_a_rollback_a_deployment_and_a_restart() {
    let plan = Plan::from_environment(2).unwrap().public();
    let mut both = Both::on(&plan, &[OLD, OLD], |_| {});
    let swarm = &both.swarm;
    deploy(swarm);
    assert_open(swarm, &[8080, 8082, 8083], &PORTS[2..6]);
    let status = format!("/proc/{}/status", task_of(swarm, "batch").pid);
    assert!(
        fs::read_to_string(status)
            .unwrap()
            .contains("NoNewPrivs:\t1")
    );

    mishandle_a_secret(swarm);

    import_a_restricted_service(&both);
    let swarm = &mut both.swarm;
    assert_open(swarm, &[8080, 8082, 8083], &PORTS[2..]);

    let failing = "--label-add swarm.traffic.allow=192.0.2.7 --args false site_admin";
    swarm
        .run(&format!("service update --detach {failing}"))
        .unwrap();
    let state = || swarm.run("service inspect --format {{.UpdateStatus.State}} site_admin");
    let is_back = || state().is_ok_and(|state| state.contains("rollback_completed"));
    wait::until_true("the rollback", CONVERGE_TIMEOUT, is_back).unwrap();
    assert_open(swarm, &[8080, 8083], &PORTS[2..]);

    deploy(swarm);
    assert_open(swarm, &[8080, 8083], &PORTS[2..]);

    let worker = swarm.lab.host_mut(2);
    worker.kill_agent().unwrap();
    worker.spawn_agent().unwrap();
    assert_open(swarm, &[8080, 8083], &PORTS[2..]);

    swarm
        .run("service update --detach --label-rm swarm.traffic.allow site_admin")
        .unwrap();
    assert_open(swarm, &[8080, 8082, 8083], &PORTS[2..]);
    assert_eq!(files_with_the_secret(swarm), "");
}

#[test]
fn a_hosts_rule_closes_the_port_that_it_names_there_and_no_other() {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let (client, worker) = (lab.client_ip(), lab.host(2));
    let early =
        "add table inet own; add chain inet own early { type filter hook prerouting priority raw; }
        add set inet own closed { type inet_service; elements = { 8081 }; }
        add rule inet own early tcp dport @closed drop
        add rule inet own early tcp dport 8080 ip saddr 192.0.2.9 drop";
    worker.exec("nft", &[early]).unwrap();
    for rule in [
        "-N DOCKER-USER".to_owned(),
        format!("-A DOCKER-USER ! -s {client} -p tcp --dport 8082 -j DROP"),
        "-A INPUT -p tcp --dport 8080 -j DROP".to_owned(),
    ] {
        worker
            .exec("iptables", &rule.split(' ').collect::<Vec<_>>())
            .unwrap();
    }

    let swarm = Swarm::on(lab).unwrap();
    swarm
        .start("web", 2, "-p=8080:80 -p=8081:80 -p=8082:80")
        .unwrap();
    let (outside, [front, worker]) = (
        swarm.lab.client(),
        [1, 2].map(|number| swarm.lab.host(number)),
    );
    // The task is on the worker, whose rules do not concern the clients of another node.
    until_page(&outside, (front.ip(), 8081)).unwrap();
    until_open(&outside, worker.ip(), &[8080, 8082]);
    until_open(front.netns(), worker.ip(), &[8080]);
    until_open(worker.netns(), Ipv4Addr::LOCALHOST, &[8080, 8081, 8082]);

    let has_warning = || {
        swarm
            .run("node inspect host2")
            .is_ok_and(|node| node.contains("bypass ban lists"))
    };
    wait::until_true("the warning", CONVERGE_TIMEOUT, has_warning).unwrap();

    swarm
        .run("service update --detach --label-add swarm.traffic.allow.8081=0.0.0.0/0 web")
        .unwrap();
    until_open(&outside, worker.ip(), &[8080, 8081, 8082]);
}
