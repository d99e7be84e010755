//! Both clients deploy a stack with a secret, and ours reads its history, binds a deployment to its plan
//! and rolls it back.

use std::{fs, path::PathBuf};

use anyhow::ensure;
use serde_json::Value;
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

/// Writes a release whose service `web` has this password, and these further services.
fn write(swarm: &Swarm, password: &str, labels: &str, others: &[&str]) -> String {
    let image = swarm.lab.web_image();
    let path = |name| -> PathBuf { swarm.lab.directory().join(name) };
    let pace = "update_config: {monitor: 1s}, rollback_config: {monitor: 1s}";
    let web = format!(
        "  web: {{image: '{image}', secrets: [key], deploy: {{{pace}, labels: [{labels}]}}}}\n"
    );
    let others = others.iter();
    let others = others.map(|name| format!("  {name}: {{image: '{image}', deploy: {{{pace}}}}}\n"));
    let text = format!(
        "version: '3.8'\nservices:\n{web}{}secrets: {{key: {{file: ./key}}}}\n",
        others.collect::<Vec<_>>().concat()
    );

    fs::write(path("key"), password).unwrap();
    fs::write(path("shop.yml"), text).unwrap();
    path("shop.yml").display().to_string()
}

fn until_history(swarm: &Swarm, command: &str, rows: &[&str]) {
    let format = "--no-trunc --format={{.Release}}:{{.Outcome}}:{{.Changes}}";
    wait::until("the history", CONVERGE_TIMEOUT, || {
        let printed = swarm.run(&format!("{command} {format}"))?;
        ensure!(
            printed.lines().take(rows.len()).eq(rows.iter().copied()),
            "{printed}"
        );
        Ok(())
    })
    .unwrap();
}

fn password(swarm: &Swarm) -> String {
    swarm
        .run("service exec shop_web cat /run/secrets/key")
        .unwrap()
}

fn token(swarm: &Swarm, command: &str) -> String {
    let printed = swarm
        .run(&format!("{command} --dry-run --format=json"))
        .unwrap();
    let plan: Value = serde_json::from_str(&printed).unwrap();
    plan["Token"].as_str().unwrap().to_owned()
}

#[test]
fn a_stack_returns_to_its_releases_and_a_token_binds_each_change_to_its_plan() {
    let swarm = Swarm::up(1).unwrap();
    let file = write(&swarm, "first", "", &["mailer"]);
    swarm
        .manager()
        .docker(&["stack", "deploy", "-c", &file, "shop"])
        .unwrap();
    until_history(&swarm, "stack history shop", &["1:completed:+mailer; +web"]);

    write(&swarm, "second", "", &["search"]);
    let deploy = format!("stack deploy --detach=false --quiet -c {file} shop");
    let kept = swarm.run(&format!("{deploy} --dry-run")).unwrap();
    assert!(
        kept.contains("shop_mailer") && kept.contains("keeps running"),
        "{kept}"
    );
    let deploy = format!("{deploy} --prune");
    let stale = token(&swarm, &deploy);
    swarm.run("service scale --detach shop_mailer=2").unwrap();
    let refusal = swarm.run(&format!("{deploy} --plan={stale}")).unwrap_err();
    assert!(
        format!("{refusal:#}").contains("out of date"),
        "{refusal:#}"
    );
    assert_eq!(password(&swarm), "first");

    swarm
        .run(&format!("{deploy} --plan={}", token(&swarm, &deploy)))
        .unwrap();
    let second = "2:completed:-mailer; +search; web: secret ~shop_key";
    until_history(&swarm, "stack history shop", &[second]);
    assert_eq!(password(&swarm), "second");

    let rollback = "stack rollback --prune --quiet shop";
    swarm
        .run(&format!("{rollback} --plan={}", token(&swarm, rollback)))
        .unwrap();
    assert_eq!(password(&swarm), "first");
    let services = swarm.run("stack services --format={{.Name}}={{.Replicas}} shop");
    assert_eq!(services.unwrap().trim(), "shop_mailer=2/2\nshop_web=1/1");

    swarm.run("service rollback --to=2 shop_web").unwrap();
    assert_eq!(password(&swarm), "second");
    swarm.run("stack rollback --to=9 shop").unwrap_err();
    swarm.run("stack rollback --to=1 --detach shop").unwrap();
    let restored = "5:completed:rollback to 1; web: secret ~shop_key";
    until_history(&swarm, "service history shop_web", &[restored]);
}

#[test]
fn dockers_client_tries_promotes_and_restores_with_labels() {
    let swarm = Swarm::up(1).unwrap();
    let docker = |words: &str| {
        let words: Vec<&str> = words.split(' ').collect();
        swarm.manager().docker(&words)
    };
    let deploy = |password| {
        let file = write(&swarm, password, "swarm.update.canary=1", &[]);
        docker(&format!("stack deploy -c {file} shop")).unwrap();
    };
    deploy("first");
    until_history(&swarm, "stack history shop", &["1:completed:+web"]);

    deploy("second");
    wait::until("the canary", CONVERGE_TIMEOUT, || {
        let format = "--format={{.Trial.State}}:{{.Trial.Release}}:{{len .Releases}}";
        let trial = swarm.manager().docker(&["inspect", format, "shop_web"])?;
        ensure!(trial.trim() == "running:2:2", "{trial}");
        Ok(())
    })
    .unwrap();
    assert_eq!(swarm.tasks().unwrap().len(), 2);

    docker("service update --quiet --label-add=swarm.update.promote=1 shop_web").unwrap_err();
    docker("service update --quiet --label-add=swarm.update.promote=2 shop_web").unwrap();
    swarm.until_tasks(1).unwrap();
    assert_eq!(password(&swarm), "second");

    docker("service update --detach --label-add=swarm.update.restore=1 shop_web").unwrap();
    until_history(
        &swarm,
        "stack history shop",
        &["3:completed:web: secret ~shop_key"],
    );
    assert_eq!(password(&swarm), "first");
}
