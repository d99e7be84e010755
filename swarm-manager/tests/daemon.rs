//! Tests of the real binary, which they use as an agent does: over its unix socket and over mutual
//! TLS.

use std::collections::BTreeMap;

use swarm_model::{
    assignments::{Assignment, Assignments, tasks},
    error::{Code, Reason},
    logs::query::{LogQuery, LogSource},
    requests::{ClusterChange, ServiceSelection, TaskScope},
    types::{ClusterSpec, NodeDescription, NodeState, Role, Service, Task, TaskState, TaskStatus},
};
use swarm_proto::{
    client::{
        AgentEvent, CaClient, ControlClient, DispatcherClient, Hello, LogBatch, LogMessage,
        LogSelector, LogsClient, ManagerEvent, SessionReceiver, SessionSender,
    },
    tls::{self, new_csr},
};

use crate::host::{
    Host,
    fixtures::{service, slow_heartbeats},
    within,
};

/// The agent's side of a session, with its current assignments.
struct Agent {
    sender: SessionSender,
    receiver: SessionReceiver,
    held: Assignments,
    /// Index of the last delta.
    index: u64,
}

impl Agent {
    async fn open(host: &Host, identity: &std::sync::Arc<tls::Identity>) -> Self {
        let channel = tls::any_manager(host.addr.to_string(), identity).unwrap();
        let hello = Hello {
            description: NodeDescription {
                hostname: "worker".to_owned(),
                feature_level: swarm_model::feature_level::CURRENT,
                ..NodeDescription::default()
            },
            data_path_addr: None,
            resume: None,
        };
        let opened = within("session", DispatcherClient::new(channel).open(hello)).await;
        let (welcome, sender, receiver) = opened.unwrap();
        assert_eq!(welcome.node_id, identity.this_node().node_id);
        Self {
            sender,
            receiver,
            held: Assignments::new(),
            index: 0,
        }
    }

    /// Receives assignments until `enough` is true. Acknowledges every delta, as a real agent does.
    async fn hold_until(&mut self, what: &str, enough: impl Fn(&Assignments) -> bool) {
        let wait = async {
            while !enough(&self.held) || self.index == 0 {
                match self.receiver.next().await.unwrap() {
                    Some(ManagerEvent::Assignments(delta)) => {
                        assert!(delta.index > self.index);
                        assert_eq!(delta.snapshot, self.index == 0);
                        self.index = delta.index;
                        swarm_model::assignments::apply(&mut self.held, delta);
                        let done = AgentEvent::Programmed(self.index);
                        self.sender.send(&done).await.unwrap();
                    }
                    Some(ManagerEvent::Managers(managers)) => assert!(!managers.is_empty()),
                    Some(
                        ManagerEvent::NodeChanged { .. }
                        | ManagerEvent::HeartbeatChanged(_)
                        | ManagerEvent::DataPathPort(_)
                        | ManagerEvent::ReconnectWindow(_)
                        | ManagerEvent::Trust(_)
                        | ManagerEvent::HeartbeatAcked,
                    ) => {}
                    None => panic!("the session ended while waiting for {what}"),
                }
            }
        };
        within(what, wait).await;
    }

    /// Reports every task as running.
    async fn run_all(&self) {
        let reports = tasks(&self.held).map(|task| {
            let status = TaskStatus {
                state: TaskState::Running,
                message: "started".to_owned(),
                timestamp: task.status.timestamp,
                ..TaskStatus::default()
            };
            (task.id.clone(), status)
        });
        let event = AgentEvent::TaskStatuses(reports.collect());
        self.sender.send(&event).await.unwrap();
    }
}

fn task_count(held: &Assignments) -> usize {
    let tasks = held
        .values()
        .filter(|item| matches!(item, Assignment::Task(_)));
    tasks.count()
}

async fn tasks_of(control: &ControlClient, service: &Service) -> Vec<Task> {
    let scope = TaskScope::Service(service.id.clone());
    control.tasks(scope).await.unwrap()
}

async fn token(control: &ControlClient, role: Role) -> String {
    let root = control.cluster().await.unwrap().root_ca;
    swarm_model::ca::join_token(&root, role)
        .unwrap()
        .to_string()
}

