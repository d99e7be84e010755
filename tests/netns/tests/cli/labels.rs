//! The warnings about labels reach the users of both clients.

use std::process::Command;

use swarm_tests_netns::{Swarm, run_with_stdin};

/// `db` and the network name a service that is created after them.
const STACK: &str = "
services:
  db:
    image: IMAGE
    deploy: {replicas: 0, labels: {swarm.policy.allow: 'web:5432', swarm.cronjob.enable: 'true'}}
  web:
    image: IMAGE
    deploy: {replicas: 0}
networks:
  default:
    labels: {swarm.policy.isolate: web}
";

/// The lines of standard error that name a label. The command must succeed.
#[track_caller]
fn warnings(swarm: &Swarm, client: Command, line: &str, input: &str) -> Vec<String> {
    let [line, input] = [line, input].map(|it| it.replace("IMAGE", &swarm.lab.web_image()));
    let words: Vec<&str> = line.split_whitespace().collect();
    let output = run_with_stdin(client, &words, &input).unwrap();
    let text = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{line}: {text}");
    let lines = text.lines().filter(|line| line.contains(" swarm."));
    lines.map(str::to_owned).collect()
}

#[test]
fn a_label_without_effect_gets_one_warning_and_a_correct_stack_gets_none() {
    let swarm = Swarm::up(1).unwrap();
    let (ours, stock) = (
        || swarm.manager().swarm_command(),
        || swarm.manager().docker_command(),
    );
    let deploy = "stack deploy --detach --resolve-image=never -c -";
    for (client, name) in [(ours(), "shop"), (stock(), "blog")] {
        let found = warnings(&swarm, client, &format!("{deploy} {name}"), STACK);
        assert!(found.is_empty(), "{found:?}");
    }
    let wrong = (STACK.replace("web:5432", "outisde,wbe"))
        .replace("{swarm.policy.isolate", "{swarm.polcy.isolate")
        .replace(
            "deploy: {replicas: 0}",
            "deploy: {replicas: 0}\n    labels: [swarm.node.wait=1m]",
        );
    let found = warnings(&swarm, ours(), &format!("{deploy} wrong"), &wrong);
    let expected = [
        "mean web?",
        "mean swarm.policy.isolate",
        "mean outside?",
        "deploy.labels",
    ];
    let is_named = |(line, part): (&String, &str)| line.contains(part);
    assert!(
        found.len() == 4 && found.iter().zip(expected).all(is_named),
        "{found:?}"
    );

    // The first three have warnings that Docker's client prints.
    let commands = [
        (
            "service create -d --replicas=0 -l swarm.node.wiat=1m IMAGE",
            "mean swarm.node.wait?",
        ),
        (
            "service update -d --label-add swarm.policy.mode=enforce shop_web",
            "without rules",
        ),
        (
            "create -l swarm.traffic.allow=::1 IMAGE",
            "without a published port",
        ),
        (
            "service update -d --label-add swarm.policy.allow=wbe shop_db",
            "mean web?",
        ),
        (
            "network create -d overlay --label swarm.network.encrypted=true a",
            "--opt encrypted",
        ),
        (
            "network create --label swarm.traffic.allow=::1 b",
            "no effect on a network",
        ),
        (
            "volume create --label swarm.volume.policy=keep",
            "set it on a service",
        ),
        (
            "node update --label-add swarm.node.wait=1m host1",
            "no effect on a node",
        ),
    ];
    for (index, (line, expected)) in commands.into_iter().enumerate() {
        for client in [ours()].into_iter().chain((index < 3).then(stock)) {
            let found = warnings(&swarm, client, line, "");
            assert!(
                matches!(&found[..], [one] if one.contains(expected)),
                "{line}: {found:?}"
            );
        }
    }
}
