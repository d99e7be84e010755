//! Managers that run, and that nobody can connect to or that reply to nobody.

use swarm_tests_netns::Swarm;

use super::Site;

#[test]
fn a_leader_behind_a_firewall_hands_over_and_no_task_moves() {
    let site = Site::on(Swarm::up_with(3, 3).unwrap());
    let (lab, tasks) = (&site.swarm.lab, site.swarm.tasks().unwrap());
    for from in [2, 3] {
        lab.drop_matching(from, 1, "tcp dport 2377").unwrap();
    }

    for asked in [2, 1] {
        site.diagnose(asked, "quorum", &["host1", "a firewall blocks 2377/tcp"]);
    }
    assert_eq!(site.swarm.tasks().unwrap(), tasks);

    lab.heal().unwrap();
    site.until_healed();
}
