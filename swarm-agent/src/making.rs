//! `swarm init`: this host's manager makes a cluster with itself as the only member. The cluster is new, or with
//! `--force-new-cluster` it is made from the Raft state on this host's disk.

use std::net::IpAddr;

use swarm_agent_engine_api::{HostError, HostInit};
use swarm_core::model::Role;
use swarm_proto::{
    client::InitRequest,
    tls::{self, Credentials, Csr, new_csr},
};

use crate::{
    host_network,
    membership::{Made, Member, failed, failed_text},
    node::Node,
    phase::Phase,
    state::{KnownManager, NodeState, make_dir, write_atomic},
};

impl Member {
    /// Has this host's manager make a cluster from its Raft state. Tasks and packets go on meanwhile, and the node keeps its
    /// identity.
    pub(crate) async fn force_new_cluster(
        &self,
        phase: &mut Phase,
        request: &HostInit,
    ) -> Result<Made, HostError> {
        match phase {
            Phase::Active(node) if node.role == Role::Manager => {
                let sessions = node.sessions.clone();
                let before = sessions.borrow().opened; // the manager ends this session when it rebuilds
                node.state = self.rebuild(node.state.clone(), request).await?;
                // The address may be a new one, and the other managers are no longer members.
                node.managers.send_replace(node.state.managers.clone());
                Ok(Made {
                    node: node.state.node_id.clone(),
                    sessions,
                    before,
                })
            }
            Phase::Error { .. } => {
                let state = self.parts().state.node();
                let state = state.map_err(|error| failed("reading the node's state", &error))?;
                let state = state.ok_or(HostError::NotMember)?;
                let supervisor = self.start_manager().await?;
                let state = self.rebuild(state, request).await?;
                let node = self.activate(state, Some(supervisor)).await?;
                let made = Made::first(&node);
                *phase = Phase::Active(Box::new(node));
                Ok(made)
            }
            Phase::Inactive | Phase::Pending(_) | Phase::Active(_) => Err(HostError::AlreadyMember),
        }
    }

    async fn rebuild(
        &self,
        mut state: NodeState,
        request: &HostInit,
    ) -> Result<NodeState, HostError> {
        self.await_manager().await?;
        let data_path = state.data_path_addr;
        let init = init_request(
            request,
            String::new(),
            data_path,
            &self.parts().facts.engine.hostname,
        );
        let made = self.local().init(&init).await?;
        state.listen_addr = request.listen;
        state.advertise_addr = request.advertise;
        state.managers = vec![KnownManager {
            node_id: made.node_id,
            addr: request.advertise,
        }];
        let saved = self.parts().state.save_node(&state);
        saved.map_err(|error| failed("remembering the node", &error))?;
        Ok(state)
    }

    /// Refuses `--force-new-cluster` where a Raft state is on disk but no record of which node this host was: neither rebuilding it
    /// nor removing it would be what the operator asked for.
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
        // An agent that was killed during an init or a join may have left a manager with a cluster that no node belongs to.
        self.clear().await;
        host_network::check_port(request.data_path_port)
            .map_err(|error| failed("making a swarm", &error))?;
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
        let checked = host_network::check(netlink, data_path, request.listen).await;
        let behind_nat = checked.map_err(|error| failed("making a swarm", &error))?;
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
    fn write_key(&self) -> Result<Csr, HostError> {
        let directory = self.parts().options.certificates_dir();
        let csr = new_csr().map_err(|error| failed("making a key", &error))?;
        let path = directory.join(tls::KEY_FILE);
        make_dir(&directory, 0o750)
            .and_then(|()| write_atomic(&path, csr.key_pem.as_bytes(), 0o640))
            .map_err(|error| failed("keeping the key", &error))?;
        Ok(csr)
    }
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
