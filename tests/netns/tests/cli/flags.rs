//! Flags and commands of our command line whose effect only whole hosts show.

use std::{
    fs::{self, File},
    net::SocketAddr,
    path::Path,
};

use anyhow::ensure;
use swarm_testkit::{lab::Host, netns::run, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, Task, page};

use crate::{
    background::Background,
    private_registry::{self, PRIVATE},
    refusal,
};

/// Runs a command whose words have no spaces.
fn ours(host: &Host, line: &str) -> String {
    host.swarm(&line.split(' ').collect::<Vec<_>>()).unwrap()
}

/// Waits until what `read` returns has a text.
fn until_shown(text: &str, mut read: impl FnMut() -> anyhow::Result<String>) {
    let shown = wait::until(text, CONVERGE_TIMEOUT, || {
        let shown = read()?;
        ensure!(shown.contains(text), "{shown}");
        Ok(())
    });
    shown.unwrap();
}

/// Waits until a command prints a text.
fn until_reported(host: &Host, line: &str, text: &str) {
    until_shown(text, || host.swarm(&line.split(' ').collect::<Vec<_>>()));
}

fn until_printed(process: &Background, text: &str) {
    until_shown(text, || Ok(fs::read_to_string(&process.output)?));
}

#[test]
fn a_service_has_its_variables_ports_and_networks_and_its_log_names_a_lost_node() {
    let mut swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let variables = swarm.lab.directory().join("web.env");
    fs::write(&variables, "# of the server\nPORT=81\n").unwrap();
    let flags = [
        &format!("--env-file={}", variables.display()),
        "--publish=8080-8082:81",
        "--constraint=node.hostname==host2",
        "--update-monitor=1ms",
    ];
    swarm.create("web", 1, &flags).unwrap();
    for port in 8080..=8082 {
        let server = SocketAddr::from((swarm.manager().ip(), port));
        let response = || swarm.lab.client().run(|| page(server));
        wait::until("every port of the range", CONVERGE_TIMEOUT, response).unwrap();
    }
    networks_are_added_and_removed(&swarm);
    a_lost_node_is_a_stated_gap(&mut swarm);
}

/// Changes the service `web`, and returns the task that replaces the one before.
fn replaced(swarm: &Swarm, flag: &str) -> Task {
    let before = swarm.tasks().unwrap();
    ours(
        swarm.manager(),
        &format!("service update --detach {flag} web"),
    );
    let new = wait::until("a new task", CONVERGE_TIMEOUT, || {
        let mut tasks = swarm.tasks()?;
        ensure!(tasks.len() == 1 && tasks != before, "{tasks:?}");
        // The process exists before it is in the task's namespaces.
        ensure!(tasks[0].exec(&["cat", "/bin/start"]).is_ok(), "{tasks:?}");
        Ok(tasks.remove(0))
    });
    new.unwrap()
}

fn networks_are_added_and_removed(swarm: &Swarm) {
    let host = swarm.manager();
    ours(
        host,
        "network create --driver=overlay --subnet=10.88.0.0/24 back",
    );
    let task = replaced(swarm, "--network-add=name=back,alias=pages");
    let own = task.address("10.88.0.").unwrap();
    let reached = wait::until("the alias to respond", CONVERGE_TIMEOUT, || {
        let alias = task.resolve("pages")?;
        ensure!(alias.len() == 1 && alias != [own], "{alias:?}");
        ensure!(alias == task.resolve("web")?, "the VIP");
        task.netns().run(|| page((alias[0], 81).into()))
    });
    assert!(task.container.starts_with(&reached.unwrap().hostname));
    let task = replaced(swarm, "--network-rm=back");
    let missing = task.address("10.88.0.").unwrap_err().to_string();
    assert!(missing.starts_with("no address"), "{missing}");
}

