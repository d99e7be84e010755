//! The commands with which an operator watches live traffic.

use std::{
    fs::{self, File},
    io::Write as _,
    net::{Ipv4Addr, SocketAddr, TcpStream},
    path::PathBuf,
    process::{Child, Command},
};

use anyhow::{Context as _, ensure};
use aya::maps::{Array, Map, MapData};
use swarm_common::{
    layout::PIN_DIRECTORY,
    maps::{Traced, names},
};
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::{offload, run},
    wait,
};
use swarm_tests_netns::{CONVERGED_AT_MOST, PUBLISHED, Swarm, Task, page};

/// A command that runs until it is dropped, with its output in a file.
struct Running {
    child: Child,
    output: PathBuf,
}

impl Running {
    fn start(swarm: &Swarm, command: &mut Command) -> Self {
        let output = swarm.lab.folder().join("output");
        let file = File::create(&output).unwrap();
        let child = command
            .stderr(file.try_clone().unwrap())
            .stdout(file)
            .spawn();
        Self {
            child: child.unwrap(),
            output,
        }
    }

    fn datapath(swarm: &Swarm, word: &str, flags: &[&str]) -> Self {
        let running = Self::start(swarm, swarm.manager().datapath_command(word).args(flags));
        running.until(&["\n"]);
        running
    }

    /// Waits until the output has all of these texts.
    fn until(&self, wanted: &[&str]) -> String {
        wait::until(&format!("{wanted:?}"), CONVERGED_AT_MOST, || {
            let text = fs::read_to_string(&self.output)?;
            ensure!(wanted.iter().all(|part| text.contains(part)), "{text}");
            Ok(text)
        })
        .unwrap()
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

/// Two tasks of `web`, the first one on the manager, and their virtual address.
fn web(swarm: &Swarm) -> (Vec<Task>, SocketAddr) {
    let tasks = swarm.create_web(2).unwrap();
    swarm.until_served().unwrap();
    let vip = tasks[0].resolve("web").unwrap()[0];
    (tasks, (vip, 80).into())
}

#[test]
fn a_trace_explains_decisions_and_keeps_to_its_program_and_network() {
    let swarm = Swarm::up(2).unwrap();
    let (tasks, vip) = web(&swarm);
    let mut earlier = tasks[0]
        .netns()
        .run(|| Ok(TcpStream::connect(vip)?))
        .unwrap();
    let flags = ["--explain", "--network=app", "--program=tc_task_ingress"];
    let trace = Running::datapath(&swarm, "trace", &flags);
    swarm.page_from_outside(1).unwrap();
    tasks[0].netns().run(|| page(vip)).unwrap();
    let text = trace.until(&[
        "table selects backend",
        "a new flow begins",
        "the flow is established\n",
    ]);
    assert!(
        ["tc_underlay", "10.255.", "#"]
            .iter()
            .all(|part| !text.contains(part)),
        "{text}"
    );
    let second = swarm.manager().datapath(&["trace"]).unwrap_err();
    assert!(format!("{second:#}").contains("end it first"), "{second:#}");
    drop(trace);

    let trace = Running::datapath(&swarm, "trace", &["--explain", "--program=connect4"]);
    let own = SocketAddr::from((Ipv4Addr::LOCALHOST, PUBLISHED));
    swarm.manager().netns().run(|| page(own)).unwrap();
    trace.until(&[&format!("> {own}: "), ":80 web.", "table selects backend"]);
    // The programs were replaced since this connection began.
    earlier.write_all(b"GET / HTTP/1.0\r\n\r\n").unwrap();
    earlier.set_read_timeout(Some(CONVERGED_AT_MOST)).unwrap();
    assert!(
        std::io::read_to_string(earlier)
            .unwrap()
            .starts_with("HTTP/")
    );
}

#[test]
fn the_agent_ends_the_reports_for_a_trace_that_was_killed_and_the_manager_logs_refusals() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let pin = host.bpffs().join(PIN_DIRECTORY).join(names::TRACED);
    let map = Map::from_map_data(MapData::from_pin(pin).unwrap()).unwrap();
    let traced: Array<_, Traced> = map.try_into().unwrap();
    let is_on = || traced.get(&0, 0).unwrap().wanted != 0;
    let trace = Running::datapath(&swarm, "trace", &[]);
    wait::until_true("the trace to begin", CONVERGED_AT_MOST, is_on).unwrap();
    drop(trace);

    let image = swarm.lab.web_image();
    let own_port = ["service", "create", "--publish=2377:80", &image];
    host.swarm(&own_port).unwrap_err();
    let log = fs::read_to_string(host.state_dir().join("manager.log")).unwrap();
    let mut refusals = log.lines().filter(|line| line.contains("is refused"));
    assert!(refusals.any(|line| line.contains("2377")), "{log}");

    wait::until_true("the reports to end", 2 * CONVERGED_AT_MOST, || !is_on()).unwrap();
}

#[test]
fn the_program_in_the_driver_forwards_and_reports_when_a_trace_names_it() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    lab.shorten_frames().unwrap();
    // A veth hands over packets with unfinished checkmeans, which no wire does.
    for end in [&lab.client(), lab.host(2).netns()] {
        offload(end, "eth0", "tx off").unwrap();
    }
    lab.host_mut(1).add_option("--ingress-hook=xdp");
    let swarm = Swarm::on(lab).unwrap();
    let publish = format!("--publish={PUBLISHED}:80");
    swarm
        .create("web", 1, &[&publish, "--constraint=node.hostname==host2"])
        .unwrap();
    swarm.until_served().unwrap();
    let from = format!("--from={}", swarm.lab.client_ip());
    let trace = Running::datapath(
        &swarm,
        "trace",
        &["--explain", "--program=xdp_underlay_ingress", &from],
    );
    swarm.page_from_outside(1).unwrap();
    trace.until(&[
        "xdp_underlay_ingress: tcp",
        "not in the middle",
        "went on as udp",
    ]);
}

