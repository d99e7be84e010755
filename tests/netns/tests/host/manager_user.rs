//! The manager has a user of its own, and gives no other one access.

use std::{
    fs::{self, Permissions},
    os::unix::fs::PermissionsExt as _,
    process::Command,
};

use swarm_testkit::{
    lab::{Lab, Plan},
    netns::run,
    wait,
};
use swarm_tests_netns::{CONVERGE_TIMEOUT, Swarm};

#[test]
fn the_user_nobody_can_neither_read_the_keys_nor_call_the_manager() {
    let swarm = Swarm::up(1).unwrap();
    let host = swarm.manager();
    let status = fs::read_to_string(format!("/proc/{}/status", host.manager_pid().unwrap()));
    let status = status.unwrap();
    assert!(status.contains("NoNewPrivs:\t1"), "{status}");
    assert!(
        !status.contains("Uid:\t0") && !status.contains("Uid:\t65534"),
        "{status}"
    );
    let as_nobody = |words: &[&str]| {
        let mut command = Command::new("setpriv");
        run(command
            .args(["--reuid=65534", "--regid=65534", "--clear-groups"])
            .args(words))
    };
    for file in ["manager/seal.key", "certificates/node.key"] {
        let path = host.state_dir().join(file);
        let refused = as_nobody(&["cat", path.to_str().unwrap()]).unwrap_err();
        assert!(format!("{refused:#}").contains("Permission denied"));
    }
    // Even if the modes were widened by mistake.
    let directory = host.socket().with_file_name("manager");
    let socket = directory.join("manager.sock");
    for path in [&directory, &socket] {
        fs::set_permissions(path, Permissions::from_mode(0o777)).unwrap();
    }
    let socket = socket.to_str().unwrap();
    let call = [
        "curl",
        "-s",
        "--http2-prior-knowledge",
        "--unix-socket",
        socket,
        "http://localhost/",
    ];
    as_nobody(&call).unwrap_err();
    let log = host.state_dir().join("manager.log");
    let is_logged = || {
        fs::read_to_string(&log)
            .unwrap()
            .contains("refusing another user")
    };
    wait::until_true("the refusal", CONVERGE_TIMEOUT, is_logged).unwrap();
}

#[test]
fn binaries_in_a_private_directory_work_and_the_manager_has_no_capability() {
    let mut plan = Plan::from_environment(1).unwrap();
    let mut lab = Lab::start(&plan).unwrap();
    let private = lab.directory().join("private");
    run(Command::new("mkdir").arg("--mode=700").arg(&private)).unwrap();
    for binary in [&mut plan.agent, &mut plan.manager] {
        run(Command::new("install")
            .arg("--mode=700")
            .args([&*binary, &private]))
        .unwrap();
        *binary = private.join(binary.file_name().unwrap());
    }
    lab.host_mut(1).install(&plan);
    let swarm = Swarm::on(lab).unwrap();
    swarm.create_web(1).unwrap();
    swarm.until_served().unwrap();
    let pid = swarm.manager().manager_pid().unwrap();
    let status = fs::read_to_string(format!("/proc/{pid}/status")).unwrap();
    assert!(
        !status.contains("Uid:\t0") && !status.contains("Gid:\t0"),
        "{status}"
    );
    for set in ["Inh", "Prm", "Eff", "Amb"] {
        let empty = format!("Cap{set}:\t0000000000000000");
        assert!(status.contains(&empty), "{status}");
    }
}