fn a_lost_node_is_a_stated_gap(swarm: &mut Swarm) {
    let node = ours(swarm.manager(), "node inspect --format={{.ID}} host2");
    let node = format!("node {}", node.trim());
    let mut follow = swarm.manager().swarm_command();
    follow.args(["service", "logs", "--follow", "web"]);
    let follow = Background::start(&mut follow, swarm.lab.directory().join("followed"));
    until_printed(&follow, "serves port 81");
    // A node that leaves is down at once.
    ours(swarm.lab.host(2), "swarm leave");
    swarm.lab.host_mut(2).kill_agent().unwrap();
    until_printed(
        &follow,
        &format!("@host2    | warning: incomplete log stream. {node} is down"),
    );
    let ended = refusal(swarm.manager(), &["service", "logs", "web"]);
    assert!(ended.contains(&format!("reasons: {node} ")), "{ended}");
}

/// Runs a command of the user who knows the password.
fn logged_in(swarm: &Swarm, line: &str) -> String {
    let directory = swarm.lab.directory();
    let mut client = swarm.manager().swarm_command();
    client
        .env("DOCKER_CONFIG", directory)
        .env("PATH", directory);
    run(client.current_dir(directory).args(line.split(' '))).unwrap()
}

#[test]
fn private_images_need_credentials_and_a_node_shows_and_removes_what_it_stores() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let _registry = private_registry::start(host, swarm.lab.directory());
    let image = format!("{PRIVATE}/web:1");
    let denied = refusal(host, &["pull", &image]);
    assert!(denied.contains("pull access denied"), "{denied}");
    let create = "service create --detach --restart-condition=none";
    logged_in(&swarm, &format!("{create} --name=denied {image}"));
    until_reported(host, "service ps --no-trunc denied", "pull access denied");

    let flags = "--name=allowed --with-registry-auth --mount=src=data,dst=/data";
    ours(host, "volume create --label=kept=yes data");
    logged_in(&swarm, &format!("{create} {flags} {image}"));
    until_reported(
        host,
        "service ps --format={{.CurrentState}} allowed",
        "Running",
    );
    what_is_used_is_shown_and_stays(host);
    ours(host, "service rm denied allowed");
    what_is_unused_is_removed(host);

    stacks_pin_images_and_send_credentials(&swarm, &image);
    let pulled = logged_in(&swarm, &format!("pull {image}"));
    assert!(pulled.ends_with(&format!("{image}\n")), "{pulled}");
    let listed = ours(host, "image ls --format={{.Repository}}:{{.Tag}}");
    assert!(listed.lines().any(|line| line == image), "{listed}");
    events_are_reported(&swarm);
    a_login_lasts_until_the_logout(&swarm, &image);
}

fn a_login_lasts_until_the_logout(swarm: &Swarm, image: &str) {
    let directory = swarm.lab.directory().join("new-user");
    let client = |line: &str, input: &str| {
        let typed = swarm.lab.directory().join("typed");
        fs::write(&typed, input).unwrap();
        let mut client = swarm.manager().swarm_command();
        client
            .env("DOCKER_CONFIG", &directory)
            .args(line.split(' '));
        let output = client.stdin(File::open(typed).unwrap()).output();
        let output = output.unwrap();
        let said = String::from_utf8([output.stderr, output.stdout].concat());
        (output.status.success(), said.unwrap())
    };
    let login = format!("login --username=user --password-stdin {PRIVATE}");
    let pull = format!("pull {image}");
    let with_flag = format!("login --username=user --password=sesame {PRIVATE}");
    for (line, input, succeeds, text) in [
        (&login, "wrong\n", false, "incorrect username or password"),
        (&pull, "", false, "pull access denied"),
        (&login, "sesame\n", true, "stored unencrypted"),
        (&format!("login {PRIVATE}"), "", true, "Login Succeeded"),
        (&pull, "", true, "up to date"),
        (&format!("logout {PRIVATE}"), "", true, "Removing login"),
        (&pull, "", false, "pull access denied"),
        (&with_flag, "", true, "Login Succeeded"),
    ] {
        let (succeeded, said) = client(line, input);
        assert!(
            succeeded == succeeds && said.contains(text),
            "{line}: {said}"
        );
    }
}

