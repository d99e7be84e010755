//! Secrets and configs: files that a container sees and that are never on a disk.

use std::os::unix::fs::symlink;

use serde_json::json;
use swarm_agent_executor::{ContainerFile, Executor, SIGTERM};

use crate::support::{World, id, read, run_script, shell, wait_for_line, within};

fn file(target: &str, text: &str, mode: u32) -> ContainerFile {
    ContainerFile {
        target: target.to_owned(),
        data: text.as_bytes().to_vec().into(),
        uid: 33,
        gid: 44,
        mode,
    }
}

/// Mounts below a directory, by their type.
fn mounts(directory: &std::path::Path) -> Vec<String> {
    let below = format!("{}/", directory.display());
    let table = read("/proc/self/mountinfo");
    let ours = table.lines().filter(|line| line.contains(&below));
    let kind = |line: &str| {
        line.split(" - ")
            .nth(1)?
            .split(' ')
            .next()
            .map(str::to_owned)
    };
    ours.filter_map(kind).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_reads_its_secrets_and_nothing_of_them_stays() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.files = vec![
        file("/run/secrets/key", "geheim", 0o400),
        file("/etc/app/app.conf", "a=b", 0o444),
        file("/start", "#!/bin/sh\necho started\n", 0o555),
    ];
    let script = "stat -c '%a %u:%g %n' /run/secrets/key /etc/app/app.conf; cat /run/secrets/key; echo; \
         (echo x > /run/secrets/key) 2>/dev/null || echo read-only; grep -c ' /run/secrets/key .* - tmpfs ' \
         /proc/self/mountinfo; /start; trap 'exit 0' TERM; echo ready; while :; do sleep 100 & wait $!; done";
    setup.spec.args = shell(script);
    let name = id("secrets");
    executor.create(&name, &setup).await.unwrap();
    executor.start(&name).await.unwrap();
    wait_for_line(&executor, &name, "ready").await;
    let files = world.config().run_dir.join("files");
    assert_eq!(mounts(&files), ["tmpfs"]);
    // Neither containerd nor the agent's own directory has the content.
    let known = format!("{:?}", executor.inspect(&name).await.unwrap());
    assert!(!known.contains("geheim"), "{known}");
    assert!(!holds(world.directory.path(), &files, b"geheim"));
    within(executor.stop(&name, None)).await.unwrap();
    assert_eq!(mounts(&files), [""; 0]);
    assert_eq!(std::fs::read_dir(&files).unwrap().count(), 0);
    let printed = crate::support::output(&executor, &name).await;
    let expected = "400 33:44 /run/secrets/key\n444 33:44 /etc/app/app.conf\ngeheim\nread-only\n1\nstarted\nready\n";
    assert_eq!(printed["stdout"], expected);
}

/// The executor deletes the task, waits for the log shim, and then removes the secrets. The test
/// stands in for a shim that is slow to end.
#[tokio::test(flavor = "multi_thread")]
async fn an_end_is_not_reported_while_another_call_still_removes_the_secrets() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:server").await;
    setup.files = vec![file("/run/secrets/key", "geheim", 0o400)];
    let name = id("slow");
    executor.create(&name, &setup).await.unwrap();
    executor.start(&name).await.unwrap();
    wait_for_line(&executor, &name, "ready").await;
    let run_dir = world.config().run_dir;
    let socket = run_dir.join("streams/slow/output.sock");
    std::fs::remove_file(&socket).unwrap();
    let shim = tokio::net::UnixListener::bind(&socket).unwrap();
    executor.kill(&name, SIGTERM).await.unwrap();
    let (connection, _) = within(shim.accept()).await.unwrap();
    let left_after_wait = async {
        within(executor.wait(&name)).await.unwrap();
        mounts(&run_dir.join("files"))
    };
    // Makes more calls to containerd than `wait` does.
    let end_of_shim = async {
        for _ in 0..5 {
            executor.inspect(&name).await.unwrap();
        }
        drop(connection);
    };
    assert_eq!(tokio::join!(left_after_wait, end_of_shim).0, [""; 0]);
}

/// Whether a file below a directory has these bytes. Leaves out what is in memory, and the log,
/// which has what the container printed.
fn holds(directory: &std::path::Path, memory: &std::path::Path, bytes: &[u8]) -> bool {
    let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
    entries.into_iter().any(|entry| {
        let path = entry.path();
        let Ok(kind) = entry.file_type() else {
            return false;
        };
        if path == memory || path.to_string_lossy().ends_with("-json.log") {
            return false;
        }
        if kind.is_dir() {
            return holds(&path, memory, bytes);
        }
        let has = |content: Vec<u8>| content.windows(bytes.len()).any(|window| window == bytes);
        kind.is_file() && std::fs::read(&path).is_ok_and(has)
    })
}

/// The image's links decide where the file is for the container, and never where it is on the host.
#[tokio::test(flavor = "multi_thread")]
async fn links_in_an_image_do_not_lead_a_secret_to_the_host() {
    let world = World::new().await;
    let executor = world.connect().await;
    let host = world.directory.path().join("host");
    std::fs::create_dir(&host).unwrap();
    let config = json!({ "Cmd": ["/bin/sh"] });
    let links = world.push_changed("links:1", &config, |root| {
        std::fs::create_dir_all(root.join("run")).unwrap();
        symlink(&host, root.join("run/secrets")).unwrap();
    });
    links.await;
    let mut setup = world.setup(&executor, "links:1").await;
    setup.files = vec![file("/run/secrets/key", "geheim", 0o444)];
    let (code, printed) = run_script(&executor, "links", &setup, "cat /run/secrets/key").await;
    assert_eq!((code, printed.as_str()), (0, "geheim"));
    assert_eq!(std::fs::read_dir(&host).unwrap().count(), 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_container_that_does_not_start_leaves_no_secrets() {
    let world = World::new().await;
    let executor = world.connect().await;
    let mut setup = world.setup(&executor, "app:broken").await;
    setup.files = vec![file("/run/secrets/key", "geheim", 0o444)];
    let files = world.config().run_dir.join("files");
    executor.create(&id("broken"), &setup).await.unwrap();
    executor.start(&id("broken")).await.unwrap_err();
    assert_eq!(mounts(&files), [""; 0]);
    executor.create(&id("removed"), &setup).await.unwrap();
    assert_eq!(mounts(&files), ["tmpfs"]);
    executor.delete(&id("removed"), true).await.unwrap();
    assert_eq!(mounts(&files), [""; 0]);
}
