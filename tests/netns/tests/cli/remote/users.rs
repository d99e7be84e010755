//! Users on the managers' TLS ports, with Docker's client and ours.

use std::{fs, os::unix::fs::PermissionsExt as _};

use swarm_testkit::{
    lab::{Lab, Plan},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, pty::Pty};

use super::Laptop;

const RELEASE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/release.sh");

/// Creates a user on the first manager, and makes it a context of the laptop.
pub(super) fn import(laptop: &Laptop<'_>, name: &str, flags: &str) -> String {
    let file = laptop.home.join(format!("{name}.tar"));
    let socket = laptop.swarm.manager().socket();
    let client = format!("swarm -H unix://{}", socket.display());
    let printed = laptop.ok(&format!("{client} user create {name} {flags} 2>&1"));
    assert_eq!(
        fs::metadata(file).unwrap().permissions().mode() & 0o777,
        0o600
    );
    laptop.ok(&format!("docker context import {name} {name}.tar"));
    printed
}

fn audit_log(swarm: &Swarm, host: usize) -> String {
    let log = fs::read_to_string(swarm.lab.host(host).log()).unwrap();
    let lines = log.lines().filter_map(|line| line.split_once(" audit: "));
    lines.map(|(_, entry)| entry).collect::<Vec<_>>().join("\n")
}

#[test]
fn users_do_over_tls_what_their_roles_allow_until_they_are_removed() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.add_option("--tls-addr=0.0.0.0:2376");
    }
    let swarm = Swarm::with_managers(lab, 2).unwrap();
    let (laptop, image) = (Laptop::of(&swarm), swarm.lab.web_image());
    // The second manager is a follower, and learns of users only through Raft.
    import(
        &laptop,
        "root",
        &format!("--role admin --address {}", swarm.lab.host(2).ip()),
    );
    laptop.ok("printf planted | docker -c root secret create key -
         docker -c root service create -q --name web --secret key --env A=planted \
           --mount type=tmpfs,target=/b --mount type=tmpfs,target=/a --ulimit nproc=900 \
           --ulimit nofile=900 --stop-grace-period 0s --update-monitor 1ms --publish 8080:80 \
           --rollback-monitor 1ms $IMAGE");
    laptop.assert_streams("docker -c root");
    laptop.assert_streams("swarm -c root");
    laptop.fails("swarm -c root user rm root", "cannot remove itself");
    laptop.fails(
        "swarm -c root user create root --role view",
        "root.tar already exists",
    );
    laptop.fails(
        "swarm -c root user create root --role view -o x",
        "user root already exists",
    );
    assert!(!laptop.home.join("x").exists());

    let warned = import(
        &laptop,
        "ci",
        "--role release --service web,api --expires 1d",
    );
    assert!(warned.contains("there is no service api yet"), "{warned}");
    let listed = swarm.run("user ls --format={{.Name}}:{{.Role}}:{{.Services}}");
    assert_eq!(listed.unwrap(), "ci:release:web,api\nroot:admin:\n");
    laptop.ok(&format!(
        "export SWARM_USER=$(base64 <ci.tar)
         {RELEASE} web {image}
         PATH=ours:$PATH {RELEASE} web {image}
         docker -c ci service update -d --force web
         swarm -c ci service scale -d web=2
         docker -c ci service rollback -d web"
    ));
    for client in ["docker", "swarm"] {
        let update = format!("{client} -c ci service update -d --env-add B=planted web");
        laptop.fails(
            &update,
            "the replicas, not TaskTemplate.ContainerSpec.Env\n",
        );
        let token = format!("{client} -c ci swarm join-token worker");
        laptop.fails(&token, "GET /swarm is not permitted for the role release");
    }

    a_user_logs_in_to_the_page_until_its_removal(&laptop);
    a_removal_ends_an_open_terminal(&laptop);
    assert_audited(&swarm);
    a_demotion_ends_an_open_terminal(&laptop);
}

