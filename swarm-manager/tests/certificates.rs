//! Tests of certificates and identities with the real binary: which callers are refused, rotation
//! of the root while sessions are open and the leader changes, and that secrets are not disclosed.

use std::sync::{
    Arc,
    atomic::{AtomicUsize, Ordering},
};

use parking_lot::Mutex;
use swarm_model::{
    error::{Code, ControlError},
    id::NodeId,
    requests::ClusterChange,
    types::{Availability, CertificateIssuer, Cluster, Role, RootCa},
};
use swarm_proto::{
    client::{CaClient, ControlClient, SigningRoot},
    tls::{self, Credentials, Identity, new_csr},
    wire::{
        self,
        ca_server::{Ca, CaServer},
    },
};
use tokio::io::AsyncReadExt as _;
use tonic::{Request, Response, Status, transport::Channel};

use crate::{
    fake_agent::Agent,
    host::{
        Host,
        fixtures::{a_root, three},
        until, within,
    },
};

async fn cluster(control: &ControlClient) -> Cluster {
    control.cluster().await.unwrap()
}

async fn token(control: &ControlClient, role: Role) -> String {
    let root = cluster(control).await.root_ca;
    swarm_model::ca::join_token(&root, role)
        .unwrap()
        .to_string()
}

/// Sends the request of `swarm ca --rotate`.
async fn rotate(control: &ControlClient, root: Option<SigningRoot>) {
    try_rotate(control, root).await.unwrap();
}

async fn try_rotate(
    control: &ControlClient,
    root: Option<SigningRoot>,
) -> Result<(), ControlError> {
    let found = cluster(control).await;
    let mut change = ClusterChange::based_on(&found);
    change.spec.ca_force_rotate += u64::from(root.is_none());
    change.root = root;
    control.update_cluster(&change).await.map(drop)
}

/// Number of nodes that the rotation waits for.
async fn waited_for(control: &ControlClient) -> usize {
    let rotation = cluster(control).await.root_ca.rotation;
    let rotation = rotation.expect("the rotation waits for the offline node");
    let nodes = control.nodes().await.unwrap();
    let waited_for = nodes
        .iter()
        .filter(|node| swarm_manager_core::ca::is_waited_for(&rotation, node));
    waited_for.count()
}

/// Every method of every service, read from the `.proto` files.
fn methods() -> Vec<String> {
    let files = [
        include_str!("../../proto/swarm/v1/ca.proto"),
        include_str!("../../proto/swarm/v1/control.proto"),
        include_str!("../../proto/swarm/v1/dispatcher.proto"),
        include_str!("../../proto/swarm/v1/local.proto"),
        include_str!("../../proto/swarm/v1/logs.proto"),
        include_str!("../../proto/swarm/v1/raft.proto"),
    ];
    let mut found = Vec::new();
    for file in files {
        let mut service = "";
        for line in file.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.as_slice() {
                ["service", name, ..] => service = name,
                ["rpc", rest, ..] => {
                    let method = rest.split('(').next().unwrap();
                    found.push(format!("/swarm.v1.{service}/{method}"));
                }
                _ => {}
            }
        }
    }
    assert!(found.len() > 30, "{found:?}");
    found
}

/// Makes a call with an empty message. Returns the status code, or `None` if it succeeds.
async fn outcome(channel: &Channel, path: &str) -> Option<tonic::Code> {
    outcome_as(channel, path, None).await
}

/// Like [`outcome`], but the call claims to be forwarded by another manager on behalf of node
/// `who`.
async fn outcome_as(channel: &Channel, path: &str, who: Option<&NodeId>) -> Option<tonic::Code> {
    let mut client = tonic::client::Grpc::new(channel.clone());
    let call = async {
        let ready = client.ready().await;
        ready.map_err(|error| Status::unknown(format!("not connected: {error:?}")))?;
        let codec = tonic_prost::ProstCodec::<wire::Empty, wire::Empty>::default();
        let path = path.parse().unwrap();
        let mut request = Request::new(wire::Empty {});
        if let Some(who) = who {
            for (name, value) in [
                ("swarm-forwarded", "1"),
                ("swarm-forwarded-role", "manager"),
                ("swarm-forwarded-node", who.as_str()),
            ] {
                request.metadata_mut().insert(name, value.parse().unwrap());
            }
        }
        client.unary(request, path, codec).await
    };
    within(path, call).await.err().map(|status| status.code())
}

