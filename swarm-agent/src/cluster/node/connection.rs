//! The node's connections to the managers: its session, the renewal of its certificate, the
//! publisher of its tasks' logs, and the handler of the managers' calls.

use std::{net::IpAddr, sync::Arc, time::Duration};

use swarm_agent_core::findings::overdue_certificate;
use swarm_agent_executor::Executor;
use swarm_agent_session::{DesiredRole, Session, SessionStatus};
use swarm_model::types::{Announcements, Condition, Drivers, TunnelKey};
use swarm_proto::{client::Hello, now, tls::Identity};
use tokio::{
    sync::{mpsc, watch},
    task::spawn_blocking,
    time::sleep,
};
use tracing::error;

use super::{NodeError, node_stopped};
use crate::{
    cluster::{
        agent_calls::CallHandler,
        certificates::{Certificates, Renewer},
        log_publisher::LogPublishing,
        node_key::NodeKey,
    },
    config::Options,
    host::{devices, facts::HostFacts, findings::Findings, port_conflicts},
    state::{KnownManager, Machine, NodeState, StateDir},
    worker,
};

/// The time between two checks of the certificate.
const CHECK_PERIOD: Duration = Duration::from_secs(15);

/// Connects to the managers of the swarm, once the node's private key is open.
pub(super) struct Connection {
    pub(super) key: Arc<NodeKey>,
    pub(super) options: Options,
    pub(super) opened: watch::Sender<Option<Arc<Certificates>>>,
    pub(super) facts: HostFacts,
    pub(super) warnings: watch::Receiver<Vec<Condition>>,
    pub(super) ejections: watch::Receiver<Vec<swarm_model::types::Ejection>>,
    pub(super) findings: Findings,
    pub(super) addresses: watch::Receiver<Vec<IpAddr>>,
    pub(super) engine_labels: watch::Receiver<swarm_model::types::Labels>,
    pub(super) calls: CallHandler,
    pub(super) tunnel_keys: watch::Receiver<Vec<TunnelKey>>,
    pub(super) vpn_subnet: String,
    pub(super) announcements: watch::Receiver<Announcements>,
    pub(super) plugins: watch::Receiver<Drivers>,
    pub(super) shutting_down: watch::Receiver<bool>,
    pub(super) state: NodeState,
    pub(super) machine: Machine,
    pub(super) files: StateDir,
    pub(super) leader: worker::LeaderLink,
    pub(super) executor: Arc<dyn Executor>,
    pub(super) managers: watch::Sender<Vec<KnownManager>>,
    pub(super) worker: mpsc::UnboundedSender<worker::Command>,
    pub(super) roles: mpsc::UnboundedSender<DesiredRole>,
    pub(super) sessions: watch::Sender<SessionStatus>,
    pub(super) redirected: watch::Receiver<()>,
}

impl Connection {
    /// Keeps a session open, renews the certificate and publishes logs until `stop` becomes true.
    /// While the swarm is locked there is no certificate to open a session with; tasks and packets
    /// go on meanwhile.
    pub(super) async fn run(self, mut stop: watch::Receiver<bool>) {
        let opened = tokio::select! {
            opened = self.key.unlocked() => opened,
            ended = stop.wait_for(|stop| *stop) => return drop(ended),
        };
        let certificates = opened
            .map_err(NodeError::from)
            .and_then(|(identity, _ca_pem)| {
                Ok(Certificates::of(&self.options, &self.key, identity)?)
            });
        match certificates {
            Ok(certificates) => self.serve(certificates, stop).await,
            Err(error) => error!(%error, "no session with the managers"),
        }
    }

