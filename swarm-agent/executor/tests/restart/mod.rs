//! Containers go on while the agent or containerd does not, and nothing that happened is forgotten.

mod lost_replies;
mod outside_changes;
mod power_cut;

use futures::StreamExt;
use nix::mount::{MsFlags, mount};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use swarm_agent_executor::{
    ContainerSetup, ContainerdExecutor, Error, Event, Executor, ImageStore, LogQuery, LogRotation,
    PullRequest, SIGKILL, SIGTERM, Status,
};
use swarm_model::types::{BindMount, Mount, MountKind};

use crate::support::{DEADLINE, World, id, output, read, shell, wait_for_line, within};

#[tokio::test(flavor = "multi_thread")]
async fn a_new_agent_finds_running_and_ended_containers_and_every_line() {
    let world = World::new().await;
    let first = world.connect().await;
    let setup = world.setup(&first, "app:server").await;
    let script = |text: &str| {
        let mut setup: ContainerSetup = setup.clone();
        setup.spec.args = shell(text);
        setup.spec.labels = [("com.docker.swarm.task.id".to_owned(), "t1".to_owned())].into();
        setup
    };
    // It prints and ends when a file appears, while no agent watches.
    let go = world.directory.path().join("go");
    let status = nix::unistd::mkfifo(&go, nix::sys::stat::Mode::S_IRWXU);
    status.unwrap();
    let mut ends = script(
        "echo ready; cat /go; i=0; while [ $i -lt 5000 ]; do echo $i; i=$((i+1)); done; echo bye >&2; exit 9",
    );
    ends.spec.mounts = vec![Mount {
        target: "/go".into(),
        read_only: false,
        kind: MountKind::Bind(BindMount {
            source: go.display().to_string(),
            ..BindMount::default()
        }),
    }];
    for (name, setup) in [("stays", &setup), ("ends", &ends)] {
        first.create(&id(name), setup).await.unwrap();
        first.start(&id(name)).await.unwrap();
        wait_for_line(&first, &id(name), "ready").await;
    }
    first.create(&id("waits"), &setup).await.unwrap();
    let before = first.inspect(&id("stays")).await.unwrap();
    let Status::Running { pid, .. } = first.inspect(&id("ends")).await.unwrap().status else {
        panic!("it runs");
    };
    drop(first);
    let process = std::fs::File::open(format!("/proc/{pid}")).unwrap();
    std::fs::write(&go, "go\n").unwrap();
    let gone = tokio::task::spawn_blocking(move || wait_gone(&process, pid));
    within(gone).await.unwrap();

    let second = world.connect().await;
    let listed = second.list().await.unwrap();
    let names: Vec<&str> = listed
        .iter()
        .map(|container| container.id.as_str())
        .collect();
    assert_eq!(names, ["ends", "stays", "waits"]);
    assert_eq!(
        listed[1], before,
        "nothing about the running one has changed"
    );
    assert_eq!(listed[2].status, Status::Created);
    assert!(matches!(&listed[0].status, Status::Exited { exit, .. } if exit.code == 9));
    assert_eq!(listed[0].spec.labels["com.docker.swarm.task.id"], "t1");
    assert_eq!(within(second.wait(&id("ends"))).await.unwrap().code, 9);
    let printed = output(&second, &id("ends")).await;
    let numbers = crate::support::numbered("", 5000);
    assert_eq!(printed["stdout"], format!("ready\ngo\n{numbers}"));
    assert_eq!(printed["stderr"], "bye\n");
    let stays = id("stays");
    let waiting = second.wait(&stays);
    let stopping = async { second.kill(&stays, SIGTERM).await.unwrap() };
    let (exit, ()) = within(async { tokio::join!(waiting, stopping) }).await;
    assert_eq!(exit.unwrap().code, 3);
}

/// Blocks until the process is gone; the shim, its parent, collects it at once.
fn wait_gone(_directory: &std::fs::File, pid: u32) {
    let pid = Pid::from_raw(i32::try_from(pid).unwrap());
    while kill(pid, None).is_ok() {
        std::thread::yield_now();
    }
}

/// The shim is started as containerd does it, and no process connects to it afterwards.
#[tokio::test(flavor = "multi_thread")]
async fn a_shim_that_an_interrupted_start_left_behind_is_ended() {
    let world = World::new().await;
    let directory = tempfile::tempdir().unwrap();
    let (bundle, socket) = (directory.path(), world.socket().display().to_string());
    std::fs::write(bundle.join("config.json"), "{}").unwrap();
    std::fs::write(bundle.join("log"), "").unwrap();
    let started = std::process::Command::new("containerd-shim-runc-v2")
        .args([
            "-namespace",
            &world.config().namespace,
            "-address",
            &socket,
            "-id",
            "cut",
            "start",
        ])
        .env("TTRPC_ADDRESS", format!("{socket}.ttrpc"))
        .current_dir(bundle)
        .output()
        .unwrap();
    assert!(started.status.success(), "{started:?}");
    // Release 1 prints the address, release 2 a JSON object with it.
    let printed = String::from_utf8(started.stdout).unwrap();
    let address = printed.split_once("unix://").unwrap().1;
    let address = address.split(['"', '\n']).next().unwrap();
    let shim = tokio::net::UnixStream::connect(address).await.unwrap();
    std::fs::remove_file(address).unwrap();
    drop(directory);
    world.connect().await;
    within(shim.readable()).await.unwrap(); // its end closes the connection
}

