//! The settings that only standalone containers have, as the container meets them.

use std::fs;
use std::path::Path;

use nix::sys::stat::{Mode, SFlag, makedev, mknod};
use serde_json::json;
use swarm_agent_executor::{ContainerSetup, Error, ExecSpec, Executor};
use swarm_model::standalone::ANONYMOUS_VOLUME_LABEL;
use swarm_model::standalone::runtime::{
    CgroupLimits, Device, DeviceRule, Namespace, RuntimeOptions, Shm,
};
use swarm_model::types::{MountKind, ResourceRequirements};

use crate::support::{World, id, run_script, shell};

fn standalone(setup: &ContainerSetup, options: RuntimeOptions) -> ContainerSetup {
    ContainerSetup {
        standalone: Some(options),
        ..setup.clone()
    }
}

/// Starts a container that runs until it is killed.
async fn run(executor: &dyn Executor, name: &str, setup: &ContainerSetup) -> u32 {
    let mut setup = setup.clone();
    setup.spec.args = shell("exec sleep 1000");
    executor.create(&id(name), &setup).await.unwrap();
    executor.start(&id(name)).await.unwrap()
}

async fn restart(executor: &dyn Executor, name: &str) -> u32 {
    executor.kill(&id(name), 9).await.unwrap();
    executor.wait(&id(name)).await.unwrap();
    executor.start(&id(name)).await.unwrap()
}

async fn exec(executor: &dyn Executor, name: &str, script: &str) -> String {
    let spec = ExecSpec {
        command: shell(script),
        ..ExecSpec::default()
    };
    let output = executor.exec(&id(name), &spec).await.unwrap();
    String::from_utf8(output.stdout).unwrap()
}

/// A node of `/dev/fuse`, which no container may open by default. Opening it has no effect.
fn make_fuse_node(path: &Path) {
    mknod(path, SFlag::S_IFCHR, Mode::S_IRWXU, makedev(10, 229)).unwrap();
}

