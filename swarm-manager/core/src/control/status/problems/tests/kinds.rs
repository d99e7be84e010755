//! Every kind of problem is caused, is named, and goes away with its cause.

use alloc::{collections::BTreeSet, vec};
use core::time::Duration;

use swarm_model::{
    requests::ProblemKind::{
        self, CertificateExpires, CrashLoop, CutOff, DiskFull, Ejected, IgnoredLabel, JobFailed,
        LogLinesDropped, MapFull, MissingReplicas, NoDevices, NodeDown, NodeWarning, Path,
        PolicyDenied, PortClosed, Quorum, RebalanceFailed, RetiredVersion, RolledBack,
        RolloutBlocked, RunMissed, RunOverdue, Split, Unhealthy, UpdatePaused, UserExpires,
        VolumeCopies, WithoutData,
    },
    types::{
        AddressHolder, Attachment, Backups, Condition, ConditionKind, ContainerStatus, Denial,
        Endpoint, FileKind, FileReference, FullDisk, HostFindings, OtherCopy, PathFault, Recovery,
        RestartCondition, RestartPolicy, StoredFile, User, UserSpec,
    },
};

use super::*;
use crate::fixtures::port;

const DAY: u64 = 24 * 3600;
/// The second at which the list is made.
const NOW: u64 = 1000;

/// A healthy swarm of three managers, with a service, its volume and secret, a cron job, a one-shot
/// service that has ended, and a user.
#[derive(Clone)]
struct World {
    seen: Observations,
    web: Service,
    tasks: Vec<Task>,
    job: Service,
    volume: Volume,
    /// The volumes of the slots of `web`.
    members: Vec<Volume>,
    secret: StoredFile,
    user: User,
    holders: Vec<AddressHolder>,
    backups: Backups,
}

fn network() -> swarm_model::types::Network {
    let mut network = swarm_model::types::Network {
        spec: crate::fixtures::network_spec("back"),
        ..Default::default()
    };
    network.allocation.get_or_insert_default().subnet = "10.8.1.0/24".parse().unwrap();
    network
}

impl World {
    fn new() -> Self {
        let nodes = ["n1", "n2", "n3"].map(|name| Node {
            manager: Some(ManagerStatus::new(1, ([127, 0, 0, 1], 2377).into())),
            attachment: Some(Attachment::default()),
            ..node(name)
        });
        let mut web = web(1);
        web.spec.task.container.secrets = vec![FileReference {
            file: id("key"),
            ..FileReference::default()
        }];
        let mut job = Service {
            id: id("job"),
            spec: service_spec("job", 1),
            job_status: Some(JobStatus::default()),
            cron: Some(CronStatus {
                next_run: Some(at(NOW + 1)),
                ..CronStatus::default()
            }),
            ..Service::default()
        };
        job.spec.mode = ServiceMode::GlobalJob;
        Self {
            seen: Observations {
                nodes: nodes.into(),
                root_expires: Some(at(NOW + 31 * DAY)),
                ..Observations::default()
            },
            web,
            tasks: vec![started(5)],
            job,
            holders: Vec::new(),
            backups: Backups::default(),
            members: Vec::new(),
            volume: Volume {
                name: "data".into(),
                node: id("n1"),
                hostname: "n1".into(),
                data: VolumeData::Present,
                users: vec![VolumeUser {
                    service: "web".into(),
                    ..VolumeUser::default()
                }],
                ..Volume::default()
            },
            secret: StoredFile {
                id: id("key"),
                kind: FileKind::Secret,
                ..StoredFile::default()
            },
            user: User {
                spec: UserSpec {
                    name: "ci".into(),
                    lifetime: Duration::from_secs(90 * DAY),
                    ..UserSpec::default()
                },
                expires_at: at(NOW + 15 * DAY),
                ..User::default()
            },
        }
    }

