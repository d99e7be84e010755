//! Lookup, activation and calls, against mock plugins in directories of the test's own.
#![cfg(test)]

use std::{
    fs,
    os::unix::net::UnixListener,
    path::{Path, PathBuf},
    sync::Arc,
    time::Duration,
};

use rcgen::CertifiedKey;
use rustls::{RootCertStore, ServerConfig, pki_types::PrivateKeyDer, server::WebPkiClientVerifier};
use serde_json::{Value, json};
use swarm_agent_plugin::{Directories, Error, Kind, Managed, PathMap, Plugins, Propagated};
use swarm_testkit::{
    plugin::{Call, MockPlugin, Reply},
    wait,
};
use tempfile::TempDir;
use tokio::net::{TcpListener, UnixStream};
use tokio_rustls::TlsAcceptor;

const DEADLINE: Duration = Duration::from_mins(1);

struct Host {
    root: TempDir,
    plugins: Plugins,
}

impl Host {
    fn new() -> Self {
        let root = tempfile::tempdir().unwrap();
        let plugins = Plugins::new(Directories {
            sockets: Some(root.path().join("run")),
            specs: vec![root.path().join("etc"), root.path().join("lib")],
        });
        Self { root, plugins }
    }

    /// A path whose directory exists.
    fn path(&self, below: &str) -> PathBuf {
        let path = self.root.path().join(below);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        path
    }

    /// A volume plugin that replies with the path of its socket.
    fn serve(&self, socket: &str) -> MockPlugin {
        let reply = Reply::Json(json!({"Socket": socket}));
        MockPlugin::serve(&self.path(socket), &["VolumeDriver"], move |_| {
            reply.clone()
        })
    }

    fn managed(&self, name: &str, socket: &str, enabled: bool) -> Managed {
        Managed {
            name: name.to_owned(),
            id: "0123".to_owned(),
            kinds: vec![Kind::Volume],
            enabled,
            socket: self.path(socket),
            paths: PathMap {
                rootfs: "/state/rootfs".into(),
                propagated: Some(Propagated {
                    inside: "/mnt/".into(),
                    host: "/state/propagated".into(),
                }),
            },
            timeout: None,
        }
    }

    /// The socket of the plugin that has this name, or the error.
    async fn who(&self, name: &str) -> String {
        let call = async {
            let plugin = self.plugins.get(name, Kind::Volume).await?;
            plugin.call::<_, Value>("Who", &(), DEADLINE).await
        };
        match call.await {
            Ok(reply) => reply["Socket"].as_str().unwrap().to_owned(),
            Err(error) => error.to_string(),
        }
    }

    async fn until_available(&self, names: &[&str]) {
        let mut available = self.plugins.available();
        let wanted = available.wait_for(|it| it.volume == names);
        let found = tokio::time::timeout(DEADLINE, wanted).await.is_ok();
        assert!(found, "{:?} is not {names:?}", *available.borrow());
    }
}

#[tokio::test]
async fn plugins_are_found_in_dockers_order() {
    let host = Host::new();
    assert_eq!(host.who("p").await, "plugin \"p\" not found");
    let mut mocks = Vec::new();
    // Each file takes precedence over the earlier ones.
    for file in [
        "lib/p/p.json",
        "lib/p.spec",
        "etc/p.json",
        "etc/p/p.spec",
        "etc/p.spec",
    ] {
        let socket = format!("other/{}", mocks.len());
        let url = format!("unix://{}", host.path(&socket).display());
        let json = json!({"Name": "ignored", "addr": url, "TLSConfig": null}).to_string();
        let is_json = file.contains("json");
        fs::write(host.path(file), if is_json { json } else { url + "\n" }).unwrap();
        mocks.push(host.serve(&socket));
        assert_eq!(host.who("p").await, socket, "{file}");
    }
    for socket in ["run/p/p.sock", "run/p.sock"] {
        mocks.push(host.serve(socket));
        assert_eq!(host.who("p").await, socket);
    }
    assert_eq!(host.who("p/p").await, "plugin \"p/p\" not found");

    mocks.push(host.serve("managed"));
    (host.plugins).register(host.managed("p:latest", "managed", true));
    for name in ["p", "p:latest", "0123"] {
        assert_eq!(host.who(name).await, "managed");
    }
    host.until_available(&["p:latest"]).await;
    assert_eq!(host.plugins.socket_names().volume, [""; 0]);
    (host.plugins).register(host.managed("p:latest", "managed", false));
    assert_eq!(host.who("p").await, "plugin p:latest found but disabled");
    host.until_available(&[]).await;
    host.plugins.unregister("p:latest");
    assert_eq!(host.who("p").await, "run/p.sock");
    assert_eq!(host.plugins.socket_names().volume, ["p"]);
}

