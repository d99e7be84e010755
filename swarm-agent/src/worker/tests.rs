//! What becomes of tasks while containerd does not respond, and of containers that no task asks
//! for.

use std::path::Path;

use swarm_agent_executor::ImageStore;
use swarm_agent_executor::{ContainerId, ContainerSetup, PullRequest, Status};
use swarm_fake_executor::{Availability, Behaviour, FailingExecutor, FakeExecutor, Reaction};
use swarm_model::assignments;
use swarm_model::{
    health_check::HealthStatus,
    types::{Endpoint, GenericResource, Healthcheck, PortConfig, TaskStatus},
};
use tokio::time::timeout;

use super::*;
use crate::testing::{NODE, isolate};

const IMAGE: &str = "registry.example/db:1";
const TASK: &str = "0000000000000000000000001";
const AT_MOST: Duration = Duration::from_secs(20);

fn task(id: &str, desired_state: TaskState) -> Task {
    let mut task = Task {
        id: id.parse().unwrap(),
        slot: 1,
        node: NODE.parse().unwrap(),
        desired_state,
        ..Task::default()
    };
    IMAGE.clone_into(&mut task.spec.container.image);
    task.status.state = TaskState::Assigned;
    task
}

fn gpu() -> Vec<GenericResource> {
    GenericResource::parse_all(&["GPU=example.com/gpu=0"]).unwrap()
}

/// A node with a containerd that can fail, and a session that is the test.
struct Bench {
    dir: tempfile::TempDir,
    containers: Arc<FakeExecutor>,
    containerd: FailingExecutor,
}

impl Bench {
    fn new() -> Self {
        isolate();
        let containers = Arc::new(FakeExecutor::default());
        let behaviour = Behaviour::new(Reaction::RunUntilStopped(0));
        containers.add_image(IMAGE, behaviour).unwrap();
        Self {
            dir: tempfile::tempdir().unwrap(),
            containerd: FailingExecutor::in_front_of(containers.clone()),
            containers,
        }
    }

    fn state(&self) -> StateDir {
        StateDir::open(self.dir.path()).unwrap()
    }

    fn host(&self) -> Arc<WorkerContext> {
        Arc::new(WorkerContext {
            description: NodeDescription {
                generic_resources: gpu(),
                ..NodeDescription::default()
            },
            starting_devices: KeyedLock::default(),
            executor: Arc::new(self.containerd.clone()),
            network: Arc::new(Network::without_kernel(self.dir.path())),
            leader: LeaderLink::default(),
            resolv_conf: self.dir.path().join("resolv.conf"),
            ingress: IngressAddresses::new(
                swarm_model::id::NodeId::default(),
                None,
                self.dir.path().to_owned(),
            ),
            volumes: Volumes::new(
                swarm_model::id::NodeId::default(),
                String::new(),
                swarm_agent_executor::VolumeDisk::new(self.dir.path()),
                self.dir.path().to_owned(),
            ),
        })
    }

    /// Makes and starts the container of a task as an agent does.
    async fn run_container(&self, task: &str) -> ContainerId {
        let request = PullRequest {
            image: IMAGE.to_owned(),
            auth: None,
        };
        self.containers.pull(&request).await.unwrap();
        let id = ContainerId::new(format!("container-of-{task}")).unwrap();
        let mut setup = ContainerSetup::default();
        IMAGE.clone_into(&mut setup.spec.image);
        let label = (spec::TASK_LABEL.to_owned(), task.to_owned());
        setup.spec.labels.extend([label]);
        self.containers.create(&id, &setup).await.unwrap();
        self.containers.start(&id).await.unwrap();
        id
    }

    async fn runs(&self, id: &ContainerId) -> bool {
        let found = self.containers.inspect(id).await;
        found.is_ok_and(|found| matches!(found.status, Status::Running { .. }))
    }

    /// Starts the worker and opens a session.
    async fn start(&self) -> Session {
        let worker = Worker::start(self.state(), self.host(), false).await;
        let (reports, inbox) = mpsc::unbounded_channel();
        worker.send(Command::Connected(reports)).unwrap();
        Session { worker, inbox }
    }
}

struct Session {
    worker: mpsc::UnboundedSender<Command>,
    inbox: mpsc::UnboundedReceiver<AgentEvent>,
}

impl Session {
    /// Sends the whole set of assignments.
    fn assign(&self, index: u64, tasks: &[Task]) {
        let assignments = tasks.iter().cloned().map(Assignment::Task);
        let assignments = assignments.map(|item| (assignments::key_of(&item), item));
        let snapshot = assignments::snapshot(&assignments.collect(), index);
        self.worker.send(Command::Assignments(snapshot)).unwrap();
    }

