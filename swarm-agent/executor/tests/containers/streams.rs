//! stdin, output and terminal of a standalone container, and its files while it does not run.

use bytes::Bytes;
use swarm_agent_executor::{AttachSpec, Attachment, ContainerId};
use swarm_model::standalone::runtime::RuntimeOptions;
use swarm_model::types::LogDriver;

use super::transfer::{archive, archive_of, entries, unpack};
use super::*;
use crate::support::{received, standalone};

const ALL: AttachSpec = AttachSpec {
    logs: false,
    stream: true,
    stdin: true,
};

async fn create(
    executor: &dyn Executor,
    name: &str,
    base: &ContainerSetup,
    script: &str,
    change: impl FnOnce(&mut ContainerSetup),
) -> ContainerId {
    let mut setup = standalone(base);
    setup.spec.args = shell(script);
    change(&mut setup);
    executor.create(&id(name), &setup).await.unwrap();
    id(name)
}

async fn send(client: &Attachment, text: &'static str) {
    let stdin = client.stdin.as_ref().unwrap();
    within(stdin.send(Bytes::from(text))).await.unwrap();
}

/// Reads as many bytes as `expected` has.
async fn expect(client: &mut Attachment, expected: &str) {
    let mut got = Vec::new();
    while got.len() < expected.len() {
        got.extend(within(client.output.next()).await.expect("more output").1);
    }
    assert_eq!(String::from_utf8_lossy(&got), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn clients_get_every_byte_however_slow_they_are() {
    let world = World::new().await;
    let executor = world.connect().await;
    let base = world.setup(&executor, "app:server").await;
    let data = std::fs::read(swarm_testkit::lab::find_binary("busybox").unwrap()).unwrap();
    let cat = create(&executor, "cat", &base, "cat; echo -n after >&2", |setup| {
        setup.spec.open_stdin = true;
        setup.standalone = Some(RuntimeOptions {
            stdin_once: true,
            ..RuntimeOptions::default()
        });
        setup.log_driver = Some(LogDriver {
            name: "none".to_owned(),
            ..LogDriver::default()
        });
    })
    .await;
    let first = executor.attach(&cat, ALL).await.unwrap();
    let second = executor.attach(&cat, ALL).await.unwrap();
    assert!(first.closes_stdin);
    let sending = async {
        let stdin = first.stdin.unwrap();
        for chunk in data.chunks(30_000) {
            stdin.send(Bytes::copy_from_slice(chunk)).await.unwrap();
        }
    };
    let outputs = (received(first.output), received(second.output));
    let ((), started, one, other) =
        tokio::join!(sending, executor.start(&cat), outputs.0, outputs.1);
    started.unwrap();
    let expected = [data.clone(), b"after".to_vec()];
    assert!(one == expected && other == expected, "the output differs");

    // More than the agent reads ahead, and a client that reads only after the exit.
    for (name, tty, stdin) in [
        ("late", false, false),
        ("late-i", false, true),
        ("late-t", true, false),
    ] {
        let late = create(
            &executor,
            name,
            &base,
            "head -c 100000 /dev/zero",
            |setup| {
                (setup.spec.tty, setup.spec.open_stdin) = (tty, stdin);
            },
        )
        .await;
        let client = executor.attach(&late, ALL).await.unwrap();
        executor.start(&late).await.unwrap();
        within(executor.wait(&late)).await.unwrap();
        let [stdout, _] = received(client.output).await;
        assert_eq!(stdout.len(), 100_000, "{name}");
        assert_eq!(
            output(&executor, &late).await["stdout"].len(),
            100_000,
            "{name}"
        );
    }

    let endless = create(&executor, "endless", &base, "echo ready; yes", |_| {}).await;
    let stalled = executor.attach(&endless, ALL).await.unwrap();
    executor.start(&endless).await.unwrap();
    wait_for_line(&executor, &endless, "ready").await;
    within(executor.delete(&endless, true)).await.unwrap();
    let [stdout, _] = received(stalled.output).await;
    assert!(
        stdout.len() < 2 << 20,
        "the container has waited for its client"
    );
    let streams = std::fs::read_dir(world.config().run_dir.join("streams"));
    assert_eq!(streams.unwrap().count(), 0, "nothing is left of a run");
}

#[tokio::test(flavor = "multi_thread")]
async fn stdin_and_the_terminal_outlive_clients_and_the_agent() {
    let world = World::new().await;
    let mut executor = world.connect().await;
    let base = world.setup(&executor, "app:server").await;
    let script = "stty -echo -onlcr 2>/dev/null; echo -n '$ '; while read line; do eval $line; echo -n '$ '; done";
    for (name, tty) in [("pipes", false), ("terminal", true)] {
        let id = create(&executor, name, &base, script, |setup| {
            (setup.spec.tty, setup.spec.open_stdin) = (tty, true);
        })
        .await;
        let mut client = executor.attach(&id, ALL).await.unwrap();
        executor.start(&id).await.unwrap();
        expect(&mut client, "$ ").await;
        send(&client, "echo one\n").await;
        expect(&mut client, "one\n$ ").await;
        drop((client, executor));

        executor = world.connect().await;
        let spec = AttachSpec { logs: true, ..ALL };
        let mut client = executor.attach(&id, spec).await.unwrap();
        expect(&mut client, "$ one\n$ ").await;
        if tty {
            executor.resize(&id, [31, 97]).await.unwrap();
            send(&client, "stty size\n").await;
            expect(&mut client, "31 97\n$ ").await;
        }
        send(&client, "echo two; exit 5\n").await;
        assert_eq!(received(client.output).await[0], b"two\n");
        assert_eq!(within(executor.wait(&id)).await.unwrap().code, 5);
        assert!(output(&executor, &id).await["stdout"].ends_with("$ two\n"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_command_gets_its_console_size_and_all_capabilities() {
    let world = World::new().await;
    let executor = world.connect().await;
    let base = world.setup(&executor, "app:server").await;
    let id = create(&executor, "commands", &base, "sleep 100", |_| {}).await;
    executor.start(&id).await.unwrap();
    let command = |privileged| ExecSpec {
        // Not `mount`: the container's seccomp filter stays, as in Docker.
        command: shell("stty size; renice -5 -p $$"),
        tty: true,
        console_size: Some([31, 97]),
        privileged,
        ..ExecSpec::default()
    };
    let plain = within(executor.exec(&id, &command(false))).await.unwrap();
    assert!(
        plain.exit_code != 0 && plain.stdout.starts_with(b"31 97\r\n"),
        "{plain:?}"
    );
    let privileged = within(executor.exec(&id, &command(true))).await.unwrap();
    assert_eq!(privileged.exit_code, 0, "{privileged:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn files_are_copied_before_the_first_start_and_between_runs() {
    let world = World::new().await;
    let executor = world.connect().await;
    let base = world.setup(&executor, "app:server").await;
    let host = world.directory.path().join("host");
    std::fs::create_dir(&host).unwrap();
    let script = "cat /tmp/f /data/f /part/f /new/bound/f /etc/hosts; ln /tmp/f /tmp/g; true";
    let id = create(&executor, "copies", &base, script, |setup| {
        let mut part = volume("kept", "/part");
        if let MountKind::Volume(volume) = &mut part.kind {
            "sub".clone_into(&mut volume.subpath);
        }
        let binds = [bind(&host, "/new/bound", false), bind(&host, "/ro", true)];
        setup.spec.mounts = [[volume("kept", "/data"), part], binds].concat();
    })
    .await;
    for run in ["1", "2"] {
        for directory in ["/tmp", "/data", "/part", "/new/bound"] {
            unpack(&executor, &id, directory, archive(&[("f", run)]))
                .await
                .unwrap();
        }
        executor
            .set_name_files(&id, &format!("{run}\n"), "")
            .await
            .unwrap();
        executor.start(&id).await.unwrap();
        within(executor.wait(&id)).await.unwrap();
    }
    assert_eq!(output(&executor, &id).await["stdout"], "11111\n22222\n");
    assert_eq!(read(host.join("f")), "2");
    let mut gzip = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    std::io::Write::write_all(&mut gzip, &archive(&[("f", "compressed")])).unwrap();
    unpack(&executor, &id, "/new/bound", gzip.finish().unwrap().into())
        .await
        .unwrap();
    assert_eq!(read(host.join("f")), "compressed");
    let refused = unpack(&executor, &id, "/ro", archive(&[("f", "")])).await;
    assert_eq!(
        refused.unwrap_err().kind(),
        std::io::ErrorKind::ReadOnlyFilesystem
    );
    let volume = archive_of(&executor, &id, "/data").await.unwrap();
    assert_eq!(volume["it/sub/f"], "2");
    let exported = entries(executor.files(&id).await.unwrap().export())
        .await
        .unwrap();
    assert_eq!([&exported["tmp/f"], &exported["etc/hosts"]], ["2", ""]);
    assert!(exported.contains_key("data/") && !exported.contains_key("data/f"));
    executor.delete(&id, false).await.unwrap();
    assert_eq!(executor.volumes().await.unwrap().len(), 1);
    assert!(!read("/proc/self/mountinfo").contains(world.directory.path().to_str().unwrap()));
}