#[tokio::test]
async fn an_unusable_plugin_is_refused_by_name() {
    let host = Host::new();
    let _authz = MockPlugin::serve(&host.path("run/authz.sock"), &["authz"], |_| Reply::Close);
    assert_eq!(
        host.who("authz").await,
        "plugin authz is not a volume plugin"
    );
    for (file, content, reason) in [
        ("a.spec", "localhost:1", "is not unix:///PATH"),
        ("b.json", "{", "EOF while parsing"),
        ("c.json", "{}", "missing field `addr`"),
        (
            "d.json",
            r#"{"Addr":"https://127.0.0.1:1","TLSConfig":{"CAFile":"/nonexistent"}}"#,
            "/nonexistent: No such file",
        ),
    ] {
        let (name, path) = (&file[..1], host.path(&format!("etc/{file}")));
        fs::write(&path, content).unwrap();
        let error = host.who(name).await;
        let start = format!("plugin {name}: cannot use {}: ", path.display());
        assert!(
            error.starts_with(&start) && error.contains(reason),
            "{error}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_plugin_that_hangs_dies_or_talks_nonsense_fails_that_call_only() {
    let host = Host::new();
    let head = "HTTP/1.1 200 OK\r\nContent-Length: 99999999\r\n\r\n";
    let script = move |call: &Call| match call.method.as_str() {
        "Hang" => Reply::Hang,
        "Stall" => Reply::Raw(format!("{head}{{")),
        "Flood" => Reply::Raw(format!("{head}{}", " ".repeat(17 << 20))),
        "Die" => Reply::Close,
        "Ssh" => Reply::Raw("SSH-2.0-OpenSSH\r\n".to_owned()),
        "Html" => Reply::Status(200, "<html>".to_owned()),
        "Refuse" => Reply::Status(500, json!({"Err": "disk full"}).to_string()),
        _ => Reply::Json(call.body.clone()),
    };
    let mock = MockPlugin::serve(&host.path("run/p.sock"), &["VolumeDriver"], script);
    let plugin = host.plugins.get("p", Kind::Volume).await.unwrap();
    let hanging = plugin.clone();
    let hanging =
        tokio::spawn(async move { hanging.call::<_, Value>("Hang", &(), DEADLINE).await });
    wait::until_true("the call", DEADLINE, || mock.calls().len() == 1).unwrap();
    let short = Duration::from_millis(500);
    for (method, timeout, text) in [
        ("Hang", short, "no reply within 500ms"),
        ("Stall", short, "no reply within 500ms"),
        ("Flood", DEADLINE, "invalid reply: larger than 16 MiB"),
        ("Die", DEADLINE, "the connection broke: "),
        ("Ssh", DEADLINE, "invalid reply: "),
        ("Html", DEADLINE, "invalid reply: expected value"),
        ("Refuse", DEADLINE, "disk full"),
    ] {
        let error = plugin
            .call::<_, Value>(method, &(), timeout)
            .await
            .unwrap_err();
        let start = format!("plugin p: {method}: {text}");
        assert!(error.to_string().starts_with(&start), "{error}");
        assert!(!error.is_absent(), "{error}");
        let request = json!({"Name": method});
        assert_eq!(plugin.call("Echo", &request, DEADLINE).await, Ok(request));
    }
    let deaths = mock.calls().into_iter().filter(|it| it.method == "Die");
    assert_eq!(deaths.count(), 1, "a request is not repeated");
    hanging.abort();
    wait::until_true("no connection", DEADLINE, || mock.connections() == 0).unwrap();
}

#[tokio::test]
async fn the_list_follows_plugins_that_come_die_and_go() {
    let host = Host::new();
    let _hanging = MockPlugin::serve(&host.path("run/a.sock"), &[], |_| Reply::Hang);
    tokio::spawn(host.plugins.clone().follow());
    let waiting = host.plugins.wait_for("b.1", Kind::Volume, DEADLINE);
    let (found, mock) = tokio::join!(waiting, async { host.serve("run/b.1/b.1.sock") });
    assert_eq!(found.unwrap().name(), "b.1");

    let url = format!("unix://{}", host.path("other").display());
    let other = host.serve("other");
    fs::write(host.path("etc/c.spec"), url).unwrap();
    host.until_available(&["b.1", "c"]).await;
    drop(mock);
    host.until_available(&["c"]).await;

    // A plugin that is killed leaves its socket.
    let plugin = host.plugins.all(Kind::Volume).remove(0);
    drop(other);
    drop(UnixListener::bind(host.path("other")).unwrap());
    let error = plugin.call::<_, Value>("Who", &(), Duration::from_millis(500));
    assert!(matches!(error.await, Err(Error::Unreachable { .. })));
    assert_eq!(host.plugins.available().borrow().volume, [""; 0]);
    fs::remove_file(host.path("other")).unwrap();
    let _restarted = host.serve("other");
    host.until_available(&["c"]).await;
}

#[tokio::test]
async fn a_killed_plugin_is_no_longer_listed_although_no_call_fails() {
    let host = Host::new();
    let lives = host.serve("run/lives.sock");
    let killed = host.serve("killed");
    fs::rename(host.path("killed"), host.path("run/killed.sock")).unwrap();
    tokio::spawn(host.plugins.clone().follow());
    host.until_available(&["killed", "lives"]).await;
    drop(killed);
    host.until_available(&["lives"]).await;
    assert_eq!(host.plugins.dead(Kind::Volume), ["killed"]);
    fs::remove_file(host.path("run/killed.sock")).unwrap();
    assert_eq!(host.plugins.dead(Kind::Volume), [""; 0]);
    assert_eq!(lives.calls(), []);
}

#[tokio::test]
async fn a_managed_plugin_has_its_own_paths_and_timeout() {
    let host = Host::new();
    let mock = MockPlugin::serve(&host.path("s"), &[], |_| Reply::Hang);
    let long = format!("{}/plugin.sock", "d".repeat(120));
    fs::rename(host.path("s"), host.path(&long)).unwrap();
    host.plugins.register(Managed {
        timeout: Some(Duration::from_millis(500)),
        ..host.managed("a/b:1", &long, true)
    });
    let plugin = host.plugins.get("a/b:1", Kind::Volume).await.unwrap();
    let error = plugin.call::<_, Value>("Get", &(), DEADLINE).await;
    let text = "plugin a/b:1: Get: no reply within 500ms";
    assert_eq!(error.unwrap_err().to_string(), text);
    assert!(mock.calls().iter().all(|it| it.method == "Get"));
    for (returned, path) in [
        ("/mnt/v", Some("/state/propagated/v")),
        ("/mnt", Some("/state/propagated")),
        ("/mnt2//v", Some("/state/rootfs/mnt2/v")),
        ("/mnt/../../etc", None),
        ("mnt/v", None),
        ("", None),
    ] {
        let found = plugin.host_path("Mount", returned).ok();
        assert_eq!(found.as_deref(), path.map(Path::new), "{returned}");
    }
}

/// Passes connections with TLS and the client's certificate to a unix socket. Returns its port.
async fn serve_tls(
    server: &CertifiedKey<rcgen::KeyPair>,
    client: &rcgen::Certificate,
    socket: PathBuf,
) -> u16 {
    let provider = Arc::new(swarm_http::crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(client.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), Arc::clone(&provider));
    let key = PrivateKeyDer::try_from(server.signing_key.serialize_der()).unwrap();
    let config = ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(clients.build().unwrap())
        .with_single_cert(vec![server.cert.der().clone()], key)
        .unwrap();
    let acceptor = TlsAcceptor::from(Arc::new(config));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(mut stream) = acceptor.accept(stream).await {
                let mut plugin = UnixStream::connect(&socket).await.unwrap();
                drop(tokio::io::copy_bidirectional(&mut stream, &mut plugin).await);
            }
        }
    });
    port
}