/// Whether a server refuses this client certificate. The client trusts `ca_pem`.
async fn handshake_fails(addr: &str, shown: &Credentials, ca_pem: &str) -> bool {
    use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, pem::PemObject as _};
    let certs = |pem: &str| {
        let found = CertificateDer::pem_slice_iter(pem.as_bytes());
        found.collect::<Result<Vec<_>, _>>().unwrap()
    };
    let mut roots = rustls::RootCertStore::empty();
    roots.add_parsable_certificates(certs(ca_pem));
    let provider = Arc::new(swarm_http::crypto_provider());
    let mut config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_client_auth_cert(
            certs(&shown.cert_chain_pem),
            PrivateKeyDer::from_pem_slice(shown.key_pem.as_bytes()).unwrap(),
        )
        .unwrap();
    config.alpn_protocols = vec![b"h2".to_vec()];
    let talk = async {
        let tcp = tokio::net::TcpStream::connect(addr).await.unwrap();
        let name = ServerName::try_from(tls::MANAGER_NAME).unwrap();
        let connector = tokio_rustls::TlsConnector::from(Arc::new(config));
        let mut stream = connector.connect(name, tcp).await?;
        // In TLS 1.3 the server checks the certificate after the client has finished its part of
        // the handshake, so the test waits for the first byte.
        stream.read_u8().await
    };
    within("a verdict", talk).await.is_err()
}

fn is_for_all(path: &str) -> bool {
    path.ends_with("/GetRootCertificate") || path.ends_with("/IssueNodeCertificate")
}

fn is_for_nodes(path: &str) -> bool {
    let own = [
        "Dispatcher/Attach",
        "Dispatcher/ReportDuplicate",
        "Dispatcher/Session",
        "Dispatcher/Starting",
        "RenewNodeCertificate",
        "Logs/Listen",
        "Logs/Publish",
    ];
    is_for_all(path) || own.iter().any(|name| path.ends_with(name))
}

/// A worker, a caller without a certificate, a node of another cluster and a removed node call
/// every method of a leader and of a follower.
#[tokio::test(flavor = "multi_thread")]
async fn every_method_refuses_callers_without_the_right() {
    use tonic::Code as C;
    let first = Host::start().await;
    first.init().await;
    let control = first.control();
    let second = Host::start().await;
    second.join_managers(&control, &first).await;
    let worker_files = first.join_credentials(&control, Role::Worker).await;
    let worker = Identity::new(&worker_files).unwrap();
    let removed_worker = first.join_as(&control, Role::Worker).await;
    let removed_manager = first.join_as(&control, Role::Manager).await;
    let elsewhere = Host::start().await;
    elsewhere.init().await;
    for gone in [&removed_worker, &removed_manager] {
        let id = gone.this_node().node_id;
        let mut spec = control.node(id.as_str()).await.unwrap();
        if spec.spec.role == Role::Manager {
            spec.spec.role = Role::Worker;
            let version = spec.meta.version;
            control.update_node(&id, version, &spec.spec).await.unwrap();
        }
        control.remove_node(id.as_str(), true).await.unwrap();
    }
    let own_id = first.local().status().await.unwrap().node_id.unwrap();
    for host in [&first, &second] {
        let addr = host.addr.to_string();
        let anonymous_channel = tls::anonymous(addr.clone(), &worker.ca_pem()).unwrap();
        let as_node = |identity: &Arc<Identity>| tls::any_manager(addr.clone(), identity).unwrap();
        let (as_worker, as_removed, as_removed_manager) = (
            as_node(&worker),
            as_node(&removed_worker),
            as_node(&removed_manager),
        );
        let own = worker_files.clone();
        assert!(!handshake_fails(&addr, &own, &worker.ca_pem()).await);
        let foreign = elsewhere.credentials();
        assert!(
            handshake_fails(&addr, &foreign, &worker.ca_pem()).await,
            "the handshake with a node of another cluster fails"
        );
        for path in methods() {
            if !is_for_all(&path) {
                let code = outcome(&anonymous_channel, &path).await;
                assert_eq!(
                    code,
                    Some(C::Unauthenticated),
                    "{path} without a certificate"
                );
            }
            if !is_for_nodes(&path) {
                let code = outcome(&as_worker, &path).await;
                assert_eq!(code, Some(C::PermissionDenied), "{path} as a worker");
            }
            if !is_for_all(&path) {
                for (who, channel) in [("worker", &as_removed), ("manager", &as_removed_manager)] {
                    let code = outcome(channel, &path).await;
                    assert_eq!(code, Some(C::PermissionDenied), "{path} as a removed {who}");
                }
                let (removed, living) = (&as_removed_manager, &own_id);
                let code = outcome_as(removed, &path, Some(living)).await;
                // A follower does not forward a call that was already forwarded to it.
                let follower = host.addr != first.addr && code == Some(C::Unavailable);
                assert!(
                    follower || code == Some(C::PermissionDenied),
                    "{path} by a removed manager for a living one: {code:?}"
                );
            }
        }
    }
}

