//! Calls that containerd carries out, and whose replies never arrive.

use std::path::PathBuf;

use swarm_agent_executor::{ContainerdConfig, ContainerdExecutor, Error, Executor as _};
use swarm_testkit::wait;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{UnixListener, UnixStream};
use tokio::sync::watch;

use crate::support::{DEADLINE, World, id, run_script};

/// A text in the next reply that is to be lost.
type Marker = watch::Sender<Option<&'static str>>;

/// Relays a connection, and ends it in the place of the marked reply.
async fn relay(mut client: UnixStream, containerd: PathBuf, marker: Marker) {
    let mut server = UnixStream::connect(containerd).await.unwrap();
    let ((mut requests, mut to_client), (mut replies, mut to_server)) =
        (client.split(), server.split());
    let replying = async {
        let mut buffer = vec![0; 1 << 16];
        while let Ok(count @ 1..) = replies.read(&mut buffer).await {
            let text = String::from_utf8_lossy(&buffer[..count]);
            let is_lost =
                marker.send_if_modified(|it| it.take_if(|it| text.contains(*it)).is_some());
            if is_lost || to_client.write_all(&buffer[..count]).await.is_err() {
                return;
            }
        }
    };
    tokio::select! {
        _ = tokio::io::copy(&mut requests, &mut to_server) => {}
        () = replying => {}
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_creation_without_a_reply_is_undone_or_can_be_repeated() {
    let world = World::new().await;
    let (socket, marker) = (world.directory.path().join("relay.sock"), Marker::default());
    let (listener, containerd, own) = (
        UnixListener::bind(&socket).unwrap(),
        world.socket(),
        marker.clone(),
    );
    tokio::spawn(async move {
        while let Ok((client, _)) = listener.accept().await {
            tokio::spawn(relay(client, containerd.clone(), own.clone()));
        }
    });
    let executor = ContainerdExecutor::connect(ContainerdConfig {
        socket,
        ..world.config()
    })
    .await
    .unwrap();
    let setup = world.setup(&executor, "app:exit7").await;
    // The reply with the snapshot, and that with the container.
    for text in ["upperdir=", "runtime-spec/1/Spec"] {
        for is_abandoned in [true, false] {
            marker.send_replace(Some(text));
            let created = executor.create(&id("c1"), &setup).await;
            assert!(
                matches!(created, Err(Error::Unreachable { .. })),
                "{text}: {created:?}"
            );
            if is_abandoned {
                wait::until_true("the removal", DEADLINE, || {
                    !executor.has_directory(&id("c1"))
                })
                .unwrap();
                assert_eq!(executor.list().await.unwrap(), []);
            }
        }
        wait_for_connection(&executor).await;
        assert_eq!(
            run_script(&executor, "c1", &setup, "echo whole").await,
            (0, "whole\n".to_owned())
        );
        executor.delete(&id("c1"), false).await.unwrap();
    }
}

/// The first call after the end of a connection may still fail.
async fn wait_for_connection(executor: &ContainerdExecutor) {
    crate::support::within(async { while executor.runtime().await.is_err() {} }).await;
}
