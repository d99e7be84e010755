//! Our runtime specification against dockerd's for the same service, field by field.
//!
//! `tests/golden/dockerd` has the `config.json` of three tasks of dockerd 28.5.2 on a host with
//! cgroup v1 and without AppArmor. Only the paths of the daemon's files and of the cgroup were
//! replaced. The daemon had `--default-ulimit nofile=1024:4096 --default-ulimit core=0`, each
//! service `--hostname web` and the flags that its test names.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use swarm_model::types::{BindMount, Mount, MountKind, TmpfsMount, VolumeMount};

use super::*;
use crate::oci::user::{self, Accounts};

/// Where every container differs, and why.
const INTENDED: [(&str, &str); 8] = [
    ("/ociVersion", "runc 1.1 implements 1.0.2"),
    ("/root/path", "containerd mounts the snapshot in the bundle"),
    (
        "/linux/resources/devices/c *:*",
        "mknod without access to the device, which runc allows in any case",
    ),
    ("/linux/resources/devices/b *:*", "the same"),
    (
        "/linux/resources/devices/c 10:229",
        "/dev/fuse is denied already by the first rule",
    ),
    (
        "/linux/seccomp/syscalls/socket",
        "AF_ALG is refused as well, as in later releases of Docker",
    ),
    (
        "/linux/seccomp/syscalls/clone/args/0/valueTwo",
        "0 is written out",
    ),
    (
        "/linux/seccomp/syscalls/riscv_hwprobe",
        "no such call on our architectures",
    ),
];

/// Lists whose order means nothing become maps.
fn keyed(path: &str, items: &[Value]) -> Option<BTreeMap<String, Value>> {
    let text = |value: &Value| value.as_str().map_or_else(|| "*".to_owned(), str::to_owned);
    let number = |value: &Value| {
        value
            .as_u64()
            .map_or_else(|| "*".to_owned(), |n| n.to_string())
    };
    let key = |item: &Value| match path.rsplit('/').next()? {
        "mounts" => Some(text(&item["destination"])),
        "namespaces" | "rlimits" => Some(text(&item["type"])),
        "options" | "maskedPaths" | "bounding" | "effective" | "permitted" => Some(text(item)),
        "devices" => {
            let (major, minor) = (number(&item["major"]), number(&item["minor"]));
            Some(format!("{} {major}:{minor}", text(&item["type"])))
        }
        _ => None,
    };
    if !path.ends_with("/syscalls") {
        let pairs = items.iter().map(|item| Some((key(item)?, item.clone())));
        return pairs.collect();
    }
    let mut calls = BTreeMap::new();
    for rule in items {
        let mut rule = rule.clone();
        for name in rule["names"].take().as_array().unwrap() {
            let further = calls
                .keys()
                .filter(|key: &&String| key.starts_with(&format!("{}/", text(name))));
            let key = match (calls.contains_key(&text(name)), further.count()) {
                (false, _) => text(name),
                (true, count) => format!("{}/{count}", text(name)),
            };
            calls.insert(key, rule.clone());
        }
    }
    Some(calls)
}

/// Every value by its path. `false`, `null` and empty containers are the same as nothing.
fn flatten(path: &str, value: &Value, fields: &mut BTreeMap<String, Value>) {
    let children: BTreeMap<String, Value> = match value {
        Value::Object(object) => object.clone().into_iter().collect(),
        Value::Array(items) => keyed(path, items).unwrap_or_else(|| {
            let numbered = items.iter().cloned().enumerate();
            numbered.map(|(at, item)| (at.to_string(), item)).collect()
        }),
        Value::Null | Value::Bool(false) => return,
        Value::Bool(true) | Value::Number(_) | Value::String(_) => {
            fields.insert(path.to_owned(), value.clone());
            return;
        }
    };
    for (key, child) in children {
        let key = key.trim_start_matches('/');
        flatten(&format!("{path}/{key}"), &child, fields);
    }
}

fn ulimit(name: &str, soft: i64, hard: i64) -> Ulimit {
    let name = name.to_owned();
    Ulimit { name, soft, hard }
}

fn ours(mut setup: ContainerSetup) -> Value {
    "web".clone_into(&mut setup.spec.hostname);
    let accounts = Accounts {
        passwd: "root:x:0:0::/root:/bin/sh\nweb:x:33:44::/:/bin/sh\n".to_owned(),
        group: "root:x:0:\nweb:x:44:\nextra:x:55:web\n".to_owned(),
    };
    let mounts = setup.spec.mounts.iter().map(|mount| match &mount.kind {
        MountKind::Bind(bind) => mounts::of_user(mount, Path::new(&bind.source)),
        MountKind::Volume(_) | MountKind::Tmpfs(_) => {
            mounts::of_user(mount, Path::new("/state/volumes/data/_data"))
        }
    });
    let prepared = Prepared {
        user: user::resolve(&accounts, &setup.spec.user, &setup.spec.groups).unwrap(),
        mounts: mounts.collect(),
        default_ulimits: vec![ulimit("nofile", 1024, 4096), ulimit("core", 0, 0)],
        ..tests::prepared()
    };
    let image = ImageDefaults {
        cmd: vec!["sleep".to_owned(), "1000".to_owned()],
        ..ImageDefaults::default()
    };
    tests::written(&build(&ContainerId::new("c1").unwrap(), &setup, &image, &prepared).unwrap())
}

