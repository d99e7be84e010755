//! Part of `cargo xtask test arm64`: an emulated arm64 worker in the swarm of this machine's
//! manager. Its kernel is 6.1 with WireGuard, and it has a NIC with LRO, which no host of a lab can show.

#![expect(clippy::print_stdout, reason = "the report of a test run")]

mod guest;

use std::{
    collections::BTreeSet,
    fs::{self, File},
    net::Ipv4Addr,
    path::{Path, PathBuf},
    process::ExitCode,
    time::Instant,
};

use anyhow::{Context as _, ensure};
use clap::Parser;
use swarm_testkit::{
    http,
    lab::{Lab, Layer, Plan, Start, busybox, write_script},
    supervise, wait,
};
use swarm_tests_netns::Swarm;

use crate::guest::{Guest, TIMEOUT};

const PAGE: &str = "#!/bin/sh\nprintf '\\r\\n'\necho $(busybox uname -m) $REMOTE_ADDR\n";
const START_AGENT: &str = "setsid swarm-agent >/dev/console 2>&1 & echo $! >/agent.pid";
/// The node, the architecture and the published port of each service, which has its node's name.
const SERVICES: [(&str, &str, u16); 2] = [("host1", "x86_64", 8001), ("arm", "aarch64", 8002)];

type Step = fn(&Swarm, &Guest) -> anyhow::Result<()>;

const STEPS: [(&str, Step); 8] = [
    ("the machine boots, and passes its check", check),
    ("it joins an x86-64 manager", join),
    (
        "one image serves on both, through the overlay and the mesh",
        serve,
    ),
    ("SNAT takes the primary address", snat),
    (
        "an image for one platform stays off the other node",
        platforms,
    ),
    ("a reservation protects its task under cgroup v2", memory),
    (
        "the kernel's WireGuard loses no packet while the agent restarts",
        tunnel,
    ),
    ("LRO is off until a later agent leaves", lro),
];

#[derive(Debug, Parser)]
struct Options {
    /// The unpacked packages of Debian for arm64
    root: PathBuf,
    /// The package under test
    deb: PathBuf,
    /// Run the steps in this process
    #[arg(long, hide = true)]
    supervised: bool,
}

fn main() -> anyhow::Result<ExitCode> {
    let options = Options::parse();
    if !options.supervised {
        return supervise::run_self();
    }
    let swarm = Swarm::on(Lab::start(&Plan::from_environment(1)?.public())?)?;
    // The steps before `tunnel` have clear text.
    swarm.run("swarm update --trusted-subnets=0.0.0.0/0")?;
    let console = options.root.with_extension("log");
    let guest = Guest::boot(
        &swarm.lab,
        &options.root,
        &options.deb,
        File::create(&console)?,
    )?;
    push_image(&swarm.lab, &options.root)?;
    for (name, step) in STEPS {
        let began = Instant::now();
        step(&swarm, &guest)
            .with_context(|| format!("{name}; the console is in {}", console.display()))?;
        println!("{:>4} s  ok  {name}", began.elapsed().as_secs());
    }
    Ok(ExitCode::SUCCESS)
}

fn push_image(lab: &Lab, arm64: &Path) -> anyhow::Result<()> {
    let root = lab.directory().join("both");
    busybox(&root)?;
    write_script(&root, "www/cgi-bin/index.cgi", PAGE)?;
    let native = Layer::of(&root)?;
    fs::copy(arm64.join("bin/busybox"), root.join("bin/busybox"))?;
    let start = Start {
        command: &["/bin/httpd", "-f", "-p", "0.0.0.0:80", "-h", "/www"],
        ..Start::default()
    };
    lab.push_platforms(
        "library/both",
        &[("amd64", native), ("arm64", Layer::of(&root)?)],
        &start,
    )
}

fn until_prints(
    expected: &str,
    mut command: impl FnMut() -> anyhow::Result<String>,
) -> anyhow::Result<()> {
    wait::until(expected, TIMEOUT, || {
        let text = command()?;
        ensure!(text.contains(expected), "{text}");
        Ok(())
    })
}

fn check(_: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    until_prints("Server", || guest.sh("ctr version"))?;
    let table = guest.sh("swarm-agent check")?;
    ensure!(
        table.contains("arm64 loads the eBPF programs") && table.contains("on for eth1"),
        "{table}"
    );
    guest.sh(START_AGENT)?;
    until_prints("aarch64", || guest.sh("swarm-manager info"))
}

fn join(swarm: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    let (token, manager) = (swarm.worker_token()?, swarm.manager_address());
    if let Err(error) = guest.sh(&format!(
        "swarm-manager swarm join --token {token} {manager}"
    )) {
        // Under emulation the command's 20 s may pass first.
        ensure!(
            error.to_string().contains("continue in the background"),
            error
        );
    }
    let inspect =
        "node inspect --format={{.Status.State}}/{{.Description.Platform.Architecture}} arm";
    until_prints("ready/aarch64", || swarm.run(inspect))
}

fn serve(swarm: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    swarm.run("network create --driver=overlay app")?;
    for (node, _, port) in SERVICES {
        let flags = format!("--name={node} --constraint=node.hostname=={node} --publish={port}:80");
        swarm.run(&format!(
            "service create --detach --init --network=app {flags} both"
        ))?;
    }
    for (service, architecture, port) in SERVICES {
        let page = |node: Ipv4Addr| {
            swarm
                .lab
                .client()
                .run(|| http::get((node, port).into(), "/"))
        };
        for node in [swarm.manager().ip(), guest.address] {
            until_prints(&format!("{architecture} {}", swarm.lab.client_ip()), || {
                page(node)
            })?;
        }
        for (client, ..) in SERVICES {
            until_prints(&format!("{architecture} 10.0.0."), || {
                swarm.run(&format!("service exec {client} wget -qO- {service}"))
            })?;
        }
    }
    swarm.run("network test").map(drop)
}

