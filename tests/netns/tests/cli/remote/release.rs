//! A pipeline with the role `release` deploys a stack, with Docker's client and ours.

use std::fs;

use swarm_testkit::lab::{Lab, Plan};
use swarm_tests_netns::Swarm;

use super::{Laptop, users::import};

/// The pipeline has `migrate` and `app`, but not `db`.
const STACK: &str = r#"
x-quick: &quick
  image: ${IMAGE}
  stop_grace_period: 0s
  networks: [back]
services:
  db:
    <<: *quick
    environment: [PASSWORD=planted]
    secrets: [key]
    deploy: {replicas: "${DB:-1}", update_config: {monitor: 1ms}}
  migrate:
    <<: *quick
    entrypoint: [echo, migrated]
    deploy:
      mode: replicated-job
      restart_policy: {condition: none}
      labels: {swarm.start.release: "${RELEASE}"}
  app:
    <<: *quick
    environment: ["DEBUG=${DEBUG:-0}"]
    secrets: [key]
    configs: [site]
    deploy:
      update_config: {monitor: 1ms}
      labels: {swarm.start.after: "migrate:completed", swarm.start.release: "${RELEASE}"}
networks:
  back: {internal: "${INTERNAL:-false}"}
secrets:
  key: {file: ./key}
configs:
  site: {file: "./${SITE:-site}"}
"#;

#[test]
fn a_pipeline_with_the_role_release_logs_in_deploys_a_stack_and_reads_logs() {
    let mut lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    for host in lab.hosts_mut() {
        host.add_option("--tls-addr=0.0.0.0:2376");
    }
    let swarm = Swarm::with_managers(lab, 1).unwrap();
    let laptop = Laptop::of(&swarm);
    fs::write(laptop.home.join("shop.yml"), STACK).unwrap();
    import(&laptop, "root", "--role admin");
    import(
        &laptop,
        "ci",
        "--role release --service shop_migrate,shop_app --allow-logs --expires 1h",
    );
    let listed = laptop.ok("swarm -c root user renew ci --expires 73h
         swarm -c root user ls --format '{{.Name}} {{.Expires}}'");
    assert!(listed.starts_with("ci\nci in 3 days\n"), "{listed}");
    laptop.fails(
        "swarm -c ci user renew ci",
        "not permitted for the role release",
    );

    laptop.ok(
        "swarm -c root service create -d --replicas 0 --name shop_app \
         --mount type=bind,src=/var/run/docker.sock,dst=/sock $IMAGE",
    );
    let force = "swarm -c ci service update -d --force shop_app";
    let grant = "user update --allow-host-root";
    laptop.fails(force, grant);
    laptop.fails(&format!("swarm -c ci {grant} ci"), "not permitted");
    laptop.ok(&format!("swarm -c root {grant} ci; {force}"));
    laptop.fails(&format!("swarm -c root {grant}=false ci; {force}"), grant);
    laptop.ok("swarm -c root service rm shop_app");

    let releases = || {
        let format = "--format '{{index .Spec.Labels \"swarm.start.release\"}}'";
        laptop.ok(&format!(
            "swarm -c ci service inspect {format} shop_migrate shop_app"
        ))
    };
    let files = || laptop.ok("swarm -c root secret ls -q; swarm -c root config ls -q");
    for (of_admin, client, first, next) in [("swarm", "docker", 1, 2), ("docker", "swarm", 3, 4)] {
        let words = "stack deploy -q -c shop.yml shop";
        let deploy = format!("{client} -c ci {words}");
        laptop.ok(&format!(
            "echo planted >key; echo one >site; RELEASE={first} {of_admin} -c root {words} -d"
        ));
        let before = files();
        laptop.fails(
            &format!("echo guess >key; RELEASE={next} {deploy} -d"),
            "may not change the secret shop_key",
        );
        let printed = laptop.ok(&format!(
            "echo planted >key
             echo word | {client} -c ci login -u ci --password-stdin ${{IMAGE%%/*}}
             RELEASE={next} {deploy} -d --with-registry-auth 2>&1"
        ));
        assert!(printed.contains("shop_db stays as it is"), "{printed}");
        assert_eq!((releases(), files()), (format!("{next}\n{next}\n"), before));
        if client == "swarm" {
            assert!(!printed.contains("Ignoring changed"), "{printed}");
            let plan = laptop.ok(&format!("RELEASE=9 {deploy} --dry-run"));
            let label = format!("label swarm.start.release: {next} -> 9");
            assert!(
                plan.contains(&label) && !plan.contains("shop_key"),
                "{plan}"
            );
            laptop.fails(
                &format!("INTERNAL=true RELEASE={next} {deploy}"),
                "cannot be changed to apply internal",
            );
            laptop.ok(&format!("RELEASE={next} {deploy} --detach=false"));
            let log = laptop.ok("docker -c ci service logs shop_migrate");
            assert!(log.contains("migrated"), "{log}");
        }
        laptop.fails(
            &format!("{client} -c ci service logs shop_db"),
            "may not read the log",
        );
        for (variable, reason) in [
            ("SITE=key", "may not change the config shop_site"),
            ("DEBUG=1", "not TaskTemplate.ContainerSpec.Env"),
            (
                "DB=2",
                "may not change the service shop_db: Mode.Replicated.Replicas",
            ),
        ] {
            laptop.fails(&format!("{variable} RELEASE=9 {deploy}"), reason);
        }
    }
    // Our client has refused each before its first change.
    assert_eq!(releases(), "4\n4\n");
}
