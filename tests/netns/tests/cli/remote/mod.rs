//! Clients on another machine: Docker's and ours, over a real sshd and over TLS.

mod overview;
mod pipelines;
mod relay;
mod release;
pub(crate) mod sshd;
mod users;

use std::{
    env, fs,
    os::unix::fs::symlink,
    path::PathBuf,
    process::{Command, Output},
};

use serde_json::json;
use swarm_testkit::{
    lab::{Plan, find_binary, write_script},
    netns::run,
};
use swarm_tests_netns::{Swarm, pty::Pty, run_with_stdin};

use self::sshd::Sshd;

const PIPELINE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../examples/pipeline.sh");

/// `site` has an option that the agent names in a warning.
const STACK: &str = "
services:
  web: {image: IMAGE, networks: [site], stop_grace_period: 0s, deploy: {update_config: {monitor: 1s}}}
networks:
  site: {driver_opts: {note: x}}
";

/// The lab's client. Its `PATH` has Docker's client as `docker`, ours as `swarm`, and ours again as
/// `ours/docker`.
struct Laptop<'a> {
    swarm: &'a Swarm,
    home: PathBuf,
}

impl<'a> Laptop<'a> {
    fn of(swarm: &'a Swarm) -> Self {
        let home = swarm.lab.directory().join("laptop");
        let tool = |name| find_binary(name).unwrap();
        for (link, binary) in [
            ("docker", tool("docker-new")),
            ("swarm", our_binary()),
            ("ours/docker", our_binary()),
            ("cli-plugins/docker-compose", tool("compose-new")),
            ("cli-plugins/docker-buildx", tool("buildx-new")),
        ] {
            fs::create_dir_all(home.join(link).parent().unwrap()).unwrap();
            symlink(binary, home.join(link)).unwrap();
        }
        let stack = STACK.replace("IMAGE", &swarm.lab.web_image());
        fs::write(home.join("stack.yml"), stack).unwrap();
        Self { swarm, home }
    }

    /// A line for the shell, with nothing of the developer's environment.
    fn command(&self, line: &str) -> Command {
        let path = format!("{}:{}", self.home.display(), env::var("PATH").unwrap());
        let mut shell = self.swarm.lab.client().command("sh");
        shell.args(["-ec", line]).current_dir(&self.home);
        shell.env_clear().env("PATH", path);
        shell.envs(["HOME", "DOCKER_CONFIG"].map(|name| (name, &self.home)));
        shell.env("IMAGE", self.swarm.lab.web_image());
        shell
    }

    fn ok(&self, line: &str) -> String {
        run(&mut self.command(line)).unwrap()
    }

    fn fails(&self, line: &str, reason: &str) {
        let Output { status, stderr, .. } = self.command(line).output().unwrap();
        let errors = String::from_utf8_lossy(&stderr);
        assert!(
            !status.success() && errors.contains(reason),
            "{line}: {errors}"
        );
    }

    /// The container replies only after the end of its input, which is more than all buffers hold.
    fn assert_streams(&self, client: &str) {
        let script = "wc -c; echo done >&2; exit 7";
        let line = format!("{client} run -q -i --rm --entrypoint=sh $IMAGE -c '{script}'");
        let ran = run_with_stdin(self.command(&line), &[], &"x".repeat(3_000_000)).unwrap();
        let [out, errors] = [&ran.stdout, &ran.stderr].map(|it| String::from_utf8_lossy(it));
        let found = (&*out, &*errors, ran.status.code());
        assert_eq!(found, ("3000000\n", "done\n", Some(7)), "{client}");
    }

    /// Compose asks the engine for the containers of a project.
    fn assert_compose_reaches(&self, client: &str) {
        let listed = self.ok(&format!(
            "{client} compose -p seen ps -a --format '{{{{.Name}}}}'"
        ));
        assert_eq!(listed, "seen\n", "{client}");
    }
}

fn our_binary() -> PathBuf {
    Plan::from_environment(1).unwrap().manager
}

/// One manager with a container of the Compose project `seen`.
fn swarm() -> Swarm {
    let swarm = Swarm::up(1).unwrap();
    let labels = ["project=seen", "service=a", "oneoff=False", "config-hash=0"];
    let labels = labels.map(|label| format!("-l com.docker.compose.{label}"));
    let (labels, image) = (labels.join(" "), swarm.lab.web_image());
    let created = swarm.run(&format!("create --name=seen {labels} {image}"));
    created.unwrap();
    swarm
}

