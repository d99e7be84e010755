//! `examples/https.yml`: Traefik on the read-only socket gets a certificate from an ACME server, and
//! loses no request while the site is updated.

use std::{
    collections::BTreeSet,
    fs,
    path::{Path, PathBuf},
    process::{Child, Command, Stdio},
    thread,
};

use anyhow::ensure;
use serde_json::json;
use swarm_testkit::{
    lab::{self, Lab, Layer, Start, find_binary},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

use crate::examples::{EXAMPLES, push_nginx};

const DOMAIN: &str = "shop.example";

/// Let's Encrypt's server for tests, beside the lab's client. It is killed with this value.
struct Pebble {
    directory: PathBuf,
    process: Child,
}

impl Pebble {
    /// It finds the domain at the worker, and so validates it through the routing mesh.
    fn start(lab: &Lab) -> anyhow::Result<Self> {
        let (directory, own) = (lab.directory().join("pebble"), lab.client_ip());
        fs::create_dir_all(&directory)?;
        let words = format!(
            "req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key.pem \
             -out cert.pem -subj /CN=pebble -addext subjectAltName=IP:{own}"
        );
        run(Command::new("openssl")
            .current_dir(&directory)
            .args(words.split(' ')))?;
        let settings = json!({"pebble": {
            "listenAddress": format!("{own}:14000"),
            "managementListenAddress": format!("{own}:15000"),
            "certificate": "cert.pem", "privateKey": "key.pem", "httpPort": 80, "tlsPort": 443,
        }});
        fs::write(directory.join("pebble.json"), settings.to_string())?;
        fs::write(
            directory.join("hosts"),
            format!("{} {DOMAIN}\n", lab.host(2).ip()),
        )?;
        let script = r#"mount --bind hosts /etc/hosts && exec "$0" -config pebble.json >log 2>&1"#;
        let mut pebble = lab.client().command("unshare");
        pebble
            .args(["--mount", "sh", "-c", script])
            .arg(find_binary("pebble")?)
            .current_dir(&directory)
            .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        let process = pebble.stdin(Stdio::null()).spawn()?;
        Ok(Self { directory, process })
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Runs curl as a client outside the swarm that trusts only this root.
fn curl(lab: &Lab, root: &Path, url: &str) -> anyhow::Result<String> {
    let mut curl = lab.client().command("curl");
    curl.args([
        "-sSL",
        "--noproxy",
        "*",
        "--fail",
        "--fail-early",
        "--max-time",
        "20",
    ]);
    for port in [80, 443] {
        curl.arg("--resolve")
            .arg(format!("{DOMAIN}:{port}:{}", lab.host(2).ip()));
    }
    run(curl.arg("--cacert").arg(root).arg(url))
}

fn deploy(swarm: &Swarm, pebble: &Pebble) -> anyhow::Result<()> {
    let lab = &swarm.lab;
    let root = lab.directory().join("image-traefik");
    lab::busybox(&root)?;
    let start = Start {
        command: &["/traefik"],
        environment: &[],
        user: "",
    };
    lab.push_to_hub_mirror("traefik:v3.7", &Layer::of(&root)?, &start)?;
    push_nginx(lab)?;
    let mut client = swarm.manager().swarm_command();
    client
        .current_dir(EXAMPLES)
        .env("DOMAIN", DOMAIN)
        .env(
            "ACME_SERVER",
            format!("https://{}:14000/dir", lab.client_ip()),
        )
        .env("TRAEFIK", find_binary("traefik")?)
        .env("PEBBLE", &pebble.directory)
        .env("SOCKET", swarm.manager().read_only_socket())
        .args(["stack", "deploy", "--detach=false", "-c", "https.yml", "-c"])
        .arg(Path::new(super::FILES).join("traefik.yml"));
    run(client.arg("edge")).map(drop)
}

#[test]
fn traefik_serves_https_and_loses_no_request_in_a_rolling_update() {
    let swarm = Swarm::up(2).unwrap();
    let lab = &swarm.lab;
    let pebble = Pebble::start(lab).unwrap();
    let (own, root) = (
        pebble.directory.join("cert.pem"),
        pebble.directory.join("root.pem"),
    );
    let roots = format!("https://{}:15000/roots/0", lab.client_ip());
    let issuer = wait::until("Pebble's root", CONVERGE_TIMEOUT, || {
        curl(lab, &own, &roots)
    });
    fs::write(&root, issuer.unwrap()).unwrap();
    deploy(&swarm, &pebble).unwrap();
    wait::until("the site, by way of HTTP", 2 * CONVERGE_TIMEOUT, || {
        let page = curl(lab, &root, &format!("http://{DOMAIN}/"))?;
        ensure!(page.starts_with("Hello "), "{page}");
        Ok(())
    })
    .unwrap();

    let requests = format!("https://{DOMAIN}/[1-50]");
    let mut tasks = BTreeSet::new();
    thread::scope(|scope| {
        let update =
            scope.spawn(|| swarm.run("service update --force --update-monitor 1s edge_site"));
        let mut is_over = false;
        while !is_over {
            is_over = update.is_finished();
            let pages = curl(lab, &root, &requests).unwrap();
            let served = pages
                .lines()
                .map(|page| page.rsplit(' ').next().unwrap().to_owned());
            let served: Vec<String> = served.collect();
            assert_eq!(served.len(), 50, "{pages}");
            tasks.extend(served);
        }
        update.join().unwrap().unwrap();
    });
    assert!(
        tasks.len() >= 2,
        "an old and a new task have served: {tasks:?}"
    );
}
