//! What users say about the rights of a container and about its mounts, as the container meets it.

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use serde_json::json;
use swarm_agent_executor::Executor as _;
use swarm_model::types::{
    BindMount, ContainerSpec, Labels, Mount, MountKind, Privileges, ReadOnlyBelow, SeccompMode,
    SelinuxLabel, TmpfsMount, VolumeMount,
};

use super::with;
use crate::support::{World, id, run_script};

#[tokio::test(flavor = "multi_thread")]
async fn privileges_limit_what_a_container_may_do() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    // Of all system calls, only those that make directories fail.
    let profile = json!({
        "defaultAction": "SCMP_ACT_ALLOW",
        "syscalls": [{ "names": ["mkdir", "mkdirat"], "action": "SCMP_ACT_ERRNO" }],
    });
    let custom = Privileges {
        seccomp: SeccompMode::Custom,
        seccomp_profile: profile.to_string().into_bytes().into(),
        ..Privileges::default()
    };
    let unconfined = Privileges {
        no_new_privileges: true,
        seccomp: SeccompMode::Unconfined,
        // Without SELinux it has no effect.
        selinux_label: SelinuxLabel {
            kind: "container_t".to_owned(),
            ..SelinuxLabel::default()
        },
        ..Privileges::default()
    };
    let script = "grep -E 'NoNewPrivs|Seccomp:' /proc/self/status | tr -d '\\t\\n'; \
                  mkdir /tmp/made 2>/dev/null && echo ' makes directories' || echo ' makes none'";
    for (name, privileges, expected) in [
        (
            "default",
            Privileges::default(),
            "NoNewPrivs:0Seccomp:2 makes directories\n",
        ),
        (
            "unconfined",
            unconfined,
            "NoNewPrivs:1Seccomp:0 makes directories\n",
        ),
        ("custom", custom, "NoNewPrivs:0Seccomp:2 makes none\n"),
    ] {
        let spec = ContainerSpec {
            privileges,
            ..setup.spec.clone()
        };
        let (_, printed) = run_script(&executor, name, &with(&setup, spec), script).await;
        assert_eq!(printed, expected, "{name}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn mounts_have_the_parts_and_options_of_the_user() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    // A directory with another file system below it.
    let source = world.directory.path().join("source");
    let below = source.join("below");
    std::fs::create_dir_all(&below).unwrap();
    let none: Option<&str> = None;
    mount(none, &below, Some("tmpfs"), MsFlags::empty(), none).unwrap();
    std::fs::write(below.join("file"), "").unwrap();
    let bind = |target: &str, change: &dyn Fn(&mut BindMount)| {
        let mut bind = BindMount {
            source: source.display().to_string(),
            ..BindMount::default()
        };
        change(&mut bind);
        Mount {
            target: target.to_owned(),
            read_only: true,
            kind: MountKind::Bind(bind),
        }
    };
    let made = world.directory.path().join("made/by/the/mount");
    let volume = executor
        .create_volume("data", &Labels::new(), &Labels::new())
        .await
        .unwrap();
    std::fs::create_dir_all(volume.mountpoint.join("a/b")).unwrap();
    std::fs::write(volume.mountpoint.join("a/b/part"), "").unwrap();
    // For the container, the root of the volume is the root of everything.
    std::os::unix::fs::symlink("/a/b", volume.mountpoint.join("link")).unwrap();
    let part = |target: &str, subpath: &str| Mount {
        target: target.to_owned(),
        read_only: false,
        kind: MountKind::Volume(VolumeMount {
            source: "data".to_owned(),
            subpath: subpath.to_owned(),
            ..VolumeMount::default()
        }),
    };
    let memory = TmpfsMount {
        exec: true,
        ..TmpfsMount::default()
    };
    let mounts = vec![
        bind("/recursive", &|_| {}),
        bind("/writable", &|bind| {
            bind.read_only_below = ReadOnlyBelow::Never;
        }),
        bind("/alone", &|bind| bind.non_recursive = true),
        bind("/made", &|bind| {
            bind.source = made.display().to_string();
            bind.create_source = true;
        }),
        part("/part", "a/b"),
        part("/linked", "link"),
        Mount {
            target: "/programs".to_owned(),
            read_only: false,
            kind: MountKind::Tmpfs(memory),
        },
    ];
    let spec = |mounts| ContainerSpec {
        mounts,
        ..setup.spec.clone()
    };
    let script = "for place in /recursive /writable /alone; do \
         ls $place/below; (echo x > $place/below/new) 2>/dev/null && echo $place is writable below; done; \
         ls -d /made; ls /part /linked; cp /bin/busybox /programs/echo; /programs/echo runs";
    let setup_with = |mounts| with(&setup, spec(mounts));
    let (_, printed) = run_script(&executor, "mounts", &setup_with(mounts), script).await;
    umount2(&below, MntFlags::MNT_DETACH).unwrap();
    let expected =
        "file\nfile\n/writable is writable below\n/made\n/linked:\npart\n\n/part:\npart\nruns\n";
    assert_eq!(printed, expected);
    assert!(made.is_dir());

    let missing = setup_with(vec![part("/part", "nosuch")]);
    let error = executor.create(&id("missing"), &missing).await.unwrap_err();
    assert!(error.to_string().contains("nosuch"), "{error}");
    executor.delete(&id("mounts"), true).await.unwrap();
    // The parts were mounted for the container alone, and the volume is whole.
    let mounted = std::fs::read_to_string("/proc/self/mountinfo").unwrap();
    let run_dir = world.config().run_dir.join("files");
    assert!(
        !mounted.contains(&run_dir.display().to_string()),
        "{mounted}"
    );
    assert!(volume.mountpoint.join("a/b/part").exists());
}
