//! The table of ordinary stacks.

use swarm_tests_sim::ordinary_stacks;

fn assert_all_pass(hosts: usize, moves: bool) {
    let failures = ordinary_stacks(hosts, moves);
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn ordinary_stacks_run_on_one_node() {
    assert_all_pass(1, false);
}

#[test]
fn ordinary_stacks_run_on_one_node_under_move() {
    assert_all_pass(1, true);
}

#[test]
fn ordinary_stacks_share_their_files_on_three_nodes() {
    assert_all_pass(3, false);
}

#[test]
fn ordinary_stacks_share_their_files_on_three_nodes_under_move() {
    assert_all_pass(3, true);
}
