//! Bans as operators meet them: on a single host, in a swarm, and through fail2ban.

use std::{
    fmt::Write as _,
    fs,
    io::Write as _,
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    process::{Child, Command},
    time::{Duration, Instant},
};

use anyhow::ensure;
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    lab::{Host, Lab, Plan, find_binary, ipv6_of},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, until_page};

use crate::refusal;

/// The port of a standalone container.
const STANDALONE: u16 = 9090;
/// A port with `mode=host`.
const HOST_MODE: u16 = 9091;

/// Standard output and standard error of a command that succeeds.
fn run(host: &Host, words: &str) -> String {
    let output = host
        .swarm_command()
        .args(words.split(' '))
        .output()
        .unwrap();
    assert!(output.status.success(), "{words}: {output:?}");
    String::from_utf8([output.stdout, output.stderr].concat()).unwrap()
}

/// The bans that cover an address, with their scopes.
fn listed(host: &Host, address: Ipv4Addr) -> String {
    run(host, &format!("ban ls --format={{{{.Scope}}}} {address}"))
}

fn start_standalone(lab: &Lab, number: usize) {
    let (host, image) = (lab.host(number), lab.web_image());
    run(
        host,
        &format!("run -d --restart=always -p {STANDALONE}:80 {image}"),
    );
    until_page(&lab.client(), (host.ip(), STANDALONE)).unwrap();
}

/// Waits until the client cannot connect to a host, which counts its packets as banned.
pub(crate) fn until_banned(lab: &Lab, number: usize, address: impl Into<IpAddr>, port: u16) {
    let server = SocketAddr::new(address.into(), port);
    let count = || {
        let counters = lab.host(number).datapath(&["counters"])?;
        let line = counters.lines().find(|it| it.contains("client is banned"));
        anyhow::Ok(line.map(|it| it.split_whitespace().collect::<String>()))
    };
    wait::until(&format!("a ban at {server}"), CONVERGE_TIMEOUT, || {
        let before = count()?;
        let connect = || {
            Ok(TcpStream::connect_timeout(
                &server,
                Duration::from_millis(200),
            )?)
        };
        ensure!(lab.client().run(connect).is_err(), "it connects");
        ensure!(count()? != before, "nothing is counted");
        Ok(())
    })
    .unwrap();
}

/// Bans many addresses from a file, and `also` at its end.
fn ban_many(lab: &Lab, also: &str) {
    let mut text = String::from("# a block list with a bogon\n127.0.0.0/8\n");
    for number in 0..5_000_u32 {
        writeln!(text, "{}", Ipv4Addr::from(0xc612_0000 + 3 * number)).unwrap();
    }
    let file = lab.directory().join("list");
    fs::write(&file, text + also).unwrap();
    run(lab.host(1), &format!("ban add --file {}", file.display()));
}

