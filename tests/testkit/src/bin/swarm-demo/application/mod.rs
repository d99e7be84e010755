//! What a kept demo runs: three stacks with steady traffic, their customers outside, and the page.
//! No image can be pulled, so the images have busybox and this binary.

pub(crate) mod relay;
pub(crate) mod service;

use std::{
    env, fs, io,
    net::{Ipv4Addr, TcpListener},
    os::{fd::OwnedFd, unix::process::CommandExt as _},
    path::{Path, PathBuf},
    process::{Command, Stdio},
    time::Duration,
};

use anyhow::{Context as _, ensure};
use swarm_testkit::{
    lab::{self, Lab, Layer, Start},
    wait,
};

use crate::screen::{act, say, shell, show, typed};

/// In the order of their deployment: the others use the shop's network.
const STACKS: [(&str, &str); 3] = [
    ("shop", include_str!("shop.yml")),
    ("monitor", include_str!("monitor.yml")),
    ("reports", include_str!("reports.yml")),
];
/// The image of an update, which gives the page a rollout to show.
const NEXT_API: &str = "shop/api:2.4";
/// The port that the shop publishes.
const SHOP_PORT: u16 = 8000;
/// The default of `swarm-manager ui`.
const PAGE_PORT: u16 = 2378;
const CONVERGE_TIMEOUT: Duration = Duration::from_mins(2);

/// Starts all of it, and prints the link to the page.
pub(crate) fn start(lab: &Lab) -> anyhow::Result<()> {
    act("An application: a shop with customers, a monitor, and reports with two faults");
    let binary = push_images(lab)?;
    deploy(lab)?;
    start_outside(lab, &binary)?;
    act("The page: open this link within five minutes. The same command prints another");
    open_page(lab, &binary)
}

/// Gives the path of the images' binary. A process of that file ends with the lab.
fn push_images(lab: &Lab) -> anyhow::Result<PathBuf> {
    let (root, own) = (lab.directory().join("application"), env::current_exe()?);
    lab::busybox(&root)?;
    lab::copy_with_libraries(&root, vec![own.clone()])?;
    let binary = root.join("bin/swarm-demo");
    fs::rename(root.join(own.strip_prefix("/")?), &binary)?;
    let layer = Layer::of(&root)?;
    let start = Start {
        command: &["/bin/swarm-demo", "service"],
        environment: &["PATH=/bin"],
        user: "",
    };
    let lines = STACKS.iter().flat_map(|(_, file)| file.lines());
    let images = lines.filter_map(|line| line.trim().strip_prefix("image: "));
    for image in images.chain([NEXT_API]) {
        lab.push_to_hub_mirror(image, &layer, &start)?;
    }
    Ok(binary)
}

fn deploy(lab: &Lab) -> anyhow::Result<()> {
    let manager = lab.host(1);
    for (stack, file) in STACKS {
        fs::write(lab.directory().join(format!("{stack}.yml")), file)?;
        let words = format!("stack deploy --detach -c {stack}.yml {stack} >/dev/null");
        let mut terminal = shell(manager);
        terminal
            .current_dir(lab.directory())
            .env("PAYMENTS", lab.client_ip().to_string());
        let command = format!("swarm-manager {words}");
        show(manager.name(), &command, &mut terminal)?;
    }
    wait::until("the shop to run", CONVERGE_TIMEOUT, || {
        let replicas = manager.swarm(&["stack", "services", "--format={{.Replicas}}", "shop"])?;
        let runs = |line: &str| line.split_once('/').is_some_and(|(some, all)| some == all);
        ensure!(replicas.lines().all(runs), "its replicas are {replicas}");
        Ok(())
    })?;
    let update = format!("service update --detach --image {NEXT_API} shop_api");
    typed(manager, &update)
}

/// The client's machine has the customers, who come through every host, and a payment provider.
fn start_outside(lab: &Lab, binary: &Path) -> anyhow::Result<()> {
    let mut outside = lab.client().command(binary);
    outside.args(["service", "--port=443", "--interval-ms=400"]);
    for host in lab.hosts() {
        outside.arg(format!("--calls={}:{SHOP_PORT},50%", host.ip()));
    }
    detach(outside.stdin(Stdio::null()))
}

fn open_page(lab: &Lab, binary: &Path) -> anyhow::Result<()> {
    let bind = |port: u16| TcpListener::bind((Ipv4Addr::LOCALHOST, port));
    let listener = match bind(PAGE_PORT) {
        Err(error) if error.kind() == io::ErrorKind::AddrInUse => bind(0),
        bound => bound,
    };
    let listener = listener.context("cannot listen on loopback")?;
    let (manager, address) = (lab.host(1), listener.local_addr()?);
    let namespace = manager.netns().path().file_name();
    let mut relay = Command::new(binary);
    relay.arg("relay").args(namespace);
    detach(relay.stdin(OwnedFd::from(listener)))?;
    typed(manager, &format!("ui --role admin --listen {address}"))?;
    say(&format!(
        "{address} of this machine is relayed to {}.",
        manager.name()
    ));
    Ok(())
}

/// Starts a process that outlives this one.
fn detach(command: &mut Command) -> anyhow::Result<()> {
    command.stdout(Stdio::null()).stderr(Stdio::null());
    let started = command.process_group(0).spawn();
    started.map(drop).context("cannot start swarm-demo")
}