    /// The next status of the task that is as wanted; every one before it is passed over.
    async fn status(&mut self, wanted: impl Fn(&TaskStatus) -> bool) -> TaskStatus {
        let found = async {
            loop {
                let event = self.inbox.recv().await.unwrap();
                let AgentEvent::TaskStatuses(all) = event else {
                    continue;
                };
                for (id, status) in all {
                    if id.as_str() == TASK && wanted(&status) {
                        return status;
                    }
                }
            }
        };
        timeout(AT_MOST, found).await.unwrap()
    }
}

/// Waits for something that no event reports.
async fn until(mut reached: impl AsyncFnMut() -> bool) {
    let looking = async {
        while !reached().await {
            tokio::task::yield_now().await;
        }
    };
    timeout(AT_MOST, looking).await.unwrap();
}

/// The managers may be of an earlier release, or know the options of an earlier agent.
#[tokio::test]
#[ignore = "needs root"]
async fn a_node_that_has_not_opted_in_rejects_a_privileged_task() {
    let bench = Bench::new();
    let mut task = task(TASK, TaskState::Running);
    task.spec.container.labels = [(swarm_model::devices::PRIVILEGED.into(), "true".into())].into();
    let mut session = bench.start().await;
    session.assign(1, &[task]);
    let status = session.status(|it| it.state >= TaskState::Running).await;
    let said = "the node does not allow privileged tasks (--allow-privileged)";
    assert_eq!((status.state, &*status.err), (TaskState::Rejected, said));
    assert!(bench.containers.list().await.unwrap().is_empty());
}

/// Managers that were restored from a backup give away the device of a task that they do not know.
#[tokio::test]
#[ignore = "needs root"]
async fn a_task_starts_only_when_no_other_runs_with_its_exclusive_device() {
    let bench = Bench::new();
    let with_gpu = |id, desired_state| Task {
        generic_resources: gpu(),
        ..task(id, desired_state)
    };
    let (old, new) = (
        "0000000000000000000000002",
        with_gpu(TASK, TaskState::Running),
    );
    let mut session = bench.start().await;
    session.assign(1, &[with_gpu(old, TaskState::Running)]);
    until(async || {
        let all = bench.containers.list().await.unwrap();
        (all.iter()).any(|it| matches!(it.status, Status::Running { .. }))
    })
    .await;
    session.assign(2, &[with_gpu(old, TaskState::Running), new.clone()]);
    let is_settled = |it: &TaskStatus| !it.err.is_empty() || it.state >= TaskState::Running;
    let status = session.status(is_settled).await;
    let said = "waiting for an earlier task with the same device to end";
    assert_eq!((status.state, &*status.err), (TaskState::Starting, said));
    session.assign(3, &[new]);
    let status = session.status(|it| it.state >= TaskState::Running).await;
    assert_eq!(status.state, TaskState::Running, "{status:?}");
}