#[test]
fn a_swarms_bans_reach_every_port_of_every_node_and_a_workers_only_its_own() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.add_ipv6().unwrap();
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    let (client, [one, two]) = (lab.client_ip(), [1, 2].map(|it| lab.host(it).ip()));
    start_standalone(&lab, 2);
    run(lab.host(2), "ban add 203.0.113.7");
    run(lab.host(1), &format!("swarm init --advertise-addr {one}"));
    let mut swarm = Swarm { lab };
    swarm
        .start(
            "web",
            1,
            &format!("-p{PUBLISHED}:80 --publish=mode=host,published={HOST_MODE},target=80"),
        )
        .unwrap();

    // The second host joins later, and from a banned address.
    let lab = &swarm.lab;
    let (manager, worker) = (lab.host(1), lab.host(2));
    let [client6, two6] = [client, two].map(ipv6_of);
    ban_many(lab, &format!("{client}\n{client6}\n{two}\n{two6}"));
    run(
        worker,
        &format!("swarm join --token {} {one}", swarm.worker_token().unwrap()),
    );
    for (number, address, port) in [
        (1, one, HOST_MODE),
        (2, two, PUBLISHED),
        (2, two, STANDALONE),
    ] {
        until_banned(lab, number, address, port);
        until_banned(lab, number, ipv6_of(address), port);
    }
    until_page(worker.netns(), (one, PUBLISHED)).unwrap();
    until_page(worker.netns(), (ipv6_of(one), PUBLISHED)).unwrap();
    refusal(manager, &["policy", "check", &client.to_string(), "web:80"]);
    assert!(run(manager, "drops").contains("client is banned"));
    assert_eq!(run(worker, "ban ls -q").lines().count(), 5_005);
    assert_eq!(run(manager, "ban ls -q").lines().count(), 5_004);
    for (host, node) in [(manager, two), (worker, one)] {
        let refused = refusal(host, &["ban", "add", "203.0.113.8", &node.to_string()]);
        assert!(refused.contains("an address of node host"), "{refused}");
        assert_eq!(listed(host, Ipv4Addr::new(203, 0, 113, 8)), "");
    }
    let refused = refusal(worker, &["ban", "rm", &client.to_string()]);
    assert!(refused.contains("on a manager"), "{refused}");

    run(manager, &format!("ban rm {client}"));
    until_page(&lab.client(), (two, PUBLISHED)).unwrap();
    assert!(
        run(worker, &format!("ban add {client}")).contains("WARNING: this node is not a manager")
    );
    until_banned(lab, 2, two, PUBLISHED);
    until_page(&lab.client(), (one, PUBLISHED)).unwrap();

    // After a power cut, the worker has both lists without a manager.
    swarm.lab.cut_power().unwrap();
    swarm.lab.host_mut(2).spawn_agent().unwrap();
    until_banned(&swarm.lab, 2, two, STANDALONE);
    until_banned(&swarm.lab, 2, ipv6_of(two), STANDALONE);
    swarm.lab.host_mut(1).spawn_agent().unwrap();
    let lab = &swarm.lab;
    let is_stored = || listed(lab.host(1), two) == "swarm\n";
    wait::until_true("the manager's list", CONVERGE_TIMEOUT, is_stored).unwrap();

    run(lab.host(2), "swarm leave");
    until_page(&lab.client(), (ipv6_of(two), STANDALONE)).unwrap();
    until_banned(lab, 2, two, STANDALONE);
    assert_eq!(run(lab.host(2), "ban ls -q").lines().count(), 2);
}

/// Ends with the test, also with one that fails.
struct Fail2ban(Child);

impl Fail2ban {
    /// Watches `access.log` in the lab's directory, with the action of the packages.
    fn start(lab: &Lab) -> Self {
        let root = lab.directory().join("fail2ban");
        let (own, log) = (root.display(), lab.directory().join("access.log"));
        let binary = lab
            .host(1)
            .swarm_command()
            .get_program()
            .display()
            .to_string();
        let command = format!("{binary} -H unix://{}", lab.host(1).socket().display());
        let server = format!(
            "[Definition]\nloglevel = INFO\nlogtarget = STDERR\nsyslogsocket = auto\nsocket = {own}/socket\npidfile = {own}/pid\ndbfile = None\n"
        );
        // Ubuntu's default backend, and that of the manual's jail.
        let mut manual = include_str!("../../../../docs/network/firewall.md").lines();
        let backend = manual
            .find(|it| it.starts_with("backend"))
            .unwrap_or_default();
        let jail = format!(
            "[DEFAULT]\nbackend = systemd\n[web]\nenabled = true\n{backend}\nlogpath = {}\nfilter = web\nmaxretry = 2\nfindtime = 1h\nbantime = 30m\nignoreself = false\nusedns = no\naction = swarm[command=\"{command}\"]\n",
            log.display()
        );
        for (name, text) in [
            ("fail2ban.conf", server.as_str()),
            ("jail.conf", jail.as_str()),
            (
                "filter.d/web.conf",
                "[Definition]\nfailregex = ^<ADDR> 401$\ndatepattern = {NONE}\n",
            ),
            (
                "action.d/swarm.conf",
                include_str!("../../../../packaging/fail2ban/swarm.conf"),
            ),
        ] {
            fs::create_dir_all(root.join(name).parent().unwrap()).unwrap();
            fs::write(root.join(name), text).unwrap();
        }
        fs::write(log, "").unwrap();
        let mut server = Command::new(find_binary("fail2ban-server").unwrap());
        Self(
            server
                .args(["-f", "-c"])
                .arg(root)
                .arg("start")
                .spawn()
                .unwrap(),
        )
    }
}

