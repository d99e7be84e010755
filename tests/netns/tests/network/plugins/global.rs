//! A network of the swarm whose driver and addresses are those of a plugin with global scope.

use anyhow::ensure;
use swarm_testkit::{plugin::Call, wait};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, network_plugin::NetworkPlugin, until_page};

use crate::refusal;

const GLOBAL: [&str; 4] = ["--scope", "global", "--uplink", "eth0"];

fn calls(plugin: &NetworkPlugin, method: &str) -> Vec<Call> {
    let mut all = plugin.calls();
    all.retain(|call| call.method.ends_with(&format!(".{method}")));
    all
}

#[test]
fn tasks_on_a_global_plugins_network_reach_each_other_and_removal_frees_everything() {
    let swarm = Swarm::up(2).unwrap();
    let (manager, worker) = (swarm.manager(), swarm.lab.host(2));
    let create = "network create --driver=veth --ipam-driver=veth --attachable";
    let refused = |line: &str| refusal(manager, &line.split(' ').collect::<Vec<_>>());
    assert!(refused(&format!("{create} lan")).contains("plugin \"veth\" not found"));
    let first = NetworkPlugin::start(manager, "veth", &GLOBAL).unwrap();
    assert!(refused(&format!("{create} -o encrypted lan")).contains("cannot be encrypted"));
    swarm.run(&format!("{create} -o note=1 lan")).unwrap();
    let image = swarm.lab.web_image();
    let flags = "--detach --mode=global --network=lan --stop-grace-period=0s";
    let line = format!("service create --name=web {flags} {image}");
    swarm.run(&line).unwrap();
    wait::until("the worker's task to wait", CONVERGE_TIMEOUT, || {
        let tasks = swarm.run("service ps --no-trunc web")?;
        ensure!(tasks.contains("missing plugin on 1 node"), "{tasks}");
        Ok(())
    })
    .unwrap();
    let shown = "network inspect -f {{.Scope}},{{.Driver}},{{.IPAM.Driver}},{{.Options.note}} lan";
    assert_eq!(swarm.run(shown).unwrap().trim(), "swarm,veth,veth,1");

    let second = NetworkPlugin::start(worker, "veth", &GLOBAL).unwrap();
    let tasks = swarm.until_tasks(2).unwrap();
    let addresses = [0, 1].map(|index| tasks[index].address("10.66.").unwrap());
    let page = until_page(&tasks[0].netns(), (addresses[1], 80)).unwrap();
    assert_eq!(page.client, addresses[0].to_string());
    wait::until("the service's name", CONVERGE_TIMEOUT, || {
        let found = tasks[1].resolve("web")?;
        ensure!(
            found.len() == 2 && addresses.iter().all(|it| found.contains(it)),
            "{found:?}"
        );
        Ok(())
    })
    .unwrap();
    let options = &calls(&second, "CreateNetwork")[0].body["Options"];
    assert!(
        options["com.docker.network.generic"]["vni"].is_string(),
        "{options}"
    );
    let [a, b, c, _] = addresses[0].octets();
    let fixed = format!("{a}.{b}.{c}.99");
    let line = format!("run --rm --network=lan --ip={fixed} {image} ip address");
    let shown = worker.swarm(&line.split(' ').collect::<Vec<_>>()).unwrap();
    assert!(shown.contains(&fixed), "{shown}");

    swarm.run("service rm web").unwrap();
    let remove = || swarm.run("network rm lan");
    wait::until("the container to detach", CONVERGE_TIMEOUT, remove).unwrap();
    wait::until("the plugins to get all back", CONVERGE_TIMEOUT, || {
        for (plugin, method, count) in [
            (&first, "AllocateNetwork", 1),
            (&first, "FreeNetwork", 1),
            // The gateway, two tasks and the container.
            (&first, "RequestAddress", 4),
            (&first, "ReleaseAddress", 4),
            (&first, "ReleasePool", 1),
            (&first, "DeleteNetwork", 1),
            (&second, "RequestAddress", 0),
            (&second, "DeleteEndpoint", 2),
            (&second, "DeleteNetwork", 1),
        ] {
            let seen = calls(plugin, method);
            ensure!(seen.len() == count, "{method}: {seen:?}");
        }
        Ok(())
    })
    .unwrap();
}
