//! Tests that confirmed writes survive: SIGKILL of all managers, loss of the quorum, a long time
//! offline, full disks and read-only disks.

use std::{
    path::{Path, PathBuf},
    sync::Arc,
};

use nix::mount::{MntFlags, MsFlags, mount, umount2};
use parking_lot::Mutex;
use swarm_model::{
    error::ControlError,
    requests::ServiceSelection,
    types::{ClusterSpec, Role},
};
use swarm_proto::client::ControlClient;

use crate::host::{
    Host,
    fixtures::{service, three, three_with},
    within,
};

async fn names(control: &ControlClient) -> Vec<String> {
    let services = within("the services", async {
        loop {
            match control.services(ServiceSelection::ALL).await {
                Ok(services) => return services,
                Err(error) => assert!(error.message.contains("leader"), "{error}"),
            }
        }
    })
    .await;
    let names = services.into_iter().map(|s| s.spec.annotations.name);
    names.collect()
}

/// Creates services until one is refused, and returns the error. Confirmed services are recorded in
/// `confirmed`.
async fn write_on(
    control: ControlClient,
    writer: usize,
    confirmed: Arc<Mutex<Vec<String>>>,
) -> ControlError {
    for number in 0.. {
        let name = format!("s-{writer}-{number}");
        match control.create_service(&service(&name, 0)).await {
            Ok(_) => confirmed.lock().push(name),
            Err(error) => return error,
        }
    }
    unreachable!("the numbers do not end")
}

