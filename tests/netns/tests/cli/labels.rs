//! The warnings and refusals about labels reach the users of both clients.

use std::process::{Command, Output};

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

fn run(swarm: &Swarm, client: Command, line: &str, input: &str) -> Output {
    let [line, input] = [line, input].map(|it| it.replace("IMAGE", &swarm.lab.web_image()));
    let words: Vec<&str> = line.split_whitespace().collect();
    run_with_stdin(client, &words, &input).unwrap()
}

/// The lines of standard error that name a label. The command must succeed.
#[track_caller]
fn warnings(swarm: &Swarm, client: Command, line: &str, input: &str) -> Vec<String> {
    let output = run(swarm, client, line, input);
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
    let wrong = STACK.replace("web:5432", "outisde,wbe");
    let found = warnings(&swarm, ours(), &format!("{deploy} wrong"), &wrong);
    let is_named = |(line, part): (&String, &str)| line.contains(part);
    assert!(
        found.len() == 2
            && found
                .iter()
                .zip(["mean web?", "mean outside?"])
                .all(is_named),
        "{found:?}"
    );

    // The first two have warnings that Docker's client prints.
    let commands = [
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
    ];
    for (index, (line, expected)) in commands.into_iter().enumerate() {
        for client in [ours()].into_iter().chain((index < 2).then(stock)) {
            let found = warnings(&swarm, client, line, "");
            assert!(
                matches!(&found[..], [one] if one.contains(expected)),
                "{line}: {found:?}"
            );
        }
    }
}

#[test]
fn a_misspelt_or_misplaced_label_is_refused_to_both_clients() {
    let swarm = Swarm::up(1).unwrap();
    let manager = swarm.manager();
    let misplaced = STACK.replace(
        "deploy: {replicas: 0}",
        "deploy: {replicas: 0}\n    labels: [swarm.node.wait=1m]",
    );
    for (line, expected) in [
        (
            "stack deploy --detach --resolve-image=never -c - shop",
            "deploy.labels",
        ),
        (
            "service create -d --replicas=0 -l swarm.node.wiat=1m IMAGE",
            "mean swarm.node.wait?",
        ),
        (
            "create -p 5432:80 -l swarm.traffic.alow=::1 IMAGE",
            "mean swarm.traffic.allow",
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
    ] {
        for client in [manager.swarm_command(), manager.docker_command()] {
            let output = run(&swarm, client, line, &misplaced);
            let text = String::from_utf8_lossy(&output.stderr);
            assert!(
                !output.status.success() && text.contains(expected),
                "{line}: {text}"
            );
        }
    }
}
