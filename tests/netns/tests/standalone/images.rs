//! An image from a container to a registry and through archives, with Docker's client. The expected
//! texts are those of dockerd 28.5.

use anyhow::ensure;
use swarm_testkit::{
    lab::{Host, Lab, Plan},
    wait,
};
use swarm_tests_netns::CONVERGE_TIMEOUT;

/// The output of a shell line, which calls the host's `docker`.
#[track_caller]
fn sh(host: &Host, line: &str) -> String {
    let docker = host.docker_command();
    let mut shell = std::process::Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", line]);
    shell.envs(
        docker
            .get_envs()
            .filter_map(|(name, value)| Some((name, value?))),
    );
    let output = shell.output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert!(
        output.status.success(),
        "{line}: {text}\n{}",
        host.log_tail()
    );
    text.trim().to_owned()
}

fn lab() -> Lab {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    lab.host_mut(1).spawn_agent().unwrap();
    sh(lab.host(1), &format!("docker pull {}", lab.web_image()));
    lab
}

#[test]
fn a_container_becomes_an_image_that_is_pushed_saved_loaded_and_removed() {
    let lab = lab();
    let (web, registry) = (lab.web_image(), lab.registry());
    let sh = |line: &str| sh(lab.host(1), line);
    sh(&format!(
        "docker run --name=maker --network=none -e A=b {web} sh -c 'echo made >/file'"
    ));
    let id = sh(r"docker commit -m why -c 'CMD cat /file; echo $A $B' -c 'ENV B=$A.' maker app:1");
    assert_eq!(sh("docker run --rm --network=none app:1"), "made\nb b.");
    assert_eq!(
        sh("docker image inspect -f '{{.Parent}} {{.Comment}} {{.RepoDigests}}' app:1"),
        sh(&format!(
            "docker image inspect -f '{{{{.Id}}}} why []' {web}"
        ))
    );

    let pushed = sh(&format!(
        "docker tag app:1 {registry}/app:1; docker push {registry}/app:1"
    ));
    for part in [": Pushed\n", ": Mounted from web\n", "\n1: digest: sha256:"] {
        assert!(pushed.contains(part), "{pushed}");
    }
    let archive = lab.directory().join("app.tar.xz").display().to_string();
    sh(&format!("docker save app | xz -0 >{archive}"));
    let refused = sh(&format!("! docker rmi {id}"));
    assert!(
        refused.contains("referenced in multiple repositories"),
        "{refused}"
    );
    assert!(sh(&format!("docker rmi -f {id}")).ends_with(&format!("Deleted: {id}")));
    let refused = sh(&format!("! head -c 9000 {archive} | docker load"));
    assert!(refused.contains("invalid archive"), "{refused}");
    assert_eq!(
        sh(&format!("docker load -i {archive}")),
        "Loaded image: app:1"
    );
    sh(&format!("docker pull --all-tags {registry}/app"));
    assert_eq!(
        sh(&format!("docker images -q --no-trunc {registry}/app")),
        id
    );

    sh(&format!(
        "docker rmi {registry}/app:1; docker export maker | docker import - app:1"
    ));
    assert_eq!(
        sh("docker run --rm --network=none app:1 /bin/cat /file"),
        "made"
    );
    assert_eq!(sh("docker images -q --no-trunc -f dangling=true"), id);
    assert!(sh("docker image prune -f").contains(&format!("deleted: {id}")));
    let actions =
        "docker events --since=1 --until=$(date +%s.%N) -f type=image --format={{.Action}}";
    let expected = "pull tag create tag push save untag untag untag delete load pull untag untag \
                    tag import delete prune";
    assert_eq!(sh(actions).replace('\n', " "), expected);
}

#[test]
fn a_running_task_is_committed_and_keeps_an_image_that_loses_its_name() {
    let lab = lab();
    let (host, web) = (lab.host(1), lab.web_image());
    let sh = |line: &str| sh(host, line);
    sh(&format!("docker swarm init --advertise-addr={}", host.ip()));
    sh(&format!(
        "docker service create -d --no-resolve-image --name=web {web}"
    ));
    let task = wait::until("the task", CONVERGE_TIMEOUT, || {
        let id = sh("docker ps -q");
        ensure!(!id.is_empty(), "no container runs");
        Ok(id)
    });
    let task = task.unwrap();
    sh(&format!(
        "docker exec {task} sh -c 'echo made >/file'; docker commit {task} copy"
    ));
    assert_eq!(sh("docker run --rm --network=none copy cat /file"), "made");
    assert!(!sh("docker image inspect copy").contains("com.docker.swarm"));
    assert_eq!(sh("docker ps -q -f status=running"), task);
    let id = sh(&format!("docker images -q {web}"));
    assert!(!sh(&format!("docker rmi -f {web}")).contains("Deleted"));
    assert_eq!(sh("docker images -q -f dangling=true"), id);
}
