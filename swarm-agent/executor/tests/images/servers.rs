//! Which server is spoken to, and how: certificates, insecure registries, mirrors and proxies.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::pki_types::PrivateKeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use swarm_agent_executor::Proxies;
use tokio_rustls::TlsAcceptor;

use super::*;

type Identity = CertifiedIssuer<'static, KeyPair>;

fn parameters(name: &str) -> CertificateParams {
    let mut parameters = CertificateParams::new([name.to_owned()]).unwrap();
    parameters.distinguished_name.push(DnType::CommonName, name);
    parameters
}

/// With CA:TRUE, as `openssl req -x509` makes it.
fn self_signed(mut parameters: CertificateParams) -> Identity {
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap()
}

fn signed(name: &str, ca: &Identity) -> Identity {
    CertifiedIssuer::signed_by(parameters(name), KeyPair::generate().unwrap(), ca).unwrap()
}

fn acceptor(server: &Identity, client_ca: Option<&Identity>) -> TlsAcceptor {
    let provider = Arc::new(swarm_http::crypto_provider());
    let clients = client_ca.map_or_else(WebPkiClientVerifier::no_client_auth, |ca| {
        let mut roots = RootCertStore::empty();
        roots.add(ca.der().clone()).unwrap();
        WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider))
            .build()
            .unwrap()
    });
    let key = PrivateKeyDer::try_from(server.key().serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients);
    let config = config.with_single_cert(vec![server.der().clone()], key);
    Arc::new(config.unwrap()).into()
}

