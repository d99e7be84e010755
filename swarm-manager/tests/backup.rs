//! Backup and restore with the real binary.

use futures::{StreamExt as _, TryStreamExt as _, stream};
use swarm_model::{
    autolock::SecretKey,
    types::{Annotations, Availability, ClusterSpec, FileKind, FileSpec},
};
use swarm_proto::client::{Phase, RestoreRequest};

use crate::host::{Host, within};

/// With this many secrets the backup is larger than a gRPC message may be.
const SECRETS: usize = 12;

#[tokio::test(flavor = "multi_thread")]
async fn a_large_backup_from_a_follower_restores_an_autolocked_swarm_with_its_unlock_key() {
    let (first, follower, new) = tokio::join!(Host::start(), Host::start(), Host::start());
    let spec = ClusterSpec {
        auto_lock_managers: true,
        ..ClusterSpec::default()
    };
    first.try_init(spec).await.unwrap();
    let control = first.control();
    follower.join_managers(&control, &first).await;
    for number in 0..SECRETS {
        let spec = FileSpec {
            annotations: Annotations {
                name: format!("secret-{number}"),
                ..Annotations::default()
            },
            data: vec![b'x'; 400_000].into(),
            ..FileSpec::default()
        };
        control.create_file(FileKind::Secret, &spec).await.unwrap();
    }
    let key = SecretKey::from_slice(&[7; 32]).unwrap();
    let chunks = follower.control().backup(&key).await.unwrap();
    let chunks: Vec<_> = chunks.try_collect().await.unwrap();
    assert!(chunks.iter().map(Vec::len).sum::<usize>() > 4 << 20);

    let csr = new.write_key();
    let request = RestoreRequest {
        store_file: None,
        key,
        csr_pem: csr.csr_pem,
        listen_addr: new.addr,
        advertise_addr: new.addr,
        availability: Availability::Drain,
    };
    let local = new.local();
    let restored = local.restore(request, stream::iter(chunks).boxed());
    let issued = within("the restore", restored).await.unwrap();
    let node = issued.node_id.clone();
    let credentials = issued.into_credentials(csr.key_pem);
    credentials.save(&new.certificates()).unwrap();
    let new = new.killed().await.restart().await;
    assert_eq!(new.local().status().await.unwrap().phase, Phase::Locked);
    let unlock_key = control.unlock_key().await.unwrap().unwrap();
    new.local().unlock(&unlock_key).await.unwrap();
    let secrets = new.control().files(FileKind::Secret).await.unwrap();
    assert_eq!(secrets, control.files(FileKind::Secret).await.unwrap());
    let nodes = new.control().nodes().await.unwrap();
    let managers = nodes.iter().filter(|node| node.manager.is_some());
    let managers: Vec<_> = managers.map(|it| (&it.id, it.spec.availability)).collect();
    assert_eq!(
        (nodes.len(), managers),
        (3, vec![(&node, Availability::Drain)])
    );
    for host in [first, follower, new] {
        host.kill().await;
    }
}
