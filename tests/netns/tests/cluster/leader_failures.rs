//! Five hosts, three of them managers. The leader is frozen, cut off in both directions and in one,
//! and killed with its agent; then all managers are killed at once, and a worker host is lost. A
//! client requests the service all the time: no request may fail, because the tasks run on hosts
//! that stay up.

use std::{net::SocketAddr, sync::mpsc, thread::JoinHandle, time::Duration};

use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{lab::Host, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, page};

/// Docker's error for a manager without a majority.
const NO_LEADER: &str = "The swarm does not have a leader. It's possible that too few managers are online. Make sure more than half of the managers are online.";
pub(crate) const MANAGERS: [usize; 3] = [1, 2, 3];

#[test]
fn requests_and_writes_survive_every_fault_of_the_leader() {
    let mut swarm = Swarm::up_with_defaults(5, 3).unwrap();
    serve_from_workers(&swarm);
    let asking = RequestLoop::start(&swarm, 5);
    frozen_leader(&swarm);
    cut_off_leader(&swarm);
    deaf_leader(&swarm);
    mute_leader(&swarm);
    lost_managers_host(&mut swarm);
    all_managers_killed(&swarm);
    asking.end();
    lost_host(&swarm);
}

/// Places the web service on hosts 4 and 5, which are workers.
fn serve_from_workers(swarm: &Swarm) {
    let publish = format!("{PUBLISHED}:80");
    let flags = ["--publish", &publish, "--constraint", "node.role==worker"];
    swarm.create("web", 2, &flags).unwrap();
    swarm.until_served().unwrap();
}

/// A client outside of the swarm that requests the page from one host in a loop.
struct RequestLoop {
    stop: mpsc::Sender<()>,
    thread: JoinHandle<anyhow::Result<(usize, Vec<String>)>>,
}

impl RequestLoop {
    fn start(swarm: &Swarm, number: usize) -> Self {
        let server = SocketAddr::from((swarm.lab.host(number).ip(), PUBLISHED));
        let (stop, stopped) = mpsc::channel();
        let thread = swarm.lab.client().spawn(move || {
            let (mut asked, mut lost) = (0, Vec::new());
            let pause = Duration::from_millis(10);
            while stopped.recv_timeout(pause) == Err(mpsc::RecvTimeoutError::Timeout) {
                asked += 1;
                if let Err(error) = page(server) {
                    lost.push(format!("{error:#}"));
                }
            }
            Ok((asked, lost))
        });
        Self { stop, thread }
    }

    fn end(self) {
        drop(self.stop);
        let (asked, lost) = self.thread.join().unwrap().unwrap();
        assert!(lost.is_empty(), "{} of {asked} lost: {lost:?}", lost.len());
        assert!(asked > 500, "only {asked} requests");
    }
}

/// The number of the leading manager's host, according to another manager.
pub(crate) fn leader(swarm: &Swarm, but: Option<usize>) -> usize {
    let asked = MANAGERS.into_iter().find(|one| Some(*one) != but).unwrap();
    let find = || {
        let text = swarm.lab.host(asked).swarm(&["node", "ls"])?;
        let line = text.lines().find(|line| line.contains("Leader"));
        let found = MANAGERS
            .into_iter()
            .find(|number| line.is_some_and(|line| line.contains(&format!("host{number} "))));
        anyhow::ensure!(found.is_some() && found != but, "{text}");
        Ok(found.unwrap())
    };
    wait::until("a leader", CONVERGE_TIMEOUT, find).unwrap()
}

pub(crate) fn other_than(leader: usize) -> usize {
    MANAGERS.into_iter().find(|one| *one != leader).unwrap()
}

/// Creates a network and returns when it exists. After "outcome unknown" it looks the network up,
/// as a user would.
fn write(host: &Host, name: &str) {
    let done = || {
        let create = ["network", "create", "--driver", "overlay", name];
        let Err(error) = host.swarm(&create) else {
            return Ok(());
        };
        if format!("{error:#}").contains("already exists") {
            return Ok(());
        }
        Err(error)
    };
    wait::until(&format!("network {name}"), CONVERGE_TIMEOUT, done).unwrap();
}

#[track_caller]
fn assert_has(host: &Host, names: &[&str]) {
    // While no manager responds, `network ls` lists only the networks of the host, as Docker does.
    let text = wait::until("a response", CONVERGE_TIMEOUT, || {
        let text = host.swarm(&["network", "ls"])?;
        anyhow::ensure!(text.contains("ingress"), "{text}");
        Ok(text)
    })
    .unwrap();
    for name in names {
        assert!(text.contains(name), "{} has no {name}: {text}", host.name());
    }
}

