//! Hosts whose node cannot be started, whose join reaches no manager, and that cannot remove
//! everything when they leave.

use std::{fs, path::Path};

use swarm_agent_core::datapath::Owner;
use swarm_agent_engine_api::{HostJoin, preconditions};
use swarm_agent_executor::{ContainerId, ContainerSetup, PullRequest};
use swarm_fake_executor::{Behaviour, FailingExecutor, FakeExecutor, Reaction};
use swarm_model::{
    assignments::{Assignment, VolumeInfo, key_of},
    types::{Availability, TaskState, VolumeData, VolumeUser},
};
use tokio::{
    io::{AsyncReadExt as _, AsyncWriteExt as _},
    net::UnixStream,
    time::timeout,
};
use tokio_util::sync::CancellationToken;

use super::*;
use crate::{state::LocalTask, testing, worker::spec::TASK_LABEL};

const AT_MOST: Duration = Duration::from_secs(10);

/// A host that was a worker until its certificate expired.
fn expired(dir: &Path) -> Parts {
    let parts = testing::parts(dir);
    fs::create_dir_all(parts.options.certificates_dir()).unwrap();
    let credentials = testing::credentials(Role::Worker, testing::PAST);
    parts.key.save(&credentials, Role::Worker).unwrap();
    parts.state.save_node(&testing::node_state()).unwrap();
    parts
}

