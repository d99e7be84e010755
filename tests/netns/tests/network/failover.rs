//! One of three tasks fails while new connections arrive on every route, and no agent and no manager
//! runs. `tests/packets` has the rules of ejection, on a clock of its own.

use std::{
    net::{IpAddr, Ipv4Addr, SocketAddr, TcpStream},
    path::Path,
};

use anyhow::{Context as _, Result, ensure};
use nix::{
    sys::signal::{Signal, kill},
    unistd::Pid,
};
use swarm_testkit::{
    http,
    lab::{Lab, Plan, ipv6_of},
    netns::{Netns, offload},
    wait,
};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task,
    load::{Load, SERVER, Tally, push_server, stop_listening},
};

/// New connections per second on each route.
const RATE: u32 = 20;
const METRICS: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 9323);
const SERVICES: [&str; 3] = ["web", "packets", "local"];

type Route = (&'static str, Netns, SocketAddr);

struct World {
    swarm: Swarm,
    routes: Vec<Route>,
    /// Of each service, on the client's host and on the last one.
    near: Vec<Task>,
    far: Vec<Task>,
}

/// The clients use the first host, whose ports are forwarded by tc, and the second, which has XDP.
fn world() -> Result<World> {
    let mut lab = Lab::start(&Plan::from_environment(3)?)?;
    lab.add_ipv6()?;
    lab.host_mut(2).add_option("--ingress-hook=xdp");
    // As a real wire does, the switch gives the driver short frames with complete checksums.
    lab.shorten_frames()?;
    for end in [&lab.client(), lab.host(1).netns(), lab.host(3).netns()] {
        offload(end, "eth0", "tx off")?;
    }
    lab.host_mut(1)
        .add_option(&format!("--metrics-addr={METRICS}"));
    let swarm = Swarm::with_defaults(lab, 1)?;
    let server = Path::new(env!("CARGO_BIN_EXE_swarm-test-server"));
    push_server(&swarm.lab, server)?;
    swarm.run("network create --driver overlay --ipv6 app")?;
    let client = swarm.start("client", 1, "--network=app")?;
    let create = "service create --quiet --network app --mode global --update-monitor 100ms";
    // A client repeats a SYN that meets a socket in TIME_WAIT, whatever the data path does.
    let create = format!("{create} --env DUAL_STACK=1 --sysctl net.ipv4.tcp_max_tw_buckets=0");
    swarm.run(&format!(
        "{create} --name web --publish {PUBLISHED}:80 {SERVER}"
    ))?;
    swarm.run(&format!(
        "{create} --name packets --label swarm.traffic.translate=packet {SERVER}"
    ))?;
    swarm.run(&format!(
        "{create} --name local --label swarm.traffic.prefer=local --publish 8081:80 {SERVER}"
    ))?;
    let (mut near, mut far) = (Vec::new(), Vec::new());
    for name in SERVICES {
        swarm.until_serving(name, 3)?;
        near.push(task_on(&swarm, 1, name)?);
        far.push(task_on(&swarm, 3, name)?);
    }
    let vip = |name| {
        anyhow::Ok(IpAddr::from(
            *client.resolve(name)?.first().context("no VIP")?,
        ))
    };
    let (outside, task, [one, two]) = (
        swarm.lab.client(),
        client.netns(),
        [1, 2].map(|it| swarm.lab.host(it)),
    );
    let port = |addr: IpAddr| SocketAddr::new(addr, PUBLISHED);
    let routes = vec![
        ("mesh", outside.clone(), port(one.ip().into())),
        (
            "mesh, IPv6",
            outside.clone(),
            port(ipv6_of(one.ip()).into()),
        ),
        (
            "mesh, local first",
            outside.clone(),
            (one.ip(), 8081).into(),
        ),
        ("VIP, local first", task.clone(), (vip("local")?, 80).into()),
        ("XDP", outside.clone(), port(two.ip().into())),
        ("XDP, IPv6", outside, port(ipv6_of(two.ip()).into())),
        (
            "host process",
            one.netns().clone(),
            port(Ipv4Addr::LOCALHOST.into()),
        ),
        ("task to its node", task.clone(), port(one.ip().into())),
        ("VIP", task.clone(), (vip("web")?, 80).into()),
        (
            "VIP, IPv6",
            task.clone(),
            (client.resolve_ipv6("web")?, 80).into(),
        ),
        ("VIP, per packet", task, (vip("packets")?, 80).into()),
    ];
    Ok(World {
        swarm,
        routes,
        near,
        far,
    })
}

pub(super) fn task_on(swarm: &Swarm, host: usize, service: &str) -> Result<Task> {
    let containers = swarm.lab.containers_of(swarm.lab.host(host), service)?;
    let mut tasks = swarm.tasks()?.into_iter();
    (tasks.find(|task| containers.contains(&task.container))).context("no task")
}

impl World {
    /// Opens so many connections on each route, and fails if one of them does.
    fn connect(&self, count: u64) -> Result<Tally> {
        let start = |(name, from, to): &Route| Load::open_loop(name, from, *to, RATE);
        let loads: Vec<Load> = self.routes.iter().map(start).collect();
        wait::until_true("the connections", CONVERGE_TIMEOUT, || {
            loads.iter().all(|load| load.sent() >= count)
        })?;
        let mut total = Tally::default();
        for load in loads {
            let (name, tally) = (load.name().to_owned(), load.stop()?);
            ensure!(tally.failed == 0, "{name}: {tally:?}");
            total += tally;
        }
        Ok(total)
    }

    fn kill_agents_and_the_manager(&mut self) -> Result<()> {
        let manager = Pid::from_raw(self.swarm.manager().manager_pid()?);
        for host in self.swarm.lab.hosts_mut() {
            host.kill_agent()?;
        }
        match kill(manager, Signal::SIGKILL) {
            Ok(()) | Err(nix::Error::ESRCH) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// The SYNs that the first host's clients have had to repeat.
    fn retransmitted(&self) -> Result<u64> {
        let mut total = 0;
        for (_, netns, _) in &self.routes {
            let text =
                netns.run(|| Ok(std::fs::read_to_string("/proc/thread-self/net/netstat")?))?;
            let mut lines = text.lines().map(|line| line.split(' '));
            let mut pairs = lines
                .next()
                .zip(lines.next())
                .map(|(names, values)| names.zip(values));
            let found = pairs
                .as_mut()
                .and_then(|it| it.find(|it| it.0 == "TCPSynRetrans"));
            total += found.context("no counter")?.1.parse::<u64>()?;
        }
        Ok(total)
    }
}

#[test]
fn a_task_that_refuses_or_whose_host_is_lost_costs_no_new_connection() -> Result<()> {
    let mut world = world()?;
    world.connect(5)?;

    // A port that no task listens on refuses, and ejects nothing.
    let (_, task, vip) = world
        .routes
        .iter()
        .find(|it| it.0 == "VIP")
        .context("no route")?;
    for _ in 0..10 {
        let refused = task.run(|| Ok(TcpStream::connect((vip.ip(), 81)).map(drop)))?;
        assert_eq!(
            refused.unwrap_err().kind(),
            std::io::ErrorKind::ConnectionRefused
        );
    }
    let before = world.retransmitted()?;
    assert!(!world.swarm.run("top --readings 1")?.contains("EJECTED"));

    world
        .far
        .iter()
        .try_for_each(|task| stop_listening(&task.netns()))?;
    shows_the_ejection(&world)?;
    world.kill_agents_and_the_manager()?;
    // Two of three refuse, so one of them is not ejected.
    for task in &world.near {
        kill(Pid::from_raw(task.pid.cast_signed()), Signal::SIGKILL)?;
    }
    wait::until_true("the tasks to end", CONVERGE_TIMEOUT, || {
        (world.near.iter()).all(|task| !Path::new(&format!("/proc/{}", task.pid)).exists())
    })?;
    world.connect(40)?;
    assert_eq!(world.retransmitted()?, before);

    world.swarm.lab.partition(&[1, 2], &[3])?;
    world.connect(60).map(drop)
}

/// `service ps`, `top` and the metrics name the last host's task, and no other.
fn shows_the_ejection(world: &World) -> Result<()> {
    let swarm = &world.swarm;
    wait::until("the ejection to show", CONVERGE_TIMEOUT, || {
        world.connect(15).expect("no connection fails");
        let tasks = swarm.run("service ps --no-trunc web")?;
        let ejected: Vec<&str> = tasks.lines().filter(|it| it.contains("ejected")).collect();
        let is_named =
            |line: &str| line.contains("host3") && line.contains("ejected: port 80 refuses");
        ensure!(matches!(ejected[..], [line] if is_named(line)), "{tasks}");
        let top = swarm.run("top --readings 1 --format {{.Name}}/{{.Network}}={{.Ejected}}")?;
        let expected = ["packets/app=1", "web/app=1", "web/ingress=1"];
        ensure!(expected.iter().all(|row| top.contains(row)), "{top}");
        let metrics = (swarm.manager().netns()).run(|| http::get(METRICS, "/metrics"))?;
        for name in ["swarm_service_ejected{", "swarm_service_ejections_total{"] {
            let is_raised = |line: &str| line.starts_with(name) && !line.ends_with(" 0");
            ensure!(metrics.lines().any(is_raised), "{metrics}");
        }
        Ok(())
    })
}