    fn findings(self) -> Findings {
        let mut once = Service {
            id: id("once"),
            spec: service_spec("once", 1),
            ..Service::default()
        };
        once.spec.task.restart = Some(RestartPolicy {
            condition: RestartCondition::OnFailure,
            ..RestartPolicy::default()
        });
        let ended = Task {
            service: id("once"),
            ..task(1, 1, TaskState::Complete, "")
        };
        let services = [self.web, self.job, once].map(|it| Object::Service(it.into()));
        let tasks = self.tasks.into_iter().chain([ended]).map(Object::Task);
        let nodes = self.seen.nodes.iter().cloned().map(Object::Node);
        let others = [
            Object::Volume(self.volume),
            Object::File(self.secret),
            Object::User(self.user),
            Object::Network(network()),
            Object::Cluster(swarm_model::types::Cluster {
                holders: self.holders,
                backups: Some(self.backups.into()),
                feature_level: swarm_model::feature_level::CURRENT,
                ..Default::default()
            }),
        ];
        let others = self.members.into_iter().map(Object::Volume).chain(others);
        let mut store = Store::new();
        for object in nodes.chain(others).chain(services).chain(tasks) {
            store.restore(object);
        }
        findings(&store, &self.seen, at(NOW))
    }

    fn reported(&mut self, node: usize) -> &mut HostFindings {
        &mut self.seen.nodes[node].description.as_mut().unwrap().findings
    }

    fn upload(&mut self, warning: &str) {
        let mut activity = BackupActivity {
            node: "n1".into(),
            ..Default::default()
        };
        activity.progress.warning = warning.into();
        self.seen.backup_jobs = vec![activity];
    }

    fn place_members(&mut self, nodes: [&str; 2]) {
        self.web.spec.mode = ServiceMode::Replicated { replicas: 2 };
        self.web.spec.task.container.mounts = vec![crate::volumes::tests::mount("v{{.Task.Slot}}")];
        let member = |(slot, node): (u64, &str)| {
            let volume = Volume {
                name: format!("v{slot}"),
                node: id(node),
                ..self.volume.clone()
            };
            (
                Task {
                    slot,
                    node: id(node),
                    ..started(4 + slot)
                },
                volume,
            )
        };
        (self.tasks, self.members) = (1..).zip(nodes).map(member).unzip();
    }

    fn copy_at(&mut self, second: u64) {
        let labels = &mut self.web.spec.annotations.labels;
        labels.insert("swarm.volume.standby".into(), "@every 5m".into());
        let standby = self.volume.standby.get_or_insert_default();
        (standby.service, standby.copy_node) = ("web".into(), id("n2"));
        standby.copy.get_or_insert_default().frozen_at = at(second);
    }

    fn lose_paths(&mut self, peers: &[&str], is_broken: bool) {
        let fault = |peer: &&str| PathFault {
            peer: id(peer),
            is_broken,
            is_narrow: false,
        };
        self.reported(0).paths = peers.iter().map(fault).collect();
    }

    fn fail_test(&mut self, cause: &str) {
        let (cause, message) = (cause.into(), "it has failed".into());
        self.seen.network_test = (at(NOW - 1), vec![NetworkProblem { cause, message }]);
    }

    fn fail(&mut self, by: Controller) {
        let decision = Decision::failed(by, "fail", "the reason");
        self.web.decide(at(1), decision);
    }

    fn settle(&mut self, by: Controller) {
        self.web.decide(at(2), Decision::done(by, "done", ""));
    }

    fn update(&mut self, state: UpdateState, second: u64) {
        self.web.update_status = Some(UpdateStatus {
            state,
            started_at: at(second),
            message: "a task has failed".into(),
            ..UpdateStatus::default()
        });
    }

    fn cron(&mut self) -> &mut CronStatus {
        self.job.cron.as_mut().unwrap()
    }

    fn end_run(&mut self, state: RunState) {
        self.cron().last_run = Some(CronRun {
            started_at: at(NOW - 1),
            state,
            ..CronRun::default()
        });
    }

    /// A start-first update has made a task beside the running one.
    fn start_first(&mut self, state: TaskState, err: &str) {
        self.web.spec_version = 1;
        self.update(UpdateState::Updating, 9);
        self.tasks.push(Task {
            spec_version: 1,
            ..task(1, 9, state, err)
        });
    }

    /// Two tasks have failed after 100 s each, and the third has run for a little longer.
    fn crash_slowly(&mut self) {
        let crashed = |second| {
            let mut task = Task {
                started: started(second).started,
                ..task(1, second, TaskState::Failed, EXIT)
            };
            task.status.timestamp = at(second + 100);
            task
        };
        self.tasks = vec![started(NOW - 110), crashed(2), crashed(200)];
    }

