//! Managers behind links that carry the swarm's state only in minutes.

use std::{fs, io::Read as _, time::Duration};

use swarm_testkit::{netns, wait};
use swarm_tests_netns::Swarm;

const CONFIGS: usize = 100;
const CONFIG_BYTES: usize = 500_000;
/// The state takes 200 seconds at 2 Mbit/s.
const CATCH_UP_TIMEOUT: Duration = Duration::from_mins(7);

#[test]
fn a_promotion_and_a_followers_return_get_50_mb_over_2_mbit_while_the_swarm_takes_writes() {
    let swarm = Swarm::up_with_defaults(4, 3).unwrap();
    swarm.lab.partition(&[3], &[1, 2]).unwrap();
    let (file, mut content) = (swarm.lab.directory().join("config"), vec![0; CONFIG_BYTES]);
    for number in 0..CONFIGS {
        fs::File::open("/dev/urandom")
            .unwrap()
            .read_exact(&mut content)
            .unwrap();
        fs::write(&file, &content).unwrap();
        swarm
            .run(&format!("config create c{number} {}", file.display()))
            .unwrap();
    }
    for port in ["port3", "port4"] {
        let limit = format!("qdisc add dev {port} root tbf rate 2mbit burst 32k latency 50ms");
        netns::run(swarm.lab.switch().command("tc").args(limit.split(' '))).unwrap();
    }
    swarm.lab.heal().unwrap();
    swarm.run("node promote host4").unwrap();

    // Every attempt is a write, which has to succeed.
    let (mut writes, status) = (
        0,
        "node inspect --format={{.ManagerStatus.Reachability}} host4",
    );
    let votes = || {
        writes += 1;
        swarm
            .run(&format!("node update --label-add=write={writes} host1"))
            .unwrap();
        swarm.run(status).is_ok_and(|it| it == "reachable\n")
    };
    wait::until_true("the new manager", CATCH_UP_TIMEOUT, votes).unwrap();

    // Without the second manager, a write needs both slow ones.
    swarm.lab.partition(&[2], &[1, 3, 4]).unwrap();
    let write = || swarm.run("node update --label-add=write=last host1");
    wait::until("a quorum with the slow managers", CATCH_UP_TIMEOUT, write).unwrap();
}