fn snat(swarm: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    let page = swarm.run(&format!(
        "service exec arm wget -qO- {}:8001",
        swarm.manager().ip()
    ))?;
    ensure!(page.trim() == format!("x86_64 {}", guest.address), "{page}");
    swarm
        .run(&format!(
            "service exec arm wget -qO- {}/v2/",
            swarm.lab.registry()
        ))
        .map(drop)
}

fn platforms(swarm: &Swarm, _: &Guest) -> anyhow::Result<()> {
    for (tag, other) in [("amd64", "arm"), ("arm64", "host1")] {
        swarm.run(&format!(
            "service create --detach --name={tag} --constraint=node.hostname=={other} both:{tag}"
        ))?;
        until_prints("unsupported platform on 1 node", || {
            swarm.run(&format!("service ps --no-trunc {tag}"))
        })?;
    }
    Ok(())
}

/// The machine's root may set negative OOM scores, which that of a container may not.
fn memory(swarm: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    // The parent cgroup of the containers stands for the host's memory.
    guest.sh("echo 300M >/sys/fs/cgroup/swarm/memory.max")?;
    let hold = |name: &str, flags: &str, mebibytes: u32| {
        let words = format!(
            "service create --detach --init --name={name} --constraint=node.hostname==arm --restart-condition=none {flags} both sh -c"
        );
        let script =
            format!("busybox mkfifo /f; exec busybox dd if=/dev/zero bs={mebibytes}M 1<>/f");
        let words: Vec<_> = words.split(' ').chain([script.as_str()]).collect();
        swarm.manager().swarm(&words)
    };
    let of_db = |file: &str| swarm.run(&format!("service exec db busybox cat {file}"));
    hold("db", "--reserve-memory=220M --limit-memory=220M", 180)?;
    wait::until("the database to have its memory", TIMEOUT, || {
        let bytes: u64 = of_db("/sys/fs/cgroup/memory.current")?.trim().parse()?;
        ensure!(bytes >= 180 << 20, "{bytes}");
        Ok(())
    })?;
    for (name, flag, cause) in [
        ("neighbour", "--limit-memory=200M", "the node has no more"),
        ("small", "--limit-memory=32M", "the limit is 32 MiB"),
    ] {
        hold(name, flag, 150)?;
        until_prints(cause, || {
            swarm.run(&format!("service ps --no-trunc {name}"))
        })?;
    }
    let score: i32 = of_db("/proc/1/oom_score_adj")?.trim().parse()?;
    ensure!(score < 0, "the database has the score {score}");
    swarm.run("service rm db neighbour small").map(drop)
}

fn restart_agent(guest: &Guest) -> anyhow::Result<()> {
    guest.sh("kill -9 $(cat /agent.pid)")?;
    until_prints("", || guest.sh("test ! -e /proc/$(cat /agent.pid)"))?;
    guest.sh(START_AGENT)?;
    until_prints("Swarm: active", || guest.sh("swarm-manager info"))
}

/// The task of host 1 pings that of the machine, through the tunnel between their public addresses.
fn tunnel(swarm: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    swarm.run("swarm update --trusted-subnets=")?;
    until_prints("swcrypt", || {
        guest.sh("grep -l wireguard /sys/class/net/*/uevent")
    })?;
    swarm.run("network test")?;

    let task = swarm.tasks()?.remove(0);
    let peer = task.resolve("tasks.arm")?[0].to_string();
    let log = swarm.lab.directory().join("pings");
    let mut ping = task.netns().command("busybox");
    ping.args(["ping", "-i", "0.02", &peer]);
    let mut ping = ping.stdout(File::create(&log)?).spawn()?;
    let restarted = restart_between_replies(swarm, guest, &log);
    ping.kill()?;
    ping.wait()?;
    restarted?;

    let replies = replies(&log)?;
    let lost = replies.last().map_or(0, |last| last + 1 - replies.len());
    ensure!(lost == 0, "{lost} lost beside {} replies", replies.len());
    println!("        {} pings, none lost", replies.len());
    Ok(())
}

fn restart_between_replies(swarm: &Swarm, guest: &Guest, log: &Path) -> anyhow::Result<()> {
    let more_replies = || {
        let before = replies(log)?.len();
        let has_more = || replies(log).is_ok_and(|now| now.len() > before + 200);
        wait::until_true("more replies", TIMEOUT, has_more)
    };

    more_replies()?;
    restart_agent(guest)?;
    until_prints("", || swarm.run("service exec arm busybox true"))?;
    more_replies()
}

/// The sequence numbers in the whole lines of ping's output.
fn replies(log: &Path) -> anyhow::Result<BTreeSet<usize>> {
    let text = fs::read_to_string(log)?;
    let number = |line: &str| line.split_once("seq=")?.1.split_once(' ')?.0.parse().ok();
    Ok(text.lines().filter_map(number).collect())
}

fn lro(_: &Swarm, guest: &Guest) -> anyhow::Result<()> {
    let offloads = || guest.sh("ethtool -k eth1");
    until_prints("large-receive-offload: off", offloads)?;
    restart_agent(guest)?;
    guest.sh("swarm-manager swarm leave")?;
    until_prints("large-receive-offload: on", offloads)
}
