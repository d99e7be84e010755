//! Networks that are encrypted between nodes.

use std::{
    net::UdpSocket,
    process::{Child, Command, Stdio},
    sync::mpsc,
    thread,
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_abi::verdict::DropReason;
use swarm_testkit::{
    lab::Host,
    netns::run,
    traffic::{Endpoint, UdpEcho, bulk, ping_until, udp_round_trip_with},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task};

/// Prefixes of the addresses on the two networks.
const OPEN: &str = "10.0.0.";
const SECRET: &str = "10.0.1.";
/// Between two datagrams that get no reply.
const PAUSE: Duration = Duration::from_millis(1);
/// What the tasks say on each of them.
const WORDS: [&[u8]; 2] = [b"everybody may read this", b"nobody may read that"];

fn on(tasks: &[Task], host: usize, prefix: &str) -> Endpoint {
    let task = tasks.iter().find(|task| task.host == host).unwrap();
    Endpoint {
        netns: task.netns(),
        address: task.address(prefix).unwrap(),
    }
}

/// Everything that a host sends and receives.
pub(crate) struct Capture {
    tcpdump: Child,
    file: std::path::PathBuf,
}

impl Capture {
    pub(crate) fn start(host: &Host, directory: &std::path::Path) -> Self {
        let file = directory.join(format!("{}.pcap", host.name()));
        let mut tcpdump: Command = host.netns().command("tcpdump");
        let words = "--interface eth0 --snapshot-length 400 --packet-buffered -Z root -w";
        let mut tcpdump = tcpdump
            .args(words.split(' '))
            .arg(&file)
            .stderr(Stdio::piped())
            .spawn()
            .unwrap();
        // Its first line says that it listens.
        let errors = tcpdump.stderr.as_mut().unwrap();
        std::io::Read::read_exact(errors, &mut [0; 20]).unwrap();
        Self { tcpdump, file }
    }

    pub(crate) fn has_seen(&self, words: &[u8]) -> bool {
        let seen = std::fs::read(&self.file).unwrap();
        seen.windows(words.len()).any(|window| window == words)
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.tcpdump.kill().expect("tcpdump runs");
        self.tcpdump.wait().expect("tcpdump ends");
    }
}

/// The interfaces of a host that encrypt.
pub(crate) fn tunnels(host: &Host) -> anyhow::Result<Vec<String>> {
    let links = run(host.netns().command("ip").args(["-brief", "link"]))?;
    let names = links
        .lines()
        .filter_map(|line| line.split_whitespace().next());
    let tunnels = names.filter(|name| name.starts_with("swcrypt"));
    Ok(tunnels.map(str::to_owned).collect())
}

#[test]
fn an_encrypted_network_is_not_readable_between_nodes_and_changes_its_keys() {
    let mut swarm = Swarm::up(2).unwrap();
    let manager = swarm.manager();
    let create = ["network", "create", "--driver", "overlay"];
    manager.swarm(&[&create[..], &["app"]].concat()).unwrap();
    let by_default = ["swarm", "update", "--encrypted-networks"];
    manager.swarm(&by_default).unwrap();
    manager.swarm(&[&create[..], &["secret"]].concat()).unwrap();
    let flags = ["--network", "app", "--network", "secret"];
    let tasks = swarm.create("both", 2, &flags).unwrap();
    let captures = [1, 2].map(|host| Capture::start(swarm.lab.host(host), swarm.lab.directory()));
    // tcpdump gets packets up to a second late: with the open words, it has all that came before.
    for (prefix, words) in [(SECRET, WORDS[1]), (OPEN, WORDS[0])] {
        let (from, to) = (on(&tasks, 1, prefix), on(&tasks, 2, prefix));
        let echo = UdpEcho::start(&to, 0).unwrap();
        wait::until("a reply", CONVERGE_TIMEOUT, || {
            udp_round_trip_with(&from.netns, echo.address, words)
        })
        .unwrap();
    }
    for capture in &captures {
        wait::until("the capture", CONVERGE_TIMEOUT, || {
            ensure!(
                capture.has_seen(WORDS[0]),
                "the open network was not captured"
            );
            Ok(())
        })
        .unwrap();
        assert!(!capture.has_seen(WORDS[1]));
    }
    drop(captures);
    for prefix in [OPEN, SECRET] {
        let (from, to) = (on(&tasks, 1, prefix), on(&tasks, 2, prefix));
        bulk(&from.netns, &to, 50_000_000).unwrap();
    }
    change_keys(&swarm);
    let (from, to) = (on(&tasks, 1, SECRET), on(&tasks, 2, SECRET));
    bulk(&from.netns, &to, 1_000_000).unwrap();
    survives_the_agent(&mut swarm, &tasks);
}

/// Returns when every host has only the interface of its next key.
pub(crate) fn change_keys(swarm: &Swarm) {
    let before = tunnels(swarm.lab.host(1)).unwrap();
    assert_eq!(before.len(), 1, "{before:?}");
    swarm.lab.host(1).datapath(&["renew-keys"]).unwrap();
    for host in swarm.lab.hosts() {
        wait::until("the new keys alone", CONVERGE_TIMEOUT, || {
            let now = tunnels(host)?;
            ensure!(now.len() == 1 && now != before, "{now:?} after {before:?}");
            Ok(())
        })
        .unwrap();
    }
}

/// Where the kernel does not encrypt, the tunnel ends with the agent.
fn survives_the_agent(swarm: &mut Swarm, tasks: &[Task]) {
    let (from, to) = (on(tasks, 1, SECRET), on(tasks, 2, SECRET));
    let echo = UdpEcho::start(&to, 0).unwrap();
    let host = swarm.lab.host_mut(2);
    let before = without_tunnel(host);
    let (stop, stopped) = mpsc::channel::<()>();
    let sender = to.netns.run(|| Ok(UdpSocket::bind((to.address, 0))?));
    let sender = sender.unwrap();
    thread::scope(|scope| {
        scope.spawn(move || {
            while stopped.recv_timeout(PAUSE) == Err(mpsc::RecvTimeoutError::Timeout) {
                sender.send_to(b"x", (from.address, 9)).unwrap();
            }
        });
        host.kill_agent().unwrap();
        let killed = Instant::now();
        host.spawn_agent().unwrap();
        let round_trip = || udp_round_trip_with(&from.netns, echo.address, WORDS[1]);
        wait::until("the tunnel to be back", CONVERGE_TIMEOUT, round_trip)
            .context("after the agent's restart")
            .unwrap();
        report(killed.elapsed());
        drop(stop);
    });
    // Such a drop would be a loss with a tunnel of the kernel, too.
    assert_eq!(without_tunnel(host), before);
}

/// What `datapath counters` says about packets that were dropped because the maps had no tunnel.
fn without_tunnel(host: &Host) -> Option<String> {
    let counters = host.datapath(&["counters"]).unwrap();
    let mut lines = counters.lines();
    let line = lines.find(|line| line.contains(DropReason::NoTunnel.text()))?;
    line.split_whitespace().last().map(str::to_owned)
}

#[expect(clippy::print_stderr, reason = "the figure for the documentation")]
fn report(interrupted: Duration) {
    eprintln!("the tunnel is back {interrupted:?} after its agent was killed");
}

#[test]
fn a_node_that_joins_and_leaves_an_encrypted_network_disturbs_no_other() {
    let swarm = Swarm::up(3).unwrap();
    let (manager, third) = (swarm.manager(), swarm.lab.host(3));
    let create = "network create --driver overlay --opt encrypted app";
    (manager.swarm(&create.split(' ').collect::<Vec<_>>())).unwrap();
    let flags = ["--network=app", "--constraint=node.hostname!=host3"];
    let tasks = swarm.create("two", 2, &flags).unwrap();
    let [from, to] = [1, 2].map(|host| on(&tasks, host, OPEN));
    let echo = UdpEcho::start(&to, 0).unwrap();
    // The longest datagram that is not fragmented, and the shortest that is.
    let link = run(from.netns.command("ip").args(["link", "show", "eth0"])).unwrap();
    assert!(link.contains("mtu 1370"), "{link}");
    for length in [1370 - 28, 1371 - 28] {
        let round_trip = || udp_round_trip_with(&from.netns, echo.address, &vec![7; length]);
        wait::until("a reply", CONVERGE_TIMEOUT, round_trip).unwrap();
    }
    let (stop, stopped) = mpsc::channel();
    let pings = ping_until(&from.netns, echo.address, stopped);
    let flags = ["--network=app", "--constraint=node.hostname==host3"];
    let newcomer = on(&swarm.create("third", 1, &flags).unwrap(), 3, OPEN);
    let round_trip = || udp_round_trip_with(&newcomer.netns, echo.address, WORDS[1]);
    wait::until("a reply to the third node", CONVERGE_TIMEOUT, round_trip).unwrap();
    assert_eq!(tunnels(third).unwrap().len(), 1);
    manager.swarm(&["service", "rm", "third"]).unwrap();
    let has_left = || tunnels(third).unwrap().is_empty();
    wait::until_true("the third tunnel to go", CONVERGE_TIMEOUT, has_left).unwrap();
    stop.send(()).unwrap();
    let rounds = pings.join().unwrap().unwrap();
    assert_eq!(rounds.lost, 0, "of {}", rounds.times.len());
}
