//! What a real container sees: its files, user, network namespace, limits; commands, logs, and that
//! a failed creation leaves nothing.

mod commit;
mod drivers;
mod files;
mod health;
mod host;
mod limits;
mod process;
mod settings;
mod streams;
mod transfer;
mod unkillable;
mod volumes;

use std::os::unix::fs::{MetadataExt, symlink};

use futures::StreamExt;
use nix::mount::{MntFlags, MsFlags, mount, umount2};
use nix::sched::{CloneFlags, unshare};
use nix::sys::stat::Mode;
use nix::unistd::mkfifo;
use serde_json::json;
use swarm_agent_executor::{
    ContainerSetup, ContainerdConfig, ContainerdExecutor, Event, ExecSpec, Executor, LogQuery,
    LogRotation,
};
use swarm_model::types::{
    BindMount, ContainerSpec, Labels, Mount, MountKind, ResourceRequirements, Resources,
    TmpfsMount, Ulimit, VolumeMount,
};

use crate::support::{
    DEADLINE, World, id, output, read, run_script, shell, standalone, wait_for_line, within,
};

/// The same container with another specification.
fn with(setup: &ContainerSetup, spec: ContainerSpec) -> ContainerSetup {
    ContainerSetup {
        spec,
        ..setup.clone()
    }
}

fn bind(source: &std::path::Path, target: &str, read_only: bool) -> Mount {
    let kind = MountKind::Bind(BindMount {
        source: source.display().to_string(),
        ..BindMount::default()
    });
    Mount {
        target: target.into(),
        read_only,
        kind,
    }
}

