//! One suite for every executor that works: what a caller may rely on, whoever runs the containers.
//! The failing executor is checked to say so in one way.

mod standalone;

use std::{collections::BTreeMap, time::Duration};

use futures::StreamExt;
use swarm_agent_executor::{
    ContainerId, ContainerSetup, Error, Event, ExecOutput, ExecSpec, Executor, LogLine, LogQuery,
    LogSource, PullFailure, PullOutcome, PullRequest, SIGKILL, SIGTERM, Status,
};
use swarm_fake_executor::{Behaviour, FailingExecutor, FakeExecutor, Reaction};
use swarm_model::types::{Mount, MountKind, TmpfsMount, VolumeMount};

use crate::support::{World, id, output, within};

#[tokio::test(flavor = "multi_thread")]
async fn real_executor_keeps_the_contract() {
    let world = World::new().await;
    let executor = world.connect().await;
    suite(&executor, &world.registry).await;
}

#[tokio::test]
async fn fake_executor_keeps_the_contract() {
    let registry = "registry.test:5000";
    let fake = FakeExecutor::default();
    let server = |reaction| {
        Behaviour::new(reaction)
            .line(LogSource::Stdout, "ready")
            .command(
                &["/bin/sh", "-c", "echo hi; echo oops >&2; exit 3"],
                ExecOutput {
                    exit_code: 3,
                    stdout: b"hi\n".to_vec(),
                    stderr: b"oops\n".to_vec(),
                },
            )
    };
    let exit = Behaviour::new(Reaction::Exit(7))
        .line(LogSource::Stdout, "out")
        .line(LogSource::Stderr, "err");
    let broken = Reaction::RefuseStart {
        exit_code: 127,
        message: "exec: \"/nosuch\": stat /nosuch: no such file or directory".into(),
    };
    for (tag, behaviour) in [
        ("exit7", exit),
        ("server", server(Reaction::RunUntilStopped(3))),
        ("stubborn", server(Reaction::IgnoreStop)),
        ("broken", Behaviour::new(broken)),
    ] {
        fake.add_image(&format!("{registry}/app:{tag}"), behaviour)
            .unwrap();
    }
    suite(&fake, registry).await;
}

#[tokio::test]
async fn failing_executor_names_the_socket_everywhere() {
    let failing = FailingExecutor::new("/run/none.sock");
    let text = "cannot connect to containerd at /run/none.sock: connection refused";
    let id = id("c");
    assert_eq!(failing.runtime().await.unwrap_err().to_string(), text);
    assert_eq!(failing.start(&id).await.unwrap_err().to_string(), text);
    assert_eq!(failing.list().await.unwrap_err().to_string(), text);
}

async fn suite(executor: &dyn Executor, registry: &str) {
    let images = Images {
        registry: registry.to_owned(),
    };
    assert!(!executor.runtime().await.unwrap().version.is_empty());
    pulls(executor, &images).await;
    a_container_ends_by_itself(executor, &images).await;
    a_container_is_stopped(executor, &images).await;
    a_stubborn_container_is_killed(executor, &images).await;
    a_container_that_cannot_start(executor, &images).await;
    commands(executor, &images).await;
    refusals(executor, &images).await;
    volumes(executor, &images).await;
    standalone::suite(executor, &images).await;
    assert_eq!(executor.list().await.unwrap(), []);
}

struct Images {
    registry: String,
}

impl Images {
    fn name(&self, tag: &str) -> String {
        format!("{}/app:{tag}", self.registry)
    }

    fn setup(&self, tag: &str) -> ContainerSetup {
        crate::support::setup_of(&self.name(tag))
    }
}

