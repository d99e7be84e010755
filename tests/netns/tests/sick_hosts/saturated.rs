//! A busy swarm is not a sick one. The test runs alone, because it takes every CPU of the machine.

use std::{collections::BTreeSet, thread::available_parallelism, time::Duration};

use swarm_testkit::wait;
use swarm_tests_netns::{Swarm, api};

use super::{Site, site::problems};

const LOAD_TIME: Duration = Duration::from_mins(10);

#[test]
fn ten_minutes_of_saturated_cpus_make_no_node_sick_and_restart_no_task() {
    let site = Site::on(Swarm::up_with_defaults(3, 3).unwrap());
    let swarm = &site.swarm;
    swarm
        .create("checked", 3, &["--health-cmd=true", "--health-interval=5s"])
        .unwrap();
    // Each host alone could use all CPUs twice.
    let loops = "while :; do :; done & ".repeat(2 * available_parallelism().unwrap().get());
    let busy = format!("--entrypoint=sh -c '{loops} exec /bin/start'");
    let processes = swarm.create("busy", 3, &[&busy]).unwrap();
    let task_ids = || -> BTreeSet<String> {
        let tasks = api::list(swarm.manager(), "/tasks").unwrap();
        tasks.iter().map(|it| it["ID"].to_string()).collect()
    };
    let (before, mut replies) = (task_ids(), 0);
    let sickness = wait::until("a sick node", LOAD_TIME, || {
        let mut all = problems(swarm.manager())?.into_iter();
        replies += 1;
        all.find(|it| it["Kind"] == "node-sick")
            .ok_or_else(|| anyhow::anyhow!("there is none"))
    });
    assert!(sickness.is_err(), "{sickness:?}");
    assert!(
        replies >= LOAD_TIME.as_secs() / 5,
        "status has replied only {replies} times"
    );
    assert_eq!((task_ids(), swarm.tasks().unwrap()), (before, processes));
    site.assert_serving(1);
}
