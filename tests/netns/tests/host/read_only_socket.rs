//! The read-only socket and the role `view` show what runs where, and nothing that could be a password.

use std::fs;

use serde_json::Value;
use swarm_testkit::{
    http,
    lab::{Host, Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, run_with_stdin};

/// Every planted value begins with this.
const PLANTED: &str = "planted";

/// The paths that the role `discover` may read, for every object of the host.
fn paths(host: &Host) -> Vec<String> {
    let mut paths = Vec::from(["/_ping", "/version", "/info"].map(str::to_owned));
    for (list, key, forms) in [
        (
            "/containers/json?all=1&size=1",
            "Id",
            &["/json?size=1", "/stats?stream=0&one-shot=1"][..],
        ),
        ("/networks", "Id", &["?verbose=1"]),
        ("/nodes", "ID", &[""]),
        ("/services?status=1", "ID", &["?insertDefaults=1"]),
        ("/tasks", "ID", &[""]),
    ] {
        let listed = http::request_unix("GET", &host.socket(), list, "").unwrap();
        let listed: Vec<Value> = serde_json::from_str(&listed.text()).unwrap();
        assert!(!listed.is_empty(), "{list}");
        let kind = list.split(['/', '?']).nth(1).unwrap();
        for id in listed.iter().map(|object| object[key].as_str().unwrap()) {
            paths.extend(forms.iter().map(|form| format!("/{kind}/{id}{form}")));
        }
        paths.push(list.to_owned());
    }
    paths
}

/// Puts a value wherever people put passwords. Returns the names of those that the main socket shows.
fn plant(swarm: &Swarm) -> [&'static str; 12] {
    let (host, image) = (swarm.manager(), swarm.lab.web_image());
    let file = swarm.lab.directory().join("planted");
    fs::write(&file, "planted-content").unwrap();
    let file = file.display();
    let common = "--env A=planted-env --health-interval 1s --log-opt tag=planted-log \
                  --mount type=volume,source=planted-volume,target=/data --label shown=label";
    let health = ["--health-cmd", "echo planted-health-$((6*7))"];
    let with_health = |first: &str, rest: &str| {
        let words = first.split(' ').chain(health).chain(common.split(' '));
        let words: Vec<&str> = words.chain(rest.split(' ')).collect();
        host.swarm(&words).unwrap();
    };
    for words in [
        format!("secret create planted-secret {file}"),
        format!("config create planted-config {file}"),
    ] {
        swarm.run(&words).unwrap();
    }
    let mounts = "--secret planted-secret --config planted-config --env B=planted-previous";
    with_health(
        "service create --name web --publish 8080:80",
        &format!("{mounts} {image} httpd -f -r planted-argument"),
    );
    with_health(
        "run --detach --name alone --annotation a=planted-annotation",
        &format!("{image} httpd -f -r planted-argument"),
    );
    let once = "--detach --restart-condition none";
    for words in [
        "service update --detach --stop-grace-period 0s --env-rm B web".to_owned(),
        "exec alone echo planted-exec".to_owned(),
        format!("service create {once} --name broken {image} planted-error"),
    ] {
        swarm.run(&words).unwrap();
    }
    swarm
        .run(&format!("run --name failed {image} planted-error"))
        .unwrap_err();
    wait::until("the tasks to settle", CONVERGE_TIMEOUT, || {
        let tasks = swarm.run("service ps --no-trunc broken")?;
        let update = swarm.run("service inspect --format={{.UpdateStatus.State}} web")?;
        anyhow::ensure!(tasks.contains("planted-error") && update.trim() == "completed");
        Ok(())
    })
    .unwrap();
    [
        "env",
        "previous",
        "argument",
        "log",
        "volume",
        "health-$",
        "health-42",
        "secret",
        "config",
        "annotation",
        "exec",
        "error",
    ]
}

/// The replies that a user with the role `view` gets for these paths and for its own.
fn as_viewer(swarm: &Swarm, paths: &[String]) -> String {
    let directory = swarm.lab.directory();
    let client = || {
        let binary = swarm.manager().swarm_command().get_program().to_owned();
        let mut client = swarm.lab.client().command(binary.to_str().unwrap());
        client.env("DOCKER_CONFIG", directory.join("viewer"));
        client.env_remove("SWARM_HOST");
        client
    };
    let file = directory.join("viewer.tar").display().to_string();
    let created = swarm.run(&format!("user create jo --role view -o {file}"));
    created.unwrap();
    run(client().args(["context", "import", "jo", &file])).unwrap();
    let reports = ["connections", "services", "drops", "policy"].map(|it| format!("/traffic/{it}"));
    let bans = ["/swarm.v1/bans".to_owned()];
    let replies = paths.iter().chain(&reports).chain(&bans).map(|path| {
        let (words, request) = (
            ["-c", "jo", "system", "dial-stdio"],
            format!("GET {path} HTTP/1.0\r\n\r\n"),
        );
        let reply = run_with_stdin(client(), &words, &request).unwrap().stdout;
        let reply = String::from_utf8(reply).unwrap();
        // The container of an ended task may have gone since it was listed.
        assert!(
            [" 200 ", " 404 "].contains(&&reply[8..13]),
            "{path}: {reply}"
        );
        reply
    });
    replies.collect()
}

#[test]
fn nothing_that_discover_or_view_can_read_contains_a_planted_secret() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).add_option("--tls-addr=0.0.0.0:2376");
    let swarm = Swarm::on(lab).unwrap();
    let host = swarm.manager();
    let names = plant(&swarm);
    let mut paths = paths(host);
    let now = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs();
    paths.push(format!("/events?since=1&until={}", now + 1));
    let [whole, redacted] = [host.socket(), host.read_only_socket()].map(|socket| {
        let read = |path: &String| http::request_unix("GET", &socket, path, "").unwrap();
        let replies = paths
            .iter()
            .map(|path| format!("{path} {}\n", read(path).text()));
        replies.collect::<Vec<_>>().concat()
    });
    for name in names {
        assert!(whole.contains(&format!("{PLANTED}-{name}")), "{name}");
    }
    let viewed = as_viewer(&swarm, &paths);
    for line in redacted.lines().chain(viewed.lines()) {
        assert!(
            !line.contains(PLANTED) && !line.contains("SWMTKN"),
            "{line}"
        );
    }
    for shown in [
        r#""shown":"label""#,
        r#""PublishedPort":8080"#,
        r#""Action":"start""#,
    ] {
        assert!(
            redacted.contains(shown) && viewed.contains(shown),
            "{shown}"
        );
    }

    // Both clients print their tables from what is left.
    let address = format!("unix://{}", host.read_only_socket().display());
    for words in [
        "info",
        "node ls",
        "service ls",
        "service ps web",
        "ps",
        "network ls",
    ] {
        let mut dockers = host.docker_command();
        run(dockers.env("DOCKER_HOST", &address).args(words.split(' '))).unwrap();
    }
}