async fn pulls(executor: &dyn Executor, images: &Images) {
    let error = executor
        .create(&id("early"), &images.setup("server"))
        .await
        .unwrap_err();
    assert_eq!(
        error.to_string(),
        format!("No such image: {}", images.name("server"))
    );
    for tag in ["exit7", "server", "stubborn", "broken", "server"] {
        let request = PullRequest {
            image: images.name(tag),
            auth: None,
        };
        let outcome = within(executor.pull(&request)).await.unwrap();
        assert!(matches!(outcome, PullOutcome::Pulled(_)), "{outcome:?}");
        assert_eq!(outcome.image().reference, images.name(tag));
    }
    assert_eq!(executor.images().await.unwrap().len(), 4);
    let request = PullRequest {
        image: images.name("nosuch"),
        auth: None,
    };
    let error = within(executor.pull(&request)).await.unwrap_err();
    assert!(
        matches!(
            error,
            Error::NoSuchImage {
                failure: Some(PullFailure::NotFound),
                ..
            }
        ),
        "{error:?}"
    );
    let request = PullRequest {
        image: "BAD:::".into(),
        auth: None,
    };
    let error = executor.pull(&request).await.unwrap_err();
    assert!(matches!(error, Error::InvalidReference { .. }), "{error:?}");
}

async fn a_container_ends_by_itself(executor: &dyn Executor, images: &Images) {
    let id = id("ends");
    let mut events = executor.events();
    let mut setup = images.setup("exit7");
    setup.spec.labels = [("com.docker.swarm.task.id".to_owned(), "t1".to_owned())].into();
    let mut with_credentials = setup.clone();
    "c2VjcmV0".clone_into(&mut with_credentials.spec.registry_auth);
    executor.create(&id, &with_credentials).await.unwrap();
    let created = executor.inspect(&id).await.unwrap();
    assert_eq!(
        (created.status, &created.spec),
        (Status::Created, &setup.spec),
        "all but the credentials is kept"
    );
    assert!(matches!(
        executor.wait(&id).await,
        Err(Error::NotRunning { .. })
    ));
    let pid = executor.start(&id).await.unwrap();
    assert!(pid > 0);
    let exit = within(executor.wait(&id)).await.unwrap();
    assert_eq!((exit.code, exit.oom_killed, &exit.error), (7, false, &None));
    assert_eq!(
        within(executor.wait(&id)).await.unwrap(),
        exit,
        "waiting again returns the same"
    );
    let ended = executor.inspect(&id).await.unwrap();
    let Status::Exited {
        started_at: Some(started_at),
        exit: shown,
    } = ended.status
    else {
        panic!("{ended:?}");
    };
    assert!(shown == exit && started_at <= exit.at);
    let printed = output(executor, &id).await;
    assert_eq!(
        printed,
        BTreeMap::from([("stdout", "out\n".into()), ("stderr", "err\n".into())])
    );
    assert!(matches!(
        executor.start(&id).await,
        Err(Error::Ended { .. })
    ));
    assert!(matches!(
        executor.kill(&id, SIGTERM).await,
        Err(Error::NotRunning { .. })
    ));
    assert_eq!(
        executor.stop(&id, None).await.unwrap(),
        exit,
        "stopping it is done already"
    );
    executor.delete(&id, false).await.unwrap();
    let expected = [
        Event::Created { id: id.clone() },
        Event::Started {
            id: id.clone(),
            pid,
        },
        Event::Exited {
            id: id.clone(),
            exit,
        },
        Event::Deleted { id: id.clone() },
    ];
    for expected in expected {
        assert_eq!(next_event(&mut events).await, expected);
    }
}

/// The next that is about a container.
async fn next_event(events: &mut swarm_agent_executor::EventStream) -> Event {
    loop {
        let event = within(events.next()).await.unwrap();
        if event != Event::Resynced {
            return event;
        }
    }
}

async fn running(executor: &dyn Executor, name: &str, setup: &ContainerSetup) -> ContainerId {
    let id = id(name);
    executor.create(&id, setup).await.unwrap();
    executor.start(&id).await.unwrap();
    crate::support::wait_for_line(executor, &id, "ready").await;
    id
}