#[tokio::test(flavor = "multi_thread")]
async fn joining_needs_a_valid_token_of_this_clusters_root() {
    let host = Host::start().await;
    host.init().await;
    let control = host.control();
    let good = token(&control, Role::Worker).await;
    let addr = host.addr.to_string();
    let csr = new_csr().unwrap();
    let availability = swarm_model::types::Availability::Active;
    let join = async |token: &str| CaClient::join(&addr, token, &csr, availability).await;

    let refused = join("SWMTKN-1-nonsense").await.unwrap_err();
    assert_eq!(refused.code, Code::InvalidArgument);
    let (head, secret) = good.rsplit_once('-').unwrap();
    let wrong_secret = format!("{head}-{}", secret.chars().rev().collect::<String>());
    let refused = join(&wrong_secret).await.unwrap_err();
    assert_eq!(refused.code, Code::InvalidArgument, "{refused}");
    assert_eq!(
        refused.message,
        "A valid join token is necessary to join this cluster"
    );
    let foreign = format!("SWMTKN-1-{}-{secret}", "0".repeat(50));
    let refused = join(&foreign).await.unwrap_err();
    assert_eq!(refused.code, Code::Unauthenticated);

    let joined = join(&good).await.unwrap();
    assert_eq!(joined.role, Role::Worker);
    let identity = tls::Identity::new(&joined.into_credentials(csr.key_pem.clone())).unwrap();
    let worker = ControlClient::new(tls::any_manager(addr.clone(), &identity).unwrap());
    assert_eq!(
        worker.nodes().await.unwrap_err().code,
        Code::PermissionDenied
    );
    let ca_pem = identity.ca_pem();
    let anonymous_client = ControlClient::new(tls::anonymous(addr.clone(), &ca_pem).unwrap());
    assert_eq!(
        anonymous_client.nodes().await.unwrap_err().code,
        Code::Unauthenticated
    );

    // A rotated token is refused immediately. The other token stays valid.
    let cluster = control.cluster().await.unwrap();
    let mut change = ClusterChange::based_on(&cluster);
    change.rotation.worker = true;
    control.update_cluster(&change).await.unwrap();
    assert_eq!(join(&good).await.unwrap_err().code, Code::InvalidArgument);
    let manager_token = token(&control, Role::Manager).await;
    assert_eq!(join(&manager_token).await.unwrap().role, Role::Manager);

    // Renewing a certificate keeps the node's identifier.
    let fresh = new_csr().unwrap();
    let renewed = CaClient::renew_at(&addr, &identity, &fresh).await.unwrap();
    assert_eq!(renewed.node_id, identity.this_node().node_id);
    let log = host.stop().await;
    assert!(!log.contains("SWMTKN") && !log.contains(secret), "{log}");
}

