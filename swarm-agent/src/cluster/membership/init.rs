//! `swarm init`: this host's manager makes a cluster with itself as the only member. The cluster is
//! new, or with `--force-new-cluster` it is made from the Raft state on this host's disk.

use std::{iter::once, net::IpAddr, time::Duration};

use swarm_agent_engine_api::{HostError, HostInit, preconditions::NotManager};
use swarm_api::HttpError;
use swarm_model::{exposure, types::Role};
use swarm_proto::{
    client::InitRequest,
    tls::{self, Credentials, Csr, new_csr},
};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::{
    cluster::{
        membership::{Created, Member, failed, failed_text, phase::Phase},
        node::Node,
    },
    host::interfaces,
    state::{KnownManager, NodeState, make_dir, write_atomic},
};

/// Time for the reply to `swarm init`, and for the requests with which clients then print the
/// join command.
const REPLY_GRACE: Duration = Duration::from_secs(2);

impl Member {
    /// Has this host's manager make a cluster from its Raft state. Tasks and packets go on
    /// meanwhile, and the node keeps its identity.
    pub(crate) async fn force_new_cluster(
        &self,
        phase: &mut Phase,
        request: &HostInit,
    ) -> Result<Created, HostError> {
        if matches!(phase, Phase::Error { .. }) {
            *phase = Phase::Active(Box::new(self.start_moved(request).await?));
        }
        let node = match phase {
            Phase::Active(node) if node.role == Role::Manager => node,
            Phase::Inactive | Phase::Pending(_) | Phase::Active(_) | Phase::Error { .. } => {
                return Err(HostError::AlreadyMember);
            }
        };
        let mut state = self.moved(node.state.clone(), request).await?;
        self.await_manager().await?;
        let made = Created {
            node: state.node_id.clone(),
            sessions: node.sessions.clone(),
            before: node.sessions.borrow().opened, // the manager ends this session when it rebuilds
        };
        let hostname = &self.parts().facts.engine.hostname;
        let init = init_request(request, String::new(), state.data_path_addr, hostname);
        state.managers = vec![KnownManager {
            node_id: self.local().init(&init).await?.node_id,
            addr: request.advertise,
        }];
        let saved = self.parts().state.save_node(&state);
        saved.map_err(|error| failed("saving the node's state", &error))?;
        node.managers.send_replace(state.managers.clone());
        if state.data_path_addr != node.state.data_path_addr {
            tokio::spawn(restart_after(made.clone(), self.parts().moved.clone()));
        }
        node.state = state;
        Ok(made)
    }

    /// Starts a manager's node that could not start, at the request's addresses. If that fails,
    /// the node keeps the addresses that it had.
    async fn start_moved(&self, request: &HostInit) -> Result<Node, HostError> {
        let before = self.parts().state.node();
        let before = before.map_err(|error| failed("reading the node's state", &error))?;
        let before = before.ok_or(HostError::NotMember)?;
        let peer = self.parts().key.peer();
        if peer.is_ok_and(|peer| peer.role == Role::Worker) {
            return Err(HttpError::from(NotManager::Worker).into());
        }
        let checked = super::duplicate::check(self.parts(), &before).await;
        checked.map_err(|error| failed("rebuilding the cluster", &error))?;
        let state = self.moved(before.clone(), request).await?;
        let started = self.activate(state, None).await;
        if started.is_err()
            && let Err(error) = self.parts().state.save_node(&before)
        {
            warn!(%error, "cannot return to the node's earlier addresses");
        }
        started
    }

    /// The node with the request's addresses. Without `--data-path-addr`, a data path on the
    /// advertised address moves with it. Fails if the host cannot be a node with them.
    async fn moved(
        &self,
        mut state: NodeState,
        request: &HostInit,
    ) -> Result<NodeState, HostError> {
        const WHAT: &str = "rebuilding the cluster";
        let fixed = self.parts().options.advertise_addr;
        let fixed = fixed.map(|addr| addr.of_manager(request.listen));
        if let Some(fixed) = fixed.filter(|fixed| *fixed != request.advertise) {
            let reason = format!(
                "the agent was started with --advertise-addr {fixed} and would return there at \
                 its next start; name that address, or start the agent without the option"
            );
            return Err(failed_text(WHAT, &reason));
        }
        let before = state.data_path_addr;
        state.move_to(request.advertise);
        state.listen_addr = request.listen;
        state.data_path_addr = request.data_path.unwrap_or(state.data_path_addr);
        let netlink = &self.parts().netlink;
        if state.data_path_addr != before {
            let foreign = interfaces::is_foreign(netlink, state.data_path_addr).await;
            state.behind_nat = foreign.map_err(|error| failed(WHAT, &error))?;
        }
        let checked = interfaces::underlay(netlink, state.announced()).await;
        checked.map_err(|error| failed(WHAT, &error))?;
        Ok(state)
    }

