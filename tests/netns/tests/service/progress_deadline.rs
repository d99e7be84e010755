//! `--progress-deadline` ends a wait for a node that may still come.

use swarm_tests_netns::Swarm;

#[test]
fn a_wait_for_a_missing_node_ends_at_its_progress_deadline() {
    let swarm = Swarm::up_with_defaults(2, 1).unwrap();
    let image = swarm.lab.web_image();
    let refusal = |command: &str| format!("{:#}", swarm.run(command).unwrap_err());
    let create = "service create --quiet --update-monitor=1ms";
    let error = refusal(&format!(
        "{create} --progress-deadline=1s --name=db --constraint=node.labels.db==1 {image}"
    ));
    assert!(error.contains("db makes no progress"), "{error}");
    let stack = "--label=com.docker.stack.namespace=shop --constraint=node.hostname==host2";
    swarm
        .run(&format!(
            "{create} --name=shop_web {stack} --label=swarm.node.wait=always {image}"
        ))
        .unwrap();
    swarm.lab.set_connected(2, false).unwrap();
    let error = refusal("swarm ca --rotate --quiet --progress-deadline=1s");
    assert!(error.contains("nodes that are down: host2"), "{error}");
    swarm.lab.set_connected(2, true).unwrap();
    swarm.run("stack rm --detach=false shop").unwrap();
}