/// An agent may be ended at any moment of a start. What containerd cleans up then is not the
/// container's end.
#[tokio::test(flavor = "multi_thread")]
async fn a_start_that_was_interrupted_is_repeated_by_the_next_agent() {
    let world = World::new().await;
    let first = world.connect().await;
    let setup = world.setup(&first, "app:server").await;
    drop(first);
    for milliseconds in [2, 5, 10, 15, 20, 30, 40, 60, 80] {
        let name = id(&format!("cut{milliseconds}"));
        // With a runtime of its own, because a start goes on when its caller is dropped.
        tokio::task::block_in_place(|| {
            tokio::runtime::Runtime::new().unwrap().block_on(async {
                let agent = world.connect().await;
                agent.create(&name, &setup).await.unwrap();
                let until = std::time::Duration::from_millis(milliseconds);
                let _cut = tokio::time::timeout(until, agent.start(&name)).await;
            });
        });
        let next = world.connect().await;
        let started = within(next.start(&name)).await;
        assert!(started.is_ok(), "after {milliseconds} ms: {started:?}");
        wait_for_line(&next, &name, "ready").await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_of_containerd_is_survived() {
    let mut world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let id = id("survives");
    executor.create(&id, &setup).await.unwrap();
    let pid = executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    let mut events = executor.events();
    world.stop_containerd();
    let error = executor.list().await.unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
    let text = error.to_string();
    let socket = world.socket();
    assert!(text.starts_with(&format!(
        "cannot connect to containerd at {}: ",
        socket.display()
    )));
    for ended in [
        within(executor.stop(&id, None)).await.map(drop),
        within(executor.delete(&id, true)).await,
    ] {
        assert!(matches!(ended, Err(Error::Unreachable { .. })), "{ended:?}");
    }
    let waiting = executor.wait(&id);
    tokio::pin!(waiting);
    assert!(futures::poll!(waiting.as_mut()).is_pending());
    world.start_containerd();
    while within(events.next()).await.unwrap() != Event::Resynced {}
    let status = executor.inspect(&id).await.unwrap().status;
    assert!(matches!(status, Status::Running { pid: now, .. } if now == pid));
    executor.kill(&id, SIGTERM).await.unwrap();
    let mut events =
        events.filter(|event| std::future::ready(!matches!(event, Event::Signalled { .. })));
    let exited = within(events.next()).await.unwrap();
    assert!(
        matches!(&exited, Event::Exited { exit, .. } if exit.code == 3),
        "{exited:?}"
    );
    let exit = within(executor.wait(&id)).await.unwrap();
    assert_eq!(exit.code, 3);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_whose_shim_was_killed_is_reported_as_ended() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let id = id("orphan");
    executor.create(&id, &setup).await.unwrap();
    let pid = executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    // The shim ends while a signal is on its way, as it does when the container is just exiting.
    let shim = parent(pid);
    kill(shim, Signal::SIGSTOP).unwrap();
    let end_of_shim = async {
        for _ in 0..5 {
            executor.runtime().await.unwrap();
        }
        kill(shim, Signal::SIGKILL).unwrap();
    };
    let (signalled, ()) = tokio::join!(within(executor.kill(&id, SIGKILL)), end_of_shim);
    assert!(
        matches!(signalled, Ok(()) | Err(Error::NotRunning { .. })),
        "{signalled:?}"
    );
    let ended = within(executor.wait(&id)).await;
    match ended {
        Ok(exit) => assert_ne!(exit.code, 0),
        Err(error) => assert!(matches!(error, Error::ExitUnknown { .. }), "{error:?}"),
    }
    let query = LogQuery {
        follow: true,
        ..LogQuery::default()
    };
    let lines: Vec<_> = within(executor.logs(&id, &query).await.unwrap().collect()).await;
    assert_eq!(lines.len(), 1, "following a lost container ends");
    executor.delete(&id, true).await.unwrap();
    assert_eq!(executor.list().await.unwrap(), []);
}

/// The log shim of an earlier release writes and rotates `json.log`, and nothing links to that.
#[tokio::test(flavor = "multi_thread")]
async fn the_log_of_an_earlier_release_gets_dockers_name_while_it_is_written() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.log = Some(LogRotation {
        max_size_bytes: Some(100),
        max_files: 3,
    });
    setup.spec.args = shell("trap 'echo last; exit' TERM; echo ready; sleep 1000 & wait");
    let id = id("old");
    executor.create(&id, &setup).await.unwrap();
    let directory = world.config().state_dir.join("containers/old");
    std::fs::write(directory.join("json.log"), "").unwrap();
    executor.start(&id).await.unwrap();
    wait_for_line(&executor, &id, "ready").await;
    drop(executor);
    let public = directory.join("old-json.log");
    std::fs::remove_file(&public).unwrap();

    let executor = world.connect().await;
    assert!(read(&public).contains("ready"));
    executor.stop(&id, Some(DEADLINE)).await.unwrap();
    assert!(read(directory.join("json.log.1")).contains("ready"));
    assert!(read(&public).contains("last"));
    assert_eq!(executor.inspect(&id).await.unwrap().log_path, Some(public));
    assert_eq!(output(&executor, &id).await["stdout"], "ready\nlast\n");
}

/// containerd loses a task when its own files are lost: the shim and the processes live on.
#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_containerd_lost_is_killed_before_it_is_reported_as_ended() {
    let mut world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    let (stopped, deleted) = (id("stopped"), id("deleted"));
    let mut pids = Vec::new();
    for id in [&stopped, &deleted] {
        executor.create(id, &setup).await.unwrap();
        pids.push(executor.start(id).await.unwrap());
        wait_for_line(&executor, id, "ready").await;
    }
    drop(executor);
    let shims: Vec<Pid> = pids.iter().map(|pid| parent(*pid)).collect();
    world.stop_containerd();
    for id in [&stopped, &deleted] {
        world.forget_task(id);
    }
    world.start_containerd();
    let executor = world.connect().await;
    let ended = within(executor.stop(&stopped, None)).await;
    assert!(
        matches!(ended, Ok(_) | Err(Error::ExitUnknown { .. })),
        "{ended:?}"
    );
    within(executor.delete(&deleted, true)).await.unwrap();
    for (pid, shim) in pids.into_iter().zip(shims) {
        assert!(!runs(pid), "process {pid} outlives its container");
        kill(shim, Signal::SIGKILL).unwrap();
    }
    executor.delete(&stopped, false).await.unwrap();
}

