//! Registries that stall, refuse or lack a layer, and tokens that have expired.

use std::{
    fs,
    net::SocketAddr,
    time::{Duration, Instant},
};

use anyhow::ensure;
use serde_json::json;
use swarm_testkit::{
    lab::{Lab, Plan, RegistryFault, RegistryProxy, write_script},
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Page, Swarm, api, page, run_with_stdin, until_page};

use super::Site;

/// `user:first` and `user:second`.
const TOKENS: [&str; 2] = ["dXNlcjpmaXJzdA==", "dXNlcjpzZWNvbmQ="];
const HELPER: &str = "#!/bin/sh\necho '{\"Username\":\"user\",\"Secret\":\"second\"}'\n";

/// A site of one host, and the name of an image that it has yet to pull through the proxy.
fn start() -> (Site, RegistryProxy, String) {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let proxy = RegistryProxy::start(&mut lab).unwrap();
    let image = proxy.push(&lab, "2", 16).unwrap();
    (Site::on(Swarm::on(lab).unwrap()), proxy, image)
}

/// A service with one task, and that task's page.
struct App<'s> {
    swarm: &'s Swarm,
    name: &'s str,
    server: SocketAddr,
    first: Page,
}

impl<'s> App<'s> {
    /// `flags` begins with the mode of the published port.
    fn create(site: &'s Site, name: &'s str, port: u16, flags: &str) -> Self {
        let swarm = &site.swarm;
        swarm
            .start(
                name,
                1,
                &format!("--publish=published={port},target=80,mode={flags}"),
            )
            .unwrap();
        let server = (swarm.manager().ip(), port).into();
        let first = until_page(&swarm.lab.client(), server).unwrap();
        Self {
            swarm,
            name,
            server,
            first,
        }
    }

    fn update(&self, flags: &str) {
        self.swarm
            .run(&format!("service update --detach {flags} {}", self.name))
            .unwrap();
    }

    fn assert_first_task_serves(&self) {
        let now = self.swarm.lab.client().run(|| page(self.server));
        assert_eq!(now.unwrap(), self.first, "{}", self.name);
    }

    fn until_updated(&self) {
        wait::until("the update", CONVERGE_TIMEOUT, || {
            let service = api::get(self.swarm.manager(), &format!("/services/{}", self.name))?;
            ensure!(service["UpdateStatus"]["State"] == "completed", "{service}");
            ensure!(self.swarm.lab.client().run(|| page(self.server))? != self.first);
            Ok(())
        })
        .unwrap();
    }
}

#[test]
fn a_stalled_pull_is_named_and_leaves_every_kind_of_service_serving() {
    let (site, proxy, image) = start();
    let memory = api::get(site.swarm.manager(), "/info").unwrap()["MemTotal"].as_u64();
    let reserving = format!("ingress --reserve-memory={}", memory.unwrap() / 3 * 2);
    let kinds = [
        ("plain", "ingress"),
        ("overlapping", "ingress --update-order=start-first"),
        ("bound", "host --replicas-max-per-node=1"),
        ("global", "host --mode=global"),
        ("reserving", reserving.as_str()),
        (
            "database",
            "host --mount=src=data,dst=/data --label=swarm.volume.policy=keep",
        ),
    ];
    let apps = kinds.into_iter().zip(8081..);
    let apps: Vec<_> = apps
        .map(|((name, flags), port)| App::create(&site, name, port, flags))
        .collect();
    proxy.set(RegistryFault::Stalled);
    for app in &apps {
        app.update(&format!("--image={image}"));
    }
    let cause = ["pulling the image since", "no data for 30s"];
    for app in &apps {
        site.diagnose(1, "rollout-blocked", &[app.name, cause[0], cause[1]]);
        app.assert_first_task_serves();
    }
    let tasks = site.swarm.run("service ps --no-trunc plain").unwrap();
    assert!(cause.iter().all(|it| tasks.contains(it)), "{tasks}");
    proxy.set(RegistryFault::None);
    apps.iter().for_each(App::until_updated);
    site.until_healed();
}

