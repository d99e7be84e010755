mod kinds;

use alloc::{borrow::ToOwned as _, format, string::String, vec::Vec};

use swarm_model::{
    requests::Problem,
    store::Object,
    types::{
        Controller, CronRun, CronStatus, Decision, Ejection, JobStatus, ManagerStatus, RunState,
        Service, ServiceMode, StartHold, Started, Task, TaskState, UpdateState, UpdateStatus,
        Version, Volume, VolumeAccess, VolumeData, VolumePolicy, VolumeUser,
    },
};

use super::*;
use crate::fixtures::{at, id, node, service_spec};

const EXIT: &str = "task: non-zero exit (3)";

fn web(replicas: u64) -> Service {
    Service {
        id: id("web"),
        spec: service_spec("web", replicas),
        ..Service::default()
    }
}

/// A task on `n1` that was made at the second `born`. It is wanted unless it has ended.
fn task(slot: u64, born: u64, state: TaskState, err: &str) -> Task {
    let mut task = Task {
        id: id(&format!("t{slot}x{born}x")),
        service: id("web"),
        service_annotations: service_spec("web", 1).annotations,
        slot,
        node: id("n1"),
        desired_state: if state.is_terminal() {
            TaskState::Shutdown
        } else {
            TaskState::Running
        },
        ..Task::default()
    };
    task.meta.created_at = at(born);
    (task.status.state, task.status.err) = (state, err.to_owned());
    task
}

/// The problems at the second 100, one line each.
fn lines(nodes: &[Node], objects: Vec<Object>) -> Vec<String> {
    let mut store = Store::new();
    for object in nodes.iter().cloned().map(Object::Node).chain(objects) {
        store.restore(object);
    }
    let line = |it: Problem| {
        let mark = if it.is_error { "!" } else { "" };
        format!(
            "{mark}{} {}: {}: {}",
            it.kind, it.name, it.summary, it.cause
        )
    };
    let seen = Observations {
        nodes: nodes.into(),
        ..Observations::default()
    };
    let found = findings(&store, &seen, at(100)).problems;
    found.into_iter().map(line).collect()
}

fn of_service(node: Node, service: Service, tasks: Vec<Task>) -> String {
    let mut objects: Vec<Object> = tasks.into_iter().map(Object::Task).collect();
    objects.push(Object::Service(service.into()));
    lines(&[node], objects).join("\n")
}

#[test]
fn missing_replicas_have_the_cause_of_their_slot_and_a_rollout_is_no_problem() {
    use TaskState::{Complete, Failed, Pending, Preparing, Running, Shutdown};
    let old_failure = || task(2, 1, Failed, "long ago");
    for (second, expected) in [
        ([old_failure(), task(2, 2, Running, "")].to_vec(), None),
        (
            [
                old_failure(),
                Task {
                    started: Some(Started::default()),
                    ..task(2, 2, Shutdown, "")
                },
                task(2, 99, Preparing, ""),
            ]
            .to_vec(),
            None,
        ),
        (
            [old_failure(), task(2, 99, Pending, "no suitable node")].to_vec(),
            Some("no suitable node"),
        ),
        (
            [
                old_failure(),
                task(2, 2, Failed, EXIT),
                task(2, 99, Preparing, ""),
            ]
            .to_vec(),
            Some(EXIT),
        ),
        (
            [task(2, 2, Complete, "")].to_vec(),
            Some("its process has exited with the code 0"),
        ),
        (
            [task(2, 40, Preparing, "")].to_vec(),
            Some("task web.2 is still preparing"),
        ),
        (
            [task(2, 30, Shutdown, ""), task(2, 99, Preparing, "")].to_vec(),
            Some("task web.2 is still preparing"),
        ),
    ] {
        let first = [task(1, 1, Failed, "replaced"), task(1, 2, Running, "")];
        let tasks = first.into_iter().chain(second).collect();
        let expected =
            expected.map(|it| format!("missing-replicas web: 1 of 2 replicas run: {it}"));
        assert_eq!(
            of_service(node("n1"), web(2), tasks),
            expected.unwrap_or_default()
        );
    }
}

#[test]
fn a_node_that_is_down_explains_its_tasks_its_volumes_and_the_quorum() {
    let mut nodes = ["n1", "n2", "n3"].map(|name| Node {
        manager: Some(ManagerStatus::new(1, ([127, 0, 0, 1], 2377).into())),
        ..node(name)
    });
    nodes[0].manager.as_mut().unwrap().reachability = Reachability::Unreachable;
    (nodes[0].status.state, nodes[0].status.message) = (NodeState::Down, "silent".to_owned());
    nodes[1].status.message = "a map is full".to_owned();
    (nodes[2].status.state, nodes[2].status.since) = (NodeState::Unknown, at(99));
    let volume = |name: &str, service: &str| {
        let (service, policy) = (service.to_owned(), VolumePolicy::Keep);
        Object::Volume(Volume {
            name: name.to_owned(),
            node: id("n1"),
            hostname: "n1".to_owned(),
            data: VolumeData::Present,
            users: [VolumeUser {
                service,
                policy,
                access: VolumeAccess::Exclusive,
                is_active: true,
                ..VolumeUser::default()
            }]
            .into(),
            ..Volume::default()
        })
    };
    let objects = [
        Object::Service(web(1).into()),
        Object::Task(task(1, 1, TaskState::Running, "")),
        volume("data", "web"),
        volume("left", "removed"),
    ];
    assert_eq!(
        lines(&nodes, objects.into()),
        [
            "!missing-replicas web: 0 of 1 replicas run: node n1 is down",
            "!node-down n1: the node is down: silent",
            "!volume data: its home n1 is down: ",
            "node-warning n2: the node has a warning: a map is full",
            "quorum n1: 2 of 3 managers reply, and the quorum is 2: the leader cannot reach it",
        ]
    );
}