/// The root is replaced while sessions are open, one node is offline, and the leader is killed.
#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_survives_the_leader_and_ends_when_every_node_has_a_new_certificate() {
    let [first, second, third] = three().await;
    let control = first.control();
    let addrs = [&first, &second, &third].map(|host| host.addr.to_string());
    let mut agents = Vec::new();
    for host in [&first, &second, &third] {
        agents.push(Agent::of_manager(host, &addrs).await);
    }
    let old_worker = first.join_credentials(&control, Role::Worker).await;
    let worker = Agent::start(old_worker.clone(), None, &addrs).await;
    let away = first.join_credentials(&control, Role::Worker).await;
    let before = cluster(&control).await.root_ca;
    let old_token = token(&control, Role::Worker).await;
    rotate(&control, None).await;
    until(
        "all nodes but the offline one to have new certificates",
        async || waited_for(&control).await == 1,
    )
    .await;
    assert_eq!(
        cluster(&control).await.root_ca.cert_digest,
        before.cert_digest
    );
    assert_eq!(worker.sessions(), 1, "the rotation closed no session");
    assert_eq!(token(&control, Role::Worker).await, old_token);

    // A node that joins now trusts only the old root, and gets a certificate of the new one.
    let joined = first.join_credentials(&control, Role::Worker).await;
    let facts = Identity::new(&joined).unwrap().facts();
    let rotation = cluster(&control).await.root_ca.rotation.unwrap();
    assert!(swarm_model::ca::is_issued_by(&facts, &rotation.issuer));
    let joined = Agent::start(joined, None, &addrs).await;

    let first = first.killed().await;
    let control = second.control();
    until("another manager to become the leader", async || {
        let found = control.cluster().await;
        found.is_ok_and(|cluster| cluster.root_ca.rotation.is_some())
    })
    .await;
    let away = Agent::start(away, None, &addrs).await;
    until("the rotation to end", async || {
        let found = control.cluster().await;
        found.is_ok_and(|cluster| cluster.root_ca.rotation.is_none())
    })
    .await;
    let after = cluster(&control).await.root_ca;
    assert_eq!(after.cert_pem, rotation.cert_pem);
    assert_ne!(after.cert_digest, before.cert_digest);
    assert_ne!(after.worker_secret, before.worker_secret);
    assert_ne!(after.manager_secret, before.manager_secret);
    for agent in [&worker, &away, &joined] {
        agent.trusts(&after.cert_pem).await;
    }
    for manager in &agents[1..] {
        manager.trusts(&after.cert_pem).await;
    }
    for host in [&second, &third] {
        assert_eq!(host.credentials().ca_pem, after.cert_pem);
    }

    old_certificate_and_token_are_refused(&second, &before, old_worker, &old_token).await;
    second.join_as(&control, Role::Worker).await;

    // The killed manager restarts. Its certificate is already of the new root.
    let first = first.restart().await;
    until("three managers", async || {
        first.control().nodes().await.is_ok()
    })
    .await;
    drop((agents, first));
}

/// Checks that the old root's certificate and the old token are refused after a rotation.
async fn old_certificate_and_token_are_refused(
    second: &Host,
    before: &RootCa,
    old_worker: Credentials,
    old_token: &str,
) {
    let stale = Identity::new(&Credentials {
        ca_pem: before.cert_pem.clone(),
        ..old_worker
    });
    let channel = tls::any_manager(second.addr.to_string(), &stale.unwrap()).unwrap();
    let csr = new_csr().unwrap();
    assert!(CaClient::new(channel).renew(&csr.csr_pem).await.is_err());
    let at = second.addr.to_string();
    let refused = CaClient::join(&at, old_token, &csr, Availability::Active).await;
    let refused = refused.unwrap_err();
    assert_eq!(refused.code, Code::Unauthenticated, "{refused}");
    assert!(
        refused
            .message
            .contains("remote CA does not match fingerprint")
    );
}