#[test]
fn a_missing_layer_pauses_the_update_and_the_old_task_serves() {
    let (site, proxy, image) = start();
    let app = App::create(&site, "app", 8081, "host");
    proxy.set(RegistryFault::MissingBlobs);
    app.update(&format!("--image={image}"));
    site.diagnose(1, "update-paused", &["app", "unknown blob"]);
    app.assert_first_task_serves();
    proxy.set(RegistryFault::None);
    app.update(&format!("--image={image}"));
    app.until_updated();
    site.until_healed();
}

fn create_despite(fault: RegistryFault, cause: &str) {
    let (site, proxy, image) = start();
    proxy.set(fault);
    let (began, mut client) = (Instant::now(), site.swarm.manager().swarm_command());
    let created = client
        .args(["service", "create", "--detach", "--name=app", &image])
        .output()
        .unwrap();
    assert!(
        created.status.success() && began.elapsed() < Duration::from_secs(45),
        "{created:?}"
    );
    let warning = String::from_utf8_lossy(&created.stderr);
    assert!(
        warning.contains("could not be accessed on a registry"),
        "{warning}"
    );
    site.diagnose(
        1,
        "missing-replicas",
        &["app", "pulling the image since", cause],
    );
    proxy.set(RegistryFault::None);
    // The node obeys the last `Retry-After`.
    wait::until("the task", Duration::from_secs(90), || {
        ensure!(site.swarm.tasks()?.len() == 3);
        Ok(())
    })
    .unwrap();
    site.until_healed();
}

#[test]
fn a_service_is_created_with_a_warning_while_its_registry_hangs() {
    create_despite(RegistryFault::Hung, "UTC");
}

#[test]
fn a_service_is_created_with_a_warning_while_its_registry_limits_the_rate() {
    create_despite(RegistryFault::RateLimited, "429");
}

#[test]
fn a_credential_helper_starts_a_lost_hosts_task_whose_token_has_expired() {
    let mut lab = Lab::start(&Plan::from_environment(2).unwrap()).unwrap();
    let proxy = RegistryProxy::start(&mut lab).unwrap();
    let image = proxy.push(&lab, "1", 16).unwrap();
    let (registry, _) = image.split_once('/').unwrap();
    let [of_node, of_client] = ["helpers", "login"].map(|it| lab.directory().join(it));
    fs::create_dir(&of_node).unwrap();
    let config = json!({"credHelpers": {registry: "lab"}});
    fs::write(of_node.join("config.json"), config.to_string()).unwrap();
    let path = format!("{}:{}", of_node.display(), std::env::var("PATH").unwrap());
    lab.host_mut(1).set_variable("PATH", &path);
    lab.host_mut(1)
        .set_variable("DOCKER_CONFIG", of_node.to_str().unwrap());
    lab.host_mut(2).start_own_containerd().unwrap();
    let mut site = Site::on(Swarm::with_defaults(lab, 1).unwrap());

    proxy.set(RegistryFault::OnlyToken(TOKENS[0]));
    let there = "node.hostname==host2";
    for words in [
        format!("login --username=user --password-stdin {registry}"),
        format!(
            "service create --name=app -p 8081:80 --with-registry-auth --constraint={there} {image}"
        ),
        format!("service update --detach --constraint-rm={there} app"),
    ] {
        let mut client = site.swarm.manager().swarm_command();
        client.env("DOCKER_CONFIG", &of_client);
        let output =
            run_with_stdin(client, &words.split(' ').collect::<Vec<_>>(), "first").unwrap();
        assert!(output.status.success(), "{output:?}");
    }
    proxy.set(RegistryFault::OnlyToken(TOKENS[1]));
    site.swarm.lab.host_mut(2).cut_power().unwrap();
    site.swarm.lab.set_connected(2, false).unwrap();
    site.diagnose(
        1,
        "missing-replicas",
        &["pull access denied", "docker-credential-lab"],
    );

    write_script(&of_node, "docker-credential-lab", HELPER).unwrap();
    until_page(&site.swarm.lab.client(), (site.swarm.manager().ip(), 8081)).unwrap();
    site.swarm.lab.set_connected(2, true).unwrap();
    let lost = site.swarm.lab.host_mut(2);
    lost.containerd().unwrap().spawn().unwrap();
    lost.spawn_agent().unwrap();
    // A warning about an event stands for five minutes.
    site.until_healed_but(|problem| {
        let cause = problem["Cause"].as_str().unwrap();
        problem["Kind"] == "node-warning" && cause.contains("docker-credential-lab")
    });
}