#[test]
fn a_service_whose_tasks_all_run_can_have_problems_too() {
    let failed = task(1, 90, TaskState::Failed, EXIT);
    let running = Task {
        early_ends: 3,
        started: Some(Started {
            seen: at(99),
            reported: at(99),
        }),
        volume_warning: "data is on n2".to_owned(),
        ..task(1, 98, TaskState::Running, "")
    };
    let mut host = node("n1");
    host.description.as_mut().unwrap().ejections = [Ejection {
        task: running.id.clone(),
        port: 80,
        is_silent: false,
    }]
    .into();
    let mut service = web(1);
    service.update_status = Some(UpdateStatus {
        state: UpdateState::Paused,
        message: format!("due to task {}", failed.id),
        ..UpdateStatus::default()
    });
    assert_eq!(
        of_service(host, service, [failed, running].into()),
        "crash-loop web: web.1 has ended 3 times in a row: task: non-zero exit (3)\n\
         ejected web: web.1 runs without new connections: ejected: port 80 refuses (by node n1)\n\
         update-paused web: the update is paused: task: non-zero exit (3)\n\
         without-data web: web.1 runs without the data of a volume: data is on n2"
    );
}

#[test]
fn a_job_is_a_problem_while_a_slot_of_its_present_run_has_failed() {
    let mut job = web(1);
    (job.spec.mode, job.job_status) = (ServiceMode::GlobalJob, Some(JobStatus::default()));
    let of_run = |run, born, state, err| Task {
        job_iteration: Some(Version(run)),
        ..task(0, born, state, err)
    };
    let failed = of_run(0, 1, TaskState::Failed, EXIT);
    let listed = |other| of_service(node("n1"), job.clone(), [failed.clone(), other].into());
    assert_eq!(listed(of_run(0, 2, TaskState::Complete, "")), "");
    assert_eq!(
        listed(of_run(7, 2, TaskState::Complete, "")),
        format!("job-failed web: the job has not completed: {EXIT}")
    );
}

#[test]
fn a_cron_job_is_a_problem_after_a_failed_or_missed_run_and_not_between_runs() {
    let failed = Task {
        job_iteration: Some(Version(0)),
        ..task(0, 1, TaskState::Failed, EXIT)
    };
    let listed = |state, missed| {
        let mut job = web(1);
        (job.spec.mode, job.job_status) = (ServiceMode::GlobalJob, Some(JobStatus::default()));
        let run = CronRun {
            started_at: at(10),
            state,
            ..CronRun::default()
        };
        job.cron = Some(CronStatus {
            last_run: Some(run),
            missed: Some(at(missed)),
            ..CronStatus::default()
        });
        let failure = Decision::failed(Controller::Cron, "fail", "it has failed");
        job.decide(at(20), failure.about(&failed.id));
        job.decide(at(30), Decision::done(Controller::Cron, "suspend", ""));
        of_service(node("n1"), job, [failed.clone()].into())
    };
    assert_eq!(listed(RunState::Succeeded, 5), "");
    assert_eq!(
        listed(RunState::Succeeded, 50),
        "run-missed web: a run was missed: it could not start within its deadline"
    );
    assert_eq!(
        listed(RunState::Failed, 5),
        format!("job-failed web: the last run has failed: {EXIT}")
    );
}

#[test]
fn a_rollout_that_waits_is_a_problem_only_if_it_cannot_go_on() {
    let listed = |second, decision| {
        let mut service = web(1);
        service.start_hold = Some(StartHold::default());
        service.decide(at(second), decision);
        let held = task(1, 1, TaskState::Pending, "waiting for db");
        of_service(node("n1"), service, [held].into())
    };
    let waiting = |action| Decision::waiting(Controller::Start, action, "waiting for db");
    let blocked = "!rollout-blocked web: the rollout is blocked: waiting for db";
    assert_eq!(listed(1, waiting("waiting")), "");
    assert_eq!(listed(99, waiting("missing")), "");
    assert_eq!(listed(1, waiting("missing")), blocked);
    let failed = Decision::failed(Controller::Start, "blocked", "waiting for db");
    assert_eq!(listed(99, failed), blocked);
}

#[test]
fn a_failed_move_is_a_problem_until_the_next_decision_about_moves() {
    let mut service = web(1);
    let listed = |service: &Service| {
        let running = task(1, 1, TaskState::Running, "");
        of_service(node("n1"), service.clone(), [running].into())
    };
    service.decide(
        at(1),
        Decision::failed(Controller::Rebalance, "fail", "no room"),
    );
    assert_eq!(
        listed(&service),
        "rebalance-failed web: a task could not be moved: no room"
    );
    service.decide(
        at(2),
        Decision::done(Controller::Rebalance, "move", "moving"),
    );
    assert_eq!(listed(&service), "");
}

#[test]
fn a_manager_whose_agent_replies_has_a_blocked_port_or_another_address() {
    let cause = |address| {
        let mut lost = node("n1");
        lost.description.as_mut().unwrap().findings.lost_address = address;
        lost.manager = Some(ManagerStatus {
            raft_id: 1,
            addr: "192.0.2.1:2377".parse().unwrap(),
            leader: false,
            reachability: Reachability::Unreachable,
        });
        let seen = Observations {
            nodes: [lost].into(),
            ..Observations::default()
        };
        nodes::of_managers(&seen).remove(0).cause
    };

    assert!(cause(None).contains("a firewall blocks 2377/tcp"));
    assert_eq!(
        cause(Some([192, 0, 2, 1].into())),
        "its advertised address 192.0.2.1 is no longer on its host"
    );
}
