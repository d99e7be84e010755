//! Every kind of name, beside dockerd's recorded replies.

use anyhow::ensure;
use swarm_testkit::wait;
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm, names};

/// Where we reply otherwise than dockerd, on purpose.
const OURS: &[&str] = &[
    // A short name stays in the client's stack.
    "shop_app.1 | db | shop_db.1@shop_default shop_db@shop_default",
    "shop_app.1 | tasks.db | shop_db.1@shop_default",
    "shop_app.1 | cache | shop_cache@proxy",
    "shop_app.1 | cache.proxy | shop_cache@proxy",
    "shop_app.1 | tasks.cache | shop_cache.1@proxy",
    "blog_db.1 | cache | blog_cache@proxy",
    // A virtual IP has its name without a serving task, so that a proxy can start first.
    "shop_app.1 | sickvip | shop_sickvip@shop_default",
    "shop_app.1 | emptyvip | shop_emptyvip@shop_default",
    "shop_app.1 | {ptr:shop_vip@shop_default} | shop_vip.shop_default",
    // Members can find each other by their own names before they are healthy.
    "shop_app.1 | sick | shop_sickvip.1@shop_default",
    "shop_app.1 | {name:shop_sickrr.1} | shop_sickrr.1@shop_default",
];

#[test]
fn every_kind_of_name_resolves_as_in_docker_or_better() {
    let swarm = Swarm::up(1).unwrap();
    let docker = || swarm.manager().docker_command();
    names::deploy(&docker, &swarm.lab.web_image()).unwrap();
    let query = |row: &'static str| row.rsplit_once(" | ").unwrap().0;
    let expected = names::DOCKERD.lines().map(|recorded| {
        let ours = OURS.iter().find(|ours| query(ours) == query(recorded));
        assert_ne!(ours, Some(&recorded), "no difference");
        *ours.unwrap_or(&recorded)
    });
    let expected: Vec<_> = expected.collect();
    wait::until("the names", CONVERGE_TIMEOUT, || {
        let table = names::table(&docker)?;
        let wrong = table.lines().filter(|row| !expected.contains(row));
        let wrong: Vec<_> = wrong.collect();
        ensure!(table.lines().eq(expected.clone()), "{wrong:#?}");
        Ok(())
    })
    .unwrap();
}