async fn a_container_is_stopped(executor: &dyn Executor, images: &Images) {
    let id = running(executor, "stops", &images.setup("server")).await;
    let status = executor.inspect(&id).await.unwrap().status;
    let Status::Running { pid, .. } = status else {
        panic!("{status:?}")
    };
    assert_eq!(
        executor.start(&id).await.unwrap(),
        pid,
        "starting it again changes nothing"
    );
    let listed = executor.list().await.unwrap();
    assert_eq!(listed.len(), 1);
    assert_eq!(listed[0].id, id);
    let query = LogQuery {
        follow: true,
        ..LogQuery::default()
    };
    let lines = executor.logs(&id, &query).await.unwrap();
    assert!(matches!(
        executor.delete(&id, false).await,
        Err(Error::StillRunning { .. })
    ));
    let exit = within(executor.stop(&id, None)).await.unwrap();
    assert_eq!(exit.code, 3);
    let lines: Vec<Result<LogLine, Error>> = within(lines.collect()).await;
    assert_eq!(
        lines.len(),
        1,
        "following ends with the container: {lines:?}"
    );
    executor.delete(&id, false).await.unwrap();
}

async fn a_stubborn_container_is_killed(executor: &dyn Executor, images: &Images) {
    let mut setup = images.setup("stubborn");
    setup.spec.stop_grace_period = Some(Duration::from_millis(300));
    let id = running(executor, "stubborn", &setup).await;
    executor.kill(&id, SIGTERM).await.unwrap();
    let exit = within(executor.stop(&id, None)).await.unwrap();
    assert_eq!(exit.code, 128 + SIGKILL);
    executor.delete(&id, false).await.unwrap();
    let id = running(executor, "forced", &setup).await;
    within(executor.delete(&id, true)).await.unwrap();
    assert!(matches!(
        executor.inspect(&id).await,
        Err(Error::NoSuchContainer { .. })
    ));
}

async fn a_container_that_cannot_start(executor: &dyn Executor, images: &Images) {
    let id = id("broken");
    executor.create(&id, &images.setup("broken")).await.unwrap();
    let error = executor.start(&id).await.unwrap_err();
    assert_eq!(error.exit_code(), Some(127), "{error}");
    assert!(
        error
            .to_string()
            .starts_with("failed to create task for container: "),
        "{error}"
    );
    assert!(
        error
            .to_string()
            .contains("exec: \"/nosuch\": stat /nosuch: no such file"),
        "{error}"
    );
    let exit = within(executor.wait(&id)).await.unwrap();
    assert_eq!(exit.code, 127);
    assert!(exit.error.is_some());
    executor.delete(&id, false).await.unwrap();
}

async fn commands(executor: &dyn Executor, images: &Images) {
    let id = running(executor, "commands", &images.setup("server")).await;
    let command = |words: &[&str]| ExecSpec {
        command: words.iter().map(|word| (*word).to_owned()).collect(),
        ..ExecSpec::default()
    };
    let script = command(&["/bin/sh", "-c", "echo hi; echo oops >&2; exit 3"]);
    let output = within(executor.exec(&id, &script)).await.unwrap();
    let expected = ExecOutput {
        exit_code: 3,
        stdout: b"hi\n".to_vec(),
        stderr: b"oops\n".to_vec(),
    };
    assert_eq!(output, expected);
    let stream = executor.exec_stream(&id, &script).await.unwrap();
    let mut chunks: Vec<_> = within(stream.output.collect()).await;
    chunks.sort_by_key(|(source, _)| *source == LogSource::Stderr);
    let chunks: Vec<(LogSource, &[u8])> = chunks.iter().map(|(s, b)| (*s, &b[..])).collect();
    assert_eq!(
        chunks,
        [
            (LogSource::Stdout, &b"hi\n"[..]),
            (LogSource::Stderr, &b"oops\n"[..])
        ]
    );
    assert_eq!(within(stream.exit_code).await.unwrap().unwrap(), 3);
    let error = within(executor.exec(&id, &command(&["nosuch"])))
        .await
        .unwrap_err();
    assert_eq!(error.exit_code(), Some(127), "{error}");
    assert!(
        error
            .to_string()
            .contains("exec: \"nosuch\": executable file not found in $PATH")
    );
    assert!(matches!(
        executor.exec(&id, &command(&[])).await,
        Err(Error::NoCommand)
    ));
    within(executor.stop(&id, None)).await.unwrap();
    assert!(matches!(
        executor.exec(&id, &script).await,
        Err(Error::NotRunning { .. })
    ));
    executor.delete(&id, false).await.unwrap();
}