fn assert_audited(swarm: &Swarm) {
    let [first, second] = [1, 2].map(|host| audit_log(swarm, host));
    let client = swarm.lab.client_ip();
    for (log, parts) in [
        (
            &first,
            [
                "done user=\"uid:0\"",
                "POST /swarm.v1/users",
                "object=\"ci\"",
            ],
        ),
        (
            &first,
            [
                "done user=\"ci\"",
                "object=\"web\"",
                "Mode.Replicated.Replicas",
            ],
        ),
        (
            &first,
            [
                "refused user=\"ci\"",
                "GET /swarm",
                &format!("source=\"{client}:"),
            ],
        ),
        (&second, ["done user=\"root\"", "POST /exec/", "status=101"]),
        (
            &second,
            ["refused user=\"root\"", "GET /nodes", "status=401"],
        ),
    ] {
        let is_it = |line: &str| parts.iter().all(|part| line.contains(part));
        assert!(log.lines().any(is_it), "{parts:?}\n{log}");
        assert!(!log.contains("planted"), "{log}");
    }
}

/// On an address other than loopback the page has TLS, with the certificate that `ui` has named.
fn a_user_logs_in_to_the_page_until_its_removal(laptop: &Laptop<'_>) {
    let origin = format!("https://{}:2378", laptop.swarm.lab.host(2).ip());
    laptop.fails("swarm -c ci ui", "the page is off on this manager");
    laptop.fails("swarm -c root ui --off --user ci", "conflicting options");
    laptop.ok("swarm -c root user create jo --role release --service web");
    let printed = laptop.ok("swarm -c root ui --user jo --listen 0.0.0.0:2378 2>&1");
    let link = printed.lines().next().unwrap();
    let token = link.strip_prefix(&format!("{origin}/#login=")).unwrap();
    let shown = laptop.ok(&format!(
        "openssl s_client -connect {} </dev/null 2>/dev/null | openssl x509 -outform DER | sha256sum",
        origin.trim_start_matches("https://")
    ));
    assert!(printed.contains(&shown[..64]), "{printed}");
    let curl = format!("curl -sSk --noproxy '*' -b jar -c jar -H 'Origin: {origin}' {origin}");
    let login = format!("{curl}/swarm.v1/ui/session -d '{{\"Token\": \"{token}\"}}'");
    let session: serde_json::Value = serde_json::from_str(&laptop.ok(&login)).unwrap();
    let key = session["Key"].as_str().unwrap();
    let get = |path: &str| laptop.ok(&format!("{curl}{path} -H 'X-Swarm-Key: {key}'"));
    assert!(get("/").contains("<script"));
    assert!(get("/services/web").contains("A=planted"));
    assert!(get("/swarm").contains("not permitted for the role release"));
    laptop.ok("swarm -c root user rm jo");
    assert!(get("/services/web").contains("user jo has been removed"));
    laptop.ok("swarm -c root ui --off");
    laptop.fails(&curl, "curl: (7)");
    let log = audit_log(laptop.swarm, 2);
    let is_login = |it: &str| it.starts_with("done user=\"jo\"") && it.contains("/ui/session");
    assert!(log.lines().any(is_login), "{log}");
    assert!(!log.contains(token) && !log.contains(key), "{log}");
}

/// Opens a terminal on the second manager as `user`, and runs a command that must end it.
fn assert_ends_terminal(laptop: &Laptop<'_>, user: &str, words: &str) {
    let mut pty = Pty::open().unwrap();
    let line = format!("exec docker -c {user} exec -it -e A=planted shell sh");
    let mut client = pty.spawn(&mut laptop.command(&line)).unwrap();
    pty.until_shown("echo $((6*7))x\n", "42x").unwrap();
    laptop.swarm.run(words).unwrap();
    let ended = wait::until("the terminal to end", CONVERGE_TIMEOUT, || {
        client
            .try_wait()?
            .ok_or_else(|| anyhow::anyhow!("it is open"))
    });
    ended.unwrap();
}

fn a_removal_ends_an_open_terminal(laptop: &Laptop<'_>) {
    laptop.ok("docker -c root run -d --name shell --stop-timeout 0 $IMAGE");
    assert_ends_terminal(laptop, "root", "user rm root");
    // A new user of that name does not bring the old certificate back.
    let again = format!(
        "user create root --role admin -o {}/new",
        laptop.home.display()
    );
    laptop.swarm.run(&again).unwrap();
    laptop.fails("swarm -c root node ls", "user root has been removed");
    laptop.fails("docker -c root node ls", "user root has been removed");
}

fn a_demotion_ends_an_open_terminal(laptop: &Laptop<'_>) {
    let flags = format!("--role admin --address {}", laptop.swarm.lab.host(2).ip());
    import(laptop, "other", &flags);
    assert_ends_terminal(laptop, "other", "node demote host2");
}