/// Prints `r` and `w` for the ways in which the device can be opened.
fn access(path: &str) -> String {
    format!("(: <{path}) 2>/dev/null && echo -n r; (: >{path}) 2>/dev/null && echo -n w; echo")
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_opens_only_the_devices_that_it_was_given() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let directory = world.directory.path().join("devices");
    fs::create_dir_all(directory.join("below")).unwrap();
    make_fuse_node(&directory.join("below/node"));
    let device = |source: &Path, target: &str, access: &str| RuntimeOptions {
        devices: vec![Device {
            source: source.display().to_string(),
            target: target.to_owned(),
            access: access.to_owned(),
        }],
        ..RuntimeOptions::default()
    };
    let by_rule = RuntimeOptions {
        device_rules: vec![DeviceRule {
            kind: 'c',
            major: Some(10),
            minor: None,
            access: "rw".to_owned(),
        }],
        ..RuntimeOptions::default()
    };
    let own_node = format!("mknod /dev/own c 10 229; {}", access("/dev/own"));
    for (name, options, script, expected) in [
        ("none", RuntimeOptions::default(), own_node.clone(), "\n"),
        ("rule", by_rule, own_node, "rw\n"),
        (
            "file",
            device(&directory.join("below/node"), "/dev/x", "r"),
            access("/dev/x"),
            "r\n",
        ),
        (
            "directory",
            device(&directory, "/dev/d", "rwm"),
            access("/dev/d/below/node"),
            "rw\n",
        ),
    ] {
        let (_, printed) = run_script(&executor, name, &standalone(&setup, options), &script).await;
        assert_eq!(printed, expected, "{name}");
    }

    // The device is looked up at each start.
    let late = directory.join("late");
    let waiting = standalone(&setup, device(&late, "/dev/late", "rw"));
    executor.create(&id("late"), &waiting).await.unwrap();
    let refusal = executor.start(&id("late")).await.unwrap_err().to_string();
    assert!(
        refusal.contains("late\": no such file or directory"),
        "{refusal}"
    );
    make_fuse_node(&late);
    executor.start(&id("late")).await.unwrap();
    assert_eq!(exec(&executor, "late", &access("/dev/late")).await, "rw\n");

    let privileged = RuntimeOptions {
        privileged: true,
        ..RuntimeOptions::default()
    };
    let script = format!(
        "mknod /dev/own c 10 229; {}; grep Seccomp: /proc/self/status; ls /dev/kmsg; \
         mount -t tmpfs none /tmp && echo mounts; grep -c ' /proc/' /proc/mounts; \
         grep -c '^sysfs /sys sysfs rw' /proc/mounts",
        access("/dev/own")
    );
    let (_, printed) = run_script(&executor, "all", &standalone(&setup, privileged), &script).await;
    assert_eq!(printed, "rw\nSeccomp:\t0\n/dev/kmsg\nmounts\n0\n1\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cdi_device_brings_what_its_specification_says_at_each_start() {
    let world = World::new().await;
    let directory = world.directory.path().join("cdi");
    fs::create_dir(&directory).unwrap();
    let mut config = world.config();
    config.cdi_spec_dirs = vec![directory.clone()];
    let executor = swarm_agent_executor::ContainerdExecutor::connect(config)
        .await
        .unwrap();
    let setup = world.setup(&executor, "app:server").await;
    make_fuse_node(&directory.join("node"));
    fs::write(directory.join("library"), "of the driver\n").unwrap();
    let log = directory.join("hook.log");
    let describe = |variable: &str| {
        let spec = json!({
            "cdiVersion": "0.7.0",
            "kind": "example.com/card",
            "containerEdits": {
                "mounts": [{ "hostPath": directory.join("library"), "containerPath": "/usr/lib/card", "options": ["ro", "bind"] }],
                "hooks": [{ "hookName": "createRuntime", "path": "/bin/sh", "args": ["sh", "-c", format!("echo ran >>{}", log.display())] }],
            },
            "devices": [{ "name": "0", "containerEdits": {
                "env": [variable],
                "deviceNodes": [{ "path": "/dev/card0", "hostPath": directory.join("node") }],
                "additionalGids": [77],
            } }],
        });
        fs::write(directory.join("card.json"), spec.to_string()).unwrap();
    };
    let options = RuntimeOptions {
        cdi_devices: vec!["example.com/card=0".to_owned()],
        ..RuntimeOptions::default()
    };
    describe("OLD=old");
    run(&executor, "cdi", &standalone(&setup, options)).await;
    let script = format!(
        "echo $OLD$NEW; cat /usr/lib/card; id -G; {}",
        access("/dev/card0")
    );
    assert_eq!(
        exec(&executor, "cdi", &script).await,
        "old\nof the driver\n0 77\nrw\n"
    );
    describe("NEW=new");
    restart(&executor, "cdi").await;
    assert_eq!(
        exec(&executor, "cdi", &script).await,
        "new\nof the driver\n0 77\nrw\n"
    );
    assert_eq!(fs::read_to_string(&log).unwrap(), "ran\nran\n");
}

#[tokio::test(flavor = "multi_thread")]
async fn namespaces_are_those_of_the_host_or_of_another_containers_latest_run() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let namespaces = |pid: u32| {
        ["pid", "ipc", "uts"].map(|kind| fs::read_link(format!("/proc/{pid}/ns/{kind}")).unwrap())
    };
    let of_host = RuntimeOptions {
        pid: Namespace::Host,
        ipc: Namespace::Host,
        host_uts: true,
        ..RuntimeOptions::default()
    };
    let pid = run(&executor, "host", &standalone(&setup, of_host)).await;
    assert_eq!(namespaces(pid), namespaces(std::process::id()));
    let files = executor.files(&id("host")).await.unwrap();
    files.stat("/bin").await.unwrap();
    files.stat("/proc/1/root/").await.unwrap_err();
    drop(files);

    let shareable = RuntimeOptions {
        shm: Shm::Shareable,
        shm_bytes: 1 << 20,
        ..RuntimeOptions::default()
    };
    let joining = |other: &str| {
        let options = RuntimeOptions {
            pid: Namespace::Container(other.to_owned()),
            ipc: Namespace::Container(other.to_owned()),
            ..RuntimeOptions::default()
        };
        standalone(&setup, options)
    };
    let first = run(&executor, "owner", &standalone(&setup, shareable)).await;
    let guest = run(&executor, "guest", &joining("owner")).await;
    assert_eq!(namespaces(guest)[..2], namespaces(first)[..2]);
    // The kernel ends the guest with the first process of its PID namespace.
    executor.kill(&id("owner"), 9).await.unwrap();
    for name in ["guest", "owner"] {
        executor.wait(&id(name)).await.unwrap();
    }
    let refusal = executor.start(&id("guest")).await.unwrap_err().to_string();
    assert!(
        refusal.ends_with("container owner is not running"),
        "{refusal}"
    );
    let second = executor.start(&id("owner")).await.unwrap();
    let guest = executor.start(&id("guest")).await.unwrap();
    assert_eq!(namespaces(guest)[..2], namespaces(second)[..2]);
    exec(&executor, "owner", "echo shared >/dev/shm/file").await;
    let script = "cat /dev/shm/file; grep -c '/dev/shm .*size=1024k' /proc/mounts";
    assert_eq!(exec(&executor, "guest", script).await, "shared\n1\n");

    run(
        &executor,
        "private",
        &standalone(&setup, RuntimeOptions::default()),
    )
    .await;
    executor
        .create(&id("refused"), &joining("private"))
        .await
        .unwrap();
    let refusal = executor
        .start(&id("refused"))
        .await
        .unwrap_err()
        .to_string();
    assert!(refusal.contains("non-shareable IPC"), "{refusal}");
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_change_while_a_container_runs_and_stay_for_its_next_start() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.resources.limits.memory_bytes = 64 << 20;
    setup.resources.pids_limit = 50;
    let parent = format!("{}/below", world.config().cgroup_parent);
    let mut options = RuntimeOptions {
        limits: CgroupLimits {
            cpu_period: 50_000,
            cpu_quota: 25_000,
            cpuset_cpus: "0".to_owned(),
            ..CgroupLimits::default()
        },
        cgroup_parent: parent.clone(),
        link_env: vec!["DB_NAME=old".to_owned()],
        ..RuntimeOptions::default()
    };
    let pid = run(&executor, "limited", &standalone(&setup, options.clone())).await;
    let cgroups = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap();
    assert!(
        cgroups.contains(&format!(":{parent}/limited\n")),
        "{cgroups}"
    );
    // The files of cgroup v2, or else those of v1.
    let script = "cd /sys/fs/cgroup; echo $(cat memory.max pids.max cpu.max cpuset.cpus \
                  memory/memory.limit_in_bytes pids/pids.max cpu/cpu.cfs_quota_us \
                  cpu/cpu.cfs_period_us cpuset/cpuset.cpus 2>/dev/null) $DB_NAME";
    let seen = async || exec(&executor, "limited", script).await;
    assert_eq!(seen().await, "67108864 50 25000 50000 0 old\n");

    let mut resources = ResourceRequirements::default();
    resources.limits.memory_bytes = 256 << 20;
    options.limits.cpu_quota = 40_000;
    options.link_env = vec!["DB_NAME=new".to_owned()];
    executor
        .update(&id("limited"), &resources, &options)
        .await
        .unwrap();
    assert_eq!(seen().await, "268435456 max 40000 50000 0 old\n");
    options.limits.cpuset_cpus = "100000".to_owned();
    let refused = executor
        .update(&id("limited"), &setup.resources, &options)
        .await;
    assert!(
        matches!(refused, Err(Error::InvalidSetting { .. })),
        "{refused:?}"
    );
    restart(&executor, "limited").await;
    assert_eq!(seen().await, "268435456 max 40000 50000 0 new\n");
    assert_eq!(
        executor.inspect(&id("limited")).await.unwrap().resources,
        resources
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn anonymous_volumes_get_names_and_a_failed_creation_leaves_none() {
    let world = World::new().await;
    let executor = world.connect().await;
    let config = json!({ "Entrypoint": ["false"], "Cmd": ["true"], "Volumes": { "/data": {}, "/memory": {} } });
    world.push("app:volumes", &config).await;
    let setup = world.setup(&executor, "app:volumes").await;
    let options = RuntimeOptions {
        volumes: vec!["/own".to_owned()],
        tmpfs: [(
            "/memory".to_owned(),
            vec!["exec".to_owned(), "size=1m".to_owned()],
        )]
        .into(),
        domain_name: "example.org".to_owned(),
        shm: Shm::None,
        masked_paths: Some(vec!["/proc/version".to_owned()]),
        no_entrypoint: true,
        ..RuntimeOptions::default()
    };
    let setup = standalone(&setup, options);

    let mut failing = setup.clone();
    let mut part = super::volume("named", "/part");
    if let MountKind::Volume(volume) = &mut part.kind {
        "missing".clone_into(&mut volume.subpath);
    }
    failing.spec.mounts = vec![super::volume("", "/first"), part];
    executor.create(&id("failing"), &failing).await.unwrap_err();
    executor.remove_volume("named").await.unwrap();
    assert_eq!(executor.volumes().await.unwrap(), []);

    executor.create(&id("image"), &setup).await.unwrap();
    let made = executor.inspect(&id("image")).await.unwrap();
    assert_eq!(made.command, ["true"]);
    let targets: Vec<_> = made
        .spec
        .mounts
        .iter()
        .map(|it| it.target.as_str())
        .collect();
    assert_eq!(targets, ["/data", "/own"]);
    let volumes = executor.volumes().await.unwrap();
    assert_eq!(volumes.len(), 2);
    for volume in volumes {
        assert!(swarm_agent_executor::rules::uses_volume(
            &made.spec,
            &volume.name
        ));
        assert!(volume.labels.contains_key(ANONYMOUS_VOLUME_LABEL));
    }

    let script = "grep -c '/memory tmpfs rw,nosuid,nodev,relatime,size=1024k' /proc/mounts; \
                  grep -c /dev/shm /proc/mounts; cat /proc/sys/kernel/domainname /proc/version";
    run(&executor, "seeing", &setup).await;
    assert_eq!(
        exec(&executor, "seeing", script).await,
        "1\n0\nexample.org\n"
    );

    let mut terminal = setup.clone();
    terminal.spec.tty = true;
    terminal.standalone.as_mut().unwrap().console_size = Some([33, 111]);
    let (_, printed) = run_script(&executor, "terminal", &terminal, "stty size").await;
    assert_eq!(printed.trim(), "33 111");

    let mut unknown = setup.clone();
    unknown.standalone.as_mut().unwrap().runtime = "/bin/sh".to_owned();
    let refusal = executor.create(&id("unknown"), &unknown).await.unwrap_err();
    assert_eq!(
        refusal.to_string(),
        "unknown or invalid runtime name: /bin/sh"
    );
}