    fn publish(&mut self, targets: &[u16]) {
        let ports = targets.iter().map(|target| port(8080, *target)).collect();
        self.tasks[0].endpoint = Some(Endpoint {
            ports,
            ..Endpoint::default()
        });
    }

    /// The running task has just replaced one that has failed.
    fn replace(&mut self, err: &str, unhealthy: bool) {
        let mut failed = task(1, 2, TaskState::Failed, err);
        failed.status.container = Some(ContainerStatus {
            unhealthy,
            ..ContainerStatus::default()
        });
        self.tasks = vec![started(NOW - 1), failed];
    }
}

fn started(second: u64) -> Task {
    Task {
        started: Some(Started {
            seen: at(second),
            reported: at(second),
        }),
        ..task(1, second, TaskState::Running, "")
    }
}

type Change = fn(&mut World);

/// The kind, a part of its line, its cause and the end of that.
type Row = (ProblemKind, &'static str, Change, Change);

#[rustfmt::skip]
const OF_NODES: &[Row] = &[
    (Quorum, "n2: 2 of 3 managers reply",
        |it| it.seen.nodes[1].manager.as_mut().unwrap().reachability = Reachability::Unreachable,
        |it| it.seen.nodes[1].manager = None),
    (ProblemKind::SlowDisk, "n2: the manager's disk is slow: a sync of the Raft log takes 2.0 s",
        |it| { it.seen.nodes[1].manager.as_mut().unwrap().raft_id = 2; it.seen.sync_times = [(2, Duration::from_secs(2))].into() },
        |it| it.seen.sync_times = [(2, Duration::from_millis(200))].into()),
    (ProblemKind::ClockSkew, "n2: its clock differs from the leader's: the clock of n2 says ",
        |it| it.reported(1).clock_skew_secs = -600, |it| it.reported(1).clock_skew_secs = 0),
    (ProblemKind::ClockSkew, "n1: its clock differs from most nodes'",
        |it| { it.seen.nodes[0].manager.as_mut().unwrap().leader = true; for node in 1..3 { it.reported(node).clock_skew_secs = 600; } },
        |it| for node in 1..3 { it.reported(node).clock_skew_secs = 0; }),
    (ProblemKind::DuplicateNode, "the one at 192.0.2.9 runs no tasks",
        |it| it.seen.duplicates = [(id("n2"), [192, 0, 2, 9].into())].into(), |it| it.seen.duplicates.clear()),
    (ProblemKind::NameServer, "n1: a name server is dead: DNS queries to 192.0.2.53 get no reply",
        |it| it.reported(0).dead_name_servers = vec![[192, 0, 2, 53].into()], |it| it.reported(0).dead_name_servers.clear()),
    (Split, "n2: the swarm is split", |it| it.seen.rivals = vec![id("n2")], |it| it.seen.rivals.clear()),
    // A path to a node that is down is no second problem.
    (NodeDown, "n2: the node is down",
        |it| { it.seen.nodes[1].status.state = NodeState::Down; it.lose_paths(&["n2"], true) },
        |it| drop(it.seen.nodes.remove(1))),
    (NodeWarning, "n1: the node has a warning: bans are not enforced",
        |it| it.seen.nodes[0].status.message = "bans are not enforced".into(),
        |it| it.seen.nodes[0].status.message = "volume data is moving to n2".into()),
    (NodeWarning, "n1: its agent warns: cannot ban",
        |it| it.reported(0).logged = vec![swarm_model::types::LoggedFault { text: "cannot ban".into(), needs_restart: true }],
        |it| it.reported(0).logged.clear()),
    (MapFull, "n1: an eBPF map is nearly full: the data path's map flows",
        |it| it.seen.nodes[0].status.message = "the data path's map flows has room".into(),
        |it| it.seen.nodes[0].status.message.clear()),
    (MapFull, "n1: its flow table is nearly full: 95 of 100",
        |it| it.seen.nodes[0].status.set_conditions([Condition::new(ConditionKind::FlowTableCrowded, "95 of 100")]),
        |it| it.seen.nodes[0].status.set_conditions([])),
    (MapFull, "n1: it refuses new connections: no room",
        |it| it.seen.nodes[0].status.set_conditions([Condition::new(ConditionKind::FlowsRefused, "no room")]),
        |it| it.seen.nodes[0].status.set_conditions([])),
    (DiskFull, "n1: a disk is nearly full: the file system of /a is 93 % full",
        |it| it.reported(0).disks = vec![FullDisk { path: "/a".into(), percent: 93, ..FullDisk::default() }],
        |it| it.reported(0).disks.clear()),
    (DiskFull, "/a has used 93 % of its inodes; the largest part is volume db",
        |it| it.reported(0).disks = vec![FullDisk { path: "/a".into(), percent: 93, is_of_inodes: true, is_exhausted: false, consumer: "volume db".into() }],
        |it| it.reported(0).disks.clear()),
    (ProblemKind::NodeSick, "n1: the node is sick, and new tasks avoid it: no containerd",
        |it| it.reported(0).containerd_error = "no containerd".into(), |it| it.reported(0).containerd_error.clear()),
    (ProblemKind::NodeSick, "its runtime starts no container: no runc",
        |it| it.reported(0).start_error = "no runc".into(), |it| it.reported(0).start_error.clear()),
    (ProblemKind::NodeSick, "n1: the node is sick: tasks fail to start on it",
        |it| it.seen.nodes[0].status.failed_start = id("t1"), |it| it.seen.nodes[0].status = node("n1").status),
    (CertificateExpires, "n1: its certificate expires in 3 days",
        |it| it.reported(0).certificate_expires = Some(at(NOW + 3 * DAY)),
        |it| it.reported(0).certificate_expires = None),
    (CertificateExpires, "the root certificate expires in 29 days",
        |it| it.seen.root_expires = Some(at(NOW + 29 * DAY)),
        |it| it.seen.root_expires = Some(at(NOW + 900 * DAY))),
    (UserExpires, "ci: the user expires in 13 days",
        |it| it.user.expires_at = at(NOW + 13 * DAY),
        |it| it.user.expires_at = at(NOW + 90 * DAY)),
    (UserExpires, "ci: the user has expired",
        |it| it.user.expires_at = at(1),
        |it| it.user.spec.lifetime = Duration::from_secs(DAY)),
    (Path, "n1: the overlay path to n3 is broken: no probe returns",
        |it| it.lose_paths(&["n3"], true), |it| it.lose_paths(&[], true)),
    (Path, "n1: the overlay path to n2 loses packets",
        |it| it.lose_paths(&["n2"], false), |it| it.lose_paths(&[], true)),
    (Path, "n1: its encrypted networks do not reach n2: WireGuard",
        |it| it.reported(1).silent_tunnels = vec![id("n1"), id("gone")],
        |it| it.reported(1).silent_tunnels = vec![id("gone")]),
    (Path, "n2: its traffic with node n1 crosses a public network in clear text: WireGuard gets no reply: a firewall may block UDP ports 4790 and 4791",
        |it| it.reported(1).cleartext_peers = vec![id("n1"), id("gone")],
        |it| it.reported(1).cleartext_peers = vec![id("gone")]),
    (Path, "n2: its WireGuard keys cannot be rotated",
        |it| it.reported(1).stalled_tunnel_port = Some(4790),
        |it| it.reported(1).stalled_tunnel_port = None),
    (Path, "the last network test has failed with port-blocked",
        |it| it.fail_test("port-blocked"), |it| it.seen.network_test.0 = at(1)),
    (Path, "the last network test has failed with mtu-black-hole",
        |it| { it.fail_test("mtu-black-hole"); it.seen.network_test.0 = at(1) },
        |it| it.fail_test("wireguard-blocked")),
    (CutOff, "n1: its overlay networks do not reach node n2 and 1 other",
        |it| { it.lose_paths(&["n2", "n3"], true); it.reported(0).is_cut_off = true },
        |it| *it.reported(0) = HostFindings::default()),
    (ProblemKind::Volume, "data: its data is missing on n1",
        |it| it.volume.data = VolumeData::Missing, |it| it.volume.data = VolumeData::Chosen),
    (VolumeCopies, "volume data has other data on n2 than on n1",
        |it| it.volume.other_copies = vec![OtherCopy { node: id("n2"), has_data: true, ..OtherCopy::default() }],
        |it| it.volume.other_copies.clear()),
    (ProblemKind::Standby, "data: its standby copy on n2 is 16m40s old: two cycles were missed",
        |it| it.copy_at(0), |it| it.copy_at(NOW - 500)),
    (ProblemKind::Backup, "a backup makes no progress on n1: no reply",
        |it| it.upload("no reply"), |it| it.upload("")),
    (ProblemKind::Restore, "it was restored from a backup, and no task runs yet",
        |it| it.backups.recovery = Some(Recovery::default()), |it| it.backups.recovery = None),
    (ProblemKind::SubnetOverlap, "the network back overlaps a network of the hosts: the subnet 10.8.1.0/24 overlaps 10.8.0.0/16 of n2",
        |it| it.reported(1).routes = vec!["10.8.0.0/16".parse().unwrap()],
        |it| it.reported(1).routes[0].prefix_len = 24),
    (ProblemKind::IngressAddress, "the ingress address 0.0.0.0 has no suitable holder",
        |it| it.holders.push(AddressHolder::default()), |it| it.holders.clear()),
];

#[rustfmt::skip]
const OF_SERVICES: &[Row] = &[
    (MissingReplicas, "web: 0 of 1 replicas run: task: non-zero exit (3)",
        |it| it.tasks = vec![task(1, 2, TaskState::Failed, EXIT)], |it| it.tasks.push(started(3))),
    (ProblemKind::WakeFailed, "web: it does not wake: task: non-zero exit (3)",
        |it| {
            it.tasks = vec![task(1, 2, TaskState::Failed, EXIT)];
            it.web.sleep.get_or_insert_default().phase = swarm_model::types::SleepPhase::Failed;
        },
        |it| it.web.sleep.get_or_insert_default().phase = swarm_model::types::SleepPhase::Asleep),
    (CrashLoop, "web.1 has ended 3 times in a row",
        |it| { it.replace(EXIT, false); it.tasks[0].early_ends = 3 },
        |it| it.tasks[0].started = started(3).started),
    (CrashLoop, "web.1 has ended 2 times in a row: task: non-zero exit (3)",
        World::crash_slowly, |it| it.tasks[0] = started(NOW - 200)),
    (MissingReplicas, "web: it runs on no node: no node meets its constraints",
        |it| {
            (it.web.spec.mode, it.tasks) = (ServiceMode::Global, vec![task(0, 2, TaskState::Shutdown, "")]);
            it.web.spec.task.placement.constraints = vec!["node.labels.typo==x".into()];
        },
        |it| it.web.spec.task.placement.constraints.clear()),
    (RolloutBlocked, "the update waits for web.1, whose new task does not start: no suitable node",
        |it| it.start_first(TaskState::Pending, "no suitable node"),
        |it| it.tasks[1].status.state = TaskState::Starting),
    (RolloutBlocked, "the update waits for web.1, whose new task does not start: task: non-zero exit (3)",
        |it| it.start_first(TaskState::Failed, EXIT),
        |it| it.tasks.push(Task { spec_version: 1, ..started(20) })),
    (PortClosed, "web.1 runs with a closed published port: no process",
        |it| { it.publish(&[81]); it.tasks[0].status.err = "no process of the task listens for other hosts on port 81/tcp".into() },
        |it| it.publish(&[81, 80])),
    (Unhealthy, "web.1 has failed its health check: unhealthy; health check: refused",
        |it| it.replace("unhealthy; health check: refused", true),
        |it| it.tasks[0].started = started(3).started),
    (ProblemKind::HealthUnknown, "web.1 runs with unknown health: no reply",
        |it| it.tasks[0].status.set_conditions([Condition::new(ConditionKind::HealthUnknown, "no reply")]),
        |it| it.tasks[0].status.set_conditions([])),
    (Ejected, "web.1 runs without new connections: ejected: port 80 refuses",
        |it| it.seen.nodes[1].description.as_mut().unwrap().ejections = vec![Ejection { task: started(5).id, port: 80, is_silent: false }],
        |it| it.tasks = vec![started(6)]),
    (PolicyDenied, "web: a policy denies its connections: no rule allows db:5432/tcp",
        |it| it.reported(1).denials = vec![Denial { source: "web".into(), destination: "db:5432/tcp".into(), ..Denial::default() }],
        |it| it.reported(1).denials.clear()),
    (LogLinesDropped, "the log driver of web.1 has dropped lines: its collector has not taken at least 7",
        |it| it.tasks[0].status.err = "log lines dropped: at least 7".into(),
        |it| it.tasks[0].status.err = "log lines dropped: 9".into()),
    (UpdatePaused, "web: the update is paused",
        |it| it.update(UpdateState::Paused, 1), |it| it.update(UpdateState::Completed, 2)),
    // The end is a later rollback by hand.
    (RolledBack, "web: its last update has failed, and was rolled back: exit 3",
        |it| {
            it.update(UpdateState::RollbackCompleted, 1);
            it.web.decide(at(1), Decision::done(Controller::Update, "rollback", "failed").with_detail("exit 3"));
        },
        |it| it.update(UpdateState::RollbackCompleted, 2)),
    (RetiredVersion, "web: it uses a retired version of a secret",
        |it| it.secret.retired = true, |it| it.web.spec.task.container.secrets.clear()),
    (RolloutBlocked, "web: the rollout is blocked: the reason",
        |it| it.fail(Controller::Start), |it| it.settle(Controller::Start)),
    (RebalanceFailed, "web: a task could not be moved: the reason",
        |it| it.fail(Controller::Rebalance), |it| it.settle(Controller::Rebalance)),
    (NoDevices, "web: no node offers what it needs: the reason",
        |it| it.fail(Controller::Devices), |it| it.settle(Controller::Devices)),
    (IgnoredLabel, "job: a label is misspelt or misplaced: label swarm.cron.schedules is not known, and has no effect: did you mean swarm.cron.schedule?",
        |it| it.job.spec.annotations.labels = [("swarm.cron.schedules".into(), "@daily".into())].into(),
        |it| it.job.spec.annotations.labels = [("swarm.cronjob.enable".into(), "true".into())].into()),
    (ProblemKind::MembersTogether, "web: 2 of its members are on n1, and n2 has none",
        |it| it.place_members(["n1", "n1"]), |it| it.place_members(["n1", "n2"])),
    (JobFailed, "job: the last run has failed",
        |it| it.end_run(RunState::Failed), |it| it.end_run(RunState::Succeeded)),
    (RunMissed, "job: a run was missed",
        |it| it.cron().missed = Some(at(50)), |it| it.end_run(RunState::Succeeded)),
    (RunOverdue, "job: a run is overdue: the run before it has not ended",
        |it| { it.end_run(RunState::Running); it.cron().next_run = Some(at(NOW - 300)) },
        |it| it.cron().next_run = Some(at(NOW + 1))),
    (WithoutData, "web.1 runs without the data of a volume: data is on n2",
        |it| it.tasks[0].volume_warning = "data is on n2".into(), |it| it.tasks = vec![started(6)]),
];

#[test]
fn a_healthy_swarm_with_an_idle_job_and_an_ended_one_shot_service_has_no_problem() {
    let found = World::new().findings();
    let counts = SwarmCounts {
        nodes: 3,
        ready_nodes: 3,
        probing_nodes: 3,
        faulty_paths: 0,
        services: 2,
        running_tasks: 1,
        desired_tasks: 1,
        jobs: 1,
    };
    assert_eq!((found.problems, found.counts), (Vec::new(), Some(counts)));
}

#[test]
fn every_kind_of_problem_is_caused_is_named_and_goes_away_with_its_cause() {
    let rows = OF_NODES.iter().chain(OF_SERVICES);
    for (kind, text, cause, end) in rows.clone() {
        let mut world = World::new();
        cause(&mut world);
        let found = world.clone().findings().problems;
        let [problem] = &found[..] else {
            panic!("{text}: {found:?}");
        };
        let line = format!("{}: {}: {}", problem.name, problem.summary, problem.cause);
        assert!(problem.kind == kind.name() && line.contains(text), "{line}");
        let command = problem.remedy.split(' ').next().unwrap();
        let commands = [
            "cat",
            "swarm-manager",
            "swarm-agent",
            "systemctl",
            "journalctl",
            "timedatectl",
        ];
        assert!(commands.contains(&command), "{problem:?}");
        end(&mut world);
        assert_eq!(world.findings().problems, [], "{text}");
    }
    let tested: BTreeSet<_> = rows.map(|row| &row.0).collect();
    assert_eq!(tested, BTreeSet::from_iter(ProblemKind::ALL));
}