async fn refusals(executor: &dyn Executor, images: &Images) {
    let unknown = id("nobody");
    let gone = |error: &Error| matches!(error, Error::NoSuchContainer { .. });
    assert!(gone(&executor.start(&unknown).await.unwrap_err()));
    assert!(gone(&executor.wait(&unknown).await.unwrap_err()));
    assert!(gone(&executor.kill(&unknown, SIGTERM).await.unwrap_err()));
    assert!(gone(&executor.stop(&unknown, None).await.unwrap_err()));
    assert!(gone(&executor.delete(&unknown, true).await.unwrap_err()));
    assert!(gone(&executor.inspect(&unknown).await.unwrap_err()));
    let Err(error) = executor.logs(&unknown, &LogQuery::default()).await else {
        panic!()
    };
    assert!(gone(&error));
    let id = id("twice");
    executor.create(&id, &images.setup("server")).await.unwrap();
    let again = executor.create(&id, &images.setup("server")).await;
    assert!(matches!(again, Err(Error::ContainerExists { .. })));
    assert_eq!(
        executor.inspect(&id).await.unwrap().status,
        Status::Created,
        "it is still whole"
    );
    executor.delete(&id, false).await.unwrap();
    let tmpfs = Mount {
        target: "/x".into(),
        read_only: false,
        kind: MountKind::Tmpfs(TmpfsMount::default()),
    };
    let mut setup = images.setup("server");
    setup.spec.mounts = vec![tmpfs.clone(), tmpfs];
    let error = executor.create(&id, &setup).await.unwrap_err();
    assert_eq!(error.to_string(), "Duplicate mount point: /x");
}

async fn volumes(executor: &dyn Executor, images: &Images) {
    let labels: BTreeMap<_, _> = [("a".to_owned(), "1".to_owned())].into();
    let made = executor
        .create_volume("data", &labels, &BTreeMap::new())
        .await
        .unwrap();
    assert_eq!((made.name.as_str(), &made.labels), ("data", &labels));
    let mut setup = images.setup("server");
    setup.spec.mounts = ["data", "more"]
        .map(|name| Mount {
            target: format!("/{name}"),
            read_only: false,
            kind: MountKind::Volume(VolumeMount {
                source: name.to_owned(),
                ..VolumeMount::default()
            }),
        })
        .into();
    let id = id("volumes");
    executor.create(&id, &setup).await.unwrap();
    let names = |volumes: Vec<swarm_agent_executor::Volume>| {
        volumes
            .into_iter()
            .map(|volume| volume.name)
            .collect::<Vec<_>>()
    };
    assert_eq!(names(executor.volumes().await.unwrap()), ["data", "more"]);
    let error = executor.remove_volume("data").await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "remove data: volume is in use - [volumes]"
    );
    executor.delete(&id, false).await.unwrap();
    executor.remove_volume("data").await.unwrap();
    executor.remove_volume("more").await.unwrap();
    let error = executor.remove_volume("data").await.unwrap_err();
    assert_eq!(error.to_string(), "get data: no such volume");
    let error = executor
        .create_volume("../x", &labels, &BTreeMap::new())
        .await
        .unwrap_err();
    assert!(matches!(error, Error::InvalidVolumeName { .. }));
}