/// A rotation uses the root that the operator gives. Removing the node that it waits for completes
/// it.
#[tokio::test(flavor = "multi_thread")]
async fn a_rotation_to_a_given_root_does_not_wait_for_removed_nodes() {
    let host = Host::start().await;
    host.init().await;
    let control = host.control();
    let addrs = [host.addr.to_string()];
    let _agent = Agent::of_manager(&host, &addrs).await;
    let away = host.join_as(&control, Role::Worker).await;
    let given = a_root(400);
    let cert_pem = given.cert_pem.clone();
    let soon = try_rotate(&control, Some(a_root(30))).await.unwrap_err();
    assert_eq!(soon.code, Code::InvalidArgument);
    assert_eq!(soon.message, "CA certificate expires too soon");
    assert_eq!(cluster(&control).await.root_ca.rotation, None);
    rotate(&control, Some(given)).await;
    until("the manager to have a new certificate", async || {
        waited_for(&control).await == 1
    })
    .await;
    let id = away.this_node().node_id;
    control.remove_node(id.as_str(), true).await.unwrap();
    until("the rotation to end", async || {
        cluster(&control).await.root_ca.rotation.is_none()
    })
    .await;
    let root = cluster(&control).await.root_ca;
    assert_eq!(
        root.cert_pem.lines().collect::<Vec<_>>(),
        cert_pem.lines().collect::<Vec<_>>()
    );
    host.join_as(&control, Role::Manager).await;
}

/// A server that pretends to be a manager and records the tokens it receives.
#[derive(Clone)]
struct Impostor {
    root: String,
    tokens: Arc<Mutex<Vec<String>>>,
    asked: Arc<AtomicUsize>,
}

#[tonic::async_trait]
impl Ca for Impostor {
    async fn get_root_certificate(
        &self,
        _request: Request<wire::Empty>,
    ) -> Result<Response<wire::RootCertificate>, Status> {
        self.asked.fetch_add(1, Ordering::SeqCst);
        Ok(Response::new(wire::RootCertificate {
            cert_pem: self.root.clone(),
            now_ns: swarm_proto_now(),
        }))
    }

    async fn issue_node_certificate(
        &self,
        request: Request<wire::IssueNodeCertificateRequest>,
    ) -> Result<Response<wire::NodeCertificate>, Status> {
        self.tokens.lock().push(request.into_inner().token);
        Err(Status::internal("recorded"))
    }

    async fn renew_node_certificate(
        &self,
        _request: Request<wire::RenewNodeCertificateRequest>,
    ) -> Result<Response<wire::NodeCertificate>, Status> {
        Err(Status::internal("not simulated"))
    }
}

fn swarm_proto_now() -> u64 {
    let since = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH);
    u64::try_from(since.unwrap().as_nanos()).unwrap()
}

/// The attacker presents either his own root or the true one. In both cases the joining node breaks
/// off before it sends the token.
#[tokio::test(flavor = "multi_thread")]
async fn a_man_in_the_middle_never_receives_the_token() {
    let (host, other) = (Host::start().await, Host::start().await);
    host.init().await;
    other.init().await;
    let token = token(&host.control(), Role::Manager).await;
    let true_root = cluster(&host.control()).await.root_ca.cert_pem;
    let own = Identity::new(&other.credentials()).unwrap();
    for (root, text) in [
        (own.ca_pem(), "remote CA does not match fingerprint"),
        (true_root, "certificate"),
    ] {
        let impostor = Impostor {
            root,
            tokens: Arc::default(),
            asked: Arc::default(),
        };
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        let acceptor = tokio_rustls::TlsAcceptor::from(Arc::new(own.server_config().unwrap()));
        let incoming =
            futures::stream::unfold((listener, acceptor), |(listener, acceptor)| async {
                loop {
                    let (tcp, _) = listener.accept().await.unwrap();
                    if let Ok(tls) = acceptor.accept(tcp).await {
                        return Some((Ok::<_, std::io::Error>(tls), (listener, acceptor)));
                    }
                }
            });
        let serving = tonic::transport::Server::builder()
            .add_service(CaServer::new(impostor.clone()))
            .serve_with_incoming(incoming);
        let serving = tokio::spawn(serving);
        let csr = new_csr().unwrap();
        let refused = within(
            "a refusal",
            CaClient::join(&addr, &token, &csr, Availability::Active),
        )
        .await
        .unwrap_err();
        assert!(refused.to_string().contains(text), "{refused}");
        assert_eq!(impostor.asked.load(Ordering::SeqCst), 1);
        assert_eq!(*impostor.tokens.lock(), Vec::<String>::new());
        serving.abort();
    }
}

