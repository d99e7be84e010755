//! The soak of the data path: three hosts under mixed traffic, floods, changes and killed agents. In
//! the end no connection may be lost, every node's maps must hold its plan, and the manager's host
//! must not have grown.

mod load;

use std::{
    net::{Ipv4Addr, SocketAddr, TcpStream},
    time::{Duration, Instant},
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{Lab, Plan},
    processes::resident_kib,
    wait,
};
use swarm_tests_netns::{Swarm, Task};

pub(crate) use self::load::join;
use self::load::{Steady, Tally, churn, flood, serve};

/// The port on which tasks and the machine outside listen.
const ECHO: u16 = 7;
/// The same, published.
const PUBLISHED: u16 = 8081;
/// A port where nothing listens.
const CLOSED: u16 = 9;
/// How long the first connections may take.
const START_TIMEOUT: Duration = Duration::from_secs(30);
/// Connections of each kind.
const EACH: usize = 50;
/// By how much a process may grow: what is allocated once under load stays, and a leak grows with
/// the hours.
const ALLOWED_KIB: u64 = 40 * 1024;

/// Addresses that lead to servers which live as long as the soak.
struct Servers {
    virtual_ip: SocketAddr,
    published: SocketAddr,
    outside: SocketAddr,
}

/// `rate` is the number of new connections per second to one address outside.
pub(crate) fn run(plan: &Plan, duration: Duration, rate: u32) -> anyhow::Result<()> {
    let swarm = &mut Swarm::with_defaults(Lab::start(plan)?, 1)?;
    let tasks = begin(swarm)?;
    let servers = servers(swarm, &tasks)?;
    let (task, client) = (tasks[0].netns(), swarm.lab.client());
    let steady = |name, from, to| Steady::open(name, from, to, EACH);
    let open = || -> anyhow::Result<[Steady; 3]> {
        Ok([
            steady("VIP", &task, servers.virtual_ip)?,
            steady("published port", &client, servers.published)?,
            steady("outside", &task, servers.outside)?,
        ])
    };
    let (idle, busy) = (open()?, open()?);
    let end = Instant::now() + duration;
    let busy = busy.map(|steady| steady.use_until(end));
    let short = [
        ("outside", churn(&task, servers.outside, rate, end)),
        ("VIP", churn(&task, servers.virtual_ip, 100, end)),
        (
            "published port",
            churn(&client, servers.published, 100, end),
        ),
    ];
    let closed = |to: SocketAddr| SocketAddr::new(to.ip(), CLOSED);
    let floods = [
        flood(&task, closed(servers.virtual_ip), end),
        flood(&task, closed(servers.outside), end),
        flood(&client, servers.published, end),
    ];
    let before = memory(swarm)?;
    let killed = change_until(swarm, end)?;
    println!("  {killed} agents killed and started again, tasks changed all the time");

    for (name, tally) in short {
        report(name, &join(tally)?)?;
    }
    for (name, steady) in ["VIP", "published port", "outside"].iter().zip(busy) {
        println!("  {name}: {} busy connections lived", join(steady)?);
    }
    for mut steady in idle {
        steady.check()?;
    }
    println!("  {} idle connections lived", 3 * EACH);
    let mut datagrams = 0;
    for flood in floods {
        datagrams += join(flood)?;
    }
    println!("  {datagrams} single datagrams, each a new flow");
    check_nodes(swarm, before)
}

/// Two services: the first one stays, the other one changes. Returns the tasks of the first.
fn begin(swarm: &Swarm) -> anyhow::Result<Vec<Task>> {
    swarm
        .manager()
        .swarm(&["network", "create", "--driver", "overlay", "app"])?;
    let publish = format!("{PUBLISHED}:{ECHO}");
    // The servers are started after the tasks.
    let flags = ["--detach", "--network", "app", "--publish", &publish];
    let tasks = swarm.create("stay", 3, &flags)?;
    swarm.create("change", 1, &["--network", "app"])?;
    Ok(tasks)
}

fn servers(swarm: &Swarm, tasks: &[Task]) -> anyhow::Result<Servers> {
    for task in tasks {
        serve(&task.netns(), ECHO)?;
    }
    serve(&swarm.lab.client(), ECHO)?;
    let resolved = tasks[0].resolve("stay")?;
    let virtual_ip: Ipv4Addr = *resolved.first().context("no address of the service")?;
    let servers = Servers {
        virtual_ip: (virtual_ip, ECHO).into(),
        published: (swarm.lab.host(2).ip(), PUBLISHED).into(),
        outside: (swarm.lab.client_ip(), ECHO).into(),
    };
    // The nodes have to learn first that a task listens.
    for (from, to) in [
        (tasks[0].netns(), servers.virtual_ip),
        (swarm.lab.client(), servers.published),
    ] {
        wait::until("the service to respond", START_TIMEOUT, || {
            from.run(|| Ok(TcpStream::connect(to)?))
        })?;
    }
    Ok(servers)
}

/// Changes the second service, and kills the agents in turn, apart from the one whose memory is
/// looked at and printed each minute. Returns how many.
fn change_until(swarm: &mut Swarm, end: Instant) -> anyhow::Result<u32> {
    const STAYING: usize = 3;
    let (began, mut printed, mut killed) = (Instant::now(), 0, 0);
    while Instant::now() < end {
        let minute = began.elapsed().as_secs() / 60;
        if std::mem::replace(&mut printed, minute) < minute {
            let [agent, manager] = memory(swarm)?;
            println!("  minute {minute}: host1's agent has {agent} KiB, its manager {manager} KiB");
        }
        for (replicas, host) in [(6, 2), (1, 3)] {
            let scale = format!("change={replicas}");
            swarm
                .manager()
                .swarm(&["service", "scale", "--detach", &scale])?;
            let host = swarm.lab.host_mut(host);
            host.kill_agent()?;
            host.spawn_agent()?;
            killed += 1;
            swarm.until_tasks(STAYING + replicas)?;
        }
    }
    Ok(killed)
}

fn report(name: &str, tally: &Tally) -> anyhow::Result<()> {
    let Tally {
        opened,
        failed,
        late,
        slowest,
        first_error,
    } = tally;
    println!(
        "  {name}: {opened} short connections, {failed} failed, {late} lost a packet, the slowest took {slowest:.1?}"
    );
    ensure!(
        *failed == 0,
        "{name}: {failed} of {opened} connections failed, the first one: {}",
        first_error.as_deref().unwrap_or_default()
    );
    ensure!(
        *late == 0,
        "{name}: {late} of {opened} connections had to repeat a packet"
    );
    Ok(())
}

/// KiB of memory of the first host's agent and manager.
fn memory(swarm: &Swarm) -> anyhow::Result<[u64; 2]> {
    let host = swarm.manager();
    let agent = host.agent_pid().context("the agent has ended")?;
    let (agent, manager) = (agent.cast_signed(), host.manager_pid()?);
    Ok([resident_kib(agent)?, resident_kib(manager)?])
}

fn check_nodes(swarm: &Swarm, before: [u64; 2]) -> anyhow::Result<()> {
    for host in swarm.lab.hosts() {
        let compared = host.datapath(&["verify"])?;
        println!("  {}: {}", host.name(), compared.trim());
        ensure!(
            compared.contains(", 0 differ"),
            "{}'s maps are not as planned",
            host.name()
        );
    }
    for ((name, before), after) in ["agent", "manager"].iter().zip(before).zip(memory(swarm)?) {
        println!("  host1's {name}: {before} KiB before, {after} KiB after");
        ensure!(after < before + ALLOWED_KIB, "host1's {name} has grown");
    }
    Ok(())
}