fn write_certs(directory: &Path, server: &str, files: &[(&str, String)]) {
    std::fs::create_dir_all(directory.join(server)).unwrap();
    for (name, text) in files {
        std::fs::write(directory.join(server).join(name), text).unwrap();
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn certs_d_and_insecure_decide_who_is_trusted() {
    let (ca, other) = (
        self_signed(parameters("ca")),
        self_signed(parameters("other")),
    );
    let (server, own) = (
        signed("127.0.0.1", &ca),
        self_signed(parameters("127.0.0.1")),
    );
    let mut old = parameters("127.0.0.1");
    old.not_after = rcgen::date_time_ymd(2001, 1, 1);
    let old = self_signed(old);
    let with_ca_flag = |ca: &Identity| {
        let mut parameters = parameters("127.0.0.1");
        parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        CertifiedIssuer::signed_by(parameters, KeyPair::generate().unwrap(), ca).unwrap()
    };
    let (flagged, forged) = (
        with_ca_flag(&ca),
        with_ca_flag(&self_signed(parameters("ca"))),
    );
    let trust = |ca: &Identity| vec![("ca.crt", ca.pem())];
    let (client, foreign) = (signed("client", &ca), signed("client", &other));
    let mutual = vec![
        ("ca.crt", ca.pem()),
        ("a.cert", foreign.pem()),
        ("a.key", foreign.key().serialize_pem()),
        ("b.cert", client.pem()),
        ("b.key", client.key().serialize_pem()),
    ];
    let tls = |server| Some(acceptor(server, None));
    let demanding = Some(acceptor(&server, Some(&ca)));
    let unknown = "certificate signed by unknown authority; put the CA's certificate into /";
    for (tls, files, is_insecure, error) in [
        (tls(&server), trust(&ca), false, ""),
        (tls(&server), trust(&other), false, unknown),
        (tls(&own), trust(&own), false, ""),
        (tls(&flagged), trust(&ca), false, ""),
        (tls(&forged), trust(&ca), false, unknown),
        (tls(&own), trust(&old), false, unknown),
        (tls(&old), trust(&old), false, "Expired"),
        (tls(&other), trust(&other), false, "not valid for name"),
        (tls(&client), trust(&ca), false, "not valid for name"),
        (demanding.clone(), mutual.clone(), false, ""),
        (demanding.clone(), mutual.clone(), true, ""),
        (demanding, trust(&ca), true, "registry 127.0.0.1"),
        (
            tls(&server),
            mutual[..2].into(),
            false,
            "a.key cannot be used",
        ),
        (
            tls(&server),
            mutual[2..].into(),
            false,
            "a.key cannot be used",
        ),
        (
            tls(&server),
            vec![("ca.crt", "x".into())],
            false,
            "ca.crt cannot",
        ),
        (tls(&old), vec![], true, ""),
        (None, vec![], true, ""),
        (
            None,
            vec![],
            false,
            "server gave HTTP response to HTTPS client",
        ),
    ] {
        let found = login_failure(tls, &files, is_insecure).await;
        assert_eq!(found.is_empty(), error.is_empty(), "{error}: {found}");
        assert!(found.contains(error), "{error}: {found}");
    }
}

/// Empty if the login succeeds. Loopback is not insecure by itself here.
async fn login_failure(tls: Option<TlsAcceptor>, files: &[(&str, String)], listed: bool) -> String {
    let front = Front::start("", tls).await;
    front.script(|_| status(200));
    let directory = tempfile::tempdir().unwrap();
    write_certs(directory.path(), &front.address, files);
    let listed = listed.then(|| front.address.parse().unwrap());
    let registries = Registries {
        insecure: listed.into_iter().collect(),
        certs_dirs: vec![directory.path().join("absent"), directory.path().into()],
        ..registries()
    };
    let user = RegistryCredentials::AccessToken("t".into());
    let found = within(log_in(&front.address, &user, &registries)).await;
    assert_eq!(front.seen("").is_empty(), found.is_err(), "{found:?}");
    found.err().map_or_default(|it| it.to_string())
}

/// Docker Hub is a server of the test here, to which the proxy leads.
#[tokio::test(flavor = "multi_thread")]
async fn what_mirrors_fail_to_deliver_comes_from_docker_hub_through_the_proxy() {
    let world = World::new().await;
    let certificate = self_signed(parameters("registry-1.docker.io"));
    let hub = Front::start(&world.registry, Some(acceptor(&certificate, None))).await;
    let certs = world.directory.path().join("certs.d");
    write_certs(&certs, "docker.io", &[("ca.crt", certificate.pem())]);
    let (proxy, address) = (Front::start("", None).await, hub.address.clone());
    proxy.script(move |_| Action::Tunnel(address.clone()));
    let empty = Front::start("", None).await;
    empty.script(|_| status(404));
    world.push("library/app:1", &json!({})).await;
    let manifest = get(&world, "library/app/manifests/1").await;
    let layer = |index: usize| {
        manifest["layers"][index]["digest"]
            .as_str()
            .unwrap()
            .to_owned()
    };
    let (mirror, base) = (Front::start(&world.registry, None).await, layer(0));
    mirror.script(
        move |request| match request.target().strip_prefix("/cache/hub/v2/") {
            Some(path) if path.ends_with(&base) => Action::Corrupt,
            Some(_) => Action::Pass,
            None => status(404),
        },
    );
    let mirrors = [empty.image(""), mirror.image("cache/hub")];
    let url = format!("http://user:secret@{}", proxy.address);
    let registries = Registries {
        mirrors: mirrors
            .map(|url| format!("http://{url}").parse().unwrap())
            .into(),
        certs_dirs: vec![certs],
        proxies: Proxies::from_variables(|name| (name == "ALL_PROXY").then(|| url.clone())),
        ..registries()
    };
    let executor = connect(&world, registries).await;
    let private = PullRequest {
        image: "app:1".into(),
        auth: Some(RegistryCredentials::AccessToken("t".into())),
    };
    within(executor.pull(&private)).await.unwrap();
    let counts = |front: &Front| ["/manifests/", &layer(0)].map(|text| front.seen(text).len());
    assert_eq!(
        [&empty, &mirror, &hub].map(counts),
        [[1, 0], [2, 1], [0, 1]]
    );
    let shown = |request: &Request| request.header("authorization").is_some();
    assert!(!mirror.seen("").iter().any(shown) && hub.seen("/blobs/").iter().all(shown));
    for request in proxy.seen("") {
        assert_eq!(request.line, "CONNECT registry-1.docker.io:443");
        let user = request.header("proxy-authorization");
        assert_eq!(user, Some("Basic dXNlcjpzZWNyZXQ="));
    }
}
