//! What a lab leaves for the case that its test has failed.

use std::{env, fs, path::Path};

use swarm_testkit::lab::{Lab, Plan};
use swarm_tests_netns::Swarm;

#[test]
fn the_logs_and_the_drop_counters_of_every_host_outlive_the_lab() {
    let swarm = Swarm::up(2).unwrap();
    swarm.create_web(2).unwrap();
    drop(swarm);
    let [all, test] = ["SWARM_TEST_LOGS", "NEXTEST_TEST_NAME"].map(|it| env::var(it).expect(it));
    let mut labs = fs::read_dir(Path::new(&all).join(test)).unwrap();
    let kept = labs.next().unwrap().unwrap().path();
    let read = |file: &str| fs::read_to_string(kept.join(file)).expect(file);
    for log in [
        "host1/agent.log",
        "host2/agent.log",
        "host1/state/manager.log",
    ] {
        assert!(read(log).contains("INFO"), "{log}");
    }
    for counters in ["host1/counters.txt", "host2/counters.txt"].map(read) {
        assert!(counters.contains("vip_opening"), "{counters}");
    }
}

#[test]
#[should_panic(expected = "host1/state/manager.log: src/a.rs:1:2: a bug")]
fn a_panic_in_a_log_fails_the_test() {
    let lab = Lab::start(&Plan::from_environment(1).unwrap()).unwrap();
    let report = "thread 'tokio-rt-worker' (7) panicked at src/a.rs:1:2:\na bug\n";
    fs::write(lab.host(1).state_dir().join("manager.log"), report).unwrap();
}
