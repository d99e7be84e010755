//! Tasks that fail: images that are not there, processes that exit, limits, taken ports. The tables
//! say what happened, `service rm` ends it, and nothing of a removed service stays on a host.

use std::{
    collections::BTreeMap,
    env,
    fs::{self, File},
    io::Write as _,
    path::Path,
    process::Command,
};

use anyhow::{Context as _, ensure};
use nix::mount::{MsFlags, mount};
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    netns::run,
    processes, wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// A service is created and removed so often, unless the variable says otherwise.
const ROUNDS: usize = 4;
const ROUNDS_VARIABLE: &str = "SWARM_LEAK_ROUNDS";
/// The service has so many tasks.
const REPLICAS: usize = 6;

/// Services that cannot run: the flags, the command, and what `service ps` says about their tasks.
const BAD: [(&str, &[&str], &[&str], &str); 7] = [
    ("ends", &[], &["true"], "Complete"),
    (
        "crashes",
        &["--restart-delay=1s"],
        &["sh", "-c", "exit 3"],
        "\"task: non-zero exit (3)\"",
    ),
    (
        "unknown-program",
        &[],
        &["nosuch"],
        "exec: \"nosuch\": executable file not found in $PATH",
    ),
    (
        "hungry",
        &["--limit-memory=16m"],
        &["busybox", "tail", "/dev/zero"],
        "\"task: non-zero exit (137): out of memory: the limit is 16 MiB (--limit-memory)\"",
    ),
    (
        "no-source",
        &["--mount=type=bind,source=/nosuch,target=/x"],
        &[],
        "invalid mount config for type \"bind\": bind source path does not exist: /nosuch",
    ),
    (
        "taken-port",
        &["--publish=mode=host,published=99,target=80", "--replicas=3"],
        &[],
        "host-mode port already in use",
    ),
    (
        "nowhere",
        &["--constraint=node.labels.disk==fast"],
        &[],
        "no suitable node (scheduling constraints not satisfied on 2 nodes)",
    ),
];

/// Creates all bad services at once, and waits until each table has the wanted text.
fn bad_services(swarm: &Swarm) {
    let host = swarm.manager();
    let image = swarm.lab.web_image();
    let create = |name: &str, flags: &[&str], image: &str, command: &[&str]| {
        let words = ["service", "create", "--detach", "--name", name];
        let words = [&words[..], flags, &[image], command].concat();
        host.swarm(&words).unwrap();
    };
    for (name, flags, command, _text) in BAD {
        create(name, flags, &image, command);
    }
    let missing = format!("{}/missing:1", swarm.lab.registry());
    create("missing", &[], &missing, &[]);
    let text = format!("\"No such image: {missing}\"");
    let texts = BAD.iter().map(|(name, .., text)| (*name, *text));
    let texts: Vec<_> = texts.chain([("missing", text.as_str())]).collect();
    wait::until("what is wrong", CONVERGE_TIMEOUT, || {
        for (name, text) in &texts {
            let table = host.swarm(&["service", "ps", "--no-trunc", name])?;
            ensure!(table.contains(text), "{text:?} is not in\n{table}");
        }
        Ok(())
    })
    .unwrap();
    let names = BAD.iter().map(|(name, ..)| *name);
    let words = ["service", "rm", "missing"].into_iter().chain(names);
    host.swarm(&words.collect::<Vec<_>>()).unwrap();
}

/// A service with everything that a node makes for one.
fn churn(swarm: &Swarm, key: &str) {
    let host = swarm.manager();
    host.swarm(&["network", "create", "--driver=overlay", "app"])
        .unwrap();
    host.swarm(&["secret", "create", "key", key]).unwrap();
    let flags = [
        "--detach",
        "--network=app",
        "--secret=key",
        "--mount=type=volume,source=data,target=/data",
        "--publish=8080:80",
    ];
    swarm.create("web", REPLICAS, &flags).unwrap();
    host.swarm(&["service", "rm", "web"]).unwrap();
    host.swarm(&["secret", "rm", "key"]).unwrap();
    host.swarm(&["network", "rm", "app"]).unwrap();
    for host in swarm.lab.hosts() {
        wait::until("the volume to be free", CONVERGE_TIMEOUT, || {
            host.swarm(&["volume", "rm", "data"])
        })
        .unwrap();
    }
}

/// How many things of each kind a host has.
fn held(swarm: &Swarm, host: &Host) -> anyhow::Result<BTreeMap<&'static str, usize>> {
    let (namespace, directory) = (host.containerd_namespace(), host.state_dir());
    let directory = directory.parent().unwrap_or(&directory);
    let ip = |words: &[&str]| host.exec("ip", words).map(|text| text.lines().count());
    let socket = swarm.lab.directory().join("containerd/containerd.sock");
    let containerd = |words: &[&str]| {
        let mut ctr = Command::new("ctr");
        ctr.arg("--address").arg(&socket);
        let text = run(ctr.args(["--namespace", namespace]).args(words));
        text.map(|text| text.lines().count())
    };
    let mounts = fs::read_to_string("/proc/self/mountinfo")?;
    let places = [
        format!("{}/", directory.display()),
        format!("/{namespace}/"),
    ];
    let is_ours = |line: &&str| places.iter().any(|place| line.contains(place));
    let has_name = |row: &&processes::Row| row.arguments.iter().any(|word| word == namespace);
    Ok(BTreeMap::from([
        ("files", files(directory)),
        ("mounts", mounts.lines().filter(is_ours).count()),
        ("cgroups", cgroups(namespace)),
        (
            "processes",
            processes::table()?.iter().filter(has_name).count(),
        ),
        ("links", ip(&["-oneline", "link"])?),
        ("addresses", ip(&["-oneline", "address"])?),
        ("routes", ip(&["route", "show", "table", "all"])?),
        ("containers", containerd(&["containers", "list"])?),
        ("snapshots", containerd(&["snapshots", "list"])?),
        ("leases", containerd(&["leases", "list"])?),
        ("entries of maps", host.datapath(&["show"])?.lines().count()),
    ]))
}