async fn get(socket: &Path, path: &str) -> String {
    let asked = async {
        let mut stream = loop {
            match UnixStream::connect(socket).await {
                Ok(stream) => break stream,
                Err(_) => tokio::task::yield_now().await,
            }
        };
        let request = format!("GET {path} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.unwrap();
        let mut response = String::new();
        stream.read_to_string(&mut response).await.unwrap();
        response
    };
    timeout(AT_MOST, asked).await.unwrap()
}

#[tokio::test]
async fn an_expired_certificate_is_known_after_a_restart() {
    let dir = tempfile::tempdir().unwrap();
    let host = crate::engine::LocalHost::resume(expired(dir.path())).await;
    let host = host.unwrap();
    let seen = swarm_agent_engine_api::Swarm::membership(&host).await;
    assert_eq!(seen.state, MembershipState::Error);
    assert!(seen.certificate_expired, "{}", seen.error);
    let socket = dir.path().join("swarm.sock");
    let (serving, stop) = (
        tokio::net::UnixListener::bind(&socket).unwrap(),
        CancellationToken::new(),
    );
    let until = stop.clone();
    let api = crate::engine::api(host);
    tokio::spawn(swarm_agent_engine_api::serve(serving, api, until));
    let response = get(&socket, "/nodes").await;
    assert!(response.starts_with("HTTP/1.1 503"), "{response}");
    let text = "Swarm certificates have expired. To replace them, leave the swarm and join again.";
    assert!(response.contains(text), "{response}");
    stop.cancel();
}

#[tokio::test]
async fn a_node_that_cannot_start_knows_the_local_addresses_of_its_live_tasks() {
    let dir = tempfile::tempdir().unwrap();
    let parts = expired(dir.path());
    let tasks = [(2, TaskState::Running), (3, TaskState::Failed)].map(|(host, state)| {
        let mut task = LocalTask::new(String::new());
        (task.status.state, task.local_address) = (state, Some([172, 17, 0, host].into()));
        (format!("{host:025}").parse().unwrap(), task)
    });
    let file = parts.state.local_tasks_file(&tasks.clone().into());
    file.unwrap().write().unwrap();
    let member = Member::resume(parts).await;
    assert_eq!(member.membership().state, MembershipState::Error);
    let addresses = member.parts().network.addresses();
    let leased = tasks.map(|(id, _)| addresses.address_of(&Owner::Task(id)));
    assert_eq!(leased, [Some([172, 17, 0, 2].into()), None]);
}

#[tokio::test]
async fn a_damaged_certificate_is_not_reported_as_expired() {
    let dir = tempfile::tempdir().unwrap();
    let parts = expired(dir.path());
    fs::remove_file(parts.options.certificates_dir().join("node.crt")).unwrap();
    let member = Member::resume(parts).await;
    let seen = member.membership();
    assert_eq!(seen.state, MembershipState::Error);
    assert!(!seen.certificate_expired, "{}", seen.error);
}

#[tokio::test]
async fn a_node_that_has_not_started_leaves_without_force_only_if_it_has_no_raft_state() {
    for damaged in ["node.json", "certificates/node.crt", "tasks.json"] {
        let dir = tempfile::tempdir().unwrap();
        let parts = expired(dir.path());
        fs::write(parts.options.state_dir.join(damaged), "").unwrap();
        let manager = parts.options.manager_state_dir();
        fs::create_dir(&manager).unwrap();
        let member = Member::resume(parts).await;
        let may_leave =
            |force| preconditions::check_leave(&member.membership(), None, force).is_ok();
        assert!(may_leave(false), "{damaged}");
        for part in ["raft.redb", "raft.journal", "snapshots"] {
            fs::write(manager.join(part), "").unwrap();
            assert_eq!(
                [false, true].map(may_leave),
                [false, true],
                "{damaged} {part}"
            );
            fs::remove_file(manager.join(part)).unwrap();
        }
    }
}

#[tokio::test]
async fn a_node_that_has_not_started_knows_the_service_that_needs_its_volume() {
    let dir = tempfile::tempdir().unwrap();
    let parts = expired(dir.path());
    let mut info = VolumeInfo::default();
    (info.volume.name, info.volume.data) = ("data".into(), VolumeData::Present);
    info.volume.node = testing::node_state().node_id;
    info.volume.users.push(VolumeUser {
        service: "db".into(),
        is_active: true,
        ..VolumeUser::default()
    });
    let volume = Assignment::Volume(info);
    let file = parts.state.assignments_file([(&key_of(&volume), &volume)]);
    file.unwrap().write().unwrap();
    let host = crate::engine::LocalHost::resume(parts).await.unwrap();
    let users = ["data", "other"].map(|it| swarm_agent_engine_api::Volumes::service_of(&host, it));
    assert_eq!(users, [Some("db".to_owned()), None]);
}

/// A container of a task, and one of another owner.
async fn containers(executor: &FakeExecutor) -> ContainerId {
    let image = "registry.example/web:1";
    let behaviour = Behaviour::new(Reaction::RunUntilStopped(0));
    executor.add_image(image, behaviour).unwrap();
    let request = PullRequest {
        image: image.to_owned(),
        auth: None,
    };
    swarm_agent_executor::ImageStore::pull(executor, &request)
        .await
        .unwrap();
    let ids = [1, 2].map(|byte| ContainerId::from_random([byte; 32]));
    for (id, label) in ids.iter().zip([TASK_LABEL, "other"]) {
        let mut setup = ContainerSetup::default();
        image.clone_into(&mut setup.spec.image);
        setup.spec.labels.insert(label.to_owned(), String::new());
        let created = swarm_agent_executor::Executor::create(executor, id, &setup);
        created.await.unwrap();
    }
    let [_, others] = ids;
    others
}

#[tokio::test]
async fn a_node_that_could_not_be_started_leaves_nothing_behind() {
    let dir = tempfile::tempdir().unwrap();
    let executor = Arc::new(FakeExecutor::default());
    let others = containers(&executor).await;
    let parts = Parts {
        executor: executor.clone(),
        ..expired(dir.path())
    };
    let options = parts.options.clone();
    let member = Member::resume(parts).await;
    member.leave().await.unwrap();
    assert_eq!(member.membership(), Membership::default());
    let left = swarm_agent_executor::Executor::list(executor.as_ref()).await;
    let left: Vec<_> = left.unwrap().into_iter().map(|found| found.id).collect();
    assert_eq!(left, [others]);
    let files: Vec<_> = fs::read_dir(&options.state_dir).unwrap().collect();
    assert!(files.is_empty(), "{files:?}");
}

#[tokio::test]
async fn a_node_stays_a_member_if_its_volumes_cannot_be_kept_or_its_files_not_removed() {
    let dir = tempfile::tempdir().unwrap();
    let parts = Parts {
        executor: Arc::new(FailingExecutor::new("/nonexistent.sock")),
        ..expired(dir.path())
    };
    let state = parts.state.clone();
    let member = Member::resume(parts).await;
    let said = member.leave().await.unwrap_err().to_string();
    assert!(said.contains("anonymous volumes"), "{said}");
    assert!(state.node().unwrap().is_some());
    // If the file that names the node stays, the host remains a member until that file can be
    // removed.
    let dir = tempfile::tempdir().unwrap();
    let parts = expired(dir.path());
    let node = parts.options.state_dir.join("node.json");
    fs::remove_file(&node).unwrap();
    fs::create_dir(&node).unwrap();
    let member = Member::resume(parts).await;
    assert!(member.leave().await.is_err());
    assert_eq!(member.membership().state, MembershipState::Error);
    fs::remove_dir(&node).unwrap();
    member.leave().await.unwrap();
    assert_eq!(member.membership(), Membership::default());
}

#[tokio::test]
async fn a_join_sets_a_raft_state_without_a_node_aside() {
    let dir = tempfile::tempdir().unwrap();
    let parts = testing::parts(dir.path());
    let options = parts.options.clone();
    fs::create_dir(options.manager_state_dir()).unwrap();
    fs::write(options.manager_state_dir().join("raft.redb"), "a swarm").unwrap();
    let request = HostJoin {
        listen: "0.0.0.0:2377".parse().unwrap(),
        advertise: Some("127.0.0.1:2377".parse().unwrap()),
        data_path: None,
        remotes: vec!["127.0.0.1:1".to_owned()],
        token: "invalid".to_owned(),
        availability: Availability::Active,
    };
    Member::resume(parts).await.join(request).await.unwrap_err();
    let entries = fs::read_dir(&options.state_dir).unwrap().flatten();
    let kept = entries.filter_map(|it| fs::read_to_string(it.path().join("raft.redb")).ok());
    assert_eq!(kept.collect::<Vec<_>>(), ["a swarm"]);
}

#[tokio::test]
#[ignore = "needs root"]
async fn leaving_ends_a_join_that_reaches_no_manager() {
    let dir = tempfile::tempdir().unwrap();
    let member = Member::resume(testing::parts(dir.path())).await;
    let request = HostJoin {
        listen: "0.0.0.0:2377".parse().unwrap(),
        advertise: Some("10.0.0.1:2377".parse().unwrap()),
        data_path: None,
        remotes: vec!["127.0.0.1:1".to_owned()],
        token: format!("SWMTKN-1-{:0>50}-{:0>25}", "", ""),
        availability: Availability::Active,
    };
    let join = tokio::spawn({
        let (member, request) = (Arc::clone(&member), request.clone());
        async move { member.join(request).await }
    });
    let pending = async {
        while member.membership().state != MembershipState::Pending
            || member.membership().error.is_empty()
        {
            tokio::task::yield_now().await;
        }
    };
    timeout(AT_MOST, pending).await.unwrap();
    let again = member.join(request).await;
    assert_eq!(again, Err(HostError::AlreadyMember));
    timeout(AT_MOST, member.leave()).await.unwrap().unwrap();
    assert_eq!(member.membership(), Membership::default());
    assert_eq!(join.await.unwrap(), Err(HostError::NotMember));
    assert_eq!(member.leave().await, Err(HostError::NotMember));
}

/// After an agent was killed in the middle of a change of role, the certificate says which role the
/// node has.
#[tokio::test]
#[ignore = "needs root"]
async fn a_restarted_node_has_the_role_in_its_certificate() {
    testing::isolate();
    let up = std::process::Command::new("ip")
        .args(["link", "set", "lo", "up"])
        .status();
    assert!(up.unwrap().success());
    for (role, said, keeps_state) in [
        (Role::Worker, "bpf", false), // starting fails here, because the host has no bpffs
        (
            Role::Manager,
            "cannot start /nonexistent/swarm-manager",
            true,
        ),
    ] {
        let dir = tempfile::tempdir().unwrap();
        let parts = testing::parts(dir.path());
        fs::create_dir_all(parts.options.certificates_dir()).unwrap();
        let credentials = testing::credentials(role, testing::FUTURE);
        parts.key.save(&credentials, role).unwrap();
        let raft = parts.options.manager_state_dir().join("raft.redb");
        fs::create_dir_all(parts.options.manager_state_dir()).unwrap();
        fs::write(&raft, "").unwrap();
        fs::write(&parts.options.bpffs, "no directory").unwrap();
        let state = NodeState {
            data_path_addr: "127.0.0.1".parse().unwrap(),
            ..testing::node_state()
        };
        parts.state.save_node(&state).unwrap();
        let member = Member::resume(parts).await;
        let seen = member.membership();
        assert_eq!(seen.state, MembershipState::Error);
        assert!(seen.error.contains(said), "{}", seen.error);
        assert_eq!(raft.exists(), keeps_state, "{role:?}");
        let mut entries = fs::read_dir(member.parts().state.root()).unwrap().flatten();
        assert!(
            entries.any(|it| it.path().join("raft.redb").exists()),
            "{role:?}"
        );
    }
}

/// The HTTP server drops a request whose client has gone, for example after Ctrl-C.
#[tokio::test]
async fn a_leave_is_finished_when_its_client_goes_away() {
    let dir = tempfile::tempdir().unwrap();
    let parts = expired(dir.path());
    let state = parts.state.clone();
    let host = crate::engine::LocalHost::resume(parts).await.unwrap();
    let member = Arc::clone(&host.member);
    let mut leaving = Box::pin(swarm_agent_engine_api::Swarm::leave(&host));
    let begun = futures::poll!(&mut leaving);
    assert!(begun.is_pending(), "{begun:?}");
    drop(leaving);
    let left = async {
        while member.membership() != Membership::default() {
            tokio::task::yield_now().await;
        }
    };
    timeout(AT_MOST, left).await.unwrap();
    assert_eq!(state.node().unwrap(), None);
}