    /// Opens the streams of log requests and calls. Those of a copy would replace the original's, so
    /// a machine that may be one first needs a session.
    fn listen(&self, identity: &Arc<Identity>, stop: watch::Receiver<bool>) {
        let publishing = LogPublishing {
            node: self.state.node_id.clone(),
            identity: Arc::clone(identity),
            managers: self.managers.subscribe(),
            executor: Arc::clone(&self.executor),
        };
        let calls = self
            .calls
            .clone()
            .run(Arc::clone(identity), self.managers.subscribe());
        let may_be_copy = self.files.may_be_copy(&self.machine);
        let mut sessions = self.sessions.subscribe();
        tokio::spawn(async move {
            if sessions
                .wait_for(|it| !may_be_copy || it.opened > 0)
                .await
                .is_ok()
            {
                swarm_loops::spawn("log-publisher", publishing.run(stop.clone()));
                swarm_loops::spawn_until("agent-calls", node_stopped(stop), calls);
            }
        });
    }

    async fn serve(self, certificates: Arc<Certificates>, stop: watch::Receiver<bool>) {
        self.opened.send_replace(Some(Arc::clone(&certificates)));
        let identity = certificates.identity();
        let cdi_spec_dirs = self.options.containers.cdi_spec_dirs.clone();
        let checks = refresh_findings(self.findings.clone(), Arc::clone(identity));
        swarm_loops::spawn_until("certificate-check", node_stopped(stop.clone()), checks);
        let skew = report_clock_skew(self.sessions.subscribe(), self.findings.clone());
        swarm_loops::spawn("clock-skew", skew);
        self.leader
            .open(Arc::clone(identity), self.managers.subscribe());
        self.listen(identity, stop.clone());
        let sessions = self.sessions.subscribe();
        tokio::spawn(remember_machine(self.files, self.machine.clone(), sessions));
        let (trust, desired) = watch::channel(None);
        let renewing = Renewer {
            certificates: Arc::clone(&certificates),
            managers: self.managers.subscribe(),
            desired,
        };
        swarm_loops::spawn("certificate-renewal", renewing.run(stop.clone()));
        let mut description = self.facts.description(identity.facts());
        description.boot_id = self.machine.boot_id;
        description.vpn_subnet = self.vpn_subnet;
        let missing_devices = devices::follow_missing(&description, cdi_spec_dirs).await;
        let session = Session {
            identity: Arc::clone(identity),
            hello: Hello {
                description,
                data_path_addr: Some(self.state.data_path_addr),
                resume: None,
            },
            facts: certificates.facts(),
            held_ports: port_conflicts::follow(self.tunnel_keys.clone()).await,
            warnings: self.warnings,
            ejections: self.ejections,
            findings: self.findings.subscribe(),
            addresses: self.addresses,
            engine_labels: self.engine_labels,
            tunnel_keys: self.tunnel_keys,
            announcements: self.announcements,
            plugins: self.plugins,
            missing_devices,
            shutting_down: self.shutting_down,
            trust,
            managers: self.managers,
            redirected: self.redirected,
            worker: self.worker,
            filter: None,
            roles: self.roles,
            sessions: self.sessions,
            stop,
        };
        if let Err(error) = session.run().await {
            error!(%error, "no session with the managers");
        }
    }
}

/// Keeps the findings about the certificate, the name servers and the log up to date.
async fn refresh_findings(findings: Findings, identity: Arc<Identity>) {
    loop {
        let overdue = overdue_certificate(identity.this_node().validity(), now());
        findings.update(|found| {
            found.certificate_expires = overdue;
            found.dead_name_servers = swarm_agent_net::dns::dead_name_servers();
            found.logged = crate::logging::findings::faults();
        });
        sleep(CHECK_PERIOD).await;
    }
}

/// Copies the skew that the sessions measure into the findings, until the node stops.
async fn report_clock_skew(mut sessions: watch::Receiver<SessionStatus>, findings: Findings) {
    while sessions.changed().await.is_ok() {
        let skew = sessions.borrow_and_update().clock_skew;
        findings.update(|found| found.clock_skew_secs = skew.0);
    }
}

/// Stores that this machine is the node, once it has a session.
async fn remember_machine(
    files: StateDir,
    machine: Machine,
    mut sessions: watch::Receiver<SessionStatus>,
) {
    if sessions.wait_for(|it| it.opened > 0).await.is_err() {
        return;
    }
    if let Ok(Err(error)) = spawn_blocking(move || files.save_machine(&machine)).await {
        error!(%error, "cannot store which machine this node is");
    }
}