/// Files below a directory, without the manager's, which has a history.
fn files(directory: &Path) -> usize {
    let entries = fs::read_dir(directory).into_iter().flatten().flatten();
    let counted = entries.map(|entry| match entry.file_type() {
        Ok(kind) if kind.is_dir() && entry.file_name() != "manager" => 1 + files(&entry.path()),
        _ => 1,
    });
    counted.sum()
}

/// The cgroups of a host's containers, in every hierarchy.
fn cgroups(namespace: &str) -> usize {
    let hierarchies = fs::read_dir("/sys/fs/cgroup")
        .into_iter()
        .flatten()
        .flatten();
    let directories = hierarchies.map(|entry| entry.path().join(namespace));
    let directories = directories.chain([Path::new("/sys/fs/cgroup").join(namespace)]);
    let containers = directories.filter_map(|directory| fs::read_dir(directory).ok());
    containers
        .map(|entries| {
            entries
                .flatten()
                .filter(|entry| entry.path().is_dir())
                .count()
        })
        .sum()
}

/// The disk with the state of the first host becomes full, and has room again. Its manager and
/// agent go on by themselves.
fn full_disk(swarm: &Swarm) {
    let host = swarm.manager();
    let image = swarm.lab.web_image();
    host.swarm(&["service", "create", "--detach", "--name=hog", &image])
        .unwrap();
    swarm.until_tasks(1).unwrap();
    let filler = host.state_dir().join("filler");
    let mut file = File::create(&filler).unwrap();
    let mut fill = || while file.write_all(&[1; 4096]).is_ok() {};
    fill();
    host.swarm(&["service", "rm", "hog"]).unwrap();
    swarm.until_tasks(0).unwrap();
    let write = |name: &str| {
        let labels = format!("text={}", "long ".repeat(20_000));
        host.swarm(&[
            "network",
            "create",
            "--driver=overlay",
            "--label",
            &labels,
            name,
        ])
    };
    // The manager ends with the first write that its reserve has no room for. That may be one of
    // its own, so the first refusal can be a broken connection.
    let mut names = (0..100_000).map(|number| format!("lost{number}"));
    wait::until("the agent to say why", CONVERGE_TIMEOUT, || {
        fill();
        let refused = names.find_map(|name| write(&name).err());
        let refused = format!("{:#}", refused.context("no refusal")?);
        let texts = ["Manager is being prepared", "No space left on device"];
        ensure!(texts.iter().all(|text| refused.contains(text)), "{refused}");
        Ok(())
    })
    .unwrap();
    drop(file);
    fs::remove_file(filler).unwrap();
    wait::until("the manager to write again", CONVERGE_TIMEOUT, || {
        write("after")
    })
    .unwrap();
}

#[test]
#[expect(clippy::print_stdout, reason = "the figures of a long run")]
fn bad_services_say_what_is_wrong_and_removed_ones_leave_nothing() {
    let lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let small = Some("size=64m");
    let (kind, state) = (Some("tmpfs"), lab.host(1).state_dir());
    mount(kind, &state, kind, MsFlags::empty(), small).unwrap();
    let swarm = Swarm::on(lab).unwrap();
    let key = swarm.lab.directory().join("key");
    fs::write(&key, "geheim").unwrap();
    let key = key.to_str().unwrap();
    // The image and what a node makes only once stay.
    churn(&swarm, key);
    let count = || -> anyhow::Result<Vec<_>> {
        let hosts = swarm.lab.hosts().iter();
        hosts.map(|host| held(&swarm, host)).collect()
    };
    let before = count().unwrap();
    bad_services(&swarm);
    let rounds = env::var(ROUNDS_VARIABLE).map_or(ROUNDS, |rounds| rounds.parse().unwrap());
    for _ in 0..rounds {
        churn(&swarm, key);
    }
    wait::until("everything to be gone", CONVERGE_TIMEOUT, || {
        let after = count()?;
        // The first count may include a file of a removed task that was about to go.
        let is_as_before = before.iter().zip(&after).all(|(first, now)| {
            let has_fewer_files = now["files"] < first["files"];
            now.iter()
                .all(|(kind, count)| *count == first[kind] || (*kind == "files" && has_fewer_files))
        });
        ensure!(is_as_before, "first {before:?}\nnow {after:?}");
        Ok(())
    })
    .unwrap();
    println!("after {rounds} rounds as before: {before:?}");
    full_disk(&swarm);
}