/// Whether a process runs: one that its parent has not collected yet does not.
fn runs(pid: u32) -> bool {
    std::fs::read_to_string(format!("/proc/{pid}/stat")).is_ok_and(|stat| !stat.contains(") Z "))
}

/// The shim of a container's process.
fn parent(pid: u32) -> Pid {
    let stat = read(format!("/proc/{pid}/stat"));
    // Name, state, parent; the name is in brackets and may contain anything.
    let after_name = stat.rsplit(") ").next().unwrap();
    Pid::from_raw(after_name.split(' ').nth(1).unwrap().parse().unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn leftovers_of_an_interrupted_agent_are_swept() {
    let world = World::new().await;
    let executor = world.connect().await;
    let setup = world.setup(&executor, "app:server").await;
    executor.create(&id("kept"), &setup).await.unwrap();
    drop(executor);
    let config = world.config();
    let directory = config.state_dir.join("containers/leftover");
    std::fs::create_dir_all(directory.join("volumes/0")).unwrap();
    let marker = config.state_dir.join("containers/.transient-leftover");
    std::fs::write(&marker, "").unwrap();
    let scratch = directory.join("scratch");
    std::fs::create_dir(&scratch).unwrap();
    mount(
        Some("image"),
        &scratch,
        Some("tmpfs"),
        MsFlags::empty(),
        None::<&str>,
    )
    .unwrap();
    let pipes = config.run_dir.join("exec/exec-1");
    std::fs::create_dir_all(&pipes).unwrap();
    let executor = world.connect().await;
    assert!(!directory.exists() && !marker.exists() && !pipes.exists());
    assert_eq!(executor.list().await.unwrap().len(), 1);
    executor.start(&id("kept")).await.unwrap();
    // The same while the agent runs: containerd was restarted in the middle of a creation or a
    // deletion.
    let half = id("half");
    std::fs::create_dir_all(config.state_dir.join("containers/half")).unwrap();
    executor.create(&half, &setup).await.unwrap();
    executor.delete(&half, false).await.unwrap();
    let directory = config.state_dir.join("containers/half");
    std::fs::create_dir_all(&directory).unwrap();
    let again = executor.delete(&half, false).await;
    assert!(matches!(again, Err(Error::NoSuchContainer { .. })));
    assert!(!directory.exists());
}

#[tokio::test]
async fn without_containerd_the_error_names_the_socket() {
    let directory = tempfile::tempdir().unwrap();
    let socket = directory.path().join("none.sock");
    let config = swarm_agent_executor::ContainerdConfig::new(
        &socket,
        "swx-none",
        directory.path().join("state"),
        directory.path().join("run"),
    );
    let error = ContainerdExecutor::connect(config).await.unwrap_err();
    let expected = format!(
        "cannot connect to containerd at {}: No such file or directory (os error 2)",
        socket.display()
    );
    assert_eq!(error.to_string(), expected);
    let fake = swarm_fake_executor::FakeExecutor::default();
    let request = PullRequest {
        image: "nosuch:1".into(),
        auth: None,
    };
    let error = fake.pull(&request).await.unwrap_err();
    assert_eq!(error.to_string(), "No such image: nosuch:1");
}