fn events_are_reported(swarm: &Swarm) {
    let host = swarm.manager();
    let mut events = host.swarm_command();
    events.args(["events", "--filter=type=service"]);
    events.arg("--format={{.Action}} {{.Actor.Attributes.name}}");
    let events = Background::start(&mut events, swarm.lab.directory().join("events"));
    // Only an event shows that the client listens, and that the agent of a new manager does.
    let mut changes = 0;
    until_shown("update shop_web\n", || {
        changes += 1;
        let label = format!("--label-add=change={changes}");
        host.swarm(&["service", "update", "--detach", &label, "shop_web"])?;
        Ok(fs::read_to_string(&events.output)?)
    });
    ours(host, "service rm shop_web");
    until_printed(&events, "remove shop_web\n");
}

const USAGE: &str = "system df --format={{.Type}}:{{.TotalCount}}:{{.Active}}";

fn what_is_used_is_shown_and_stays(host: &Host) {
    ours(host, "volume create spare");
    let labelled = ours(host, "volume ls --quiet --filter=label=kept=yes");
    assert_eq!(labelled, "data\n");
    assert_eq!(
        ours(host, "volume inspect --format={{.Driver}} data"),
        "local\n"
    );
    let usage = "Images:1:1\nContainers:1:1\nLocal Volumes:2:1\nBuild Cache:0:0\n";
    assert_eq!(ours(host, USAGE), usage);
    let used = refusal(host, &["volume", "rm", "data"]);
    assert!(used.contains("in use"), "{used}");
    let pruned = ours(host, "volume prune --all --force");
    assert!(
        pruned.starts_with("Deleted Volumes:\nspare\n\n"),
        "{pruned}"
    );
    let pruned = ours(host, "image prune --all --force");
    assert_eq!(pruned, "Total reclaimed space: 0B\n");
}

fn what_is_unused_is_removed(host: &Host) {
    until_reported(
        host,
        USAGE,
        "Images:1:0\nContainers:0:0\nLocal Volumes:1:0\n",
    );
    assert_eq!(ours(host, "volume rm data"), "data\n");
    let pruned = ours(host, "system prune --all --force");
    assert!(pruned.contains("Deleted Images:\n"), "{pruned}");
    assert_eq!(ours(host, "images --quiet"), "");
}

fn stacks_pin_images_and_send_credentials(swarm: &Swarm, image: &str) {
    let host = swarm.manager();
    let file = format!("services: {{web: {{image: '{image}'}}}}");
    fs::write(swarm.lab.directory().join("shop.yml"), file).unwrap();
    let deploy = "stack deploy --compose-file=shop.yml --with-registry-auth shop";
    let stored = "service inspect --format={{.Spec.TaskTemplate.ContainerSpec.Image}} shop_web";
    logged_in(swarm, &format!("{deploy} --resolve-image=never"));
    assert_eq!(ours(host, stored).trim(), image);
    until_reported(host, "stack ps --format={{.CurrentState}} shop", "Running");
    logged_in(swarm, &format!("{deploy} --resolve-image=changed"));
    assert_eq!(ours(host, stored).trim(), image);
    logged_in(swarm, &format!("{deploy} --resolve-image=always"));
    let pinned = ours(host, stored);
    assert!(pinned.starts_with(&format!("{image}@sha256:")), "{pinned}");
}

#[test]
fn service_ps_names_volume_options_without_effect() {
    let swarm = Swarm::up(1).unwrap();
    let (host, tmpfs) = (
        swarm.manager(),
        "volume-opt=type=tmpfs,volume-opt=device=tmpfs",
    );
    ours(host, "volume create data");
    let directory = ours(host, "volume inspect --format {{.Mountpoint}} data");
    fs::write(Path::new(directory.trim()).join("file"), "").unwrap();
    let mount = format!("source=data,target=/data,{tmpfs}");
    swarm.create("web", 1, &["--mount", &mount]).unwrap();
    let text = "volume data keeps its old options: the new options would hide its data";
    until_shown(text, || host.swarm(&["service", "ps", "--no-trunc", "web"]));
}