/// Fails on a difference that is not intended, and on an intended one that does not exist.
fn compare(recorded: &str, setup: ContainerSetup, also_intended: &[(&str, &str)]) {
    let reread = tests::written(&decode(recorded.as_bytes()).unwrap());
    let documents = [serde_json::from_str(recorded).unwrap(), reread, ours(setup)];
    let [dockerd, reread, ours] = documents.map(|document| {
        let mut fields = BTreeMap::new();
        flatten("", &document, &mut fields);
        fields
    });
    assert_eq!(
        reread, dockerd,
        "the types lose nothing of a stored document"
    );
    let paths: BTreeSet<_> = dockerd.keys().chain(ours.keys()).collect();
    let differs = |path: &&String| dockerd.get(*path) != ours.get(*path);
    let mut different: Vec<_> = paths.into_iter().filter(differs).collect();
    for (intended, reason) in INTENDED.iter().chain(also_intended) {
        let before = different.len();
        different.retain(|path| !Path::new(path).starts_with(intended));
        assert!(
            different.len() < before,
            "no difference: {intended} ({reason})"
        );
    }
    let show = |path: &&String| {
        format!(
            "{path}: {:?}, ours {:?}",
            dockerd.get(*path),
            ours.get(*path)
        )
    };
    assert_eq!(different.iter().map(show).collect::<Vec<_>>(), [""; 0]);
}

fn mount(target: &str, read_only: bool, kind: MountKind) -> Mount {
    Mount {
        target: target.to_owned(),
        read_only,
        kind,
    }
}

fn bind(target: &str, read_only: bool, propagation: &str) -> Mount {
    let bind = BindMount {
        source: format!("/srv{target}"),
        propagation: propagation.to_owned(),
        ..BindMount::default()
    };
    mount(target, read_only, MountKind::Bind(bind))
}

#[test]
fn a_service_without_flags_is_made_as_by_dockerd() {
    let recorded = include_str!("../../tests/golden/dockerd/plain.json");
    compare(recorded, ContainerSetup::default(), &[]);
}

/// `--user 7:8 --network host --mount type=bind,src=/srv/slave,dst=/slave,bind-propagation=rslave`
#[test]
fn a_service_on_the_hosts_network_is_made_as_by_dockerd() {
    let mut setup = ContainerSetup {
        netns: Some("/proc/1/ns/net".into()),
        host_network: true,
        ..ContainerSetup::default()
    };
    setup.spec.user = "7:8".to_owned();
    setup.spec.mounts = vec![bind("/slave", false, "rslave")];
    let recorded = include_str!("../../tests/golden/dockerd/slave.json");
    let joined = ("/linux/namespaces/network", "containerd may be in another");
    compare(recorded, setup, &[joined]);
}

/// `--user web --group 777 --workdir /etc --env A=1 --tty --init --read-only --cap-add NET_ADMIN
/// --cap-drop MKNOD --ulimit nofile=64:128 --oom-score-adj 100`, two sysctls and four mounts.
fn many_flags() -> ContainerSpec {
    let tmpfs = TmpfsMount {
        size_bytes: 4096,
        mode: 0o700,
        exec: false,
    };
    let sysctls = [
        ("net.ipv4.ip_unprivileged_port_start", "80"),
        ("kernel.shmmax", "4096"),
    ];
    ContainerSpec {
        user: "web".to_owned(),
        groups: vec!["777".to_owned()],
        dir: "/etc".to_owned(),
        env: vec!["A=1".to_owned()],
        tty: true,
        init: Some(true),
        read_only: true,
        capability_add: vec!["CAP_NET_ADMIN".to_owned()],
        capability_drop: vec!["CAP_MKNOD".to_owned()],
        ulimits: vec![ulimit("nofile", 64, 128)],
        sysctls: sysctls
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into(),
        oom_score_adj: 100,
        mounts: vec![
            bind("/ro", true, ""),
            bind("/shared", false, "rshared"),
            mount("/data", false, MountKind::Volume(VolumeMount::default())),
            mount("/tmp", false, MountKind::Tmpfs(tmpfs)),
        ],
        ..ContainerSpec::default()
    }
}

/// And `--limit-cpu 0.5 --limit-memory 64M --limit-pids 50 --reserve-memory 32M --reserve-cpu 0.1`.
#[test]
fn a_service_with_many_flags_is_made_as_by_dockerd() {
    const FILE: &str = "nothing is mounted below a file, so ro is the same as rro";
    let mut setup = ContainerSetup {
        spec: many_flags(),
        ..ContainerSetup::default()
    };
    let resources = &mut setup.resources;
    (resources.limits.nano_cpus, resources.limits.memory_bytes) = (500_000_000, 64 << 20);
    resources.reservations.nano_cpus = 100_000_000;
    resources.reservations.memory_bytes = 32 << 20;
    resources.pids_limit = 50;
    let intended = [
        (
            "/linux/resources/memory/reservation",
            "a reservation also protects the task when the node is short of memory",
        ),
        ("/mounts/data/options/rprivate", "the default, written out"),
        ("/mounts/tmp/options/rprivate", "the default, left out"),
        ("/mounts/tmp/options/size=4k", "written in bytes"),
        ("/mounts/tmp/options/size=4096", "written in bytes"),
        ("/mounts/ro/options/ro", "for runtimes that do not know rro"),
        ("/mounts/etc/hosts/options/ro", FILE),
        ("/mounts/etc/hosts/options/rro", FILE),
        ("/mounts/etc/hostname/options/ro", FILE),
        ("/mounts/etc/hostname/options/rro", FILE),
        ("/mounts/etc/resolv.conf/options/ro", FILE),
        ("/mounts/etc/resolv.conf/options/rro", FILE),
    ];
    let recorded = include_str!("../../tests/golden/dockerd/full.json");
    compare(recorded, setup, &intended);
}