fn signal(host: &Host, signal: Signal) {
    kill(Pid::from_raw(host.manager_pid().unwrap()), signal).unwrap();
}

fn frozen_leader(swarm: &Swarm) {
    let leads = leader(swarm, None);
    let host = swarm.lab.host(leads);
    signal(host, Signal::SIGSTOP);
    write(swarm.lab.host(other_than(leads)), "frozen");
    signal(host, Signal::SIGCONT);
    // The first response of the thawed manager must not come from its outdated state.
    assert_has(host, &["frozen"]);
    write(host, "thawed");
}

fn cut_off_leader(swarm: &Swarm) {
    let leads = leader(swarm, None);
    let host = swarm.lab.host(leads);
    let others: Vec<usize> = MANAGERS.into_iter().filter(|one| *one != leads).collect();
    swarm.lab.partition(&[leads], &others).unwrap();
    write(swarm.lab.host(others[0]), "majority");
    match host.swarm(&["network", "create", "--driver", "overlay", "minority"]) {
        Ok(text) => panic!("a minority wrote: {text}"),
        Err(error) => assert!(format!("{error:#}").contains(NO_LEADER), "{error:#}"),
    }
    swarm.lab.heal().unwrap();
    write(host, "joined-again");
    assert_has(host, &["majority"]);
    assert_has(swarm.lab.host(others[1]), &["joined-again"]);
}

/// The others no longer receive the leader's messages and elect another leader.
fn mute_leader(swarm: &Swarm) {
    one_way(swarm, "mute", |from, to| (from, to));
}

/// The leader receives nothing. Its heartbeats must not keep the others from electing another
/// leader.
fn deaf_leader(swarm: &Swarm) {
    one_way(swarm, "deaf", |from, to| (to, from));
}

fn one_way(swarm: &Swarm, name: &str, direction: fn(usize, usize) -> (usize, usize)) {
    let leads = leader(swarm, None);
    let others: Vec<usize> = MANAGERS.into_iter().filter(|one| *one != leads).collect();
    for other in &others {
        let (from, to) = direction(leads, *other);
        swarm.lab.drop_packets(from, to).unwrap();
    }
    write(swarm.lab.host(others[0]), name);
    swarm.lab.heal().unwrap();
    assert_has(swarm.lab.host(leads), &[name]);
    write(swarm.lab.host(leads), &format!("{name}-over"));
}

/// Kills agent and manager on the leader's host. After its return the host must have every write
/// that it missed.
fn lost_managers_host(swarm: &mut Swarm) {
    let leads = leader(swarm, None);
    let manager = swarm.lab.host(leads).manager_pid().unwrap();
    swarm.lab.host_mut(leads).kill_agent().unwrap();
    kill(Pid::from_raw(manager), Signal::SIGKILL).unwrap();
    let names: Vec<String> = (0..30).map(|number| format!("missed-{number}")).collect();
    for name in &names {
        write(swarm.lab.host(other_than(leads)), name);
    }
    swarm.lab.host_mut(leads).spawn_agent().unwrap();
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    assert_has(swarm.lab.host(leads), &names);
    write(swarm.lab.host(leads), "back");
}

fn all_managers_killed(swarm: &Swarm) {
    write(swarm.lab.host(1), "last-words");
    for number in MANAGERS {
        signal(swarm.lab.host(number), Signal::SIGKILL);
    }
    for number in MANAGERS {
        let all = ["last-words", "back", "majority", "frozen", "missed-29"];
        assert_has(swarm.lab.host(number), &all);
    }
    wait::until("every node to be back", CONVERGE_TIMEOUT, || {
        let nodes = swarm.nodes()?;
        anyhow::ensure!(nodes.matches("Ready").count() == 5, "{nodes}");
        Ok(())
    })
    .unwrap();
}

/// Disconnects a worker host; its tasks must be started on other hosts.
fn lost_host(swarm: &Swarm) {
    let placed = |host: &str| {
        let ps = ["service", "ps", "--filter", "desired-state=running", "web"];
        let text = swarm.manager().swarm(&ps)?;
        let there = text.lines().skip(1).filter(|line| line.contains(host));
        anyhow::Ok((there.count(), text))
    };
    swarm.lab.partition(&[4], &MANAGERS).unwrap();
    wait::until("replacements", CONVERGE_TIMEOUT, || {
        let ((lost, text), (kept, _)) = (placed("host4")?, placed("host5")?);
        anyhow::ensure!(lost == 0 && kept == 2, "{text}");
        Ok(())
    })
    .unwrap();
    swarm.lab.heal().unwrap();
}