fn volume(name: &str, target: &str) -> Mount {
    let kind = MountKind::Volume(VolumeMount {
        source: name.to_owned(),
        ..VolumeMount::default()
    });
    Mount {
        target: target.into(),
        read_only: false,
        kind,
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_sees_what_was_asked_for() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut base = world.setup(&executor, "app:server").await;
    base.hosts = "10.0.0.9 box\n".into();
    base.resolv_conf = "nameserver 127.0.0.11\n".into();
    base.spec.env = vec!["GREETING=hello world".into()];
    base.spec.hostname = "box".into();
    let shared = world.directory.path().join("shared");
    std::fs::create_dir(&shared).unwrap();
    std::fs::write(shared.join("in"), "from the host\n").unwrap();
    let spec = ContainerSpec {
        dir: "/tmp".into(),
        user: "web".into(),
        read_only: true,
        capability_drop: vec!["ALL".into()],
        capability_add: vec!["NET_ADMIN".into()],
        sysctls: [("net.core.somaxconn".to_owned(), "77".to_owned())].into(),
        ulimits: vec![Ulimit {
            name: "nofile".into(),
            soft: 64,
            hard: 128,
        }],
        oom_score_adj: 500,
        mounts: vec![
            bind(&shared, "/shared", true),
            Mount {
                target: "/scratch".into(),
                read_only: false,
                kind: MountKind::Tmpfs(TmpfsMount {
                    size_bytes: 1 << 20,
                    mode: 0o777,
                    exec: false,
                }),
            },
        ],
        ..base.spec.clone()
    };
    let script = "echo $GREETING; pwd; id -u; id -g; id -G; hostname; cat /etc/hosts /etc/resolv.conf \
         /etc/hostname /shared/in /proc/sys/net/core/somaxconn /proc/self/oom_score_adj; ulimit -n; \
         echo x > /shared/out || echo bind is ro; echo x > /y || echo root is ro; echo x > /scratch/y && \
         df -k /scratch | tail -1 | awk '{print $2}'; grep CapBnd /proc/self/status; cat /proc/1/comm; true";
    let (code, printed) = run_script(&executor, "sees", &with(&base, spec), script).await;
    let expected = "hello world\n/tmp\n33\n44\n44 55\nbox\n10.0.0.9 box\nnameserver 127.0.0.11\nbox\n\
         from the host\n77\n500\n64\nbind is ro\nroot is ro\n1024\nCapBnd:\t0000000000001000\nsh\n";
    assert_eq!((code, printed.as_str()), (0, expected));
    let (code, printed) = run_script(
        &executor,
        "defaults",
        &base,
        "grep CapBnd /proc/self/status; cat /proc/sys/net/ipv4/ip_unprivileged_port_start /proc/self/oom_score_adj; \
         wc -c < /proc/interrupts; mount -t tmpfs none /tmp || echo no mount; unshare -n true || echo no ns; \
         cat /sys/class/net/lo/ifindex; head -c1 /dev/zero | wc -c",
    )
    .await;
    // Docker's 14 capabilities; a masked file is empty.
    let expected = String::from("CapBnd:\t00000000a80425fb\n0\n0\n0\nno mount\nno ns\n1\n1\n");
    assert_eq!((code, printed), (0, expected));
}

#[tokio::test(flavor = "multi_thread")]
async fn it_runs_in_the_prepared_network_namespace() {
    let world = World::new().await;
    let executor = world.connect().await;
    let path = world.directory.path().join("netns");
    std::fs::write(&path, "").unwrap();
    let target = path.clone();
    std::thread::spawn(move || {
        unshare(CloneFlags::CLONE_NEWNET).unwrap();
        let own = std::path::Path::new("/proc/thread-self/ns/net");
        mount(
            Some(own),
            &target,
            None::<&str>,
            MsFlags::MS_BIND,
            None::<&str>,
        )
        .unwrap();
    })
    .join()
    .unwrap();
    let mut setup = world.setup(&executor, "app:server").await;
    setup.netns = Some(path.clone());
    executor.create(&id("netns"), &setup).await.unwrap();
    let pid = executor.start(&id("netns")).await.unwrap();
    let inode = |path: &std::path::Path| std::fs::metadata(path).unwrap().ino();
    let process = std::path::PathBuf::from(format!("/proc/{pid}/ns/net"));
    assert_eq!(inode(&process), inode(&path));
    executor.delete(&id("netns"), true).await.unwrap();
    umount2(&path, MntFlags::MNT_DETACH).unwrap();
    setup.netns = Some("/nosuch/netns".into());
    executor.create(&id("nons"), &setup).await.unwrap();
    let error = executor.start(&id("nons")).await.unwrap_err();
    assert_eq!(error.exit_code(), Some(127), "{error}");
    assert!(error.to_string().contains("/nosuch/netns"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn limits_reach_the_cgroup_and_an_oom_kill_is_reported() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.resources = ResourceRequirements {
        limits: Resources {
            nano_cpus: 500_000_000,
            memory_bytes: 16 << 20,
        },
        pids_limit: 32,
        swap_bytes: Some(4 << 20),
        memory_swappiness: Some(10),
        ..ResourceRequirements::default()
    };
    executor.create(&id("limits"), &setup).await.unwrap();
    executor.start(&id("limits")).await.unwrap();
    let cgroup = |controller: &str, file: &str| {
        let parent = world.config().cgroup_parent;
        read(format!("/sys/fs/cgroup/{controller}{parent}/limits/{file}"))
            .trim()
            .to_owned()
    };
    assert_eq!(cgroup("memory", "memory.limit_in_bytes"), "16777216");
    assert_eq!(cgroup("memory", "memory.swappiness"), "10");
    let both = std::path::Path::new("/sys/fs/cgroup/memory/memory.memsw.limit_in_bytes");
    if both.exists() {
        assert_eq!(cgroup("memory", "memory.memsw.limit_in_bytes"), "20971520");
    }
    assert_eq!(cgroup("pids", "pids.max"), "32");
    assert_eq!(cgroup("cpu", "cpu.cfs_quota_us"), "50000");
    executor.delete(&id("limits"), true).await.unwrap();
    setup.spec.args = shell("exec tail /dev/zero");
    executor.create(&id("oom"), &setup).await.unwrap();
    executor.start(&id("oom")).await.unwrap();
    let exit = within(executor.wait(&id("oom"))).await.unwrap();
    assert_eq!(
        (exit.code, exit.oom_killed, exit.oom_of_host),
        (137, true, false)
    );
    assert!(executor.inspect(&id("oom")).await.unwrap().oom_killed);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_oom_kill_of_a_child_is_reported_until_the_next_start() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = standalone(&world.setup(&executor, "app:server").await);
    setup.resources.limits.memory_bytes = 32 << 20;
    setup.resources.swap_bytes = Some(0);
    let (id, mut events) = (id("parent"), executor.events());
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    let is_oom_killed = async || executor.inspect(&id).await.unwrap().oom_killed;
    assert!(!is_oom_killed().await);
    let greedy = ExecSpec {
        command: shell("exec tail /dev/zero"),
        ..ExecSpec::default()
    };
    let killed = within(executor.exec(&id, &greedy)).await.unwrap();
    assert_eq!(killed.exit_code, 137);
    while within(events.next()).await.unwrap() != (Event::OutOfMemory { id: id.clone() }) {}
    assert!(is_oom_killed().await);
    let exit = executor.stop(&id, Some(DEADLINE)).await.unwrap();
    assert_eq!((exit.code, exit.oom_killed), (3, false));
    assert!(is_oom_killed().await);
    executor.start(&id).await.unwrap();
    assert!(!is_oom_killed().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn volumes_keep_data_and_start_with_the_images() {
    let world = World::new().await;
    let executor = world.connect().await;
    world
        .push(
            "vol:1",
            &json!({ "Cmd": ["/bin/sh"], "Volumes": { "/data": {} } }),
        )
        .await;
    let plain = world.setup(&executor, "vol:1").await;
    let script = "cat /data/sub/seed; echo more >> /data/sub/seed";
    for name in ["anonymous1", "anonymous2"] {
        let (code, printed) = run_script(&executor, name, &plain, script).await;
        assert_eq!(
            (code, printed.as_str()),
            (0, "from the image\n"),
            "each has its own"
        );
    }
    let mut named = plain.clone();
    named.spec.mounts = vec![volume("kept", "/data")];
    let (_, first) = run_script(&executor, "named1", &named, script).await;
    let (_, second) = run_script(&executor, "named2", &named, script).await;
    assert_eq!(
        (first.as_str(), second.as_str()),
        ("from the image\n", "from the image\nmore\n")
    );
    let volumes = executor.volumes().await.unwrap();
    assert_eq!(volumes.len(), 3, "the anonymous ones are listed too");
    assert_eq!(
        read(volumes[2].mountpoint.join("sub/seed")),
        "from the image\nmore\nmore\n"
    );
}

/// A bind mount stands for an NFS share: both are mounted by the same call.
#[tokio::test(flavor = "multi_thread")]
async fn a_volume_with_options_is_mounted_while_containers_use_it() {
    let world = World::new().await;
    let executor = world.connect().await;
    world.push("vol:1", &json!({ "Cmd": ["/bin/sh"] })).await;
    let device = world.directory.path().join("share");
    std::fs::create_dir(&device).unwrap();
    let device_name = device.display().to_string();
    let options = [("type", "none"), ("o", "bind"), ("device", &device_name)];
    let options = options.map(|(name, value)| (name.to_owned(), value.to_owned()));
    let made = executor
        .create_volume("share", &Labels::new(), &options.into())
        .await
        .unwrap();
    let mut setup = world.setup(&executor, "vol:1").await;
    setup.spec.mounts = vec![volume("share", "/data")];
    let is_mounted = || {
        let mounts = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
        mounts.contains(&made.mountpoint.display().to_string())
    };
    let (code, _) = run_script(&executor, "writer", &setup, "echo kept > /data/file").await;
    assert_eq!((code, read(device.join("file"))), (0, "kept\n".to_owned()));
    assert!(!is_mounted(), "no container runs with it");
    executor.delete(&id("writer"), false).await.unwrap();
    executor.remove_volume("share").await.unwrap();
    assert_eq!(
        read(device.join("file")),
        "kept\n",
        "the device stays as it is"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn an_image_cannot_reach_files_of_the_host_through_the_agent() {
    let world = World::new().await;
    let executor = world.connect().await;
    let host = world.directory.path().join("host");
    std::fs::create_dir(&host).unwrap();
    std::fs::write(host.join("passwd"), "thief:x:0:0::/:/bin/sh\n").unwrap();
    let config = json!({ "Cmd": ["/bin/sh"], "Volumes": { "/data": {} } });
    let links = world.push_changed("links:1", &config, |root| {
        std::fs::remove_file(root.join("etc/passwd")).unwrap();
        symlink(host.join("passwd"), root.join("etc/passwd")).unwrap();
        std::fs::remove_dir_all(root.join("data")).unwrap();
        symlink(&host, root.join("data")).unwrap();
    });
    links.await;
    let mut setup = world.setup(&executor, "links:1").await;
    let (code, printed) = run_script(&executor, "links", &setup, "ls /data/").await;
    assert_eq!((code, printed.as_str()), (0, ""), "the volume starts empty");
    setup.spec.user = "thief".into();
    let error = executor.create(&id("thief"), &setup).await.unwrap_err();
    let text = "unable to find user thief: no matching entries in passwd file";
    assert_eq!(error.to_string(), text);
    let pipe = world.push_changed("pipe:1", &config, |root| {
        std::fs::remove_file(root.join("etc/passwd")).unwrap();
        mkfifo(&root.join("etc/passwd"), Mode::S_IRWXU).unwrap();
    });
    pipe.await;
    let setup = world.setup(&executor, "pipe:1").await;
    let created = within(executor.create(&id("pipe"), &setup)).await;
    let text = "read the container's /etc/passwd: not a regular file";
    assert_eq!(created.unwrap_err().to_string(), text);
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_started_together_on_a_new_volume_all_see_its_whole_content() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.mounts = vec![volume("fresh", "/bin")];
    // As many files as busybox has applets, so that copying them takes its time.
    let run = async |number: u32| {
        let name = format!("at-once-{number}");
        run_script(&executor, &name, &setup, "ls /bin | wc -l").await
    };
    let all = tokio::join!(run(1), run(2), run(3), run(4));
    let alone = run(5).await;
    assert_eq!(alone.0, 0);
    assert_eq!(
        all,
        (alone.clone(), alone.clone(), alone.clone(), alone.clone())
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn init_reaps_orphans_and_forwards_signals() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.spec.init = Some(true);
    // An orphan that ends is reaped: no process is left in state Z.
    // The binary is the host's, and other containers run it too: it must not be writable.
    let script = "cat /proc/1/comm; for file in /sbin/docker-init /proc/1/exe; do \
         (echo x > $file) 2>/dev/null && echo $file is writable; done; (sleep 0.1 & echo $! > /tmp/orphan); \
         while [ -e /proc/$(cat /tmp/orphan) ]; do :; done; echo collected; exit 7";
    let (code, printed) = run_script(&executor, "init", &setup, script).await;
    assert_eq!((code, printed.as_str()), (7, "docker-init\ncollected\n"));
    executor.create(&id("signalled"), &setup).await.unwrap();
    executor.start(&id("signalled")).await.unwrap();
    wait_for_line(&executor, &id("signalled"), "ready").await;
    let exit = within(executor.stop(&id("signalled"), None)).await.unwrap();
    assert_eq!(exit.code, 3, "the signal reached the command");
    setup.spec.args = vec!["nosuch".into()];
    executor.create(&id("missing"), &setup).await.unwrap();
    executor.start(&id("missing")).await.unwrap();
    let exit = within(executor.wait(&id("missing"))).await.unwrap();
    assert_eq!(exit.code, 127);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_creation_leaves_nothing() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let good = &setup.spec;
    let with_mounts = |mounts| ContainerSpec {
        mounts,
        ..good.clone()
    };
    let missing = world.directory.path().join("nosuch");
    for (spec, text) in [
        (
            with_mounts(vec![volume("fresh", "/v"), bind(&missing, "/x", false)]),
            format!(
                "invalid mount config for type \"bind\": bind source path does not exist: {}",
                missing.display()
            ),
        ),
        (
            with_mounts(vec![volume("fresh", "/v"), volume("fresh", "/v/")]),
            "Duplicate mount point: /v".to_owned(),
        ),
        (
            ContainerSpec {
                user: "nobody".into(),
                ..good.clone()
            },
            "unable to find user nobody: no matching entries in passwd file".to_owned(),
        ),
        (
            ContainerSpec {
                capability_add: vec!["NOPE".into()],
                ..good.clone()
            },
            "invalid CapAdd or CapDrop: unknown capability: \"NOPE\"".to_owned(),
        ),
        (
            ContainerSpec {
                stop_signal: "SIGNOPE".into(),
                ..good.clone()
            },
            "Invalid signal: SIGNOPE".to_owned(),
        ),
    ] {
        let created = executor.create(&id("bad"), &with(&setup, spec)).await;
        let error = created.unwrap_err();
        assert_eq!(error.to_string(), text);
        let directories = std::fs::read_dir(world.config().state_dir.join("containers")).unwrap();
        assert_eq!(directories.count(), 0, "{text}");
        assert_eq!(executor.volumes().await.unwrap(), [], "{text}");
    }
    // The name is free: neither a snapshot nor a container is in the way.
    executor.create(&id("bad"), &setup).await.unwrap();
    executor.delete(&id("bad"), false).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn commands_have_their_own_user_input_and_big_output() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let id = id("commands");
    executor.create(&id, &setup).await.unwrap();
    executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    let command = |script: &str| ExecSpec {
        command: ["/bin/sh", "-c", script].map(str::to_owned).into(),
        ..ExecSpec::default()
    };
    let as_user = ExecSpec {
        user: Some("web".into()),
        workdir: Some("/data".into()),
        env: vec!["A=b".into()],
        ..command("id -u; id -G; pwd; echo $A; grep CapEff /proc/self/status")
    };
    let output = within(executor.exec(&id, &as_user)).await.unwrap();
    let text = String::from_utf8(output.stdout).unwrap();
    assert_eq!(text, "33\n44 55\n/data\nb\nCapEff:\t0000000000000000\n");
    let big = within(executor.exec(&id, &command("head -c 3000000 /dev/zero")))
        .await
        .unwrap();
    assert_eq!((big.exit_code, big.stdout.len()), (0, 3_000_000));
    let terminal = ExecSpec {
        tty: true,
        ..command("tty >/dev/null && echo on a terminal")
    };
    let output = within(executor.exec(&id, &terminal)).await.unwrap();
    assert_eq!(
        String::from_utf8(output.stdout).unwrap(),
        "on a terminal\r\n"
    );
    let cat = ExecSpec {
        stdin: true,
        ..command("cat; echo end")
    };
    let stream = executor.exec_stream(&id, &cat).await.unwrap();
    let input = stream.stdin.unwrap();
    input.send("typed\n".into()).await.unwrap();
    drop(input);
    let chunks: Vec<_> = within(stream.output.collect()).await;
    let text: Vec<u8> = chunks
        .iter()
        .flat_map(|(_, bytes)| bytes.to_vec())
        .collect();
    assert_eq!(String::from_utf8(text).unwrap(), "typed\nend\n");
    assert_eq!(within(stream.exit_code).await.unwrap().unwrap(), 0);
    let left = std::fs::read_dir(world.config().run_dir.join("exec"))
        .unwrap()
        .count();
    assert_eq!(left, 0, "no pipe is left");
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_complete_rotated_and_followed() {
    let world = World::new().await;
    let config = ContainerdConfig {
        log: LogRotation {
            max_size_bytes: Some(20_000),
            max_files: 3,
        },
        ..world.config()
    };
    let executor = ContainerdExecutor::connect(config).await.unwrap();
    let setup = world.setup(&executor, "app:server").await;
    let roomy = ContainerSetup {
        log: Some(LogRotation::default()),
        ..setup.clone()
    };
    let script = "i=0; while [ $i -lt 20000 ]; do echo line $i; i=$((i+1)); done; printf tail";
    let (_, printed) = run_script(&executor, "complete", &roomy, script).await;
    let expected = crate::support::numbered("line ", 20_000);
    assert!(printed == expected + "tail", "{} bytes", printed.len());
    let directory = world.config().state_dir.join("containers/rotated");
    let (_, printed) = run_script(&executor, "rotated", &setup, script).await;
    assert!(printed.ends_with("line 19999\ntail"), "the newest are kept");
    for suffix in ["", ".1", ".2"] {
        let file = std::fs::symlink_metadata(directory.join(format!("rotated-json.log{suffix}")));
        let file = file.unwrap();
        assert!(file.is_file() && file.len() <= 20_000, "{suffix}");
    }
    assert!(!directory.join("rotated-json.log.3").exists());
    let shown = executor.inspect(&id("rotated")).await.unwrap().log_path;
    assert_eq!(shown, Some(directory.join("rotated-json.log")));
    assert_eq!(read(directory.join("json.log")), read(shown.unwrap()));
    let mut on_terminal = setup;
    on_terminal.spec.tty = true;
    let (_, printed) = run_script(&executor, "tty", &on_terminal, "tty >&2 && echo $TERM").await;
    assert_eq!(printed, "/dev/pts/0\r\nxterm\r\n");
    let query = LogQuery {
        tail: Some(1),
        ..LogQuery::default()
    };
    let last: Vec<_> = executor
        .logs(&id("complete"), &query)
        .await
        .unwrap()
        .collect()
        .await;
    assert_eq!(last.len(), 1);
    assert_eq!(last[0].as_ref().unwrap().text, "tail");
    assert_eq!(output(&executor, &id("tty")).await.len(), 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn containers_are_listed_however_long_their_specifications_are() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    // containerd keeps it twice, in the runtime's specification and in the executor's record, and
    // sends messages of up to 16 MiB.
    setup.spec.env = vec![format!("LONG={}", "x".repeat(5 << 20))];
    for name in ["one", "two"] {
        executor.create(&id(name), &setup).await.unwrap();
    }
    drop(executor);
    let executor = world.connect().await;
    assert_eq!(executor.list().await.unwrap().len(), 2);
}
