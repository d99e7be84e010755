//! The command lines in `docs/operate/troubleshooting.md`.

use std::{fs, process::Command};

use anyhow::ensure;
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use super::{Running, web};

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
    let guide = include_str!("../../../../docs/operate/troubleshooting.md");
    let lines = guide.split(['`', '\n']).map(str::trim);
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
