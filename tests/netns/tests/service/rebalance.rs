//! `service rebalance` after a node has returned, while clients send requests all the time.

use std::{net::SocketAddr, path::Path};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::{http, wait};
use swarm_tests_netns::{
    CONVERGE_TIMEOUT, PUBLISHED, Swarm, api,
    load::{Connections, Load, SERVER, push_server},
};

/// Clients and requests per second of each kind.
const RATE: (u32, u32) = (4, 100);

/// Waits for a service's decisions to begin with these actions, and returns them.
fn until_decided(swarm: &Swarm, service: &str, actions: &[&str]) -> Vec<Value> {
    let decided = wait::until("the decisions", CONVERGE_TIMEOUT, || {
        let found = api::get(swarm.manager(), &format!("/services/{service}"))?;
        let all = found["Decisions"].as_array().cloned().unwrap_or_default();
        let taken = all.iter().filter_map(|it| it["Action"].as_str());
        ensure!(
            taken.take(actions.len()).eq(actions.iter().copied()),
            "{all:?}"
        );
        Ok(all)
    });
    decided.unwrap()
}

/// The containers of a service that run on each host.
fn running(swarm: &Swarm, service: &str) -> [Vec<String>; 2] {
    let tasks = swarm.tasks().unwrap();
    [1, 2].map(|number| {
        let own = swarm
            .lab
            .containers_of(swarm.lab.host(number), service)
            .unwrap();
        let all = tasks.iter().map(|task| task.container.clone());
        all.filter(|container| own.contains(container)).collect()
    })
}

/// Creates the services while the second host is drained, and then activates it. Returns the loads.
fn crowd(swarm: &Swarm) -> [Load; 3] {
    push_server(
        &swarm.lab,
        Path::new(env!("CARGO_BIN_EXE_swarm-test-server")),
    )
    .unwrap();
    let run = |words: &str| swarm.run(words).unwrap();
    run("node update --availability=drain host2");
    run("network create --driver=overlay app");
    run(&format!(
        "service create --detach --name=web --replicas=4 --network=app --env=DELAY_MS=500 \
         --update-monitor=500ms --publish={PUBLISHED}:80 {SERVER}"
    ));
    let image = swarm.lab.web_image();
    let script = "[ $NODE = host1 ] || exit 3; exec /bin/start";
    let create =
        "service create --detach --name=fragile --update-monitor=1m --env=NODE={{.Node.Hostname}}";
    let words: Vec<&str> = create
        .split(' ')
        .chain([image.as_str(), "sh", "-c", script])
        .collect();
    swarm.manager().swarm(&words).unwrap();
    let client = swarm.start("client", 1, "--network=app").unwrap();
    run(&format!(
        "service create --detach --name=files --replicas=0 --mount=src=data,dst=/data {image}"
    ));
    run(&format!("create --name=seed {image}"));
    swarm
        .manager()
        .swarm(&["commit", "--change=VOLUME /data", "seed", "stateful"])
        .unwrap();
    run("service create --detach --name=db stateful");
    for (service, replicas) in [("web", 4), ("fragile", 1), ("db", 1)] {
        swarm.until_serving(service, replicas).unwrap();
    }
    run("node update --availability=active host2");
    let outside = SocketAddr::from((swarm.manager().ip(), PUBLISHED));
    let inside = SocketAddr::from((client.resolve("web").unwrap()[0], 80));
    let (machine, task) = (swarm.lab.client(), client.netns());
    [
        Load::start("mesh, new", &machine, outside, Connections::New, RATE),
        Load::start("mesh, kept", &machine, outside, Connections::Kept, RATE),
        Load::start("VIP, new", &task, inside, Connections::New, RATE),
    ]
}

#[test]
fn tasks_move_to_a_returned_node_without_a_lost_request_and_others_stay() {
    let swarm = Swarm::up(2).unwrap();
    let loads = crowd(&swarm);
    let plan = "\
TASK      FROM      TO
web.4     host1     host2
web.3     host1     host2

SERVICE   STAYS BECAUSE
client    host2 should get a task, but does not meet the constraints
db        its image declares a volume
files     its tasks mount a volume";
    let dry_run = swarm
        .run("service rebalance --dry-run web db files client")
        .unwrap();
    assert_eq!(dry_run.trim_end(), plan);
    let refusal = swarm.run("service rebalance web nosuch").unwrap_err();
    assert!(
        format!("{refusal:#}").contains("service nosuch not found"),
        "{refusal:#}"
    );
    let misspelt = "/swarm.v1/services/rebalance?dryrun=1";
    let response = http::request_unix("POST", &swarm.manager().socket(), misspelt, "{}").unwrap();
    assert!(
        response.text().contains("unknown parameter dryrun"),
        "{}",
        response.text()
    );
    for load in &loads {
        wait::until_true("requests", CONVERGE_TIMEOUT, || load.sent() >= 20).unwrap();
    }

    // The same plan again shows that nothing has begun.
    let requested = swarm.run("service rebalance web db files client").unwrap();
    assert!(requested.starts_with(plan), "{requested}");
    until_decided(&swarm, "web", &["move", "moved", "move", "moved", "end"]);
    assert_eq!(running(&swarm, "web").map(|it| it.len()), [2, 2]);
    for load in loads {
        let (name, tally) = (load.name().to_owned(), load.stop().unwrap());
        assert_eq!(tally.failed, 0, "{name}: {tally}");
    }

    // Only the totals of the nodes speak for this move, and the new task exits.
    let [before, _] = running(&swarm, "fragile");
    swarm.run("service rebalance fragile").unwrap();
    let decisions = until_decided(&swarm, "fragile", &["move", "fail"]);
    assert_eq!(decisions[1]["Outcome"], "failed");
    assert_eq!(running(&swarm, "fragile")[0], before);
    let tasks = swarm.run("service ps --no-trunc fragile").unwrap();
    assert!(tasks.contains("non-zero exit (3)"), "{tasks}");
}