/// Between the updates the leader writes endpoints and the progress of updates.
#[tokio::test(flavor = "multi_thread")]
async fn updates_in_quick_succession_are_accepted() {
    let host = Host::start().await;
    host.init().await;
    let control = host.control();
    for number in 0..10 {
        let mut spec = service(&format!("web{number}"), 1);
        let mut known = control.create_service(&spec).await.unwrap();
        for update in 1..5 {
            spec.task.force_update = update;
            let version = known.meta.version;
            let updated = control.update_service(&known.id, version, &spec, false);
            known = updated.await.unwrap();
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn long_errors_and_specifications_are_refused_with_their_cause() {
    let host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
    let template = |filler: &str| format!("A={} {{{{ $labels.job }}}}", filler.repeat(30_000));
    for (variable, cause) in [
        (template("1\n"), "undefined variable"),
        (template("語"), "undefined variable"),
        ("x".repeat(7 << 20), "the limit is 1048576"),
    ] {
        let mut spec = service("web", 1);
        spec.task.container.env = vec![variable];
        let refused = host.control().create_service(&spec).await.unwrap_err();
        assert_eq!(refused.code, Code::InvalidArgument, "{refused}");
        assert!(refused.message.ends_with(cause), "{refused}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_service_is_assigned_to_its_node_and_survives_a_kill_of_the_manager() {
    let mut host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
    let control = host.control();
    let identity = host.join_as(&control, Role::Worker).await;
    let mut agent = Agent::open(&host, &identity).await;
    agent.hold_until("the first snapshot", |_| true).await;

    let made = control.create_service(&service("web", 2)).await.unwrap();
    let clash = control
        .create_service(&service("web", 1))
        .await
        .unwrap_err();
    assert_eq!(clash.code, Code::AlreadyExists, "{clash}");
    agent
        .hold_until("two tasks", |held| task_count(held) == 2)
        .await;
    agent.run_all().await;
    let listed = control.services(ServiceSelection::ALL).await.unwrap();
    assert!(listed.iter().any(|service| service.id == made.id));
    agent
        .hold_until("running tasks", |held| {
            held.values().filter(|item| is_running(item)).count() == 2
        })
        .await;
    let counts = control.service_counts().await.unwrap();
    let counts = counts.iter().find(|c| c.service == made.id).unwrap();
    assert_eq!((counts.running, counts.desired), (2, 2));
    let cluster = control.cluster().await.unwrap();
    let tasks = tasks_of(&control, &made).await;
    assert!(cluster.root_ca.key_pem.is_empty());
    // An update from an old version is refused with Docker's text.
    let stale = control
        .update_service(
            &made.id,
            swarm_model::types::Version(1),
            &service("web", 3),
            false,
        )
        .await
        .unwrap_err();
    assert_eq!(stale.message, "update out of sequence");

    host.kill_and_restart().await;
    let control = host.control();
    assert_eq!(control.cluster().await.unwrap(), cluster);
    let ids = |tasks: &[Task]| -> Vec<_> { tasks.iter().map(|task| task.id.clone()).collect() };
    let after = tasks_of(&control, &made).await;
    assert_eq!(ids(&after), ids(&tasks));
    let mut agent = Agent::open(&host, &identity).await;
    agent
        .hold_until("its tasks again", |held| task_count(held) == 2)
        .await;

    // Removing a node ends its session immediately, and it cannot open a new one.
    let worker = identity.this_node().node_id;
    control.remove_node(worker.as_str(), true).await.unwrap();
    let over = within("the end of the session", async {
        loop {
            match agent.receiver.next().await {
                Ok(Some(_)) => {}
                Ok(None) => panic!("the session ended without a reason"),
                Err(error) => return error,
            }
        }
    })
    .await;
    assert_eq!(over.code, Code::PermissionDenied);
    let channel = tls::any_manager(host.addr.to_string(), &identity).unwrap();
    let hello = Hello {
        description: NodeDescription {
            feature_level: swarm_model::feature_level::CURRENT,
            ..NodeDescription::default()
        },
        data_path_addr: None,
        resume: None,
    };
    let refused = DispatcherClient::new(channel)
        .open(hello)
        .await
        .unwrap_err();
    assert_eq!(refused.code, Code::PermissionDenied);
    host.stop().await;
}

fn is_running(item: &Assignment) -> bool {
    matches!(item, Assignment::Task(task) if task.status.state == TaskState::Running)
}

#[tokio::test(flavor = "multi_thread")]
async fn three_managers_survive_the_death_of_their_leader() {
    let first = Host::start().await;
    first.try_init(slow_heartbeats()).await.unwrap();
    let control = first.control();
    let second = Host::start().await;
    let third = Host::start().await;
    for host in [&second, &third] {
        host.join_managers(&control, &first).await;
    }
    let nodes = control.nodes().await.unwrap();
    let managers: Vec<_> = nodes.iter().filter_map(|n| n.manager.as_ref()).collect();
    assert_eq!(managers.len(), 3);
    assert_eq!(managers.iter().filter(|manager| manager.leader).count(), 1);
    let before = control.create_service(&service("before", 1)).await.unwrap();
    // A follower responds with the leader's state.
    let there = second.control().service("before").await.unwrap();
    assert_eq!(there.id, before.id);
    let identity = first.join_as(&control, Role::Worker).await;
    let mut agent = Agent::open(&third, &identity).await; // through a follower
    agent
        .hold_until("a task through a follower", |held| task_count(held) == 1)
        .await;

    let first = first.killed().await;
    let after = within("a write after the failover", async {
        second.control().create_service(&service("after", 1)).await
    })
    .await
    .unwrap();
    let control = third.control();
    let listed = control.services(ServiceSelection::ALL).await.unwrap();
    let names: Vec<&str> = listed
        .iter()
        .map(|service| service.spec.annotations.name.as_str())
        .collect();
    assert_eq!(listed.len(), 2, "{names:?}");
    assert!(listed.iter().any(|service| service.id == after.id));

    // The killed manager restarts with its state and catches up.
    let first = first.restart().await;
    let there = within("a response", async {
        first.control().service("after").await
    })
    .await
    .unwrap();
    assert_eq!(there.id, after.id);

    // A manager that leaves is no longer a member. The others continue without it.
    within("leaving", second.leave()).await.unwrap();
    let nodes = within("nodes", first.control().nodes()).await.unwrap();
    assert_eq!(
        nodes.iter().filter(|node| node.manager.is_some()).count(),
        2
    );
    let idle = second.control().nodes().await.unwrap_err();
    assert_eq!(idle.message, "this manager is not part of a swarm");
    first.stop().await;
    second.stop().await;
    third.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_reach_their_reader() {
    let host = Host::start().await;
    host.try_init(slow_heartbeats()).await.unwrap();
    let control = host.control();
    let identity = host.join_as(&control, Role::Worker).await;
    let mut agent = Agent::open(&host, &identity).await;
    let made = control.create_service(&service("talk", 1)).await.unwrap();
    agent
        .hold_until("its task", |held| task_count(held) == 1)
        .await;
    let channel = tls::any_manager(host.addr.to_string(), &identity).unwrap();
    let publisher = LogsClient::new(channel);
    let mut requests = publisher.listen().await.unwrap();
    let selector = LogSelector {
        services: vec![made.id.clone()],
        ..LogSelector::default()
    };
    let options = LogQuery {
        stdout: true,
        stderr: true,
        ..LogQuery::default()
    };
    let logs = LogsClient::new(tls::unix(&host.socket()));
    let mut reader = logs.subscribe(&selector, &options).await.unwrap();
    let asked = within("the request", requests.next())
        .await
        .unwrap()
        .unwrap();
    assert_eq!(asked.selector, selector);
    let line = LogMessage {
        service: made.id.clone(),
        task: tasks(&agent.held).next().unwrap().id.clone(),
        node: identity.this_node().node_id,
        timestamp: swarm_model::time::Timestamp(5),
        stream: LogSource::Stdout,
        data: b"hello\n".to_vec(),
        attributes: BTreeMap::new(),
    };
    let publication = publisher.publish(&asked.id);
    publication.send(vec![line.clone()]).await.unwrap();
    let batch = within("the line", reader.next()).await.unwrap();
    let expected = LogBatch {
        messages: vec![line],
        warning: None,
    };
    assert_eq!(batch, Some(expected));
    within("delivery", publication.finish(None)).await.unwrap();
    assert_eq!(within("the end", reader.next()).await.unwrap(), None);
    host.stop().await;
}

/// The leader's queue for a reader holds 16 batches.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_names_each_of_many_absent_nodes() {
    let host = Host::start().await;
    host.init().await;
    let absent = (b'a'..=b'z').map(|letter| char::from(letter).to_string().repeat(25));
    let selector = LogSelector {
        nodes: absent.map(|id| id.parse().unwrap()).collect(),
        ..LogSelector::default()
    };
    let (logs, options) = (
        LogsClient::new(tls::unix(&host.socket())),
        LogQuery::default(),
    );
    let reader = within("a response", logs.subscribe(&selector, &options)).await;
    let mut reader = reader.unwrap();
    for node in &selector.nodes {
        let batch = within("a warning", reader.next()).await.unwrap().unwrap();
        assert_eq!(batch.warning, Some(format!("node {node} is not available")));
    }
    assert_eq!(within("the end", reader.next()).await.unwrap(), None);
    host.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failed_init_or_start_names_the_cause_and_leaves_no_state() {
    let host = Host::start().await;
    let taken = std::net::TcpListener::bind(host.addr).unwrap();
    let refused = host.try_init(ClusterSpec::default()).await.unwrap_err();
    let expected = format!(
        "manager stopped: failed to listen on remote API address: listen tcp {}: bind: address already in use",
        host.addr
    );
    assert_eq!(refused.message, expected);
    assert_eq!(refused.reason, Some(Reason::CannotListen));
    drop(taken);
    let idle = host.control().cluster().await.unwrap_err();
    assert_eq!(idle.message, "this manager is not part of a swarm");
    host.init().await;
    let again = host.try_init(ClusterSpec::default()).await.unwrap_err();
    assert!(
        again
            .message
            .starts_with("This node is already part of a swarm")
    );
    let node = host.control().nodes().await.unwrap().remove(0);
    assert_ne!(node.status.state, NodeState::Ready, "it has no session yet");
    let dir = host.kill().await;

    // A manager refuses to start with a damaged state and names the file.
    let file = dir.path().join("state/raft.redb");
    std::fs::write(&file, vec![0x5a; 8192]).unwrap();
    let (code, log) = Host::run_to_end(dir.path()).await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains(&file.display().to_string()), "{log}");

    // It also refuses a state without its key, and a state directory that is a file.
    std::fs::remove_file(dir.path().join("state/seal.key")).unwrap();
    let (code, log) = Host::run_to_end(dir.path()).await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("seal.key is missing"), "{log}");
    std::fs::remove_dir_all(dir.path().join("state")).unwrap();
    std::fs::write(dir.path().join("state"), "").unwrap();
    let (code, log) = Host::run_to_end(dir.path()).await;
    assert_eq!(code, Some(1), "{log}");
    assert!(log.contains("state directory"), "{log}");
}