impl Drop for Fail2ban {
    fn drop(&mut self) {
        drop(self.0.kill());
        drop(self.0.wait());
    }
}

#[test]
fn fail2ban_bans_a_client_outside_a_swarm_and_a_ban_ends_without_an_agent() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    let (client, server) = (lab.client_ip(), lab.host(1).ip());
    start_standalone(&lab, 1);
    let refused = refusal(lab.host(1), &["ban", "add", &format!("{server}/24")]);
    assert!(refused.contains("an address of this host"), "{refused}");

    let fail2ban = Fail2ban::start(&lab);
    let log = lab.directory().join("access.log");
    let mut log = fs::File::options().append(true).open(log).unwrap();
    wait::until("fail2ban's ban", CONVERGE_TIMEOUT, || {
        writeln!(log, "{client} 401")?;
        let list = lab.host(1).swarm(&["ban", "ls"])?;
        ensure!(list.contains(" minutes"), "{list}");
        Ok(())
    })
    .unwrap();
    until_banned(&lab, 1, server, STANDALONE);
    // fail2ban removes its bans when it is stopped.
    let pid = fail2ban.0.id().to_string();
    assert!(Command::new("kill").arg(pid).status().unwrap().success());
    until_page(&lab.client(), (server, STANDALONE)).unwrap();
    drop(fail2ban);

    let start = Instant::now();
    run(lab.host(1), &format!("ban add --for 3s {client}"));
    lab.host_mut(1).kill_agent().unwrap();
    until_page(&lab.client(), (server, STANDALONE)).unwrap();
    assert!(start.elapsed() > Duration::from_secs(2));
}

#[test]
fn a_ban_without_a_quorum_applies_here_at_once_and_everywhere_afterwards() {
    let mut swarm = Swarm::up_with(2, 2).unwrap();
    let lab = &mut swarm.lab;
    start_standalone(lab, 1);
    let (client, withdrawn) = (lab.client_ip(), Ipv4Addr::new(203, 0, 113, 1));
    let other = Pid::from_raw(lab.host(2).manager_pid().unwrap());
    lab.host_mut(2).kill_agent().unwrap();
    kill(other, Signal::SIGKILL).unwrap();
    let has_no_quorum = || lab.host(1).swarm(&["node", "ls"]).is_err();
    wait::until_true("the quorum's end", CONVERGE_TIMEOUT, has_no_quorum).unwrap();

    let said = run(
        lab.host(1),
        &format!("ban add --for 7d {client} {withdrawn}"),
    );
    assert!(said.contains("until the swarm has a quorum"), "{said}");
    run(lab.host(1), &format!("ban rm {withdrawn}"));
    until_banned(lab, 1, lab.host(1).ip(), STANDALONE);
    lab.host_mut(1).kill_agent().unwrap();
    for host in lab.hosts_mut() {
        host.spawn_agent().unwrap();
    }
    for host in lab.hosts() {
        let is_shared = || listed(host, client) == "swarm\n";
        wait::until_true("the swarm's ban", CONVERGE_TIMEOUT, is_shared).unwrap();
        assert_eq!(listed(host, withdrawn), "");
        assert!(run(host, "ban ls").contains(" days"));
    }
}