#[tokio::test(flavor = "multi_thread")]
async fn confirmed_writes_survive_sigkill_of_all_managers() {
    let [first, second, third] = three().await;
    let confirmed = Arc::new(Mutex::new(Vec::new()));
    let writers: Vec<_> = [&first, &second, &third, &first]
        .into_iter()
        .enumerate()
        .map(|(writer, host)| {
            tokio::spawn(write_on(host.control(), writer, Arc::clone(&confirmed)))
        })
        .collect();
    within("forty writes", async {
        while confirmed.lock().len() < 40 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    let killed = tokio::join!(first.killed(), second.killed(), third.killed());
    for writer in writers {
        within("the end of a writer", writer).await.unwrap();
    }
    let (first, second, third) =
        tokio::join!(killed.0.restart(), killed.1.restart(), killed.2.restart());
    let found = names(&second.control()).await;
    let confirmed = confirmed.lock().clone();
    let lost: Vec<_> = confirmed
        .iter()
        .filter(|name| !found.contains(name))
        .collect();
    assert!(lost.is_empty(), "{lost:?} of {} are lost", confirmed.len());
    for host in [first, second, third] {
        host.kill().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_cluster_with_one_manager_can_be_forced_after_the_quorum_is_lost() {
    let [first, second, third] = three().await;
    let control = first.control();
    control.create_service(&service("kept", 0)).await.unwrap();
    let before = control.cluster().await.unwrap();
    let own = third.control(); // a follower becomes the only manager
    assert_eq!(names(&own).await, ["kept"]);
    let (first, second) = tokio::join!(first.killed(), second.killed());
    let node = within("the forced cluster", third.force_new_cluster())
        .await
        .unwrap()
        .node_id;
    let after = own.cluster().await.unwrap();
    assert_eq!(after.id, before.id);
    assert_eq!(after.root_ca, before.root_ca, "tokens included");
    assert_eq!(names(&own).await, ["kept"]);
    let nodes = own.nodes().await.unwrap();
    assert_eq!(nodes.len(), 3);
    for found in &nodes {
        let manager = found.id == node;
        let role = if manager { Role::Manager } else { Role::Worker };
        assert_eq!((found.spec.role, found.manager.is_some()), (role, manager));
    }
    own.create_service(&service("new", 0)).await.unwrap();

    // The managers that were left behind restart and have a majority among themselves. The forced
    // cluster ignores their messages.
    let (first, second) = tokio::join!(first.restart(), second.restart());
    assert_eq!(names(&first.control()).await, ["kept"]);
    own.create_service(&service("newer", 0)).await.unwrap();
    let third = third.killed().await;
    let (code, text) = Host::recover(third.dir(), &[]).await;
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("3 services"), "{text}");
    let third = third.restart().await;
    let mut found = names(&third.control()).await;
    found.sort();
    assert_eq!(found, ["kept", "new", "newer"]);

    // The same with `recover`, on another member's disk.
    let running = Host::recover(first.dir(), &["--force-new-cluster"]).await;
    assert_eq!(running.0, Some(1), "{}", running.1);
    assert!(
        running.1.contains("another process uses it"),
        "{}",
        running.1
    );
    let first = first.killed().await;
    second.kill().await;
    let (code, text) = Host::recover(first.dir(), &["--force-new-cluster"]).await;
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("made a cluster with one manager"), "{text}");
    let first = first.restart().await;
    assert_eq!(names(&first.control()).await, ["kept"]);
    first
        .control()
        .create_service(&service("again", 0))
        .await
        .unwrap();
    first.stop().await;
    third.stop().await;
}

/// The other managers have written more than their logs keep, so the restarted one needs a snapshot
/// from them.
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_that_was_offline_installs_a_snapshot() {
    let spec = ClusterSpec {
        snapshot_interval: 40,
        log_entries_for_slow_followers: 5,
        ..ClusterSpec::default()
    };
    let [first, second, third] = three_with(spec).await;
    let third = third.killed().await;
    let control = first.control();
    let mut wanted = Vec::new();
    for number in 0..150 {
        let name = format!("s-{number}");
        control.create_service(&service(&name, 0)).await.unwrap();
        wanted.push(name);
    }
    let (_, text) = Host::recover(third.dir(), &[]).await;
    assert!(text.contains(" 0 services"), "{text}");
    let third = third.restart().await;
    // With the first manager killed, a write needs the third one's vote, and therefore its complete
    // state.
    let first = first.killed().await;
    within("a write with the third manager's vote", async {
        while let Err(error) = second.control().create_service(&service("last", 0)).await {
            assert!(!error.message.contains("exist"), "{error}");
        }
    })
    .await;
    let third = third.killed().await;
    let (code, text) = Host::recover(third.dir(), &[]).await;
    assert_eq!(code, Some(0), "{text}");
    assert!(
        text.contains("sound") && text.contains("151 services"),
        "{text}"
    );
    let first = first.restart().await;
    let third = third.restart().await;
    wanted.push("last".to_owned());
    let found = names(&third.control()).await;
    assert!(wanted.iter().all(|name| found.contains(name)));
    for host in [first, second, third] {
        host.kill().await;
    }
}

/// A disk that is too small for the manager to reserve space on.
const NO_RESERVE: &str = "size=12m";

/// A small separate filesystem for a manager's state.
struct Tmpfs(PathBuf);

impl Tmpfs {
    fn mount(path: &Path, options: &str) -> Self {
        std::fs::create_dir_all(path).unwrap();
        mount(
            Some("tmpfs"),
            path,
            Some("tmpfs"),
            MsFlags::empty(),
            Some(options),
        )
        .unwrap();
        Self(path.to_owned())
    }

    fn read_only(&self, on: bool) {
        let none: Option<&str> = None;
        let flags = if on {
            MsFlags::MS_RDONLY
        } else {
            MsFlags::empty()
        };
        mount(none, &self.0, none, MsFlags::MS_REMOUNT | flags, none).unwrap();
    }

    /// Uses up all free space.
    fn fill(&self) {
        let mut options = std::fs::File::options();
        let filler = options
            .create(true)
            .append(true)
            .open(self.0.join("filler"));
        let mut filler = filler.unwrap();
        let block = vec![1; 4096];
        while std::io::Write::write_all(&mut filler, &block).is_ok() {}
    }

    fn free(&self) {
        std::fs::remove_file(self.0.join("filler")).unwrap();
    }
}

impl Drop for Tmpfs {
    fn drop(&mut self) {
        if let Err(error) = umount2(&self.0, MntFlags::MNT_DETACH) {
            assert!(std::thread::panicking(), "{error}");
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_full_disk_is_reported_and_loses_no_confirmed_write() {
    let mut disk = None;
    let host =
        Host::start_on(|dir| disk = Some(Tmpfs::mount(&dir.join("state"), NO_RESERVE))).await;
    let disk = disk.unwrap();
    host.init().await;
    let confirmed = Arc::new(Mutex::new(Vec::new()));
    // Several, because the manager's own write may meet the full disk first, and a writer between
    // two calls then finds no manager.
    let write = |number| tokio::spawn(write_on(host.control(), number, Arc::clone(&confirmed)));
    let writers = futures::future::try_join_all((0..8).map(write));
    within("ten writes", async {
        while confirmed.lock().len() < 10 {
            tokio::task::yield_now().await;
        }
    })
    .await;
    disk.fill();
    let refusals = within("the refusals", writers).await.unwrap();
    let mut texts = refusals.iter().map(|refusal| &refusal.message);
    assert!(
        texts.any(|text| text.contains("No space left")),
        "{refusals:?}"
    );
    let (code, log, dir) = host.ended().await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("No space left on device"), "{log}");
    assert!(log.contains("All confirmed changes are on disk"), "{log}");
    assert!(!log.contains("panicked"), "{log}");
    let leaderships = log.matches("this manager is the leader").count();
    assert_eq!(
        leaderships, 1,
        "a Raft that has failed is used no more: {log}"
    );
    disk.free();
    let (code, text) = Host::recover(dir.path(), &[]).await;
    assert_eq!(code, Some(0), "{text}");
    let host = Host::start_again(dir).await;
    let found = names(&host.control()).await;
    let confirmed = confirmed.lock().clone();
    assert!(confirmed.iter().all(|name| found.contains(name)));
    host.control()
        .create_service(&service("after", 0))
        .await
        .unwrap();
    drop(disk); // before the directory is removed
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn on_a_full_disk_the_only_manager_restarts_and_removes_services() {
    let mut disk = None;
    let mount = |dir: &Path| disk = Some(Tmpfs::mount(&dir.join("state"), "size=32m"));
    let mut host = Host::start_on(mount).await;
    let disk = disk.unwrap();
    host.init().await;
    let all: Vec<_> = (0..300).map(|number| format!("s{number}")).collect();
    for name in &all {
        host.control()
            .create_service(&service(name, 0))
            .await
            .unwrap();
    }
    for (round, part) in all.chunks(100).enumerate() {
        disk.fill();
        match round {
            0 => {}
            1 => host.kill_and_restart().await,
            _ => {
                host.signal("TERM").await;
                host = Host::start_again(host.ended().await.2).await;
            }
        }
        disk.fill();
        assert!(names(&host.control()).await.contains(&part[0]));
        for name in part {
            host.control().remove_service(name).await.unwrap();
        }
    }
    assert_eq!(names(&host.control()).await, [""; 0]);
    drop(disk); // before the directory is removed
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root"]
async fn a_read_only_disk_is_reported_and_the_manager_works_once_it_is_writable() {
    let mut disk = None;
    let host =
        Host::start_on(|dir| disk = Some(Tmpfs::mount(&dir.join("state"), NO_RESERVE))).await;
    let disk = disk.unwrap();
    host.init().await;
    host.control()
        .create_service(&service("kept", 0))
        .await
        .unwrap();
    let dir = host.kill().await;
    disk.read_only(true);
    let (code, log) = Host::run_to_end(dir.path()).await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("Read-only file system"), "{log}");
    let state = dir.path().join("state").display().to_string();
    assert!(log.contains(&state), "{log}");
    let (code, text) = Host::recover(dir.path(), &[]).await;
    assert_eq!(code, Some(0), "recover only reads: {text}");
    assert!(text.contains("1 services"), "{text}");
    disk.read_only(false);
    let host = Host::start_again(dir).await;
    assert_eq!(names(&host.control()).await, ["kept"]);
    drop(disk); // before the directory is removed
    host.stop().await;
}