#[test]
fn top_shows_which_task_is_slow_to_accept() {
    let swarm = Swarm::up(2).unwrap();
    let (tasks, vip) = web(&swarm);
    // The first SYN is lost, and repeated after a second.
    let rules = "add table ip slow; add chain ip slow in { type filter hook input priority 0; }; \
                 add rule ip slow in tcp flags == syn limit rate 1/minute burst 1 packets drop";
    let top = Running::start(
        &swarm,
        swarm.manager().swarm_command().args(["top", "--tasks"]),
    );
    top.until(&["HANDSHAKE"]);
    run(tasks[1].netns().command("nft").arg(rules)).unwrap();
    let slowest = |task: &Task| -> anyhow::Result<f64> {
        let (text, address) = (top.until(&[]), format!(" {} ", task.on_app()?.address));
        let rows = text
            .lines()
            .filter(|row| row.contains(&address) && row.contains("_ web."));
        let means = rows.filter_map(|row| {
            let words: Vec<_> = row.split_whitespace().collect();
            words.get(10)?.strip_suffix("ms")?.parse().ok()
        });
        means.reduce(f64::max).context(text.clone())
    };
    let mut reached = std::collections::BTreeSet::new();
    while reached.len() < 2 {
        reached.insert(tasks[0].netns().run(|| page(vip)).unwrap().hostname);
    }
    let [quick, slow] =
        [0, 1].map(|one| wait::until("a row", CONVERGED_AT_MOST, || slowest(&tasks[one])).unwrap());
    assert!(quick < 20.0 && slow > 20.0, "{}", top.until(&[]));
}

#[test]
fn followed_flows_show_a_connection_that_begins_later() {
    let swarm = Swarm::up(1).unwrap();
    let (tasks, vip) = web(&swarm);
    let mut of_all = swarm.manager().swarm_command();
    of_all.arg("flows");
    for mut command in [swarm.manager().datapath_command("flows"), of_all] {
        let flows = Running::start(&swarm, command.args(["--follow", "--service=web"]));
        flows.until(&["PROTOCOL"]);
        let stream = tasks[0]
            .netns()
            .run(|| Ok(TcpStream::connect(vip)?))
            .unwrap();
        flows.until(&[&stream.local_addr().unwrap().to_string()]);
    }
}

/// A command of the guide, for the manager's host.
fn command(swarm: &Swarm, line: &str) -> Option<Command> {
    let host = swarm.manager();
    let line = line.replace("/sys/fs/bpf/swarm", &host.bpffs().display().to_string());
    let words: Vec<&str> = line.split(' ').collect();
    let exec = format!("exec {line}");
    let (mut command, rest) = match words[..] {
        ["swarm-agent", "datapath", word, ..] => (host.datapath_command(word), &words[3..]),
        ["swarm-manager", _, ..] => (host.swarm_command(), &words[1..]),
        ["docker", _, ..] => (host.docker_command(), &words[1..]),
        ["bpftool" | "tcpdump", _, ..] => (host.netns().command("sh"), &["-c", &exec][..]),
        _ => return None,
    };
    command.args(rest).current_dir(swarm.lab.folder());
    Some(command)
}

#[test]
fn every_command_of_the_debugging_guide_works() {
    /// What the commands that run until they are interrupted print first.
    const BEGUN: [&str; 4] = [
        "tracing packets:",
        "dropped packets:",
        "HANDSHAKE",
        "listening on",
    ];
    let swarm = Swarm::up(1).unwrap();
    web(&swarm);
    for name in ["client", "db"] {
        swarm.create(name, 1, &["--network=app"]).unwrap();
    }
    let guide = include_str!("../../../../docs/debugging.md");
    let lines = guide.split(['`', '\n']).map(str::trim);
    let commands: Vec<_> = lines
        .filter_map(|line| Some((line, command(&swarm, line)?)))
        .collect();
    assert!(commands.len() > 20, "{commands:?}");
    for (line, mut command) in commands {
        let mut running = Running::start(&swarm, &mut command);
        wait::until(line, CONVERGED_AT_MOST, || {
            let text = running.until(&[]);
            let file = fs::metadata(swarm.lab.folder().join("FILE"));
            let captures = line.contains("--write") && file.is_ok_and(|file| file.len() > 0);
            let has_begun = captures || BEGUN.iter().any(|first| text.contains(first));
            ensure!(
                running
                    .child
                    .try_wait()?
                    .map_or(has_begun, |end| end.success()),
                "{text}"
            );
            Ok(())
        })
        .unwrap();
    }
}
