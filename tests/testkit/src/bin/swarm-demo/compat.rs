//! `cargo xtask compat`: one host that belongs to no swarm yet, and third-party tests of the Engine
//! API on it. They run in its network namespace, so they reach its ports and nothing outside.

use std::{
    ffi::OsString,
    fs,
    net::TcpStream,
    os::unix::fs::symlink,
    path::{Path, PathBuf},
    process::{Command, ExitCode, Stdio},
    time::Duration,
};

use anyhow::Context as _;
use serde_json::json;
use swarm_testkit::{
    lab::{self, Dockerd, Lab, Layer, Plan, Start, Underlay},
    netns, wait,
};

/// The images that such tests expect, with their commands. All of them are busybox here.
const IMAGES: &[(&str, &[&str])] = &[
    ("alpine", &["/bin/sh"]),
    ("alpine:3.10", &["/bin/sh"]),
    ("busybox", &["sh"]),
    ("fussybeaver/uhttpd", &["/usr/sbin/run_uhttpd", "-f"]),
    ("hello-world", &["/hello"]),
    ("hello-world:linux", &["/hello"]),
];

/// Files of the real images that the tests use.
const FILES: &[(&str, &str)] = &[
    ("hello", "#!/bin/sh\nprintf '\\nHello from Docker!\\n'\n"),
    (
        "usr/sbin/run_uhttpd",
        "#!/bin/sh\ntrap exit TERM\nhttpd \"$@\" &\nwait\n",
    ),
    ("etc/config/uhttpd", "\nconfig uhttpd main\n"),
    ("www/index.html", "uhttpd\n"),
    ("var/opt/.keep", ""),
    (
        "etc/passwd",
        "root:x:0:0:root:/root:/bin/sh\nnobody:x:65534:65534:nobody:/:/bin/false\npostgres:x:70:70::/:/bin/sh\n",
    ),
    (
        "etc/group",
        "root:x:0:root\nnobody:x:65534:\npostgres:x:70:\n",
    ),
];

/// Where bollard's tests expect a registry.
const LOCAL_REGISTRY: &str = "127.0.0.1:5000";

/// Runs the command with `DOCKER_HOST` naming the host's socket, which the agent serves or else
/// this binary of `dockerd`. How the command ends is how this ends.
pub(crate) fn run(
    agent: PathBuf,
    manager: PathBuf,
    dockerd: Option<&Path>,
    command: &[OsString],
) -> anyhow::Result<ExitCode> {
    let mut lab = Lab::start(&Plan {
        hosts: 1,
        underlay: Underlay::Switch,
        agent,
        manager,
    })?;
    push_images(&lab)?;
    push_plugin(&lab)?;
    serve_registry_on_loopback(&lab)?;
    let dockerd = dockerd.map(|binary| Dockerd::start(lab.host(1), binary, lab.registry()));
    let dockerd = dockerd.transpose()?;
    let host = lab.host_mut(1);
    if dockerd.is_none() {
        host.spawn_agent()?;
    }
    let (program, arguments) = command.split_first().context("no command to run")?;
    let status = host
        .netns()
        .command(program)
        .args(arguments)
        .env("DOCKER_HOST", format!("unix://{}", host.socket().display()))
        .status()
        .with_context(|| format!("cannot start {}", program.display()))?;
    Ok(if status.success() {
        ExitCode::SUCCESS
    } else {
        ExitCode::FAILURE
    })
}

fn push_images(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("busybox");
    lab::busybox(&root)?;
    let applets = netns::run(Command::new(root.join("bin/busybox")).arg("--list"))?;
    let links = applets.lines().map(|applet| root.join("bin").join(applet));
    for link in links.filter(|link| !link.exists()) {
        symlink("busybox", link)?;
    }
    for (path, text) in FILES {
        lab::write_script(&root, path, text)?;
    }
    for (name, command) in IMAGES {
        // So that each name is another image.
        fs::write(root.join("etc/image"), name)?;
        let (layer, environment, user) = (Layer::of(&root)?, &["PATH=/usr/sbin:/bin"], "");
        let start = Start {
            command,
            environment,
            user,
        };
        lab.push_to_hub_mirror(name, &layer, &start)?;
        lab.push(name, &layer, &start)?;
    }
    Ok(())
}

/// docker-py's tests install `vieux/sshfs`, and set its variable `DEBUG`. It is rclone here.
fn push_plugin(lab: &Lab) -> anyhow::Result<()> {
    let (root, rclone) = (lab.directory().join("sshfs"), lab::find_binary("rclone")?);
    fs::create_dir(&root)?;
    lab::copy_with_libraries(&root, vec![rclone.clone()])?;
    let config = json!({
        "Entrypoint": [rclone, "serve", "docker", "--base-dir=/mnt", "--cache-dir=/cache"],
        "Env": [{"Name": "DEBUG", "Settable": ["value"], "Value": "0"}],
        "Interface": {"Socket": "rclone.sock", "Types": ["docker.volumedriver/1.0"]},
        "Linux": {"Capabilities": ["CAP_SYS_ADMIN"], "Devices": [{"Path": "/dev/fuse"}]},
        "PropagatedMount": "/mnt",
    });
    lab.push_plugin("vieux/sshfs", &Layer::of(&root)?, config)
}

/// Starts a second server on the files of the lab's registry. It ends with the lab.
fn serve_registry_on_loopback(lab: &Lab) -> anyhow::Result<()> {
    let netns = lab.host(1).netns();
    let mut registry = netns.command("docker-registry");
    registry
        .arg("serve")
        .arg(lab.directory().join("registry/config.yml"))
        .env("REGISTRY_HTTP_ADDR", LOCAL_REGISTRY)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()?;
    wait::until("the registry", Duration::from_secs(30), || {
        netns.run(|| Ok(TcpStream::connect(LOCAL_REGISTRY).map(drop)?))
    })
}
