//! `examples/https.yml`: Traefik on the read-only socket gets a certificate from an ACME server, and
//! loses no request while the site is updated.

use std::{
    collections::BTreeSet,
    fs,
    net::Ipv4Addr,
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

pub(super) const DOMAIN: &str = "shop.example";

/// Let's Encrypt's server for tests, beside the lab's client. It is killed with this value.
pub(super) struct Pebble {
    /// The address of [`DOMAIN`].
    site: Ipv4Addr,
    directory: PathBuf,
    process: Child,
}

impl Pebble {
    /// It finds the domain at the worker, and so validates it through the routing mesh.
    pub(super) fn start(lab: &Lab, site: Ipv4Addr) -> anyhow::Result<Self> {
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
        fs::write(directory.join("hosts"), format!("{site} {DOMAIN}\n"))?;
        let script =
            r#"mount --bind hosts /etc/hosts && exec "$0" -config pebble.json >pebble.log 2>&1"#;
        let mut pebble = lab.client().command("unshare");
        pebble
            .args(["--mount", "sh", "-c", script])
            .arg(find_binary("pebble")?)
            .current_dir(&directory)
            .envs([("PEBBLE_VA_NOSLEEP", "1"), ("PEBBLE_WFE_NONCEREJECT", "0")]);
        let process = pebble.stdin(Stdio::null()).spawn()?;
        let pebble = Self {
            site,
            directory,
            process,
        };
        pebble.until_ready(lab)?;
        Ok(pebble)
    }

    /// Pebble generates RSA keys before it listens, and Traefik does not retry a refused connection.
    fn until_ready(&self, lab: &Lab) -> anyhow::Result<()> {
        let own = lab.client_ip();
        let get = |rest| curl(lab, self, "cert.pem", &format!("https://{own}:{rest}"));
        let root = wait::until("Pebble to respond", 3 * CONVERGE_TIMEOUT, || {
            get("14000/dir")?;
            get("15000/roots/0")
        })?;
        Ok(fs::write(self.directory.join("root.pem"), root)?)
    }

    /// Waits until the site serves with a certificate that Pebble has issued.
    pub(super) fn until_site(&self, lab: &Lab) {
        wait::until("the site, by way of HTTP", 3 * CONVERGE_TIMEOUT, || {
            let page = curl(lab, self, "root.pem", &format!("http://{DOMAIN}/"))?;
            ensure!(page.starts_with("Hello "), "{page}");
            Ok(())
        })
        .unwrap();
    }
}

impl Drop for Pebble {
    fn drop(&mut self) {
        drop(self.process.kill());
        drop(self.process.wait());
    }
}

/// Runs curl as a client outside the swarm that trusts only this root.
fn curl(lab: &Lab, pebble: &Pebble, root: &str, url: &str) -> anyhow::Result<String> {
    run(curl_command(lab, pebble, root).arg(url))
}

pub(super) fn curl_command(lab: &Lab, pebble: &Pebble, root: &str) -> Command {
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
            .arg(format!("{DOMAIN}:{port}:{}", pebble.site));
    }
    curl.arg("--cacert").arg(pebble.directory.join(root));
    curl
}

/// The chain of certificates that the site serves.
fn certificates(lab: &Lab, pebble: &Pebble) -> String {
    let mut curl = curl_command(lab, pebble, "root.pem");
    curl.args(["--output", "/dev/null", "--write-out", "%{certs}"]);
    curl.arg(format!("https://{DOMAIN}/"));

    let chain = wait::until("the site", 3 * CONVERGE_TIMEOUT, || run(&mut curl)).unwrap();
    assert!(chain.contains("BEGIN CERTIFICATE"), "{chain}");
    chain
}

pub(super) fn deploy(swarm: &Swarm, pebble: &Pebble) -> anyhow::Result<()> {
    push_images(&swarm.lab)?;
    run(deploy_command(swarm, pebble)?.arg("edge")).map(drop)
}

pub(super) fn push_images(lab: &Lab) -> anyhow::Result<()> {
    let root = lab.directory().join("image-traefik");
    lab::busybox(&root)?;
    let start = Start {
        command: &["/traefik"],
        environment: &[],
        user: "",
    };
    lab.push_to_hub_mirror("traefik:v3.7", &Layer::of(&root)?, &start)?;
    push_nginx(lab)
}

/// The example's deployment, without the stack's name.
pub(super) fn deploy_command(swarm: &Swarm, pebble: &Pebble) -> anyhow::Result<Command> {
    let lab = &swarm.lab;
    let socket = swarm.manager().read_only_socket();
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
        .env(
            "SOCKET",
            socket
                .to_string_lossy()
                .replace("host1", "{{.Node.Hostname}}"),
        )
        .args(["stack", "deploy", "--detach=false", "-c", "https.yml", "-c"])
        .arg(Path::new(super::FILES).join("traefik.yml"));
    Ok(client)
}

#[test]
fn traefik_serves_https_and_loses_no_request_in_a_rolling_update() {
    let swarm = Swarm::up(2).unwrap();
    let lab = &swarm.lab;
    let pebble = Pebble::start(lab, lab.host(2).ip()).unwrap();
    deploy(&swarm, &pebble).unwrap();
    pebble.until_site(lab);

    let requests = format!("https://{DOMAIN}/[1-50]");
    let mut tasks = BTreeSet::new();
    thread::scope(|scope| {
        let update =
            scope.spawn(|| swarm.run("service update --force --update-monitor 1s edge_site"));
        let mut is_over = false;
        while !is_over {
            is_over = update.is_finished();
            let pages = curl(lab, &pebble, "root.pem", &requests).unwrap();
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

#[test]
fn traefik_serves_the_same_certificate_after_its_host_is_lost() {
    let swarm = Swarm::up_with_defaults(3, 3).unwrap();
    let lab = &swarm.lab;
    let set_others = |availability: &str| {
        for host in ["host1", "host2"] {
            let update = format!("node update --availability={availability} {host}");
            swarm.run(&update).unwrap();
        }
    };
    let pebble = Pebble::start(lab, lab.host(2).ip()).unwrap();
    set_others("pause");
    deploy(&swarm, &pebble).unwrap();
    pebble.until_site(lab);
    let chain = certificates(lab, &pebble);

    // The first copy is made when a node can take it, so it has the certificate.
    let stored = lab.host(3).state_dir().join("containers/volumes/edge_acme");
    let stored = || fs::read_to_string(stored.join("_data/acme.json"));
    let is_stored = || stored().is_ok_and(|text| text.contains(DOMAIN));
    wait::until_true("the stored certificate", CONVERGE_TIMEOUT, is_stored).unwrap();
    set_others("active");
    let has_copy = || {
        let volumes = swarm.run("volume ls --all-nodes");
        volumes.is_ok_and(|volumes| volumes.contains("(standby, "))
    };
    wait::until_true("a standby copy", CONVERGE_TIMEOUT, has_copy).unwrap();

    lab.set_connected(3, false).unwrap();
    assert_eq!(certificates(lab, &pebble), chain);
}
