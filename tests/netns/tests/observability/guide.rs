//! The command lines in `docs/operate/troubleshooting.md`.

use std::{fs, net::TcpStream, process::Command};

use anyhow::ensure;
use swarm_testkit::{
    lab::{Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, PUBLISHED, Swarm, Task};

use super::{Running, web};

const GUIDE: &str = include_str!("../../../../docs/operate/troubleshooting.md");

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
    command.args(rest).current_dir(swarm.lab.directory());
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
    let lines = GUIDE.split(['`', '\n']).map(str::trim);
    let commands: Vec<_> = lines
        .filter_map(|line| Some((line, command(&swarm, line)?)))
        .collect();
    assert!(commands.len() > 20, "{commands:?}");
    for (line, mut command) in commands {
        let mut running = Running::start(&swarm, &mut command);
        wait::until(line, CONVERGE_TIMEOUT, || {
            let text = running.until(&[]);
            let file = fs::metadata(swarm.lab.directory().join("FILE"));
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

#[test]
fn bpftool_prints_addresses_and_ports_as_bytes() {
    let swarm = Swarm::up(1).unwrap();
    let (_, vip) = web(&swarm);
    let dump = |map: &str| {
        let line = format!("bpftool map dump pinned /sys/fs/bpf/swarm/v*/{map}");
        let output = command(&swarm, &line).unwrap().output().unwrap();
        let text = String::from_utf8(output.stdout).unwrap();
        text.split_whitespace().collect::<String>()
    };
    let (services, published) = (dump("services"), dump("published"));
    let line = "bpftool map lookup pinned /sys/fs/bpf/swarm/f*/port_flows key 7 0 0 0";
    let slot = command(&swarm, line).unwrap().output().unwrap().stdout;
    assert!(
        String::from_utf8(slot)
            .unwrap()
            .contains(r#""backend_be": ["#)
    );
    let vip = vip.ip().to_string().replace('.', ",");
    assert!(services.contains(&format!(",255,255,{vip}]")), "{services}");
    assert!(
        published.contains(r#""target_port_be":[0,80]"#),
        "{published}"
    );
}

#[test]
fn the_recipes_show_the_connections_tasks_and_packets_of_one_port() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).add_option("--conntrack-max=1024"); // bpftool prints every slot
    let swarm = Swarm::on(lab).unwrap();
    let ((tasks, _), host) = (web(&swarm), swarm.manager());
    let other = swarm.start("other", 1, "--publish=8082:80").unwrap();
    let client = swarm.lab.client();
    swarm_tests_netns::until_page(&client, (host.ip(), 8082)).unwrap();
    let connect = |port| client.run(|| Ok(TcpStream::connect((host.ip(), port))?));
    let _open = [PUBLISHED, 8082].map(|port| connect(port).unwrap());
    let ours = format!(
        "{} -H unix://{}",
        host.swarm_command().get_program().display(),
        host.socket().display()
    );
    let recipe = |part: &str| {
        let block = GUIDE.split("```").find(|it| it.contains(part)).unwrap();
        let lines: Vec<_> = block
            .lines()
            .filter_map(|it| it.strip_prefix("$ "))
            .collect();
        let script = (lines.join("\n").replace("swarm-manager", &ours))
            .replace("/sys/fs/bpf/swarm", &host.bpffs().display().to_string())
            .replace("CONTAINER", &tasks[0].container);
        let mut shell = Command::new("bash");
        shell.args(["-c", &script]);
        shell
    };
    let flows = run(&mut recipe("/flows | jq")).unwrap();
    let is_listed = |task: &Task, list: &str| {
        list.contains(&format!("[{}]", task.address("10.255.").unwrap()).replace('.', ","))
    };
    assert!(tasks.iter().any(|task| is_listed(task, &flows)), "{flows}");
    assert!(!is_listed(&other, &flows), "{flows}");
    let backends = run(&mut recipe("dump maglev")).unwrap();
    assert_eq!(backends.lines().count(), tasks.len(), "{backends}");
    assert!(
        tasks.iter().all(|task| is_listed(task, &backends)),
        "{backends}"
    );
    let tcpdump = Running::start(&swarm, &mut recipe("$ nsenter"));
    tcpdump.until(&["listening on"]);
    let server = (tasks[0].address("10.0.").unwrap(), 80);
    swarm_tests_netns::until_page(&tasks[1].netns(), server).unwrap();
    tcpdump.until(&["Flags [S]", "Flags [S.]"]);
}