#[test]
fn both_clients_deploy_and_attach_over_ssh_to_a_host_with_only_our_binary() {
    let swarm = swarm();
    let (host, laptop) = (swarm.manager(), Laptop::of(&swarm));
    let sshd = Sshd::start(host, &swarm.lab.directory().join("sshd"), &our_binary());
    let (url, ssh) = (sshd.url(), find_binary("ssh").unwrap());
    let use_ssh = |options: &str| {
        let script = format!(
            "#!/bin/sh\nexec {} -F none {options} \"$@\"\n",
            ssh.display()
        );
        write_script(&laptop.home, "ssh", &script).unwrap();
    };

    use_ssh("");
    laptop.fails(
        &format!("swarm -H {url} ps"),
        "Host key verification failed",
    );
    let mut pipeline = laptop.command(&format!("{PIPELINE} stack.yml shop"));
    pipeline.env("DOCKER_HOST", &url).env("SSH_KEY", sshd.key());
    let deployed = run(pipeline.env("SSH_KNOWN_HOSTS", sshd.known_hosts())).unwrap();
    assert!(
        deployed.contains(" shop_web ") && deployed.contains(" 1/1 "),
        "{deployed}"
    );

    use_ssh(&sshd.options());
    laptop.ok(&format!("docker context create far --docker host={url}"));
    laptop.assert_streams(&format!("docker -H {url}{}", host.socket().display()));
    laptop.assert_streams("swarm --context far");
    let ping = r"printf 'GET /_ping HTTP/1.0\r\n\r\n' | swarm -c far system dial-stdio";
    assert!(laptop.ok(ping).ends_with("\r\n\r\nOK"));
    let before = sshd.logins();
    let deployed = laptop.ok("swarm -c far stack deploy -c stack.yml blog 2>&1");
    assert!(deployed.contains("option note has no effect"), "{deployed}");
    assert_eq!(sshd.logins(), before + 1);
    let stacks = laptop.ok("DOCKER_CONTEXT=far ours/docker stack ls --format '{{.Name}}'");
    assert_eq!(stacks, "blog\nshop\n");
    laptop.fails(
        &format!("swarm -H {url}/none.sock ps"),
        "at unix:///none.sock",
    );
    laptop.fails("swarm -c far import docker", "run it on a manager");

    // Our current context survives a rewrite of the file by Docker's client, and is the plugin's.
    laptop.ok("swarm context use far; docker context use far; docker context use default");
    laptop.assert_compose_reaches("DOCKER_HOST=unix:///none.sock swarm");
    detaching_leaves_the_container_running(&laptop);

    sshd.remove_docker();
    laptop.fails("swarm ps", "The other host needs the command `docker`");
}

/// A client that ends without its detach keys closes the shell's input.
fn detaching_leaves_the_container_running(laptop: &Laptop<'_>) {
    let mut pty = Pty::open().unwrap();
    let mut client = laptop.command("exec swarm run -it --name=shell --entrypoint=sh $IMAGE");
    let mut client = pty.spawn(&mut client).unwrap();
    pty.until_shown("echo $((6*7))x\n", "42x").unwrap();
    pty.press("\x10\x11").unwrap();
    assert!(client.wait().unwrap().success());
    let mut pty = Pty::open().unwrap();
    let mut client = pty
        .spawn(&mut laptop.command("exec swarm attach shell"))
        .unwrap();
    pty.until_shown("echo $((7*8))x\n", "56x").unwrap();
    pty.press("exit 3\n").unwrap();
    assert_eq!(client.wait().unwrap().code(), Some(3));
}

#[test]
fn our_client_works_over_tls_with_flags_variables_and_an_imported_context() {
    let swarm = swarm();
    let (host, laptop) = (swarm.manager(), Laptop::of(&swarm));
    let _relay = relay::start(host, &laptop.home.join("tls/docker"));
    let [plain, url] =
        [relay::PLAIN_PORT, relay::TLS_PORT].map(|it| format!("tcp://{}:{it}", host.ip()));
    let own = "--tlscert tls/docker/cert.pem --tlskey tls/docker/key.pem";
    let trusting = |ca| format!("swarm -H {url} --tlsverify --tlscacert tls/docker/{ca}.pem");
    let with_flags = format!("{} {own}", trusting("ca"));

    laptop.assert_streams(&format!("swarm -H {plain}"));
    laptop.assert_streams(&with_flags);
    laptop.assert_compose_reaches(&with_flags);
    laptop.fails(
        &format!("{} {own} ps", trusting("other-ca")),
        "UnknownIssuer",
    );
    laptop.fails(&format!("{} ps", trusting("ca")), "CertificateRequired");
    let variables = format!("DOCKER_HOST={url} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH=tls/docker");
    for client in [
        format!("swarm -H {url} --tls {own}"),
        format!("{variables} ours/docker"),
    ] {
        let names = laptop.ok(&format!("{client} ps -a --format '{{{{.Names}}}}'"));
        assert_eq!(names, "seen\n", "{client}");
    }

    // Each client uses what the other has imported or exported.
    let meta = json!({"Name": "x", "Metadata": {}, "Endpoints": {"docker": {"Host": url}}});
    fs::write(laptop.home.join("meta.json"), meta.to_string()).unwrap();
    laptop.ok("tar -c meta.json tls | swarm context import ours -");
    laptop.ok("docker context export ours file; swarm context import again file");
    for client in ["docker -c ours", "swarm -c again"] {
        let nodes = laptop.ok(&format!("{client} node ls --format '{{{{.Hostname}}}}'"));
        assert_eq!(nodes, "host1\n", "{client}");
    }
    let [ours, dockers] =
        ["swarm", "docker"].map(|it| laptop.ok(&format!("{it} context inspect again")));
    assert_eq!(ours, dockers);
    assert_eq!(laptop.ok("find contexts -type f -perm /077"), "");
    let builders = laptop.ok("swarm -c again buildx ls");
    assert!(builders.contains("again*"), "{builders}");
}