/// The old database must not keep its volume beside its replacement.
#[tokio::test]
#[ignore = "needs root"]
async fn a_task_counts_as_ended_only_when_its_container_has_ended() {
    let bench = Bench::new();
    let container = bench.run_container(TASK).await;
    let mut session = bench.start().await;
    session.assign(1, &[task(TASK, TaskState::Running)]);
    session
        .status(|status| status.state == TaskState::Running)
        .await;
    bench.containerd.set_availability(Availability::Down);
    session.assign(2, &[task(TASK, TaskState::Shutdown)]);
    let status = session.status(|status| !status.err.is_empty()).await;
    assert_eq!(status.state, TaskState::Running, "{status:?}");
    assert!(
        status.err.contains("the container may still run"),
        "{status:?}"
    );
    assert!(status.err.contains("connection refused"), "{status:?}");
    assert!(bench.runs(&container).await);
    bench.containerd.set_availability(Availability::Up);
    let status = session.status(|status| status.state.is_terminal()).await;
    assert_eq!(
        (status.state, status.err.as_str()),
        (TaskState::Shutdown, "")
    );
    assert!(!bench.runs(&container).await);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_that_is_to_stop_while_its_image_is_pulled_ends_at_once() {
    let bench = Bench::new();
    let mut session = bench.start().await;
    bench.containerd.set_availability(Availability::Frozen);
    session.assign(1, &[task(TASK, TaskState::Running)]);
    session
        .status(|status| status.state == TaskState::Preparing)
        .await;
    session.assign(2, &[task(TASK, TaskState::Shutdown)]);
    let status = session.status(|status| status.state.is_terminal()).await;
    assert_eq!(status.state, TaskState::Shutdown);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_that_runs_from_the_local_image_says_why() {
    let bench = Bench::new();
    let task = task(TASK, TaskState::Running);
    let request = spec::pull_request(&task);
    bench.containers.pull(&request).await.unwrap();
    let gone = swarm_agent_executor::PullFailure::NotFound;
    bench.containers.fail_pull(IMAGE, gone).unwrap();
    let mut session = bench.start().await;
    session.assign(1, &[task]);
    let status = session.status(|it| it.state >= TaskState::Running).await;
    let said = "pull failed, using the node's local image: manifest unknown";
    assert_eq!((status.state, &*status.err), (TaskState::Running, said));
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_waits_for_containerd_before_it_is_rejected() {
    let bench = Bench::new();
    let mut session = bench.start().await;
    bench.containerd.set_availability(Availability::Down);
    session.assign(1, &[task(TASK, TaskState::Running)]);
    let status = session.status(|status| !status.err.is_empty()).await;
    assert_eq!(status.state, TaskState::Preparing, "{status:?}");
    assert!(
        status.err.contains("cannot connect to containerd"),
        "{status:?}"
    );
    // The registry does not have this image any more: the response shows that containerd was asked
    // again.
    bench
        .containers
        .fail_pull(IMAGE, swarm_agent_executor::PullFailure::NotFound)
        .unwrap();
    bench.containerd.set_availability(Availability::Up);
    let status = session.status(|status| status.state.is_terminal()).await;
    assert_eq!(status.state, TaskState::Rejected, "{status:?}");
    assert!(status.err.contains("No such image"), "{status:?}");
}

/// The files of the agent's state as an agent of another version or a full disk may leave them.
fn damage(dir: &Path) {
    for file in ["assignments.json", "tasks.json"] {
        std::fs::write(dir.join(file), "[{").unwrap();
    }
}

#[tokio::test]
#[ignore = "needs root"]
async fn containers_without_a_task_end_once_the_assignments_are_known() {
    let bench = Bench::new();
    damage(bench.dir.path());
    let stray = bench.run_container("0000000000000000000000002").await;
    let wanted = bench.run_container(TASK).await;
    let mut session = bench.start().await;
    // The worker handles this report of all tasks after its start, and nothing has ended by then.
    session
        .status(|status| status.state == TaskState::Running)
        .await;
    assert!(bench.runs(&stray).await);
    session.assign(1, &[task(TASK, TaskState::Running)]);
    until(async || bench.containers.inspect(&stray).await.is_err()).await;
    assert!(bench.runs(&wanted).await, "adopted by its label");
}

/// An agent was killed between the end of the assignment and the end of the container.
#[tokio::test]
#[ignore = "needs root"]
async fn what_an_earlier_agent_did_not_finish_removing_is_removed_at_start() {
    let bench = Bench::new();
    let container = bench.run_container(TASK).await;
    let mut local = LocalTask::new(container.to_string());
    local.status.state = TaskState::Running;
    let id: TaskId = TASK.parse().unwrap();
    let tasks = [(id, local)].into();
    bench
        .state()
        .local_tasks_file(&tasks)
        .unwrap()
        .write()
        .unwrap();
    bench.state().assignments_file([]).unwrap().write().unwrap();
    let _worker = Worker::start(bench.state(), bench.host(), false).await;
    until(async || bench.containers.inspect(&container).await.is_err()).await;
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_machine_that_may_be_a_copy_takes_on_no_task_of_its_stored_assignments() {
    for (may_be_copy, expected) in [(true, 0), (false, 1)] {
        let bench = Bench::new();
        let stored = Assignment::Task(Task {
            id: TASK.parse().unwrap(),
            ..Task::default()
        });
        let file = bench
            .state()
            .assignments_file([(&assignments::key_of(&stored), &stored)]);
        file.unwrap().write().unwrap();
        let worker = Worker::start(bench.state(), bench.host(), may_be_copy).await;
        let (reports, mut inbox) = mpsc::unbounded_channel();
        worker.send(Command::Connected(reports)).unwrap();
        let first = inbox.recv().await;
        assert!(
            matches!(&first, Some(AgentEvent::TaskStatuses(all)) if all.len() == expected),
            "{first:?}"
        );
    }
}

/// An agent that is killed must find its containers' tasks in its files, or it would end them.
#[tokio::test]
#[ignore = "needs root"]
async fn a_task_is_on_the_disk_before_it_runs() {
    let bench = Bench::new();
    let mut session = bench.start().await;
    for generation in 1..=20 {
        let id = format!("{generation:025}");
        session.assign(generation, &[task(&id, TaskState::Running)]);
        let reported = async {
            loop {
                if let Some(AgentEvent::TaskStatuses(all)) = session.inbox.recv().await
                    && all.iter().any(|(task, _)| task.as_str() == id)
                {
                    return;
                }
            }
        };
        timeout(AT_MOST, reported).await.unwrap();
        let kept = bench.state().assignments().unwrap().unwrap();
        let kept: Vec<&str> = assignments::tasks(&kept)
            .map(|task| task.id.as_str())
            .collect();
        assert_eq!(kept, [id]);
    }
}

/// A write may take as long as the disk wants.
#[tokio::test]
async fn what_changes_during_a_write_is_written_by_the_next_one() {
    let dir = tempfile::tempdir().unwrap();
    let state = StateDir::open(dir.path()).unwrap();
    let mut persister = Persister::new(state.clone());
    let mut tasks = LocalTasks::new();
    for number in 0..100 {
        let id = format!("{number:025}").parse().unwrap();
        tasks.insert(id, LocalTask::new(String::new()));
        persister.tasks_changed();
        persister.save(&Assignments::new(), &tasks);
    }
    timeout(AT_MOST, persister.save_all(&Assignments::new(), &tasks))
        .await
        .unwrap();
    assert_eq!(state.local_tasks().unwrap(), tasks);
    assert_eq!(state.assignments().unwrap(), None, "nothing was assigned");
}

/// A task whose container has a health check.
fn checked() -> Task {
    let mut task = task(TASK, TaskState::Running);
    task.spec.container.healthcheck = Some(Healthcheck {
        test: vec![String::from("CMD"), String::from("probe")],
        ..Healthcheck::default()
    });
    task
}

/// The container of the task, once it runs.
async fn running_container(bench: &Bench, session: &mut Session) -> ContainerId {
    let starting = |status: &TaskStatus| status.state == TaskState::Starting;
    let status = session.status(starting).await;
    let id = ContainerId::new(status.container.unwrap().container_id).unwrap();
    until(async || bench.runs(&id).await).await;
    id
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_runs_once_its_container_is_healthy_and_fails_when_it_is_no_longer() {
    let bench = Bench::new();
    let mut session = bench.start().await;
    session.assign(1, &[checked()]);
    let id = running_container(&bench, &mut session).await;
    // A restarted agent waits for the same container.
    drop(session);
    let mut session = bench.start().await;
    session.assign(2, &[checked()]);
    bench
        .containers
        .report_health(&id, HealthStatus::Healthy)
        .unwrap();
    session
        .status(|status| status.state == TaskState::Running)
        .await;
    bench
        .containers
        .report_health(&id, HealthStatus::Unhealthy)
        .unwrap();
    let unhealthy = |status: &TaskStatus| status.container.as_ref().unwrap().unhealthy;
    let reported = session.status(unhealthy).await;
    assert_eq!(
        reported.state,
        TaskState::Running,
        "it is still being stopped"
    );
    let ended = session.status(|status| status.state.is_terminal()).await;
    assert_eq!(
        (ended.state, ended.err.as_str()),
        (
            TaskState::Failed,
            "task: non-zero exit (0): dockerexec: unhealthy container"
        )
    );
    assert!(!bench.runs(&id).await);
}

#[tokio::test]
#[ignore = "needs root"]
async fn a_task_that_never_becomes_healthy_never_runs() {
    for ends_by_itself in [false, true] {
        let bench = Bench::new();
        let mut session = bench.start().await;
        session.assign(1, &[checked()]);
        let id = running_container(&bench, &mut session).await;
        if ends_by_itself {
            bench.containers.finish(&id, 3).unwrap();
        } else {
            let status = HealthStatus::Unhealthy;
            bench.containers.report_health(&id, status).unwrap();
        }
        let next = |status: &TaskStatus| status.state >= TaskState::Running;
        let ended = session.status(next).await;
        assert_eq!(ended.state, TaskState::Failed, "{}", ended.err);
    }
}

/// A task of a service that publishes this port.
fn publishing(port: u16) -> Task {
    let mut task = task(TASK, TaskState::Running);
    task.endpoint = Some(Endpoint {
        ports: vec![PortConfig {
            target_port: port,
            ..PortConfig::default()
        }],
        ..Endpoint::default()
    });
    task
}

/// Without a health check, the sockets in the task's namespace tell whether it can serve.
#[tokio::test]
#[ignore = "needs root"]
async fn a_published_task_runs_once_its_port_is_open() {
    let bench = Bench::new();
    let mut session = bench.start().await;
    session.assign(1, &[publishing(80)]);
    running_container(&bench, &mut session).await;
    // The wait is reported only while it lasts.
    let status = session.status(|status| !status.err.is_empty()).await;
    assert_eq!(status.state, TaskState::Starting);
    assert!(status.err.ends_with("on port 80/tcp"), "{}", status.err);
    let namespace = bench
        .host()
        .network
        .namespace(&Owner::Task(TASK.parse().unwrap()));
    let namespace = namespace.unwrap().unwrap();
    let listen = || std::net::TcpListener::bind("0.0.0.0:80").unwrap();
    let _listener = namespace.run_in(listen).unwrap();
    let status = session
        .status(|status| status.state > TaskState::Starting)
        .await;
    assert_eq!(
        (status.state, status.err.as_str()),
        (TaskState::Running, "")
    );
    assert!(status.container.unwrap().listens);
}