    /// Refuses `--force-new-cluster` where a Raft state is on disk but no record of which node this
    /// host was: neither rebuilding it nor removing it would be what the operator asked for.
    pub(crate) fn check_nothing_to_rebuild(&self, request: &HostInit) -> Result<(), HostError> {
        let leftover = self.parts().options.manager_state_dir().join("raft.redb");
        if !request.force_new_cluster || !leftover.exists() {
            return Ok(());
        }
        let reason = format!(
            "{} is there, but not which node this is; see swarm-manager recover",
            leftover.display()
        );
        Err(failed_text("rebuilding the cluster", &reason))
    }

    /// Makes a new cluster and starts this host as its first node.
    pub(crate) async fn initialize(&self, request: &HostInit) -> Result<Node, HostError> {
        // An agent that was killed during an init or a join may have left a manager with a cluster
        // that no node belongs to.
        self.clear().await;
        interfaces::check_port(request.data_path_port)
            .map_err(|error| failed("initializing the swarm", &error))?;
        let request = &with_free_tunnel_port(request.clone())?;
        let csr = self.write_key()?;
        let supervisor = self.start_manager().await?;
        match self.bootstrap(request, csr).await {
            Ok(state) => self.activate(state, Some(supervisor)).await,
            Err(error) => {
                supervisor.stop().await;
                Err(error)
            }
        }
    }

    /// Has the started manager make the cluster, and keeps the certificate that it issues.
    async fn bootstrap(&self, request: &HostInit, csr: Csr) -> Result<NodeState, HostError> {
        self.await_manager().await?;
        let data_path = request.data_path.unwrap_or_else(|| request.advertise.ip());
        let made = self
            .local()
            .init(&init_request(
                request,
                csr.csr_pem,
                data_path,
                &self.parts().facts.engine.hostname,
            ))
            .await?;
        let credentials = Credentials {
            key_pem: csr.key_pem,
            cert_chain_pem: made.cert_chain_pem,
            ca_pem: made.ca_pem,
        };
        self.save_credentials(&credentials, Role::Manager)?;
        let netlink = &self.parts().netlink;
        let checked = interfaces::check(netlink, data_path, request.listen).await;
        let behind_nat = checked.map_err(|error| failed("initializing the swarm", &error))?;
        let own = KnownManager {
            node_id: made.node_id.clone(),
            addr: request.advertise,
        };
        Ok(NodeState {
            node_id: made.node_id,
            listen_addr: request.listen,
            advertise_addr: request.advertise,
            data_path_addr: data_path,
            behind_nat,
            data_path_port: request.data_path_port,
            managers: vec![own],
        })
    }

    /// Makes the node's private key and writes it where the manager reads it.
    pub(crate) fn write_key(&self) -> Result<Csr, HostError> {
        let directory = self.parts().options.certificates_dir();
        let csr = new_csr().map_err(|error| failed("generating a key", &error))?;
        let path = directory.join(tls::KEY_FILE);
        make_dir(&directory, 0o750)
            .and_then(|()| write_atomic(&path, csr.key_pem.as_bytes(), 0o640))
            .map_err(|error| failed("saving the key", &error))?;
        Ok(csr)
    }
}

/// Gives the tunnels the first free port after the data path's if theirs is taken, as by a Docker swarm
/// that is to be imported. Refuses a taken one that the operator has named.
fn with_free_tunnel_port(mut request: HostInit) -> Result<HostInit, HostError> {
    let refused = |reason: String| failed_text("initializing the swarm", &reason);
    let is_free =
        |port: &u16| *port != request.data_path_port && interfaces::check_port(*port).is_ok();
    let labels = &mut request.spec.annotations.labels;

    if let Some(named) = exposure::tunnel_port(labels).map_err(refused)? {
        return match interfaces::check_port(named) {
            Ok(()) => Ok(request),
            Err(_) => Err(refused(format!(
                "the tunnels' port {named}/udp is in use on this host; name another --tunnel-port"
            ))),
        };
    }
    let mut ports = once(exposure::DEFAULT_TUNNEL_PORT).chain(request.data_path_port..=u16::MAX);
    let free = ports.find(is_free);
    if let Some(port) = free.filter(|port| *port != exposure::DEFAULT_TUNNEL_PORT) {
        info!(port, "the tunnels' usual port is taken; they get this one");
        labels.insert(exposure::TUNNEL_PORT.into(), port.to_string());
    }
    Ok(request)
}

/// Has the agent start again once the client has its reply. The data path gets its address only
/// when it is loaded.
async fn restart_after(made: Created, restart: CancellationToken) {
    drop(made.ready().await); // the client gets the outcome
    sleep(REPLY_GRACE).await;
    info!("the data path has another address; the agent starts again");
    restart.cancel();
}

fn init_request(
    request: &HostInit,
    csr_pem: String,
    data_path: IpAddr,
    hostname: &str,
) -> InitRequest {
    InitRequest {
        csr_pem,
        listen_addr: request.listen,
        advertise_addr: request.advertise,
        data_path_addr: Some(data_path),
        hostname: hostname.to_owned(),
        spec: request.spec.clone(),
        force_new_cluster: request.force_new_cluster,
        default_address_pools: request.address_pools.clone(),
        subnet_size: request.subnet_size,
        data_path_port: request.data_path_port,
        availability: request.availability,
    }
}