/// Init, join, rotations of tokens and root, and errors, all with the log level `trace`: the log
/// contains no token and no key.
#[tokio::test(flavor = "multi_thread")]
async fn tokens_and_keys_are_never_logged() {
    let host = Host::start_traced().await;
    host.init().await;
    let control = host.control();
    let addrs = [host.addr.to_string()];
    let agent = Agent::of_manager(&host, &addrs).await;
    let mut secrets = vec![host.credentials().key_pem];
    let note_tokens = async |secrets: &mut Vec<String>| {
        let root = cluster(&control).await.root_ca;
        secrets.extend([root.worker_secret, root.manager_secret]);
    };
    note_tokens(&mut secrets).await;
    let worker = host.join_credentials(&control, Role::Worker).await;
    secrets.push(worker.key_pem.clone());
    let worker = Agent::start(worker, None, &addrs).await;
    let found = cluster(&control).await;
    let mut change = ClusterChange::based_on(&found);
    change.rotation.worker = true;
    change.rotation.manager = true;
    control.update_cluster(&change).await.unwrap();
    note_tokens(&mut secrets).await;
    let stale = token(&control, Role::Worker).await;
    let key = rcgen::KeyPair::generate().unwrap().serialize_pem();
    let given = SigningRoot {
        cert_pem: found.root_ca.cert_pem.clone(),
        key_pem: key.clone(),
    };
    change.root = Some(given);
    let refused = control.update_cluster(&change).await.unwrap_err();
    assert!(
        refused.message.contains("certificate key mismatch"),
        "{refused}"
    );
    secrets.push(key);
    rotate(&control, None).await;
    until("the rotation to end", async || {
        cluster(&control).await.root_ca.rotation.is_none()
    })
    .await;
    note_tokens(&mut secrets).await;
    let csr = new_csr().unwrap();
    let refused = CaClient::join(&addrs[0], &stale, &csr, Availability::Active).await;
    let refused = refused.unwrap_err().to_string();
    secrets.push(host.credentials().key_pem);
    drop((agent, worker));
    let objects = format!("{:?}", cluster(&control).await);
    let log = host.stop().await;
    assert!(
        log.contains("TRACE"),
        "the manager did not log at level trace"
    );
    for secret in &secrets {
        // One line of a key is enough to recognise it.
        let line = secret.lines().max_by_key(|line| line.len()).unwrap();
        assert!(line.len() >= 25);
        for (text, what) in [(&log, "log"), (&objects, "object"), (&refused, "refusal")] {
            assert!(!text.contains(line), "a secret is in the {what}");
        }
    }
    assert!(!log.contains("PRIVATE KEY"));
}

/// The operator cancels a rotation by giving the present root again. Nodes that already have
/// certificates of the new root then get certificates of the present one.
#[tokio::test(flavor = "multi_thread")]
async fn after_a_cancelled_rotation_no_node_uses_the_new_root() {
    let host = Host::start().await;
    host.init().await;
    let control = host.control();
    let addrs = [host.addr.to_string()];
    let _agent = Agent::of_manager(&host, &addrs).await;
    let given = a_root(400);
    rotate(&control, Some(given.clone())).await;
    until("the cluster to use the given root", async || {
        cluster(&control).await.root_ca.rotation.is_none()
    })
    .await;
    let away = host.join_credentials(&control, Role::Worker).await;
    let worker = host.join_credentials(&control, Role::Worker).await;
    let worker = Agent::start(worker, None, &addrs).await;
    let moved = async |to: &CertificateIssuer, count: usize| {
        let nodes = control.nodes().await.unwrap();
        let described = nodes.iter().filter_map(|node| node.description.as_ref());
        described
            .filter(|found| swarm_model::ca::is_issued_by(&found.tls, to))
            .count()
            == count
    };
    rotate(&control, None).await;
    let rotation = cluster(&control).await.root_ca.rotation.unwrap();
    until(
        "both connected nodes to have new certificates",
        async || moved(&rotation.issuer, 2).await,
    )
    .await;
    rotate(&control, Some(given)).await;
    let root = cluster(&control).await.root_ca;
    assert_eq!(root.rotation, None);
    until(
        "both nodes to have certificates of the present root",
        async || moved(&root.issuer, 2).await,
    )
    .await;
    let away = Agent::start(away, None, &addrs).await;
    until("the third node", async || moved(&root.issuer, 3).await).await;
    for agent in [&worker, &away] {
        agent.trusts(&root.cert_pem).await;
    }
}