#[tokio::test]
async fn a_json_file_gives_the_ca_and_the_clients_certificate() {
    let host = Host::new();
    let _mock = host.serve("behind");
    let issue = |name: &str| rcgen::generate_simple_self_signed([name.to_owned()]).unwrap();
    let (server, client) = (issue("127.0.0.1"), issue("client"));
    let port = serve_tls(&server, &client.cert, host.path("behind")).await;
    let [ca, cert, key] = ["ca", "cert", "key"].map(|name| host.path(name));
    fs::write(&ca, server.cert.pem()).unwrap();
    fs::write(&cert, client.cert.pem()).unwrap();
    fs::write(&key, client.signing_key.serialize_pem()).unwrap();
    for (name, tls, expected) in [
        (
            "a",
            json!({"CAFile": ca, "CertFile": cert, "KeyFile": key}),
            "behind",
        ),
        ("b", json!({"CertFile": cert, "KeyFile": key}), "behind"),
        (
            "c",
            json!({"CAFile": cert, "CertFile": cert, "KeyFile": key, "InsecureSkipVerify": true}),
            "behind",
        ),
        (
            "d",
            json!({"CAFile": cert, "CertFile": cert, "KeyFile": key}),
            "invalid peer certificate",
        ),
        ("e", Value::Null, "invalid peer certificate"),
        ("f", json!({"CAFile": ca}), "plugin f: Plugin.Activate: "),
    ] {
        let spec = json!({"Addr": format!("https://127.0.0.1:{port}/x"), "TLSConfig": tls});
        fs::write(host.path(&format!("etc/{name}.json")), spec.to_string()).unwrap();
        let found = host.who(name).await;
        assert!(found.contains(expected), "{name}: {found}");
    }
}
